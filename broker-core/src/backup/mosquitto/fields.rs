//! Reads the fields of a chunk of `mosquitto.db`.

use crate::base::time::WallTime;
use crate::codec::packet::PublishProperties;
use crate::codec::{USER_PROPERTIES_MAX, decode_publish_properties};
use bytes::{Buf as _, Bytes};
use bytestring::ByteString;

/// Why a file cannot be read as `mosquitto.db`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DatabaseError {
    /// The file does not begin with mosquitto's magic number.
    #[error("the file is not a mosquitto database")]
    NotADatabase,
    /// The file has this format version, which is not supported.
    #[error("the database has format version {0}, but only 2 to 6 are supported")]
    UnknownVersion(u32),
    /// The file ends within the header or chunk at this offset.
    #[error("the database is truncated in the chunk at byte {0}")]
    Truncated(usize),
    /// The chunk at this offset has the described defect.
    #[error("the database is damaged at byte {0}: {1}")]
    Damaged(usize, &'static str),
}

/// A parsed value, or a description of why its chunk is malformed.
pub(super) type ParseResult<T> = Result<T, &'static str>;

const TOO_SHORT: &str = "a chunk is shorter than its fields";

/// The identifier of the only property that a stored message may repeat.
const USER_PROPERTY: u8 = 0x26;

/// A name or topic as it is stored. Old versions of mosquitto accept any bytes.
#[derive(Default)]
pub(super) struct RawText(Bytes);

impl RawText {
    /// `None` unless the text is a valid MQTT string.
    pub(super) fn valid(&self) -> Option<ByteString> {
        ByteString::try_from(self.0.clone()).ok().filter(|text| !text.contains('\0'))
    }

    /// The text with U+FFFD in place of invalid bytes.
    pub(super) fn lossy(&self) -> ByteString {
        self.valid().unwrap_or_else(|| String::from_utf8_lossy(&self.0).replace('\0', "\u{FFFD}").into())
    }
}

/// The properties of a message.
#[derive(Default)]
pub(super) struct MessageProperties {
    pub(super) valid: PublishProperties,
    /// Whether the message had further properties, which MQTT 5.0 forbids.
    pub(super) has_invalid: bool,
}

/// The unread bytes. Integers are big-endian, except for those of 64 bits, which have the byte
/// order of the machine that wrote them.
pub(super) struct FieldReader(pub(super) Bytes);

impl FieldReader {
    pub(super) fn u8(&mut self) -> ParseResult<u8> {
        self.0.try_get_u8().map_err(|_| TOO_SHORT)
    }

    pub(super) fn u16(&mut self) -> ParseResult<u16> {
        self.0.try_get_u16().map_err(|_| TOO_SHORT)
    }

    pub(super) fn u32(&mut self) -> ParseResult<u32> {
        self.0.try_get_u32().map_err(|_| TOO_SHORT)
    }

    pub(super) fn u64_le(&mut self) -> ParseResult<u64> {
        self.0.try_get_u64_le().map_err(|_| TOO_SHORT)
    }

    /// Reads a Unix time, where 0 means none. Only one byte order gives a plausible date.
    pub(super) fn time(&mut self) -> ParseResult<Option<WallTime>> {
        let raw = self.u64_le()?;
        Ok((raw != 0).then(|| WallTime::from_millis(raw.min(raw.swap_bytes()).saturating_mul(1_000))))
    }

    pub(super) fn bytes(&mut self, length: usize) -> ParseResult<Bytes> {
        if length <= self.0.len() { Ok(self.0.split_to(length)) } else { Err(TOO_SHORT) }
    }

    pub(super) fn text(&mut self, length: u16) -> ParseResult<RawText> {
        self.bytes(length.into()).map(RawText)
    }

    pub(super) fn prefixed_text(&mut self) -> ParseResult<RawText> {
        let length = self.u16()?;
        self.text(length)
    }

    /// Reads the two strings that end a chunk. The padding before them depends on the writer's ABI.
    pub(super) fn padded_texts(&mut self, first: u16, second: u16) -> ParseResult<(RawText, RawText)> {
        let padding = self.0.len().checked_sub(usize::from(first) + usize::from(second));
        self.bytes(
            padding.filter(|bytes| matches!(bytes, 0 | 2 | 4)).ok_or("a chunk has the wrong length")?,
        )?;
        Ok((self.text(first)?, self.text(second)?))
    }

    /// Reads the MQTT 5.0 properties that may end a chunk. Mosquitto stores some that the standard
    /// forbids, such as a Response Topic with a wildcard.
    pub(super) fn properties(&mut self) -> ParseResult<MessageProperties> {
        if self.0.is_empty() {
            return Ok(MessageProperties::default());
        }
        let mut list = FieldReader(std::mem::take(&mut self.0));
        if let Ok(valid) = decode_publish_properties(list.0.clone()) {
            return Ok(MessageProperties { valid, has_invalid: false });
        }
        if list.varint()? != list.0.len() {
            return Err("a property list has the wrong length");
        }
        let (mut kept, mut counts) = (Vec::new(), [0; 256]);
        // Stop at an unknown or truncated property, because the start of the next one cannot be found.
        while let Ok(property) = list.property() {
            let count = &mut counts[usize::from(property[0])];
            let count_max = if property[0] == USER_PROPERTY { USER_PROPERTIES_MAX } else { 1 };
            if *count < count_max && decode_list(&property).is_ok() {
                *count += 1;
                kept.extend_from_slice(&property);
            }
        }
        Ok(MessageProperties { valid: decode_list(&kept)?, has_invalid: true })
    }

    /// Reads one property of a PUBLISH, with its identifier. \[MQTT-3.3.2.3\]
    fn property(&mut self) -> ParseResult<Bytes> {
        let start = self.0.clone();
        match self.u8()? {
            0x01 => self.u8().map(drop),
            0x02 => self.u32().map(drop),
            0x03 | 0x08 | 0x09 => self.prefixed_text().map(drop),
            0x0B => self.varint().map(drop),
            0x23 => self.u16().map(drop),
            USER_PROPERTY => self.prefixed_text().and_then(|_| self.prefixed_text()).map(drop),
            _ => Err("a property is unknown"),
        }?;
        Ok(start.slice(..start.len() - self.0.len()))
    }

    fn varint(&mut self) -> ParseResult<usize> {
        let mut value = 0;
        for shift in [0, 7, 14, 21] {
            let byte = self.u8()?;
            value |= usize::from(byte & 0x7F) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err("a length has more than four bytes")
    }
}

/// Decodes a property list that lacks its length prefix.
fn decode_list(list: &[u8]) -> ParseResult<PublishProperties> {
    let (mut bytes, mut length) = (Vec::new(), list.len());
    while length >= 0x80 {
        bytes.push(length as u8 | 0x80);
        length >>= 7;
    }
    bytes.push(length as u8);
    bytes.extend_from_slice(list);
    decode_publish_properties(bytes.into()).map_err(|_| "a message has invalid properties")
}
