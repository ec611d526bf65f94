//! Shares the memory of recurring topic names and client identifiers.
//!
//! A direct-mapped cache admits a string at its second use, so that unique strings cost only a hash. A hit
//! saves an allocation and UTF-8 validation. Results do not depend on the content of the cache.

use bytestring::ByteString;
use serde::Deserializer;
use serde::de::{Error, Unexpected, Visitor};
use std::cell::RefCell;
use std::fmt;

const SLOTS: usize = 2_048;
/// Longer strings are not cached, which bounds the memory of the cache.
const TEXT_BYTES_MAX: usize = 128;

struct InternerSlot {
    /// The hash of the last string that missed this slot.
    candidate: u64,
    text: Option<ByteString>,
}

thread_local! {
    static CACHE: RefCell<[InternerSlot; SLOTS]> =
        const { RefCell::new([const { InternerSlot { candidate: 0, text: None } }; SLOTS]) };
}

/// Returns a string that is equal to `bytes` and does not share their buffer. `None` for invalid UTF-8.
pub(crate) fn intern(bytes: &[u8]) -> Option<ByteString> {
    let copy = || str::from_utf8(bytes).ok().map(ByteString::from);
    if bytes.len() > TEXT_BYTES_MAX {
        return copy();
    }
    let hash = hash(bytes);
    CACHE.with_borrow_mut(|slots| {
        let slot = &mut slots[(hash >> (u64::BITS - SLOTS.ilog2())) as usize];
        if let Some(text) = slot.text.as_ref().filter(|text| text.as_bytes() == bytes) {
            return Some(text.clone());
        }
        let text = copy()?;
        if std::mem::replace(&mut slot.candidate, hash) == hash {
            slot.text = Some(text.clone());
        }
        Some(text)
    })
}

/// The slot of `bytes` in another cache of this kind. `None` if they are too long to be cached.
pub(crate) fn slot<const COUNT: usize>(bytes: &[u8]) -> Option<usize> {
    (bytes.len() <= TEXT_BYTES_MAX).then(|| (hash(bytes) >> (u64::BITS - COUNT.ilog2())) as usize)
}

/// A multiplicative hash. Only its high bits are well mixed, and a collision costs only a cache miss.
fn hash(bytes: &[u8]) -> u64 {
    let mix = |hash: u64, word: u64| (hash.rotate_left(23) ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let Some(last) = bytes.last_chunk() else {
        return bytes.iter().fold(1, |hash, byte| mix(hash, u64::from(*byte)));
    };
    let words = bytes.as_chunks().0.iter();
    words.fold(mix(1, u64::from_le_bytes(*last)), |hash, word| mix(hash, u64::from_le_bytes(*word)))
}

/// Deserializes a string field with [`intern`].
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ByteString, D::Error> {
    struct InternedVisitor;

    impl Visitor<'_> for InternedVisitor {
        type Value = ByteString;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a string")
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<ByteString, E> {
            self.visit_bytes(text.as_bytes())
        }

        fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<ByteString, E> {
            intern(bytes).ok_or_else(|| E::invalid_value(Unexpected::Bytes(bytes), &self))
        }
    }

    // Postcard encodes strings and bytes alike.
    if deserializer.is_human_readable() {
        deserializer.deserialize_str(InternedVisitor)
    } else {
        deserializer.deserialize_bytes(InternedVisitor)
    }
}

#[cfg(test)]
mod tests {
    use super::{SLOTS, TEXT_BYTES_MAX, intern};

    #[test]
    fn short_string_is_shared_from_its_second_use() {
        for (len, is_shared) in [(3, true), (TEXT_BYTES_MAX, true), (TEXT_BYTES_MAX + 1, false)] {
            let [first, second, third] = [(); 3].map(|()| intern(&vec![b'q'; len]).unwrap());
            assert_ne!(first.as_ptr(), second.as_ptr());
            assert_eq!(second.as_ptr() == third.as_ptr(), is_shared);
        }
    }

    #[test]
    fn collisions_do_not_change_results() {
        for number in 0..12 * SLOTS {
            let text = format!("lab/{}", number / 3);
            assert_eq!(intern(text.as_bytes()).unwrap(), text);
        }
        assert_eq!([(); 3].map(|()| intern(b"lab/\xff")), [None, None, None]);
    }
}
