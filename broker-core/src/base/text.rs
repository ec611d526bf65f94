//! Detaches long-lived data from read buffers. Strings and payloads of packets are slices of a read
//! buffer, so storing even a small one would keep the whole buffer alive.

use bytes::Bytes;
use bytestring::ByteString;

/// Maximum size of a payload that is copied out of its read buffer before it is stored.
const COPY_BYTES_MAX: usize = 16 * 1024;

/// Copies `text` into its own allocation.
pub fn own(text: &ByteString) -> ByteString {
    ByteString::from(&**text)
}

/// Copies `bytes` into their own allocation if they are small. Large payloads stay shared.
pub(crate) fn own_bytes(bytes: &Bytes) -> Bytes {
    if bytes.len() <= COPY_BYTES_MAX { Bytes::copy_from_slice(bytes) } else { bytes.clone() }
}
