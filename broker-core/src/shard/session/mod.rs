//! The state of a session on its home shard, the shard to which its client identifier is assigned.

pub(super) mod migration;
pub(super) mod owner;
pub(super) mod read_rules;
pub(super) mod subscription;

use super::cross_shard::CrossShardOp;
use super::deadlines::{Deadlines, TimeoutAction};
use super::entry::StoredWill;
use super::request_id::{FencingToken, GatewayId};
use super::shard_set::ShardSet;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{SessionEpoch, SessionId};
use crate::base::lazy_box::LazyBox;
use crate::base::time::{Duration, WallTime};
use crate::topic::TopicFilter;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
pub use subscription::Subscription;

/// The session expiry interval of a session that never expires. \[MQTT-3.1.2-23\]
pub const NEVER_S: u32 = u32::MAX;

/// A session's state on its home shard. Its messages are queued on the shards of their topics: see
/// [`SessionShardState`](super::SessionShardState).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SessionRecord {
    /// The client identifier.
    pub client_id: ByteString,
    /// The unique ID of the session.
    pub session_id: SessionId,
    /// The epoch of the session's latest connection.
    pub epoch: SessionEpoch,
    /// Whether the session was created with a nonzero expiry interval. Shards hold the messages and
    /// QoS 2 packet identifiers of a durable session, and the gateway holds those of a clean
    /// session.
    pub durable: bool,
    /// The client's gateway, while it is connected.
    pub gateway: Option<GatewayId>,
    /// The session expiry interval, in seconds.
    pub expiry_s: u32,
    /// When the session expires. Set only while it is disconnected.
    pub expires_at: Option<WallTime>,
    /// The will of the last connection, until it is sent or deleted.
    pub will: Option<Box<StoredWill>>,
    /// When to publish the will. Set only while the session is disconnected.
    pub will_due: Option<WallTime>,
    /// The maximum number of unacknowledged messages in flight to the client.
    pub window: u16,
    /// The session's subscriptions. For a clean session, only the shared ones.
    pub subscriptions: LazyBox<BTreeMap<TopicFilter, Subscription>>,
    /// Shards on which a current or former subscription can match. Each may have a queue for the
    /// session.
    pub consuming: ShardSet,
    /// Shards that may hold packet identifiers of the session's QoS 2 publishes.
    pub touched: ShardSet,
}

impl SessionRecord {
    /// The session ID together with the epoch of the session's latest connection.
    pub fn fencing_token(&self) -> FencingToken {
        FencingToken { session_id: self.session_id, epoch: self.epoch }
    }

    /// The shards that may hold state for the session.
    pub(super) fn involved_shards(&self) -> ShardSet {
        self.consuming.union(self.touched)
    }

    /// Whether the session is connected and its disconnect will start a timer: the session expiry
    /// or the will delay.
    pub(super) fn is_timed(&self) -> bool {
        let delayed = self.will.as_ref().is_some_and(|will| will.delay_s > 0);
        self.gateway.is_some() && self.expiry_s > 0 && (self.expiry_s != NEVER_S || delayed)
    }

    pub(super) fn has_retained_will(&self) -> bool {
        self.will.as_ref().is_some_and(|will| will.message.retain)
    }

    /// Marks the session as disconnected at `closed_at`, and starts its expiry and will delay.
    pub(super) fn detach(&mut self, closed_at: WallTime) {
        self.gateway = None;
        self.expires_at = match self.expiry_s {
            NEVER_S => None,
            seconds => Some(closed_at + Duration::from_secs(u64::from(seconds))),
        };
        self.will_due = self.will.as_ref().map(|will| {
            let due = closed_at + Duration::from_secs(u64::from(will.delay_s));
            self.expires_at.map_or(due, |end| end.min(due))
        });
    }

    /// Schedules the will and the expiry of a disconnected session.
    pub(super) fn schedule_timeouts(&self, deadlines: &mut Deadlines) {
        deadlines.schedule(self.will_due, || TimeoutAction::Will(self.session_id));
        deadlines.schedule(self.expires_at, || TimeoutAction::Session(self.session_id));
    }

    /// Keeps a disconnected session for at least `expiry_s` after `from`.
    pub(super) fn extend_expiry(&mut self, from: WallTime, expiry_s: u32, deadlines: &mut Deadlines) {
        let Some(current) = self.expires_at else { return };
        deadlines.cancel(Some(current), || TimeoutAction::Session(self.session_id));
        self.expiry_s = self.expiry_s.max(expiry_s);
        self.expires_at =
            (expiry_s != NEVER_S).then(|| current.max(from + Duration::from_secs(expiry_s.into())));
        deadlines.schedule(self.expires_at, || TimeoutAction::Session(self.session_id));
    }

    /// Stops the will delay and the expiry.
    pub(super) fn cancel_timeouts(&mut self, deadlines: &mut Deadlines) {
        deadlines.cancel(self.will_due.take(), || TimeoutAction::Will(self.session_id));
        deadlines.cancel(self.expires_at.take(), || TimeoutAction::Session(self.session_id));
    }

    pub(super) fn has_shared_subscription(&self) -> bool {
        self.subscriptions.keys().any(|filter| filter.share().is_some())
    }

    /// Whether the shards need the session's read rules to lock its backlog.
    pub(super) fn needs_read_rules(&self, level: FeatureLevel) -> bool {
        level >= FeatureLevel::LOCKED_QUEUES && self.durable && !self.consuming.is_empty()
    }

    /// The `Bind` operation that a topic's shard needs before it can hold state for the session.
    pub(super) fn bind(&self) -> CrossShardOp {
        CrossShardOp::Bind {
            fencing_token: self.fencing_token(),
            client_id: self.client_id.clone(),
            window: self.window,
            gateway: self.gateway,
        }
    }
}
