//! Writes MQTT's primitive data types to a buffer or to a byte counter. The same code computes a
//! packet's bytes and its length, so the two cannot disagree. \[MQTT-1.5\]

use super::packet::UserProperties;
use super::property::PropertyId;
use super::read::VARINT_MAX;
use bytes::BytesMut;

/// A destination for encoded bytes.
pub(super) trait ByteSink: Sized {
    fn slice(&mut self, bytes: &[u8]);

    fn u8(&mut self, value: u8) {
        self.slice(&[value]);
    }

    fn u16(&mut self, value: u16) {
        self.slice(&value.to_be_bytes());
    }

    fn u32(&mut self, value: u32) {
        self.slice(&value.to_be_bytes());
    }

    /// Writes a Variable Byte Integer.
    ///
    /// # Panics
    /// If `value` exceeds 268,435,455. The caller must limit the packet size.
    fn varint(&mut self, value: usize) {
        assert!(value <= VARINT_MAX as usize, "{value} exceeds the largest Variable Byte Integer");
        let mut left = value;
        while left > 0x7F {
            self.u8((left & 0x7F) as u8 | 0x80);
            left >>= 7;
        }
        self.u8(left as u8);
    }

    /// Writes a length-prefixed string or binary data.
    ///
    /// # Panics
    /// If there are more than 65,535 bytes.
    fn bytes(&mut self, bytes: &[u8]) {
        self.u16(u16::try_from(bytes.len()).expect("strings and binary data have at most 65,535 bytes"));
        self.slice(bytes);
    }

    /// Writes a length-prefixed property list.
    fn properties(&mut self, list: &impl PropertyList) {
        let mut count = CountingSink(0);
        list.write(&mut count);
        self.varint(count.0);
        list.write(self);
    }

    fn property_u8(&mut self, id: PropertyId, value: Option<impl Into<u8>>) {
        if let Some(value) = value {
            self.u8(id as u8);
            self.u8(value.into());
        }
    }

    fn property_u16(&mut self, id: PropertyId, value: Option<impl Into<u16>>) {
        if let Some(value) = value {
            self.u8(id as u8);
            self.u16(value.into());
        }
    }

    fn property_u32(&mut self, id: PropertyId, value: Option<impl Into<u32>>) {
        if let Some(value) = value {
            self.u8(id as u8);
            self.u32(value.into());
        }
    }

    fn property_varint(&mut self, id: PropertyId, value: u32) {
        self.u8(id as u8);
        self.varint(value as usize);
    }

    fn property_bytes(&mut self, id: PropertyId, value: Option<impl AsRef<[u8]>>) {
        if let Some(value) = value {
            self.u8(id as u8);
            self.bytes(value.as_ref());
        }
    }

    fn property_user(&mut self, user: &UserProperties) {
        for (name, value) in user {
            self.u8(PropertyId::UserProperty as u8);
            self.bytes(name.as_bytes());
            self.bytes(value.as_bytes());
        }
    }
}

impl ByteSink for BytesMut {
    fn slice(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// A sink that only counts bytes.
pub(super) struct CountingSink(pub(super) usize);

impl ByteSink for CountingSink {
    fn slice(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }
}

/// The properties of one packet.
pub(super) trait PropertyList {
    fn write<S: ByteSink>(&self, sink: &mut S);

    fn is_empty(&self) -> bool {
        let mut count = CountingSink(0);
        self.write(&mut count);
        count.0 == 0
    }
}
