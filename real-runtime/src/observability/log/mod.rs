//! Logging to standard error, including the translation of core events into log lines.

mod client_limiter;
mod recent;
mod recovery;
mod subscriber;

pub use recent::{Line, Recent};
pub use subscriber::{change, recent, start};

use crate::transport::RejectedConnection;
use broker_core::codec::ReasonCode;
use broker_core::event::{Event, IncidentKind};
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use client_limiter::ClientLogLimiter;
use std::collections::BTreeMap;
use std::io;
use tracing::{debug, error, info, trace, warn};

/// Minimum interval between log lines for a recurring event.
const EVENT_LOG_INTERVAL: Duration = Duration::from_secs(1);
/// How many bytes of an undelivered message's payload are logged.
const PAYLOAD_PREFIX_BYTES: usize = 32;
/// Minimum interval between log lines for a persistent problem that needs an operator.
const PROBLEM_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Logs the core's events. Events that a client can trigger at will are rate-limited or logged
/// below the default level. Client-supplied text (identifiers, topics) is quoted and escaped to
/// prevent log injection.
#[derive(Debug)]
pub struct EventLog {
    limits: Seldom<&'static str>,
    troubles: ClientLogLimiter,
    peers: Seldom<NodeId>,
    other_shape: Seldom<()>,
    old_programs: Seldom<NodeId>,
    own_program: Seldom<()>,
    accepts: Seldom<&'static str>,
    has_no_room: bool,
}

/// A rate limiter that allows one log line per key and interval.
#[derive(Debug)]
pub(crate) struct Seldom<K> {
    every: Duration,
    /// For each key, the time of the last line and the number of lines suppressed since.
    lines: BTreeMap<K, (Instant, u64)>,
}

impl Default for EventLog {
    fn default() -> Self {
        let (limits, troubles, peers) = Default::default();
        EventLog {
            limits,
            troubles,
            peers,
            other_shape: Seldom::every(PROBLEM_LOG_INTERVAL),
            old_programs: Seldom::every(PROBLEM_LOG_INTERVAL),
            own_program: Seldom::every(PROBLEM_LOG_INTERVAL),
            accepts: Seldom::every(PROBLEM_LOG_INTERVAL),
            has_no_room: false,
        }
    }
}

impl EventLog {
    /// Logs `event`, which happened at `now`.
    pub fn write(&mut self, now: Instant, event: &Event) {
        match event {
            Event::Recovered { entries, last, sessions, messages } => {
                info!(
                    name: "recovered", target: "storage",
                    entries, last = last.0, sessions, messages, "recovered"
                );
            }
            Event::Connected { conn, client_id, protocol, session_present } => {
                debug!(
                    name: "client_connected", target: "clients",
                    conn = conn.0, client = &**client_id, protocol, session_present, "connected"
                );
            }
            Event::Refused { conn, peer, code, why } => {
                let (conn, code_text) = (conn.0, format_args!("{code:#04x}"));
                debug!(
                    name: "connection_refused", target: "clients",
                    conn, peer, code = code_text, why, "refused"
                );
            }
            Event::ClientTrouble { conn, who, trouble, code, why } => {
                // The `disk_full` line has already explained these refusals.
                if self.has_no_room && *code == ReasonCode::QuotaExceeded.code() {
                    return;
                }
                let peer = &*who.peer;
                let (client, user) =
                    (who.client_id.as_deref().unwrap_or_default(), who.user.as_deref().unwrap_or_default());
                if let Some(unwritten) = self.troubles.admit(now, *trouble, peer, client, user, why) {
                    let (conn, code) = (conn.0, format_args!("{code:#04x}"));
                    match trouble {
                        IncidentKind::Refused => {
                            info!(
                                name: "client_refused", target: "clients",
                                conn, peer, client, user, code, why, unwritten, "refused"
                            );
                        }
                        IncidentKind::CutOff => {
                            info!(
                                name: "client_cut_off", target: "clients",
                                conn, peer, client, user, code, why, unwritten, "cut off"
                            );
                        }
                        IncidentKind::Denied => {
                            info!(
                                name: "client_denied", target: "clients",
                                conn, peer, client, user, code, why, unwritten, "denied"
                            );
                        }
                    }
                }
            }
            Event::Disconnected { conn, client_id, code, why } => {
                let client = client_id.as_deref().unwrap_or_default();
                debug!(
                    name: "client_disconnected", target: "clients",
                    conn = conn.0, client, code = format_args!("{code:#04x}"), why, "disconnected"
                );
            }
            Event::Dropped { client_id, topic, payload, reason } => {
                let client = client_id.as_deref().unwrap_or_default();
                // Enough of the payload for the publisher to recognize the message.
                let begins = payload[..payload.len().min(PAYLOAD_PREFIX_BYTES)].escape_ascii();
                let bytes = payload.len();
                debug!(
                    name: "message_dropped", target: "clients",
                    client, topic = &**topic, bytes, %begins, reason = ?reason, "not delivered"
                );
            }
            Event::LimitReached { limit, client_id } => {
                self.limit_reached(now, limit, client_id.as_deref().unwrap_or_default());
            }
            Event::SessionEnded { client_id, why } => {
                debug!(
                    name: "session_ended", target: "clients",
                    client = &**client_id, why = ?why, "session ended"
                );
            }
            Event::WillSent { client_id } => {
                debug!(
                    name: "will_sent", target: "clients",
                    client = &**client_id, "will sent"
                );
            }
            Event::Leading { shard, term } => {
                debug!(
                    name: "leading", target: "shards",
                    shard = shard.0, term, "leading"
                );
            }
            Event::HandingOver { shard, to } => {
                debug!(
                    name: "handing_over", target: "shards",
                    shard = shard.0, to = to.0, "handing over"
                );
            }
            Event::LeaderKnown { shard, leader, term } => {
                debug!(
                    name: "leader_known", target: "shards",
                    shard = shard.0, leader = leader.0, term, "leader known"
                );
            }
            Event::GatewayDropped { shard, node } => {
                debug!(
                    name: "gateway_dropped", target: "shards",
                    shard = shard.0, gateway = node.0,
                    "gateway dropped: not heard of for the length of its lease"
                );
            }
            Event::ReplicaBegun { shard } => {
                info!(
                    name: "replica_begun", target: "shards",
                    shard = shard.0, "holds a replica from now on"
                );
            }
            Event::ReplicaGivenUp { shard } => {
                info!(
                    name: "replica_given_up", target: "shards",
                    shard = shard.0, "gave its replica up"
                );
            }
            Event::OtherShape { cluster, own } => {
                if let Some(unwritten) = self.other_shape.admit(now, ()) {
                    let ((shards, replicas), (own_shards, own_replicas)) = (cluster, own);
                    error!(
                        name: "other_shape", target: "peers",
                        unwritten,
                        "the cluster has {shards} shards of {replicas} replicas, and this node is configured for {own_shards} of \
                         {own_replicas}, so it cannot be a member: set `cluster.shards = {shards}` and `cluster.replicas = {replicas}`, \
                         and start it on an empty data folder"
                    );
                }
            }
            Event::PeerFrameRefused { peer } => {
                if let Some(unwritten) = self.peers.admit(now, *peer) {
                    warn!(
                        name: "peer_frame_refused", target: "peers",
                        peer = peer.0, unwritten,
                        "another member said something that cannot be; does it run the same version?"
                    );
                }
            }
            Event::StrangerRefused { peer, why } => {
                error!(
                    name: "stranger_refused", target: "peers",
                    peer = peer.0,
                    "the node that says it is this member is refused: {why}; replace it with `quorate members replace` by one with another number \
                     and an empty data folder"
                );
            }
            Event::TakenForStranger { peer, why } => {
                error!(
                    name: "taken_for_stranger", target: "peers",
                    peer = peer.0,
                    "the member refuses this node, saying: {why}; bring the data folder back, or replace this node with `quorate members replace` by \
                     one with another number and an empty data folder"
                );
            }
            Event::EmptyMemberFenced { by } => recovery::empty_member_fenced(*by),
            Event::ForeignCluster { peer, own, theirs } => recovery::foreign_cluster(*peer, *own, *theirs),
            Event::ReplicaDiverged { shard, leader, index } => {
                recovery::replica_diverged(*shard, *leader, *index);
            }
            Event::LevelRisen { level } => {
                info!(
                    name: "level_risen", target: "peers",
                    level = level.number(),
                    "the cluster uses this level now: all members know it, and older programs cannot be members any more"
                );
            }
            Event::PeerProgramTooOld { peer, level, newest } => {
                if let Some(unwritten) = self.old_programs.admit(now, *peer) {
                    error!(
                        name: "peer_program_too_old", target: "peers",
                        peer = peer.0, unwritten,
                        "the program of this member is too old: the cluster uses level {level}, and it knows levels up to {newest}; start the newer \
                         program there"
                    );
                }
            }
            Event::ProgramTooOld { level, newest } => {
                if let Some(unwritten) = self.own_program.admit(now, ()) {
                    error!(
                        name: "program_too_old", target: "peers",
                        unwritten,
                        "this program is too old, and the node has no part in the cluster: that uses level {level}, and this program knows levels up \
                         to {newest}; start the newer program that the other members run"
                    );
                }
            }
            Event::StateTaken { shard, from } => {
                debug!(
                    name: "state_taken", target: "shards",
                    shard = shard.0, from = from.0, "took the state of a shard from its leader"
                );
            }
            Event::Durable { write } => {
                trace!(
                    name: "written", target: "storage",
                    write = write.0, "durable"
                );
            }
            Event::Snapshot { upto } => {
                debug!(
                    name: "snapshot_taken", target: "storage",
                    upto = upto.0, "snapshot"
                );
            }
            Event::NoRoom => {
                self.has_no_room = true;
                warn!(
                    name: "disk_full", target: "storage",
                    "the disk has no room: messages, subscriptions and sessions that would have to be kept are refused with 0x97 until there is \
                     some; free some space"
                );
            }
            Event::RoomAgain => {
                self.has_no_room = false;
                info!(
                    name: "disk_has_room", target: "storage",
                    "the disk has room again"
                );
            }
        }
    }

    /// Logs a failed `accept`, rate-limited. `whose` names the listener, for example "clients".
    pub(crate) fn cannot_accept(&mut self, now: Instant, whose: &'static str, error: &io::Error) {
        if let Some(unwritten) = self.accepts.admit(now, whose) {
            error!(
                name: "cannot_accept", target: "clients",
                %error, unwritten, "cannot accept connections of {whose}; trying again and again"
            );
        }
    }

    /// Logs, rate-limited, why a connection ended before it was handed to the core.
    pub(crate) fn unserved(&mut self, now: Instant, unserved: &RejectedConnection) {
        let (peer, why) = (unserved.peer.to_string(), &*unserved.why);
        if let Some(unwritten) = self.troubles.admit(now, IncidentKind::Refused, &peer, "", "", why) {
            info!(
                name: "client_refused", target: "clients",
                peer, why, unwritten, "refused"
            );
        }
    }

    /// Logs that `client` reached `limit` at `now`. `client` is a client identifier or a peer
    /// address.
    pub fn limit_reached(&mut self, now: Instant, limit: &'static str, client: &str) {
        if let Some(unwritten) = self.limits.admit(now, limit) {
            warn!(
                name: "limit_reached", target: "clients",
                limit, client, unwritten, "limit reached"
            );
        }
    }
}

impl<K: Ord> Seldom<K> {
    /// Creates a limiter that allows one line per key in each interval `every`.
    pub(crate) fn every(every: Duration) -> Self {
        Seldom { every, lines: BTreeMap::new() }
    }

    /// Returns `None` if a line for `kind` must be suppressed. Otherwise returns the number of
    /// lines suppressed since the last one.
    pub(crate) fn admit(&mut self, now: Instant, kind: K) -> Option<u64> {
        match self.lines.get_mut(&kind) {
            Some((at, unwritten)) if now.saturating_since(*at) < self.every => {
                *unwritten += 1;
                None
            }
            last => {
                let unwritten = last.map_or(0, |(_, unwritten)| *unwritten);
                self.lines.insert(kind, (now, 0));
                Some(unwritten)
            }
        }
    }
}

impl<K: Ord> Default for Seldom<K> {
    fn default() -> Self {
        Seldom::every(EVENT_LOG_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, Seldom};

    #[test]
    fn flood_is_limited_to_one_line_per_second_with_a_suppressed_count() {
        let mut lines = Seldom::default();
        let at = Instant::from_millis;
        assert_eq!(lines.admit(at(0), "a"), Some(0));
        assert_eq!(lines.admit(at(1), "b"), Some(0), "of another kind");
        for ms in 1..1_000 {
            assert_eq!(lines.admit(at(ms), "a"), None);
        }
        assert_eq!(lines.admit(at(1_000), "a"), Some(999));
        assert_eq!(lines.admit(at(2_000), "a"), Some(0));
    }
}
