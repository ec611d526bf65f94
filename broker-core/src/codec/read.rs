//! Reads MQTT's primitive data types from a complete packet body. \[MQTT-1.5\]

use super::error::DecodeError;
use super::reason::ReasonCode;
use crate::base::ids::PacketId;
use crate::topic::TopicName;
use crate::topic::name::TopicError;
use bytes::{Buf, Bytes};
use bytestring::ByteString;

/// The largest Variable Byte Integer.
pub(super) const VARINT_MAX: u32 = 268_435_455;

const TRUNCATED: &str = "is cut off";
const CONTAINS_NULL: &str = "contains U+0000";

/// Reads a Variable Byte Integer at the start of `bytes`. Returns its value and encoded length, or
/// `None` if it is incomplete. \[MQTT-1.5.5\]
pub(super) fn varint(bytes: &[u8]) -> Result<Option<(u32, usize)>, &'static str> {
    let mut value = 0;
    for (at, &byte) in bytes.iter().take(4).enumerate() {
        value |= u32::from(byte & 0x7F) << (7 * at);
        if byte & 0x80 == 0 {
            return match byte {
                0 if at > 0 => Err("is not encoded in the minimum number of bytes"), // [MQTT-1.5.5-1]
                _ => Ok(Some((value, at + 1))),
            };
        }
    }
    if bytes.len() >= 4 { Err("has more than four bytes") } else { Ok(None) }
}

/// A cursor over a packet body or a property list. The `what` argument of its methods is the field
/// name for error messages.
pub(super) struct PacketReader {
    rest: Bytes,
}

impl PacketReader {
    pub(super) fn new(bytes: Bytes) -> Self {
        PacketReader { rest: bytes }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Fails if there are trailing bytes.
    pub(super) fn end(&self) -> Result<(), DecodeError> {
        if self.is_empty() {
            Ok(())
        } else {
            Err(DecodeError::malformed("packet", "has trailing bytes after its last field"))
        }
    }

    /// Takes all remaining bytes.
    pub(super) fn rest(&mut self) -> Bytes {
        std::mem::take(&mut self.rest)
    }

    pub(super) fn u8(&mut self, what: &'static str) -> Result<u8, DecodeError> {
        self.rest.try_get_u8().map_err(|_| DecodeError::malformed(what, TRUNCATED))
    }

    pub(super) fn u16(&mut self, what: &'static str) -> Result<u16, DecodeError> {
        self.rest.try_get_u16().map_err(|_| DecodeError::malformed(what, TRUNCATED))
    }

    pub(super) fn u32(&mut self, what: &'static str) -> Result<u32, DecodeError> {
        self.rest.try_get_u32().map_err(|_| DecodeError::malformed(what, TRUNCATED))
    }

    pub(super) fn varint(&mut self, what: &'static str) -> Result<u32, DecodeError> {
        match varint(&self.rest) {
            Ok(Some((value, bytes))) => {
                self.rest.advance(bytes);
                Ok(value)
            }
            Ok(None) => Err(DecodeError::malformed(what, TRUNCATED)),
            Err(why) => Err(DecodeError::malformed(what, why)),
        }
    }

    /// Takes the next `len` bytes.
    pub(super) fn split(&mut self, len: usize, what: &'static str) -> Result<Bytes, DecodeError> {
        if len > self.rest.len() {
            return Err(DecodeError::malformed(what, TRUNCATED));
        }
        Ok(self.rest.split_to(len))
    }

    /// Binary Data. \[MQTT-1.5.6\]
    pub(super) fn bytes(&mut self, what: &'static str) -> Result<Bytes, DecodeError> {
        let len = self.u16(what)?;
        self.split(usize::from(len), what)
    }

    /// A UTF-8 Encoded String: no surrogate, no U+0000. \[MQTT-1.5.4-1, 1.5.4-2\]
    pub(super) fn string(&mut self, what: &'static str) -> Result<ByteString, DecodeError> {
        let text = self.utf8(what)?;
        if text.as_bytes().contains(&0) {
            return Err(DecodeError::malformed(what, CONTAINS_NULL));
        }
        Ok(text)
    }

    #[inline]
    fn utf8(&mut self, what: &'static str) -> Result<ByteString, DecodeError> {
        ByteString::try_from(self.bytes(what)?)
            .map_err(|_| DecodeError::malformed(what, "is not valid UTF-8"))
    }

    /// Skips the next string if it is empty. Returns whether it did.
    pub(super) fn skip_empty_string(&mut self) -> bool {
        let empty = self.rest.starts_with(&[0, 0]);
        if empty {
            self.rest.advance(2);
        }
        empty
    }

    /// Skips the next property list if it is empty. Returns whether it did.
    pub(super) fn skip_empty_properties(&mut self) -> bool {
        let empty = self.rest.first() == Some(&0);
        if empty {
            self.rest.advance(1);
        }
        empty
    }

    /// Reads a string that must be a valid topic name.
    #[inline]
    pub(super) fn topic(&mut self, what: &'static str) -> Result<TopicName, DecodeError> {
        TopicName::parse(self.utf8(what)?).map_err(|error| match error {
            TopicError::Null => DecodeError::malformed(what, CONTAINS_NULL),
            TopicError::Empty => DecodeError::protocol(what, "is empty"), // [MQTT-4.7.3-1]
            // [MQTT-3.3.2-2, 3.3.2-14]
            TopicError::WildcardInName => {
                DecodeError { reason: ReasonCode::TopicNameInvalid, what, why: "contains '+' or '#'" }
            }
            _ => DecodeError::malformed(what, "is not a valid topic name"),
        })
    }

    /// Reads a packet identifier, which must not be 0. \[MQTT-2.2.1-3\]
    pub(super) fn packet_id(&mut self) -> Result<PacketId, DecodeError> {
        let what = "packet identifier";
        PacketId::new(self.u16(what)?).ok_or(DecodeError::protocol(what, "is 0"))
    }
}
