//! Device records, the topic tree, silence rules and presence topics.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Selects a page of devices.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DevicesQuery {
    /// A part of the client identifier, user, address or last topic, in any case.
    pub search: Option<String>,
    pub state: Option<DeviceState>,
    /// The maximum number of items: 1 to 1000, by default 100.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// A subset of the devices.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeviceState {
    Connected,
    Disconnected,
    Problem,
}

/// The record of a client identifier, connected or not, from all nodes.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Device {
    pub client: String,
    /// The user of the last accepted login or, without one, of the last attempt.
    pub user: Option<String>,
    /// The address of that login.
    pub address: String,
    /// The node of the current connection, or else of that login.
    pub node: u32,
    pub is_connected: bool,
    /// When the device last sent anything, as Unix time; 0 if it is unknown.
    pub last_seen_ms: u64,
    pub last_seen_age_s: Option<u64>,
    /// The last valid and authorized publish. The detail is its topic.
    pub last_publish: Option<DeviceEvent>,
    pub last_disconnect: Option<DeviceEvent>,
    /// The last refused login, publish or subscription.
    pub last_refusal: Option<DeviceEvent>,
    /// The last failed handshake from the device's IP address, which other clients may share.
    pub last_failed_handshake: Option<DeviceEvent>,
    /// Accepted logins.
    pub connects: u64,
    /// Valid and authorized publishes.
    pub published: u64,
    /// Publishes and subscriptions that a rule or a limit has refused.
    pub denied: u64,
    /// Messages for the device that were dropped.
    pub dropped: u64,
    pub problem: Option<DeviceProblem>,
}

/// An event in the history of a device.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Occurrence")]
pub struct DeviceEvent {
    /// Unix time.
    pub time_ms: u64,
    pub age_s: u64,
    pub detail: String,
}

/// The most probable reason why a device does not work.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DeviceProblem {
    /// `handshake`, `refused`, `duplicate_id`, `disconnected`, `denied`, `reboot_loop`, `dropped` or
    /// `silent`. Further kinds may be added.
    pub kind: String,
    pub detail: String,
    /// The age of the last incident or, for `silent`, of the last message.
    pub age_s: Option<u64>,
    /// The number of client identifiers in this row of `/devices/problems`; 1 in other routes.
    pub identifiers: Option<u64>,
}

/// The lengths of two lists. They can be some seconds old.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DeviceSummary {
    /// The number of rows of `/devices/problems`.
    pub problems: u64,
    /// The number of users without a recorded login.
    pub unused_users: u64,
}

/// Selects the devices to forget. Exactly one field is required.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ForgetQuery {
    /// A client identifier. It also selects the others in its row of `/devices/problems`.
    pub id: Option<String>,
    /// A part of the client identifier, user, address or last topic, in any case.
    pub search: Option<String>,
}

/// Selects a page of the topic tree.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TopicTreeQuery {
    /// The topic whose children are listed. Omit it for the first level.
    pub parent: Option<String>,
    /// Lists the whole topics below `parent` that contain this text, in any case.
    pub search: Option<String>,
    /// The maximum number of items: 1 to 1000, by default 100.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// A topic, or a common prefix of topics. The count, rate and age include all topics below it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TopicNode {
    pub topic: String,
    pub has_children: bool,
    pub messages: u64,
    /// Messages per second.
    pub rate: f64,
    pub age_s: u64,
    /// The last message on the topic itself.
    pub value: Option<TopicValue>,
}

/// The last message on a topic.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TopicValue {
    /// Unix time.
    pub time_ms: u64,
    pub age_s: u64,
    /// The length of the payload.
    pub bytes: u64,
    /// The beginning of the payload, if it is UTF-8 and the caller may see it.
    pub text: Option<String>,
    pub is_truncated: bool,
    /// Whether the caller may not see the payload.
    #[serde(default)]
    pub is_withheld: bool,
    /// The first numbers and states in `text`. Those of measured fields come first.
    #[serde(default)]
    pub samples: Vec<LiveSample>,
}

/// One value in the last message on a topic.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct LiveSample {
    /// When it was measured, if that is known, and otherwise when it arrived.
    pub time_ms: i64,
    /// The field, or the empty string for the whole payload.
    pub field: String,
    /// Whether the field is an identifier, a counter or a time.
    pub is_metadata: bool,
    /// The number, unless the value is a state.
    pub number: Option<f64>,
    /// The number's unit, such as `kW`, or the empty string.
    pub unit: String,
    /// That unit without its prefix, such as `W`.
    pub base_unit: String,
    /// The prefix as a power of ten, such as 3.
    pub exponent: i32,
    /// The state, such as `ON`.
    pub state: Option<String>,
    /// The lower and the upper state of its pair, such as `OFF` and `ON`. It is empty for any other state.
    pub pair: Vec<String>,
}

/// Raises the alert `topic_silent` for each matching topic whose messages stop.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSilenceRule {
    pub filter: String,
    /// Up to 32 filters of topics that the rule does not watch. They replace the rule's earlier exclusions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<String>,
    /// The pause at which the alert fires.
    pub after_s: u32,
}

/// A silence rule and its topics.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SilenceRuleStatus {
    pub filter: String,
    /// The filters of the excluded topics.
    #[serde(default)]
    pub except: Vec<String>,
    pub after_s: u64,
    /// The number of watched topics.
    pub topics: u64,
    /// The matching topics with an active alert.
    pub silent: Vec<String>,
}

/// Selects a silence rule, or watched topics.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SilenceQuery {
    pub filter: String,
}

/// The number of forgotten topics or device records.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Forgotten")]
pub struct ForgetResult {
    pub forgotten: u64,
}

/// Whether the nodes publish connects and disconnects below `$SYS/brokers/NODE/clients`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PresenceTopics {
    pub enabled: bool,
}
