//! The types of the routes that define bridges and alert destinations.

use super::access::SettingSource;
use crate::config::definitions::{DestinationKind, OptionMap};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Selects a bridge or an alert destination.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NameQuery {
    /// 1 to 64 letters, digits, '-', '_' and '.'.
    pub name: String,
}

/// Selects the bridge to remove.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BridgeRemoval {
    pub name: String,
    /// Whether to discard queued messages. If false, removal fails with 412 if the queue may not be empty.
    #[serde(default)]
    pub discard_queue: bool,
}

/// The options in effect for a bridge.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BridgeDetails {
    pub source: SettingSource,
    /// Whether the replicated settings override a table in the node's file.
    pub overrides_file: bool,
    /// The options of a `[[bridge]]` table. Stored credentials appear as placeholders.
    pub options: OptionMap,
}

/// A destination of alerts.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AlertDestination {
    /// For a destination in a file, its option or section, such as `webhooks.slack` or `email`.
    pub name: String,
    /// Null if this node cannot decode the destination.
    pub kind: Option<DestinationKind>,
    /// The host of a webhook, or the recipients and the server of e-mail.
    pub target: String,
    pub source: SettingSource,
    /// Whether the replicated settings override a destination in the node's file.
    pub overrides_file: bool,
}
