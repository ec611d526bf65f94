//! The encoding of stored and transmitted values: a version byte, then the value in postcard
//! (<https://postcard.jamesmunns.com/wire-format>).
//!
//! Each top-level type has a table of its format versions. A value is written in the oldest version
//! that can represent it, so values that an older release supports keep the same encoding, and new
//! kinds of values are recognized by their version. See `docs/compatibility.md` for how to change a
//! format.

use super::feature_level::FeatureLevel;
use bytes::{Bytes, BytesMut};
use postcard::ser_flavors::Flavor;
use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize};
use std::cell::{Cell, RefCell};
use std::fmt;

/// The marker that precedes the version byte of a type that was encoded without one at feature
/// level 1. It distinguishes the two encodings: the marker is an overlong varint, which postcard
/// never writes, so no unversioned value starts with it.
const MARK: [u8; 2] = [0x80, 0x00];

/// The format version that stands for the original encoding (feature level 1), which has no version
/// byte.
pub(crate) const UNMARKED: u8 = 0;

/// The format versions of one type, oldest first, each with the feature level that introduced it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Versions(pub(crate) &'static [(u8, FeatureLevel)]);

impl Versions {
    /// The oldest version that can represent values of feature level `level`.
    ///
    /// # Panics
    /// If the table has no version for feature level 1.
    pub(crate) fn of(self, level: FeatureLevel) -> u8 {
        // `max_by_key` returns the last of equal elements, so reverse to get the oldest version.
        let usable = self.0.iter().rev().filter(|(_, since)| *since <= level).max_by_key(|(_, since)| *since);
        usable.expect("every type has a version at feature level 1").0
    }

    /// Whether a build that supports feature levels up to `max_level` can read `version`.
    pub(crate) fn is_readable_by(self, max_level: FeatureLevel, version: u8) -> bool {
        self.0.iter().any(|(known, since)| *known == version && *since <= max_level)
    }

    /// The newest version readable by a build that supports feature levels up to `max_level`. Used in
    /// error messages.
    pub(crate) fn newest(self, max_level: FeatureLevel) -> u8 {
        let known = self.0.iter().rfind(|(_, since)| *since <= max_level);
        known.expect("every type has a version at feature level 1").0
    }
}

/// Why a value could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// The value has a format version that this build cannot read.
    #[error("format version {0} is not supported by this build; upgrade to a newer release")]
    Version(u8),
    /// The value comes from a cluster whose feature level this build does not support.
    #[error(
        "the cluster uses feature level {0}, but this build supports levels up to {newest}; upgrade to a \
         newer release",
        newest = FeatureLevel::NEWEST
    )]
    Level(FeatureLevel),
    /// The bytes are malformed.
    #[error("the data is malformed and cannot be decoded")]
    Malformed,
}

/// Serializes `value` and appends it to `out`.
pub(crate) fn append<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) {
    postcard::serialize_with_flavor(value, PostcardBuffer(out)).expect("encoding into memory does not fail");
}

/// A postcard output buffer optimized for short writes. Postcard's own flavors call `memcpy` for
/// every integer, although most are one byte long.
struct PostcardBuffer<'a>(&'a mut Vec<u8>);

impl Flavor for PostcardBuffer<'_> {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        match *bytes {
            [byte] => self.0.push(byte),
            [low, high] => self.0.extend_from_slice(&[low, high]),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// Encodes `value`, prefixed with its version byte.
pub(crate) fn encode<T: Serialize>(version: u8, value: &T) -> Bytes {
    encode_with_prefix(&[version], value, None)
}

/// Encodes a value whose type had no version byte in the first release, prefixed with `MARK` and
/// `version`. Version [`UNMARKED`] keeps the original encoding, without a prefix.
pub(crate) fn encode_marked<T: Serialize>(version: u8, value: &T) -> Bytes {
    match version {
        UNMARKED => encode_with_prefix(&[], value, None),
        version => encode_with_prefix(&[MARK[0], MARK[1], version], value, None),
    }
}

/// Splits an encoded value into its format version and its payload. A value without the `MARK`
/// prefix has version `UNMARKED`.
pub(crate) fn split_marked(bytes: &[u8]) -> Result<(u8, &[u8]), FormatError> {
    match bytes.strip_prefix(&MARK) {
        None => Ok((UNMARKED, bytes)),
        Some([version, value @ ..]) => Ok((*version, value)),
        Some([]) => Err(FormatError::Malformed),
    }
}

/// Decodes a value from `bytes`. Returns `None` on an error or if there are trailing bytes.
pub(crate) fn exactly<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Some(value),
        _ => None,
    }
}

/// Maximum capacity of the scratch buffer that is reused between values.
const SCRATCH_BYTES_MAX: usize = 64 << 10;

thread_local! {
    /// Scratch buffer for encoding, so that the result needs only one allocation, of the exact
    /// size.
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    /// The buffer that [`sharing`] is currently decoding.
    static SOURCE: RefCell<Bytes> = const { RefCell::new(Bytes::new()) };
}

/// Packs small encoded values into shared blocks, which saves their allocations. A value keeps its block
/// alive, so the values of one arena should be dropped roughly in order.
#[derive(Debug, Default)]
pub(crate) struct ByteArena(BytesMut);

impl ByteArena {
    const BLOCK_BYTES: usize = 4 << 10;

    /// Like [`encode`].
    pub(crate) fn encode<T: Serialize>(&mut self, version: u8, value: &T) -> Bytes {
        encode_with_prefix(&[version], value, Some(self))
    }

    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if bytes.len() > Self::BLOCK_BYTES / 8 {
            return Bytes::copy_from_slice(bytes);
        }
        if self.0.capacity() < bytes.len() {
            self.0 = BytesMut::with_capacity(Self::BLOCK_BYTES);
        }
        self.0.extend_from_slice(bytes);
        self.0.split().freeze()
    }
}

fn encode_with_prefix<T: Serialize>(prefix: &[u8], value: &T, arena: Option<&mut ByteArena>) -> Bytes {
    let mut written = SCRATCH.take();
    prefix.iter().for_each(|byte| written.push(*byte));
    append(value, &mut written);
    if written.len() > SCRATCH_BYTES_MAX {
        // Drop the excess capacity, because the caller may keep the bytes for a long time.
        return written.into_boxed_slice().into();
    }
    let bytes = arena.map_or_else(|| Bytes::copy_from_slice(&written), |arena| arena.copy(&written));
    written.clear();
    if written.capacity() <= SCRATCH_BYTES_MAX {
        SCRATCH.set(written);
    }
    bytes
}

/// Maximum number of unrelated bytes that a zero-copy field may keep alive in its source buffer.
const PINNED_EXCESS_BYTES_MAX: usize = 64 << 10;

/// Runs `decode` with zero-copy decoding from `source`. Fields deserialized with [`shared`] become
/// slices of `source`, which keep the whole buffer alive. A field that is much smaller than
/// `source` is therefore copied instead.
pub(crate) fn sharing<T>(source: &Bytes, decode: impl FnOnce() -> T) -> T {
    let before = SOURCE.replace(source.clone());
    let decoded = decode();
    SOURCE.set(before);
    decoded
}

/// Deserializes a bytes field, without copying where possible. See [`sharing`].
pub(crate) fn shared<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    struct BytesVisitor;

    impl<'de> Visitor<'de> for BytesVisitor {
        type Value = Bytes;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("bytes")
        }

        fn visit_borrowed_bytes<E>(self, bytes: &'de [u8]) -> Result<Bytes, E> {
            SOURCE.with_borrow(|source| {
                let is_part = source.as_ptr_range().contains(&bytes.as_ptr());
                Ok(if is_part && source.len() - bytes.len() <= PINNED_EXCESS_BYTES_MAX {
                    source.slice_ref(bytes)
                } else {
                    Bytes::copy_from_slice(bytes)
                })
            })
        }

        fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Bytes, E> {
            Ok(Bytes::copy_from_slice(bytes))
        }
    }

    deserializer.deserialize_bytes(BytesVisitor)
}

#[cfg(test)]
pub(crate) mod tests;
