//! Decoding errors.

use super::reason::ReasonCode;

/// A packet that violates the MQTT specification or a limit. Displayed like "0x81 malformed packet:
/// will topic is not UTF-8".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}: {what} {why}")]
pub struct DecodeError {
    /// The reason code for closing the connection (not sent in 3.1.1): 0x81, 0x82, 0x84, 0x90, 0x95
    /// or 0x97.
    pub reason: ReasonCode,
    /// The offending field or packet, as named in the specification.
    pub what: &'static str,
    /// The violation, phrased to follow `what` in a sentence, e.g. "is not UTF-8".
    pub why: &'static str,
}

impl DecodeError {
    /// Malformed Packet (0x81): the bytes cannot be parsed according to the specification.
    pub(crate) const fn malformed(what: &'static str, why: &'static str) -> Self {
        DecodeError { reason: ReasonCode::MalformedPacket, what, why }
    }

    /// Protocol Error (0x82): the packet can be parsed, but the specification forbids its content.
    pub const fn protocol(what: &'static str, why: &'static str) -> Self {
        DecodeError { reason: ReasonCode::ProtocolError, what, why }
    }
}
