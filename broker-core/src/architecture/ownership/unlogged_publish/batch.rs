//! Splits unlogged publishes into frames of bounded size.

use crate::architecture::ownership::peer::frame::PUSH_BYTES;

/// Splits `items` into batches, so that no frame is much larger than [`PUSH_BYTES`].
pub(crate) fn batches<T>(items: Vec<T>, size: impl Fn(&T) -> u64) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.into_iter();
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |item: &&T| {
            let fits = bytes == 0 || (bytes < PUSH_BYTES && !buggify!(SmallUnloggedBatches));
            bytes += size(item);
            fits
        };
        match items.as_slice().iter().take_while(fits).count() {
            0 => None,
            // Common case: everything fits into one batch, which reuses the allocation.
            all if all == items.len() => Some(std::mem::take(&mut items).collect()),
            some => Some(items.by_ref().take(some).collect()),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::{PUSH_BYTES, batches};

    #[test]
    fn batch_ends_when_it_reaches_byte_limit() {
        let divided = |sizes: &[u64]| -> Vec<usize> {
            batches(sizes.to_vec(), |size| *size).map(|batch| batch.len()).collect()
        };
        assert_eq!(divided(&[]), []);
        assert_eq!(divided(&[1, PUSH_BYTES - 2, 1]), [3]);
        assert_eq!(divided(&[PUSH_BYTES, 1, 1, 2 * PUSH_BYTES, 3]), [1, 3, 1]);
    }
}
