//! Combines partial variances with the pairwise formula of Chan, Golub and LeVeque (1979).

use shardline_router::plan::Dispersion;

/// The running count, mean and squared deviation of a set of numbers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Variance {
    count: f64,
    mean: f64,
    /// The sum of squared deviations from the mean.
    squares: f64,
}

impl Variance {
    /// Adds a part with `count` >= 1 values. `variance` is its population variance.
    pub(crate) fn add(&mut self, count: f64, mean: f64, variance: f64) {
        let (share, distance) = (count / (self.count + count), mean - self.mean);
        self.squares += variance * count + self.count * share * distance * distance;
        self.mean += distance * share;
        self.count += count;
    }

    /// Returns the variance or standard deviation, or `None` if there are too few values.
    pub(crate) fn of(self, kind: Dispersion) -> Option<f64> {
        let free = self.count - f64::from(u8::from(kind.sample));
        let variance = (free > 0.0).then(|| self.squares / free)?;
        Some(if kind.root { variance.sqrt() } else { variance })
    }
}
