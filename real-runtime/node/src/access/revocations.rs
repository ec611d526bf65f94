//! Replicated certificate revocations. A revocation names the certificate's public key, so it also
//! covers renewals, which keep the key.

use super::SettingUpdate;
use super::stored::{decode, encode};
use broker_core::internal::admin::Settings;
use serde::{Deserialize, Serialize};

pub(crate) const PREFIX: &str = "revoked/";

/// The stored details of a revocation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// The subject of the revoked certificate.
    pub subject: String,
    /// The Unix time of the revocation, in milliseconds.
    pub time_ms: u64,
}

/// All revocations, each with the fingerprint of its key.
pub fn all(settings: &Settings) -> impl Iterator<Item = (&str, Revocation)> {
    settings
        .with_prefix(PREFIX)
        .map(|(key, value)| (&key[PREFIX.len()..], decode(key, value).unwrap_or_default()))
}

/// The entry that sets or removes the revocation of a key.
pub fn set(fingerprint: &str, revocation: Option<&Revocation>) -> SettingUpdate {
    (key(fingerprint), revocation.map(encode))
}

/// The settings key of a revocation.
pub fn key(fingerprint: &str) -> String {
    format!("{PREFIX}{fingerprint}")
}
