//! The encoding of a value in the replicated settings: a version byte, followed by JSON.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

const VERSION: u8 = 1;

/// A key and its new value. `None` removes the key.
pub type SettingUpdate = (String, Option<Bytes>);

pub(super) fn encode(value: &impl Serialize) -> Bytes {
    let mut bytes = vec![VERSION];
    serde_json::to_writer(&mut bytes, value).expect("settings are representable as JSON");
    bytes.into()
}

/// Decodes the value of `key`. A value of another version is logged and yields `None`, and the
/// caller then denies the access that the value controls.
pub(super) fn decode<T: DeserializeOwned>(key: &str, bytes: &[u8]) -> Option<T> {
    let value = decode_silently(bytes);
    if value.is_none() {
        tracing::error!(
            name: "setting_unreadable", target: "auth",
            key, "cannot decode a replicated setting, so it grants no access; upgrade this node"
        );
    }
    value
}

/// Like [`decode`], for a caller that reports the failure itself.
pub(super) fn decode_silently<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    serde_json::from_slice(bytes.strip_prefix(&[VERSION])?).ok()
}
