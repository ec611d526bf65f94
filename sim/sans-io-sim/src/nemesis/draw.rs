//! Non-uniform random draws.

use crate::rng::Rng;

/// One of `items`, with a probability that is proportional to its weight.
pub(super) fn pick_weighted<T: Copy>(items: &[(T, u64)], rng: &mut Rng) -> T {
    let mut rest = rng.below(items.iter().map(|(_, weight)| weight).sum());
    for (item, weight) in items {
        if rest < *weight {
            return *item;
        }
        rest -= weight;
    }
    unreachable!("the draw is below the sum of the weights")
}

/// A number in `low..=high`, with about the same probability for each power of two.
pub fn log_uniform(low: u64, high: u64, rng: &mut Rng) -> u64 {
    let (low, high) = (low.max(1), high.max(low).max(1));
    let upper = high >> rng.below(u64::from((high / low).ilog2().max(1)));
    rng.between((upper / 2).max(low), upper)
}
