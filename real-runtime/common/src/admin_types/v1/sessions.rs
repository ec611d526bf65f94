//! The types of the routes for sessions.

use super::messages::MessageDetails;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Selects a page of the sessions.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SessionsQuery {
    /// A part of the client identifier, in any case.
    pub search: Option<String>,
    /// The exact name of the owner.
    pub user: Option<String>,
    /// By default `messages`: the longest queue first. A session whose queue changes between two
    /// pages may then be skipped or repeated.
    pub sort: Option<SessionSort>,
    /// The maximum number of items: 1 to 1000, by default 100.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// The field by which sessions are sorted.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SessionSort {
    Client,
    #[default]
    Messages,
}

/// A session or a shared subscription, with its queues summed over all shards.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SessionSummary {
    /// The client identifier, or the filter of a shared subscription with its `$share/NAME/`.
    pub client: String,
    /// The owner; null for an anonymous client.
    pub user: Option<String>,
    /// The shard that stores the session.
    pub shard: u16,
    /// The node that the client is connected to; null if the client is offline.
    pub connected_to: Option<u32>,
    /// Whether the session ends with the connection.
    pub clean: bool,
    /// When the client disconnected, in milliseconds since the Unix epoch. Null if it is connected,
    /// or if the time is unknown: for a session that never expires, it is lost when the shard's
    /// leader starts from a snapshot.
    pub offline_since_ms: Option<u64>,
    /// The session expiry interval; null if the session never expires.
    pub expiry_s: Option<u32>,
    /// Seconds until the session expires; null if it never expires or its client is connected.
    pub expires_in_s: Option<u64>,
    /// The number of subscriptions. A clean session whose node does not respond counts only its shared ones.
    pub subscriptions: u64,
    /// The number of queued messages.
    pub messages: u64,
    /// The total size of the queued messages.
    pub bytes: u64,
    /// Present only for a shared subscription. Its queue holds the messages that no member has taken yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<Group>,
}

/// The members of a shared subscription.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Group {
    /// The number of members.
    pub members: u64,
    /// The number of members that are connected.
    pub connected: u64,
    /// The client identifiers of up to 20 members.
    pub clients: Vec<String>,
}

/// A session with its subscriptions and the first of its queued messages.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SessionDetails {
    #[serde(flatten)]
    pub session: SessionSummary,
    /// The subscriptions.
    pub filters: Vec<SubscriptionDetails>,
    /// Up to 20 queued messages: the oldest of all shards, by their time of arrival. Only the admin
    /// role gets payloads, up to 4 KiB of each. Large messages that are only on disk may be missing.
    pub queued: Vec<MessageDetails>,
    /// The shared subscriptions of which the session is a member, with their queues.
    #[serde(default)]
    pub groups: Vec<SessionSummary>,
    /// The message at which the client's connections end, if there is one.
    pub stuck_on: Option<StuckMessage>,
    /// False if a node did not respond, so that messages may be missing.
    pub is_complete: bool,
}

impl SessionDetails {
    /// The shared subscriptions that have queued messages, and no other member.
    pub fn ending_groups(&self) -> impl Iterator<Item = &SessionSummary> {
        self.groups
            .iter()
            .filter(|it| it.messages > 0 && it.group.as_ref().is_some_and(|group| group.members == 1))
    }

    /// The number of queued messages that a deletion of the session drops.
    pub fn dropped_by_deletion(&self) -> u64 {
        self.session.messages + self.ending_groups().map(|group| group.messages).sum::<u64>()
    }
}

/// A queued message that the client has left unacknowledged on its first delivery and on later ones.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StuckMessage {
    /// The number of connections that have ended at a retransmission of the message.
    pub closes: u32,
    /// Null while the message is being read from disk.
    pub message: Option<MessageDetails>,
}

/// Removes the message on which a session is stuck.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SkipRequest {
    /// The client identifier.
    pub id: String,
    /// Keep no dead letter, for example because the disk is full.
    #[serde(default)]
    pub discard: bool,
}

/// The result of skipping a message.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Skipped")]
pub struct SkipResult {
    /// The topic of the message.
    pub topic: String,
    /// The ID of the dead letter; null if the message was discarded.
    pub dead_letter: Option<u64>,
    /// Whether the client was connected. The message then leaves the queue when that connection ends.
    pub was_connected: bool,
}

/// Selects a page of the dead letters of a session.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SessionDeadLetterQuery {
    /// The client identifier.
    pub id: String,
    /// The maximum number of items: 1 to 1000, by default 100.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// A subscription of one session.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SubscriptionDetails {
    pub filter: String,
    /// The granted QoS.
    pub qos: u8,
    pub no_local: bool,
    pub retain_as_published: bool,
}

/// The result of deleting a session.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SessionDeleted {
    /// The number of deleted sessions. Only federated nodes can have several with one identifier.
    pub deleted: u64,
    /// The number of messages that were queued for them, or for groups without another member. Null if a node
    /// did not respond.
    pub messages: Option<u64>,
}
