//! The variance of a whole from those of its parts, by the pairwise formula of Chan, Golub and LeVeque (1979).

use shardline_router::plan::Dispersion;

/// What is known of some numbers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Variance {
    count: f64,
    mean: f64,
    /// The sum of their squared distances from the mean.
    squares: f64,
}

impl Variance {
    /// Adds at least one more; `variance` is theirs as a population.
    pub(crate) fn add(&mut self, count: f64, mean: f64, variance: f64) {
        let (share, distance) = (count / (self.count + count), mean - self.mean);
        self.squares += variance * count + self.count * share * distance * distance;
        self.mean += distance * share;
        self.count += count;
    }

    /// None of too few.
    pub(crate) fn of(self, kind: Dispersion) -> Option<f64> {
        let free = self.count - f64::from(u8::from(kind.sample));
        let variance = (free > 0.0).then(|| self.squares / free)?;
        Some(if kind.root { variance.sqrt() } else { variance })
    }
}
