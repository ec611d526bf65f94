//! A byte buffer whose trailing zeros take no memory, so that preallocating a file is cheap.

use std::ops::Range;

#[derive(Clone, Debug, Default)]
pub(super) struct SparseBytes {
    /// The bytes up to the last one that was written. All later bytes are zero.
    prefix: Vec<u8>,
    len: usize,
}

impl SparseBytes {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Truncates the buffer, or appends zeros.
    pub(super) fn resize(&mut self, len: usize) {
        self.prefix.truncate(len);
        self.len = len;
    }

    /// The prefix of `range` that is stored in memory. The remaining bytes are zeros, or past the buffer's
    /// end.
    pub(super) fn stored(&self, range: Range<usize>) -> &[u8] {
        &self.prefix[range.start.min(self.prefix.len())..range.end.min(self.prefix.len())]
    }

    /// Copies the bytes in `range`, stopping at the end of the buffer.
    pub(super) fn read(&self, range: Range<usize>) -> Vec<u8> {
        let len = range.end.min(self.len).saturating_sub(range.start);
        let mut bytes = Vec::with_capacity(len);
        bytes.extend_from_slice(self.stored(range));
        bytes.resize(len, 0);
        bytes
    }

    /// Whether the buffer contains `data` at `offset`.
    pub(super) fn matches(&self, offset: usize, data: &[u8]) -> bool {
        let end = offset + data.len();
        end <= self.len && data.strip_prefix(self.stored(offset..end)).is_some_and(is_zero)
    }

    /// # Panics
    /// If `range` extends beyond the end.
    pub(super) fn slice_mut(&mut self, range: Range<usize>) -> &mut [u8] {
        assert!(range.end <= self.len, "{range:?} is outside a file of {} bytes", self.len);
        if range.end > self.prefix.len() {
            self.prefix.resize(range.end, 0);
        }
        &mut self.prefix[range]
    }
}

pub(super) fn is_zero(bytes: &[u8]) -> bool {
    // Without an early exit, the loop is vectorized.
    bytes.iter().fold(0, |bits, byte| bits | byte) == 0
}

#[cfg(test)]
mod tests {
    use super::SparseBytes;
    use crate::rng::Rng;

    #[test]
    fn trailing_zeros_take_no_memory() {
        let mut bytes = SparseBytes::default();
        bytes.resize(usize::MAX);
        bytes.slice_mut(1..2).fill(7);
        assert_eq!(bytes.read(0..4), [0, 7, 0, 0]);
    }

    #[test]
    fn behaves_like_a_vector() {
        let (mut sparse, mut model, mut rng) = (SparseBytes::default(), Vec::new(), Rng::from_seed(1));
        for _ in 0..5_000 {
            let (start, data) = (rng.index(20), vec![*rng.pick(&[0, 1]); 1 + rng.index(4)]);
            let range = start..start + data.len();
            assert_eq!(sparse.matches(start, &data), model.get(range.clone()) == Some(&data[..]));
            assert!(sparse.read(range.clone()).iter().eq(model.iter().skip(start).take(data.len())));
            if range.end > model.len() || rng.chance(1, 4) {
                sparse.resize(start);
                model.resize(start, 0);
            } else {
                sparse.slice_mut(range.clone()).copy_from_slice(&data);
                model[range].copy_from_slice(&data);
            }
        }
    }
}
