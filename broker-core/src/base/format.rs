//! Bytes that are stored or sent: a version, then a value in postcard
//! (<https://postcard.jamesmunns.com/wire-format>).
//!
//! Each type that stands alone in bytes has a table of its versions. A value is written in the
//! first version that can hold it, so what an older program could write is still written with the
//! same bytes, and what is new is told by its version. How a format is changed:
//! `docs/compatibility.md`.

use super::level::Level;
use bytes::Bytes;
use postcard::ser_flavors::Flavor;
use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize};
use std::cell::{Cell, RefCell};
use std::fmt;

/// What a versioned value of a type begins with that commit 9b8caab wrote without a version. None
/// of those values begins so: their first number would be written as one byte.
const MARK: [u8; 2] = [0x80, 0x00];

/// The version of what commit 9b8caab wrote without one.
pub(crate) const UNMARKED: u8 = 0;

/// The versions of one type, oldest first, each with the level that began it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Versions(pub(crate) &'static [(u8, Level)]);

impl Versions {
    /// The first version that can hold what belongs to `level`.
    ///
    /// # Panics
    /// If the table has no version of the first level.
    pub(crate) fn of(self, level: Level) -> u8 {
        // Of several, `max_by_key` takes the last.
        let able = self.0.iter().rev().filter(|(_, since)| *since <= level).max_by_key(|(_, since)| *since);
        able.expect("every type begins at the first level").0
    }

    /// Whether a program whose newest level is `program` reads `version`.
    pub(crate) fn are_read_by(self, program: Level, version: u8) -> bool {
        self.0.iter().any(|(known, since)| *known == version && *since <= program)
    }

    /// The newest version that a program reads whose newest level is `program`, to be named in a
    /// message.
    pub(crate) fn newest(self, program: Level) -> u8 {
        let known = self.0.iter().rfind(|(_, since)| *since <= program);
        known.expect("every type begins at the first level").0
    }
}

/// Bytes that cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreadable {
    /// They have a version that this program does not read.
    Version(u8),
    /// They are of a cluster that uses a level which this program does not know.
    Level(Level),
    /// They are not what they should be.
    Malformed,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unreadable::Version(version) => {
                write!(f, "it has version {version}, which this program does not read; use a newer program")
            }
            Unreadable::Level(level) => write!(
                f,
                "the cluster uses level {level}, and this program knows levels up to {}; use a newer program",
                Level::NEWEST
            ),
            Unreadable::Malformed => f.write_str("it cannot be decoded"),
        }
    }
}

impl std::error::Error for Unreadable {}

/// Appends `value` to `out`.
pub(crate) fn append<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) {
    postcard::serialize_with_flavor(value, Appended(out)).expect("encoding into memory does not fail");
}

/// Where postcard writes. Its own writers call `memcpy` for every number, and most have one byte.
struct Appended<'a>(&'a mut Vec<u8>);

impl Flavor for Appended<'_> {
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

/// `value` behind its version.
pub(crate) fn encode<T: Serialize>(version: u8, value: &T) -> Bytes {
    put(&[version], value)
}

/// `value` of a type that once had no version: behind a mark and its version, or without both in
/// version [`UNMARKED`].
pub(crate) fn encode_marked<T: Serialize>(version: u8, value: &T) -> Bytes {
    match version {
        UNMARKED => put(&[], value),
        version => put(&[MARK[0], MARK[1], version], value),
    }
}

/// The version of bytes of a type that once had none, and what follows it.
pub(crate) fn split_marked(bytes: &[u8]) -> Result<(u8, &[u8]), Unreadable> {
    match bytes.strip_prefix(&MARK) {
        None => Ok((UNMARKED, bytes)),
        Some([version, value @ ..]) => Ok((*version, value)),
        Some([]) => Err(Unreadable::Malformed),
    }
}

/// The value in `bytes`, if they end where it ends.
pub(crate) fn exactly<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Some(value),
        _ => None,
    }
}

/// Memory for encoding is kept between values up to this size.
const SCRATCH_BYTES_MAX: usize = 64 << 10;

thread_local! {
    /// Where a value is written first, so that its bytes take a single allocation of their size.
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    /// What is being decoded by [`sharing`].
    static SOURCE: RefCell<Bytes> = const { RefCell::new(Bytes::new()) };
}

fn put<T: Serialize>(begin: &[u8], value: &T) -> Bytes {
    let mut written = SCRATCH.take();
    written.extend_from_slice(begin);
    append(value, &mut written);
    if written.len() > SCRATCH_BYTES_MAX {
        // What is kept is not to have room for more.
        return written.into_boxed_slice().into();
    }
    let bytes = Bytes::copy_from_slice(&written);
    written.clear();
    if written.capacity() <= SCRATCH_BYTES_MAX {
        SCRATCH.set(written);
    }
    bytes
}

/// A part of a source may keep so many bytes in memory beside its own.
const BESIDE_BYTES_MAX: usize = 64 << 10;

/// Runs `decode`, which decodes `source`. Fields that are read with [`shared`] keep a part of
/// `source` instead of a copy, and all of `source` stays in memory as long as any of them. So where
/// that is much more than a field has, the field is copied.
pub(crate) fn sharing<T>(source: &Bytes, decode: impl FnOnce() -> T) -> T {
    let before = SOURCE.replace(source.clone());
    let decoded = decode();
    SOURCE.set(before);
    decoded
}

/// Reads a field of bytes: see [`sharing`].
pub(crate) fn shared<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    struct Read;

    impl<'de> Visitor<'de> for Read {
        type Value = Bytes;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("bytes")
        }

        fn visit_borrowed_bytes<E>(self, bytes: &'de [u8]) -> Result<Bytes, E> {
            SOURCE.with_borrow(|source| {
                let is_part = source.as_ptr_range().contains(&bytes.as_ptr());
                Ok(if is_part && source.len() - bytes.len() <= BESIDE_BYTES_MAX {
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

    deserializer.deserialize_bytes(Read)
}

#[cfg(test)]
pub(crate) mod tests;
