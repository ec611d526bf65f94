//! Random streams for the components of a simulation. Each component has its own named stream, and
//! counts its draws for the trace.

use super::{Rng, mix};
use crate::time::Duration;
use serde::{Deserialize, Serialize};

/// An inclusive range to draw random numbers from. A field of this type names the unit, as in `latency_us`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RandomRange {
    /// The lower bound.
    pub min: u64,
    /// The upper bound.
    pub max: u64,
}

impl RandomRange {
    /// A range that contains only `value`.
    pub const fn exactly(value: u64) -> Self {
        RandomRange { min: value, max: value }
    }
}

/// The random stream of one component.
#[derive(Clone, Debug)]
pub struct RngStream {
    rng: Rng,
    draws: u64,
}

impl RngStream {
    /// The stream called `name`, in the run with `seed`.
    pub fn new(seed: u64, name: &str) -> Self {
        RngStream { rng: Rng::from_seed(seed).fork(name), draws: 0 }
    }

    /// How many draws were made.
    pub fn draws(&self) -> u64 {
        self.draws
    }

    /// Reseeds the stream from its current state and `seed`.
    pub fn reseed(&mut self, seed: u64) {
        self.rng = Rng::from_seed(self.next_u64() ^ mix(seed));
    }

    /// The underlying generator, for code that needs many random numbers. The trace counts the call as one
    /// draw.
    pub fn stream(&mut self) -> &mut Rng {
        self.draws += 1;
        &mut self.rng
    }

    /// Derives an independent generator from `name`.
    pub fn fork(&self, name: &str) -> Rng {
        self.rng.fork(name)
    }

    /// The next 64 random bits.
    pub fn next_u64(&mut self) -> u64 {
        self.draws += 1;
        self.rng.next_u64()
    }

    /// A number below `bound`, which is not 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.draws += 1;
        self.rng.below(bound)
    }

    /// An index below `len`, which is not 0.
    pub fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).expect("an index fits in usize")
    }

    /// A random number in the inclusive range `span`, or `span.min` if the range is empty. A range with a
    /// single value consumes no randomness.
    pub fn span(&mut self, span: RandomRange) -> u64 {
        if span.min >= span.max { span.min } else { span.min + self.below(span.max - span.min + 1) }
    }

    /// A random duration, with `span` as the range in microseconds.
    pub fn micros(&mut self, span: RandomRange) -> Duration {
        Duration::from_micros(self.span(span))
    }

    /// A random duration, with `span` as the range in milliseconds.
    pub fn millis(&mut self, span: RandomRange) -> Duration {
        Duration::from_millis(self.span(span))
    }

    /// True with a probability of `percent` percent. 0 and 100 percent need no draw.
    pub fn percent(&mut self, percent: u8) -> bool {
        match percent {
            0 => false,
            1..100 => self.below(100) < u64::from(percent),
            _ => true,
        }
    }

    /// The position of one of `weights`, drawn by weight. `None` if all weights are 0.
    pub fn weighted(&mut self, weights: &[u16]) -> Option<usize> {
        let sum: u64 = weights.iter().map(|weight| u64::from(*weight)).sum();
        if sum == 0 {
            return None;
        }
        let mut left = self.below(sum);
        for (index, weight) in weights.iter().enumerate() {
            match left.checked_sub(u64::from(*weight)) {
                Some(rest) => left = rest,
                None => return Some(index),
            }
        }
        unreachable!("a draw below the sum of all weights falls on one of them")
    }
}
