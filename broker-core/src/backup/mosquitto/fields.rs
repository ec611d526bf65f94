//! Reads the fields of a chunk of `mosquitto.db`.

use crate::base::time::WallTime;
use crate::codec::decode_publish_properties;
use crate::codec::packet::{PublishProperties, QoS};
use bytes::{Buf as _, Bytes};
use bytestring::ByteString;
use std::fmt;

/// Why a file cannot be read as `mosquitto.db`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatabaseError {
    /// The file does not begin with mosquitto's magic number.
    NotADatabase,
    /// The file has this format version, which is not supported.
    UnknownVersion(u32),
    /// The file ends within the header or chunk at this offset.
    Truncated(usize),
    /// The chunk at this offset has the described defect.
    Damaged(usize, &'static str),
}

impl fmt::Display for DatabaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotADatabase => f.write_str("the file is not a mosquitto database"),
            Self::UnknownVersion(version) => {
                write!(f, "the database has format version {version}, but only 2 to 6 are supported")
            }
            Self::Truncated(offset) => write!(f, "the database is truncated in the chunk at byte {offset}"),
            Self::Damaged(offset, why) => write!(f, "the database is damaged at byte {offset}: {why}"),
        }
    }
}

impl std::error::Error for DatabaseError {}

/// A value, or the defect of the chunk that should hold it.
pub(super) type Parsed<T> = Result<T, &'static str>;

const TOO_SHORT: &str = "a chunk is shorter than its fields";

/// The unread bytes. Integers are big-endian, except for those of 64 bits, which have the byte
/// order of the machine that wrote them.
pub(super) struct Fields(pub(super) Bytes);

impl Fields {
    pub(super) fn u8(&mut self) -> Parsed<u8> {
        self.0.try_get_u8().map_err(|_| TOO_SHORT)
    }

    pub(super) fn u16(&mut self) -> Parsed<u16> {
        self.0.try_get_u16().map_err(|_| TOO_SHORT)
    }

    pub(super) fn u32(&mut self) -> Parsed<u32> {
        self.0.try_get_u32().map_err(|_| TOO_SHORT)
    }

    pub(super) fn u64_le(&mut self) -> Parsed<u64> {
        self.0.try_get_u64_le().map_err(|_| TOO_SHORT)
    }

    /// Reads a Unix time, where 0 means none. Only one byte order gives a plausible date.
    pub(super) fn time(&mut self) -> Parsed<Option<WallTime>> {
        let raw = self.u64_le()?;
        Ok((raw != 0).then(|| WallTime::from_millis(raw.min(raw.swap_bytes()).saturating_mul(1_000))))
    }

    pub(super) fn qos(&mut self) -> Parsed<QoS> {
        QoS::try_from(self.u8()?).map_err(|_| "a QoS is above 2")
    }

    pub(super) fn bytes(&mut self, length: usize) -> Parsed<Bytes> {
        if length <= self.0.len() { Ok(self.0.split_to(length)) } else { Err(TOO_SHORT) }
    }

    pub(super) fn text(&mut self, length: u16) -> Parsed<ByteString> {
        let text = ByteString::try_from(self.bytes(length.into())?).ok();
        text.filter(|text| !text.contains('\0')).ok_or("a name or topic is not a valid MQTT string")
    }

    pub(super) fn prefixed_text(&mut self) -> Parsed<ByteString> {
        let length = self.u16()?;
        self.text(length)
    }

    /// Reads the two strings that end a chunk. The padding before them depends on the writer's ABI.
    pub(super) fn padded_texts(&mut self, first: u16, second: u16) -> Parsed<(ByteString, ByteString)> {
        let padding = self.0.len().checked_sub(usize::from(first) + usize::from(second));
        self.bytes(
            padding.filter(|bytes| matches!(bytes, 0 | 2 | 4)).ok_or("a chunk has the wrong length")?,
        )?;
        Ok((self.text(first)?, self.text(second)?))
    }

    /// Reads the MQTT 5.0 properties that may end a chunk.
    pub(super) fn properties(&mut self) -> Parsed<PublishProperties> {
        if self.0.is_empty() {
            return Ok(PublishProperties::default());
        }
        decode_publish_properties(std::mem::take(&mut self.0)).map_err(|_| "a message has invalid properties")
    }
}
