//! Prevents a will message that is published late from replacing a newer retained message.
//!
//! A single node publishes a will before the device can connect again. A cluster can be later by a lease or
//! an election, and a device that returns under another client identifier has then already retained
//! "online". The will's home shard therefore tracks when the connection ended ([`WillTimes`]), and the
//! topic's shard when the topic was last written ([`RetainedWrites`]).

mod writes;

use super::request_id::{FencingToken, GatewayId};
use crate::base::ids::SessionId;
use crate::base::shared_map::SharedMap;
use crate::base::time::{Duration, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
pub(super) use writes::RetainedWrites;

/// A will message delayed by at most this long is always published, unless its gateway was lost. A healthy
/// cluster thus publishes every will message, even on a topic that other clients write all the time.
const ON_TIME: Duration = Duration::from_millis(250);

/// Tells a session's home shard when connections with a retained will message ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum WillOp {
    /// The gateway has closed a connection. Precedes the connection's `Detach`.
    Closed {
        /// The session and the connection.
        session: FencingToken,
        /// The time of the close: on the gateway's clock in a request, and in shard time in the log.
        at: WallTime,
        /// Whether the gateway is stopping or draining.
        is_gateway_lost: bool,
    },
    /// The leader's record of the latest time at which each gateway was still serving its clients.
    GatewaysAlive(Vec<(GatewayId, WallTime)>),
}

/// The earliest time at which a connection can have ended.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ConnectionEnd {
    at: WallTime,
    is_gateway_lost: bool,
}

/// The time at which a will message was due: when a standalone broker would have published it.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct WillDueTime {
    /// The due time, on the clock of the session's home shard.
    at: WallTime,
    /// The home shard's time when the will was sent to the topic's shard. The clocks of shards differ, so
    /// the receiver uses only the difference from `at`.
    pub(crate) sent_at: WallTime,
    is_gateway_lost: bool,
}

impl WillDueTime {
    /// The will message's due time on the receiving shard's clock, which reads `now`. A retained publish
    /// after that time supersedes the will message. `None` if the will message is not late.
    pub(super) fn superseded_after(self, now: WallTime) -> Option<WallTime> {
        let lateness = self.sent_at.saturating_since(self.at);
        (self.is_gateway_lost || lateness > ON_TIME).then(|| now.saturating_sub(lateness))
    }
}

/// The times from which a home shard derives when its sessions' retained will messages were due.
///
/// Expiry and will delays count from the *latest* possible end of a connection, so that they never fire
/// early. These are the *earliest* possible times, so that a device cannot have returned before them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct WillTimes {
    pub(super) alive_at: BTreeMap<GatewayId, WallTime>,
    /// The sessions whose connection has ended, and whose retained will message is not published yet.
    pub(super) ends: SharedMap<SessionId, ConnectionEnd>,
}

impl WillTimes {
    pub(super) fn on_alive(&mut self, gateway: GatewayId, at: WallTime) {
        let known = self.alive_at.entry(gateway).or_default();
        *known = at.max(*known);
    }

    pub(super) fn on_closed(&mut self, session: SessionId, at: WallTime, is_gateway_lost: bool) {
        self.ends.get_or_insert_with(&session, || ConnectionEnd { at, is_gateway_lost });
    }

    /// Records that the connection of `session` ended when its lost `gateway` was last known to be alive.
    pub(super) fn on_orphaned(&mut self, session: SessionId, gateway: GatewayId) {
        if let Some(at) = self.alive_at.get(&gateway) {
            self.on_closed(session, *at, true);
        }
    }

    pub(super) fn remove_gateway(&mut self, lost: GatewayId) {
        self.alive_at.retain(|gateway, _| !gateway.is_covered_by(lost));
    }

    /// Takes the recorded disconnect time of `session`, and adds `delay` to get its will message's due time.
    pub(super) fn take_due(
        &mut self,
        session: SessionId,
        delay: Duration,
        now: WallTime,
    ) -> Option<WillDueTime> {
        let ConnectionEnd { at, is_gateway_lost } = self.ends.remove(&session)?;
        Some(WillDueTime { at: now.min(at + delay), sent_at: now, is_gateway_lost })
    }
}
