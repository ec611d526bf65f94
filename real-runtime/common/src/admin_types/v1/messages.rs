//! The types of the routes for retained messages, subscriptions and publishing.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A retained or queued message.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MessageDetails {
    pub topic: String,
    pub qos: u8,
    /// The client identifier of the publisher; empty for the broker and for the API.
    pub publisher: String,
    /// The length of the whole payload.
    pub bytes: u64,
    /// The start of the payload, if it is UTF-8 and the caller may see it.
    pub text: Option<String>,
    /// The start of the payload. Only the admin role gets it, and not in lists.
    pub payload_base64: Option<String>,
    /// Whether the payload is longer than the part that this response may reveal.
    pub is_truncated: bool,
    /// When the message reached the broker, in milliseconds since 1970. Absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arrived_ms: Option<u64>,
    /// The seconds since the message reached the broker. Absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_s: Option<u64>,
}

/// Selects a page of the retained messages.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RetainedQuery {
    /// A topic filter. Topics below `$SYS` are listed only with a filter or a search.
    pub filter: Option<String>,
    /// A part of the topic or the publisher, in any case.
    pub search: Option<String>,
    /// The maximum number of items: 1 to 1000, by default 100.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Names one topic.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TopicQuery {
    /// A topic name, without wildcards.
    pub topic: String,
}

/// Selects topics.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FilterQuery {
    /// A topic filter.
    pub filter: String,
}

/// The result of deleting retained messages.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RetainedDeleted {
    pub deleted: u64,
    /// The number of further matching messages. Repeat the request to delete them.
    pub remaining: u64,
}

/// Selects a page of the topic filters in use.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SubscriptionsQuery {
    /// A part of the topic filter, in any case.
    pub search: Option<String>,
    /// The maximum number of items: 1 to 1000, by default 100.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// A message to publish. Access rules do not apply to it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PublishRequest {
    pub topic: String,
    /// The payload as text. Give either this field or `payload_base64`.
    pub payload: Option<String>,
    pub payload_base64: Option<String>,
    /// 0, 1 or 2.
    #[serde(default)]
    pub qos: u8,
    /// With an empty payload, this deletes the topic's retained message.
    #[serde(default)]
    pub retain: bool,
}

/// A message that the cluster has committed.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Published")]
pub struct PublishResult {
    pub topic: String,
    /// The length of the payload.
    pub bytes: u64,
}

/// Selects topics whose QoS 0 messages are delivered as if they had been published with QoS 1.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Qos0Upgrade {
    pub filter: String,
}
