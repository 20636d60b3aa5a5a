//! A logarithmic latency histogram with 4 buckets per doubling, from 1 µs to about 4 minutes.
//! Quantiles are accurate to 12.5%.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Log2 of the number of buckets per doubling.
const FINE_BITS: u32 = 2;
/// Number of doublings covered, starting from 1 µs.
const DOUBLINGS: u32 = 28;
/// Total number of buckets.
const BUCKETS: usize = ((DOUBLINGS - FINE_BITS + 1) << FINE_BITS) as usize;

/// A latency histogram. Serialized as (index, count) pairs of the non-empty buckets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "Vec<(usize, u32)>", from = "Vec<(usize, u32)>")]
pub struct Histogram {
    boxes: [u32; BUCKETS],
}

impl From<Histogram> for Vec<(usize, u32)> {
    fn from(histogram: Histogram) -> Self {
        histogram.boxes.into_iter().enumerate().filter(|(_, count)| *count > 0).collect()
    }
}

impl From<Vec<(usize, u32)>> for Histogram {
    fn from(filled: Vec<(usize, u32)>) -> Self {
        let mut histogram = Self::default();
        for (number, count) in filled {
            if let Some(one) = histogram.boxes.get_mut(number) {
                *one = count;
            }
        }
        histogram
    }
}

impl Default for Histogram {
    fn default() -> Self {
        Self { boxes: [0; BUCKETS] }
    }
}

impl Histogram {
    /// Records one latency.
    pub fn count(&mut self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        if let Some(one) = self.boxes.get_mut(bucket_of(us)) {
            *one = one.saturating_add(1);
        }
    }

    /// Merges `other` into this histogram.
    pub fn add(&mut self, other: &Self) {
        for (mine, theirs) in self.boxes.iter_mut().zip(&other.boxes) {
            *mine = mine.saturating_add(*theirs);
        }
    }

    /// Returns the quantile `part` (0 to 1) in microseconds, or `None` if the histogram is empty.
    pub fn quantile_us(&self, part: f64) -> Option<u64> {
        let all: u64 = self.boxes.iter().map(|count| u64::from(*count)).sum();
        if all == 0 {
            return None;
        }
        let wanted = ((all as f64 * part).ceil() as u64).clamp(1, all);
        let mut seen = 0;
        for (number, count) in self.boxes.iter().enumerate() {
            seen += u64::from(*count);
            if seen >= wanted {
                return Some((lowest(number) + lowest(number + 1)) / 2);
            }
        }
        None
    }
}

/// Returns the bucket for `us`: one per value below 4, then 4 per doubling.
fn bucket_of(us: u64) -> usize {
    let fine = 1 << FINE_BITS;
    if us < fine {
        return us as usize;
    }
    let doubling = us.ilog2();
    let within = (us >> (doubling - FINE_BITS)) & (fine - 1);
    let number = (u64::from(doubling - FINE_BITS + 1) << FINE_BITS) + within;
    (number as usize).min(BUCKETS - 1)
}

/// Returns the lower bound of a bucket, in microseconds.
fn lowest(number: usize) -> u64 {
    let fine = 1 << FINE_BITS;
    let number = number as u64;
    if number < fine {
        return number;
    }
    let shift = (number >> FINE_BITS) - 1;
    ((number & (fine - 1)) + fine) << shift
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boxes_follow_one_another() {
        for number in 0..BUCKETS - 1 {
            assert_eq!(bucket_of(lowest(number)), number);
            assert_eq!(bucket_of(lowest(number + 1) - 1), number);
        }
        assert_eq!(bucket_of(u64::MAX), BUCKETS - 1);
        assert!(lowest(BUCKETS - 1) > 200_000_000, "{}", lowest(BUCKETS - 1));
    }

    #[test]
    fn quantiles_are_off_by_an_eighth_at_most() {
        let mut histogram = Histogram::default();
        assert_eq!(histogram.quantile_us(0.5), None);
        (1..=10_000).for_each(|us| histogram.count(Duration::from_micros(us)));
        for part in [0.01, 0.5, 0.9, 0.99, 1.0] {
            let (found, exact) = (histogram.quantile_us(part).unwrap() as f64, part * 10_000.0);
            assert!((found / exact - 1.0).abs() <= 0.125, "{part}: {found} {exact}");
        }
        assert_eq!(Histogram::from(Vec::from(histogram.clone())), histogram);
    }
}
