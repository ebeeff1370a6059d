//! The count, sum and extremes of numbers, which queries and rollups add up.

use minicbor::{Decode, Encode};

/// Enough to compute any aggregate of a column, also over several shards.
#[derive(Debug, Clone, Copy, Default, PartialEq, Encode, Decode)]
pub struct Partial {
    /// Devices if the column is `COUNT`, otherwise numbers.
    #[n(0)]
    pub count: u64,
    #[n(1)]
    pub sum: f64,
    #[n(2)]
    pub least: Option<f64>,
    #[n(3)]
    pub greatest: Option<f64>,
}

impl Partial {
    fn of(number: f64) -> Self {
        Self { count: 1, sum: number, least: Some(number), greatest: Some(number) }
    }

    pub fn add(&mut self, number: f64) {
        self.merge(&Self::of(number));
    }

    pub fn merge(&mut self, other: &Self) {
        let either = |one: Option<f64>, other: Option<f64>, choose: fn(f64, f64) -> f64| {
            one.zip(other).map(|(one, other)| choose(one, other)).or(one).or(other)
        };
        self.count += other.count;
        self.sum += other.sum;
        self.least = either(self.least, other.least, f64::min);
        self.greatest = either(self.greatest, other.greatest, f64::max);
    }
}
