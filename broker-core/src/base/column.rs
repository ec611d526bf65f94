//! Compressed lists of integers with random access, as in a column store.
//!
//! A column does not store its length. Its encoding depends only on its values, so equal lists have equal
//! bytes in a snapshot. Reading a malformed column gives arbitrary values, but never panics.

use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// The approximate overhead of a heap allocation, in bytes.
pub(crate) const ALLOCATION_BYTES: usize = 32;

/// The distance between the values that a [`DeltaColumn`] stores in full. It bounds the work of a lookup.
const CHECKPOINT_INTERVAL: usize = 128;

/// Bit-packed integers of equal width.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct PackedInts {
    width: u8,
    words: Box<[u64]>,
}

impl PackedInts {
    fn new(width: u8, values: impl ExactSizeIterator<Item = u64>) -> Self {
        let words = vec![0; (values.len() * usize::from(width)).div_ceil(64)].into();
        let mut packed = PackedInts { width, words };
        values.enumerate().for_each(|(index, value)| packed.xor(index, value));
        packed
    }

    pub(crate) fn get(&self, index: usize) -> u64 {
        let bit = index * usize::from(self.width);
        let word = |nth: usize| u128::from(self.words.get(nth).copied().unwrap_or(0));
        let pair = word(bit / 64) | (word(bit / 64 + 1) << 64);
        ((pair >> (bit % 64)) & ((1 << self.width.min(64)) - 1)) as u64
    }

    /// Adds 1 to one of `len` integers, and widens all of them if necessary.
    pub(crate) fn increment(&mut self, index: usize, len: usize) {
        let value = self.get(index);
        if width_of(value + 1) > self.width {
            *self = PackedInts::new(self.width + 1, (0..len).map(|index| self.get(index)));
        }
        self.xor(index, value ^ (value + 1));
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        ALLOCATION_BYTES + size_of_val(&*self.words)
    }

    fn xor(&mut self, index: usize, value: u64) {
        let bit = index * usize::from(self.width);
        let pair = u128::from(value) << (bit % 64);
        for (word, half) in self.words[bit / 64..].iter_mut().zip([pair as u64, (pair >> 64) as u64]) {
            *word ^= half;
        }
    }
}

/// Integers with a small range, or with few distinct values. The variant order is part of the on-disk format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum PackedColumn {
    Constant(u64),
    /// The lowest value, and each value's distance from it.
    FrameOfReference(Rc<(u64, PackedInts)>),
    /// The distinct values in ascending order, and each value's index among them.
    Dictionary(Rc<(PackedInts, PackedInts)>),
}

impl PackedColumn {
    /// Chooses the smallest encoding.
    pub(crate) fn new(values: &[u64]) -> Self {
        if values.windows(2).all(|pair| pair[0] == pair[1]) {
            return PackedColumn::Constant(values.first().copied().unwrap_or(0));
        }
        let mut distinct = values.to_vec();
        distinct.sort_unstable();
        distinct.dedup();
        let (min, max) = (distinct[0], distinct[distinct.len() - 1]);
        let (range_width, index_width) = (width_of(max - min), width_of(distinct.len() as u64 - 1));
        let saved_bits = usize::from(range_width - index_width) * values.len();
        if saved_bits <= usize::from(width_of(max)) * distinct.len() {
            let distances = PackedInts::new(range_width, values.iter().map(|value| value - min));
            return PackedColumn::FrameOfReference(Rc::new((min, distances)));
        }
        let indexes = values.iter().map(|value| distinct.partition_point(|other| other < value) as u64);
        let indexes = PackedInts::new(index_width, indexes);
        PackedColumn::Dictionary(Rc::new((PackedInts::new(width_of(max), distinct.into_iter()), indexes)))
    }

    pub(crate) fn get(&self, index: usize) -> u64 {
        match self {
            PackedColumn::Constant(value) => *value,
            PackedColumn::FrameOfReference(parts) => parts.0.wrapping_add(parts.1.get(index)),
            PackedColumn::Dictionary(parts) => parts.0.get(parts.1.get(index) as u32 as usize),
        }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            PackedColumn::Constant(_) => 0,
            PackedColumn::FrameOfReference(parts) => 2 * ALLOCATION_BYTES + parts.1.heap_bytes(),
            PackedColumn::Dictionary(parts) => {
                2 * ALLOCATION_BYTES + parts.0.heap_bytes() + parts.1.heap_bytes()
            }
        }
    }
}

/// Integers that differ little from their predecessors. The variant order is part of the on-disk format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum DeltaColumn {
    Linear { first: u64, step: u64 },
    Irregular(Rc<PackedDeltas>),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PackedDeltas {
    /// Every [`CHECKPOINT_INTERVAL`]th value.
    checkpoints: Box<[u64]>,
    /// The difference from each value to the next, plus `bias`, which makes the lowest difference 0.
    steps: PackedColumn,
    bias: i64,
}

impl DeltaColumn {
    pub(crate) fn new(values: &[u64]) -> Self {
        let steps = || values.windows(2).map(|pair| pair[1].wrapping_sub(pair[0]));
        let (first, step) = (values.first().copied().unwrap_or(0), steps().next().unwrap_or(0));
        if steps().all(|other| other == step) {
            return DeltaColumn::Linear { first, step };
        }
        let bias = steps().map(u64::cast_signed).min().unwrap_or(0).wrapping_neg();
        DeltaColumn::Irregular(Rc::new(PackedDeltas {
            checkpoints: values.iter().copied().step_by(CHECKPOINT_INTERVAL).collect(),
            steps: PackedColumn::new(&steps().map(|step| step.wrapping_add_signed(bias)).collect::<Vec<_>>()),
            bias,
        }))
    }

    pub(crate) fn get(&self, index: usize) -> u64 {
        match self {
            DeltaColumn::Linear { first, step } => first.wrapping_add(step.wrapping_mul(index as u64)),
            DeltaColumn::Irregular(_) => (index - index % CHECKPOINT_INTERVAL..=index)
                .fold(0, |previous, index| self.following(previous, index)),
        }
    }

    /// The values at `from..to`, with their indexes.
    pub(crate) fn range(&self, from: usize, to: usize) -> impl Iterator<Item = (usize, u64)> {
        let mut value = 0;
        (from..to).map(move |index| {
            value = if index == from { self.get(index) } else { self.following(value, index) };
            (index, value)
        })
    }

    /// The index of `value` among `len` strictly ascending values.
    pub(crate) fn position(&self, value: u64, len: usize) -> Option<usize> {
        let from = match self {
            DeltaColumn::Linear { first, step } => {
                usize::try_from(value.checked_sub(*first)? / (*step).max(1)).ok()?
            }
            DeltaColumn::Irregular(deltas) => {
                let passed = deltas.checkpoints.partition_point(|checkpoint| *checkpoint <= value);
                passed.checked_sub(1)? * CHECKPOINT_INTERVAL
            }
        };
        let (index, found) = self.range(from, len).find(|(_, other)| *other >= value)?;
        (found == value).then_some(index)
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            DeltaColumn::Linear { .. } => 0,
            DeltaColumn::Irregular(deltas) => {
                3 * ALLOCATION_BYTES + size_of_val(&*deltas.checkpoints) + deltas.steps.heap_bytes()
            }
        }
    }

    /// The value at `index`, given the one before it.
    fn following(&self, previous: u64, index: usize) -> u64 {
        match self {
            DeltaColumn::Linear { step, .. } => previous.wrapping_add(*step),
            DeltaColumn::Irregular(deltas) if index.is_multiple_of(CHECKPOINT_INTERVAL) => {
                deltas.checkpoints.get(index / CHECKPOINT_INTERVAL).copied().unwrap_or(0)
            }
            DeltaColumn::Irregular(deltas) => {
                previous.wrapping_add(deltas.steps.get(index - 1)).wrapping_sub(deltas.bias.cast_unsigned())
            }
        }
    }
}

/// The number of bits that `value` needs.
fn width_of(value: u64) -> u8 {
    (u64::BITS - value.leading_zeros()) as u8
}

#[cfg(test)]
mod tests {
    use super::{DeltaColumn, PackedColumn, PackedInts};
    use proptest::prelude::{Strategy, any, prop, prop_assert, prop_assert_eq, proptest};

    /// Lists with any width of values, and with few or many distinct values.
    fn lists() -> impl Strategy<Value = Vec<u64>> {
        (prop::collection::vec(any::<u64>(), 0..300), 0..64_u32, 0..9_u32).prop_map(|(pool, shift, bits)| {
            let distinct = pool.len().min(1 << bits);
            pool.iter().map(|number| pool[*number as usize % distinct] >> shift).collect()
        })
    }

    proptest! {
        #[test]
        fn columns_return_their_values(values in lists(), from in 0..300_usize) {
            let (column, deltas) = (PackedColumn::new(&values), DeltaColumn::new(&values));
            prop_assert!((0..values.len()).map(|index| column.get(index)).eq(values.iter().copied()));
            prop_assert!(deltas.range(from, values.len()).eq(values.iter().copied().enumerate().skip(from)));
        }

        #[test]
        fn ascending_values_are_found(mut values in lists()) {
            values.sort_unstable();
            values.dedup();
            let deltas = DeltaColumn::new(&values);
            for value in values.iter().flat_map(|it| [it.wrapping_sub(1), *it, it.wrapping_add(1)]) {
                prop_assert_eq!(deltas.position(value, values.len()), values.binary_search(&value).ok());
            }
        }

        #[test]
        fn counters_widen(indexes in prop::collection::vec(0..40_usize, 0..600)) {
            let (mut packed, mut model) = (PackedInts::default(), [0; 40]);
            for index in indexes {
                packed.increment(index, model.len());
                model[index] += 1;
            }
            prop_assert!((0..model.len()).map(|index| packed.get(index)).eq(model));
        }
    }

    #[test]
    fn one_outlier_does_not_widen_all_values() {
        let mut sizes = vec![20; 8_000];
        sizes[7] = 5_000_000;
        assert!(PackedColumn::new(&sizes).heap_bytes() < 1_200);
    }
}
