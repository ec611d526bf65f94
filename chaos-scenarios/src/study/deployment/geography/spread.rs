//! Draws placements by stratified sampling, so that a few seeds already cover the cases that matter.

use sans_io_sim::Rng;

/// Multiples of the golden ratio modulo 1 are a low-discrepancy sequence: any range of them covers 0 to 1 evenly.
const GOLDEN: f64 = 0.618_033_988_749_895;

/// The random choices of one seed for one purpose. They do not depend on the order of a file's tables.
pub(crate) struct SeededSampler<'a> {
    pub(crate) seed: u64,
    pub(crate) purpose: &'a str,
}

impl SeededSampler<'_> {
    pub(super) fn rng(&self, stream: &str) -> Rng {
        Rng::from_seed(self.seed).fork(self.purpose).fork(stream)
    }

    /// All of `choices` in a random order. Each block of as many seeds as there are choices begins with each
    /// choice once. If an `anchor` varies with the seed, the first choice instead equals it once in each block.
    pub(super) fn order<T: Copy + PartialEq>(&self, choices: &[T], anchor: Option<T>) -> Vec<T> {
        let (mut order, count) = (choices.to_vec(), choices.len());
        if count == 0 {
            return order;
        }
        let mut block = Rng::from_seed(self.seed / count as u64).fork(self.purpose);
        let mut shifts: Vec<usize> = (0..count).collect();
        shuffle(&mut order, &mut block);
        shuffle(&mut shifts, &mut block);
        let anchor = order.iter().position(|choice| Some(*choice) == anchor).unwrap_or(0);
        order.swap(0, (anchor + shifts[(self.seed % count as u64) as usize]) % count);
        shuffle(&mut order[1..], &mut self.rng("order"));
        order
    }

    /// A choice for each of `count` items, with each choice as often as any other, give or take one.
    pub(crate) fn evenly<T: Copy + PartialEq>(
        &self,
        count: usize,
        choices: &[T],
        anchor: Option<T>,
    ) -> Vec<T> {
        let mut chosen: Vec<T> = self.order(choices, anchor).into_iter().cycle().take(count).collect();
        shuffle(&mut chosen, &mut self.rng("items"));
        chosen
    }

    /// A number from 0 to 1 for each of `count` items. Each is uniformly distributed, and they are equally spaced.
    pub(super) fn fractions(&self, count: usize, stream: &str) -> Vec<f64> {
        // Successive seeds also cover the offsets evenly.
        let start = fraction(&mut Rng::from_seed(0).fork(self.purpose).fork(stream));
        let offset = (start + (self.seed % (1 << 32)) as f64 * GOLDEN).fract();
        let mut fractions: Vec<f64> =
            (0..count).map(|index| (index as f64 + offset) / count as f64).collect();
        shuffle(&mut fractions, &mut self.rng(stream));
        fractions
    }
}

/// A uniformly distributed number from 0 to 1.
pub(super) fn fraction(rng: &mut Rng) -> f64 {
    (rng.next_u64() >> 11) as f64 / (1_u64 << 53) as f64
}

fn shuffle<T>(items: &mut [T], rng: &mut Rng) {
    (1..items.len()).rev().for_each(|index| items.swap(index, rng.index(index + 1)));
}

#[cfg(test)]
mod tests {
    use super::SeededSampler;

    #[test]
    fn a_single_client_meets_the_fault_once_in_each_block_of_seeds() {
        let sites = [0, 1, 2, 3];
        for block in 0..20 {
            let seeds = || 4 * block..4 * block + 4;
            let failing = |seed| SeededSampler { seed, purpose: "fault" }.order(&sites, None)[0];
            let mut failed: Vec<_> = seeds().map(failing).collect();
            failed.sort_unstable();
            assert_eq!(failed, sites);
            let is_hit = |seed: &u64| {
                SeededSampler { seed: *seed, purpose: "logger" }.evenly(1, &sites, Some(failing(*seed)))
                    == [failing(*seed)]
            };
            assert_eq!(seeds().filter(is_hit).count(), 1);
        }
    }
}
