//! Decides how much of a message's payload a response reveals.

use crate::util::clock;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_core::internal::admin::Message;
use broker_core::time::WallTime;
use quorate_common::admin_types::v1::messages::MessageDetails;
use serde::{Deserialize, Serialize};

/// The length of a preview, as in `/api/topics`.
pub(super) const PREVIEW_BYTES: usize = 100;

/// The part of a payload that the caller may see.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PayloadVisibility {
    Nothing,
    /// The first [`PREVIEW_BYTES`], and only if they are text.
    Preview,
    /// Up to this many bytes, also of a binary payload.
    Bytes(usize),
}

impl PayloadVisibility {
    pub(crate) fn apply(self, message: &Message) -> MessageDetails {
        let payload = &message.payload;
        let prefix = |bytes_max: usize| &payload[..payload.len().min(bytes_max)];
        let visible = match self {
            PayloadVisibility::Nothing => None,
            PayloadVisibility::Preview => Some(prefix(PREVIEW_BYTES)),
            PayloadVisibility::Bytes(bytes_max) => Some(prefix(bytes_max)),
        };
        let is_truncated = visible.unwrap_or_default().len() < payload.len();
        MessageDetails {
            topic: message.topic.to_string(),
            qos: message.qos as u8,
            publisher: message.publisher.to_string(),
            bytes: payload.len() as u64,
            text: visible.and_then(|visible| as_text(visible, is_truncated)).map(str::to_owned),
            payload_base64: visible
                .filter(|_| matches!(self, PayloadVisibility::Bytes(_)))
                .map(|visible| STANDARD.encode(visible)),
            is_truncated,
            arrived_ms: message.arrived_at().map(WallTime::as_millis),
            age_s: message.arrived_at().map(|at| clock::wall().saturating_since(at).as_secs()),
        }
    }
}

pub(super) fn as_text(bytes: &[u8], is_truncated: bool) -> Option<&str> {
    match str::from_utf8(bytes) {
        // Truncation may have split a multi-byte character.
        Err(error) if is_truncated && error.error_len().is_none() => {
            str::from_utf8(&bytes[..error.valid_up_to()]).ok()
        }
        result => result.ok(),
    }
}
