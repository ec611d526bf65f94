//! Logging to standard error, including the translation of core events into log lines.

mod client_limiter;
mod limits;
mod recent;
mod recovery;
mod subscriber;

pub use recent::{LogLine, RecentLogs};
pub use subscriber::{change, recent, start};

use crate::transport::RejectedConnection;
use broker_core::codec::ReasonCode;
use broker_core::event::{Event, IncidentKind};
use broker_core::ids::NodeId;
use broker_core::internal::gateway::outbound::deliver::limit_for_drop;
use broker_core::time::{Duration, Instant};
use client_limiter::ClientLogLimiter;
use limits::ConfiguredLimits;
use quorate_common::config::{Config, ProtectionOptions};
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
    limits: LogLimiter<&'static str>,
    configured: Option<ConfiguredLimits>,
    /// The limit that the previous event logged. If it caused a message to be dropped, that event comes next.
    logged_limit: Option<&'static str>,
    client_incidents: ClientLogLimiter,
    invalid_frames: LogLimiter<NodeId>,
    topology_mismatch: LogLimiter<()>,
    outdated_peers: LogLimiter<NodeId>,
    outdated_self: LogLimiter<()>,
    accepts: LogLimiter<&'static str>,
    /// Failures by bridge and address, and dropped messages by bridge.
    bridges: LogLimiter<(String, Option<String>)>,
    is_disk_full: bool,
    /// This node's ID, if it is a cluster member.
    own: Option<NodeId>,
}

/// A rate limiter that allows one log line per key and interval.
#[derive(Debug)]
pub(crate) struct LogLimiter<K> {
    interval: Duration,
    /// For each key, the time of the last line and the number of lines suppressed since.
    lines: BTreeMap<K, (Instant, u64)>,
}

impl Default for EventLog {
    fn default() -> Self {
        let (limits, client_incidents, invalid_frames) = Default::default();
        EventLog {
            limits,
            configured: None,
            logged_limit: None,
            client_incidents,
            invalid_frames,
            topology_mismatch: LogLimiter::new(PROBLEM_LOG_INTERVAL),
            outdated_peers: LogLimiter::new(PROBLEM_LOG_INTERVAL),
            outdated_self: LogLimiter::new(PROBLEM_LOG_INTERVAL),
            accepts: LogLimiter::new(PROBLEM_LOG_INTERVAL),
            bridges: LogLimiter::new(PROBLEM_LOG_INTERVAL),
            is_disk_full: false,
            own: None,
        }
    }
}

impl EventLog {
    /// Sets the node ID that recovery advice refers to.
    pub(crate) fn set_node(&mut self, own: NodeId) {
        self.own = Some(own);
    }

    /// Sets the limits whose values are logged when a client reaches them.
    pub(crate) fn set_limits(&mut self, config: &Config) {
        self.configured = Some(ConfiguredLimits::of(config));
    }

    /// Updates the limits that can change at run time.
    pub(crate) fn set_protection(&mut self, protection: &ProtectionOptions) {
        if let Some(configured) = &mut self.configured {
            configured.protection.clone_from(protection);
        }
    }

    fn explain_limit(&self, limit: &str) -> Option<String> {
        self.configured.as_ref()?.explain(limit)
    }

    /// Logs `event`, which happened at `now`.
    pub fn write(&mut self, now: Instant, event: &Event) {
        let logged_limit = self.logged_limit.take();
        match event {
            Event::Recovered { entries, last, sessions, messages } => {
                info!(
                    name: "recovered", target: "storage",
                    entries, last = last.0, sessions, messages, "recovered the state from the write-ahead log"
                );
            }
            Event::Connected { conn, client_id, protocol, session_present } => {
                debug!(
                    name: "client_connected", target: "clients",
                    conn = conn.0, client = &**client_id, protocol, session_present, "client connected"
                );
            }
            Event::Refused { conn, peer, code, why } => {
                let (conn, code_text) = (conn.0, format_args!("{code:#04x}"));
                debug!(
                    name: "connection_refused", target: "clients",
                    conn, peer, code = code_text, why, "connection refused"
                );
            }
            Event::ClientIncident { conn, who, incident, code, why } => {
                // While the disk is full, do not log each Quota Exceeded refusal. The `disk_full`
                // log line has already given the cause.
                if self.is_disk_full && *code == ReasonCode::QuotaExceeded.code() {
                    return;
                }
                let peer = &*who.peer;
                let (client, user) =
                    (who.client_id.as_deref().unwrap_or_default(), who.user.as_deref().unwrap_or_default());
                if let Some(suppressed) = self.client_incidents.admit(now, *incident, peer, client, user, why)
                {
                    let (conn, code) = (conn.0, format_args!("{code:#04x}"));
                    match incident {
                        IncidentKind::Refused => {
                            info!(
                                name: "client_refused", target: "clients",
                                conn, peer, client, user, code, why, suppressed, "client refused"
                            );
                        }
                        IncidentKind::CutOff => {
                            info!(
                                name: "client_cut_off", target: "clients",
                                conn, peer, client, user, code, why, suppressed, "client disconnected by the broker"
                            );
                        }
                        IncidentKind::Denied => {
                            info!(
                                name: "client_denied", target: "clients",
                                conn, peer, client, user, code, why, suppressed, "client request denied"
                            );
                        }
                    }
                }
            }
            Event::Disconnected { conn, client_id, code, why } => {
                let client = client_id.as_deref().unwrap_or_default();
                debug!(
                    name: "client_disconnected", target: "clients",
                    conn = conn.0, client, code = format_args!("{code:#04x}"), why, "client disconnected"
                );
            }
            Event::Dropped { client_id, topic, payload, reason } => {
                let client = client_id.as_deref().unwrap_or_default();
                // Log only the start of the payload, enough for the publisher to recognize the
                // message.
                let begins = payload[..payload.len().min(PAYLOAD_PREFIX_BYTES)].escape_ascii();
                let bytes = payload.len();
                if let Some(limit) = logged_limit.filter(|limit| limit_for_drop(*reason) == Some(limit)) {
                    info!(
                        name: "message_over_limit", target: "clients",
                        client, topic = &**topic, bytes, why = self.explain_limit(limit),
                        "a message does not fit within a limit"
                    );
                }
                debug!(
                    name: "message_dropped", target: "clients",
                    client, topic = &**topic, bytes, %begins, reason = ?reason, "message dropped"
                );
            }
            Event::Locked { client_id, topic, .. } => {
                debug!(
                    name: "message_locked", target: "clients",
                    client = &**client_id, topic = &**topic, "queued message locked"
                );
            }
            Event::BacklogDropped { client_id, count, reason } => {
                debug!(
                    name: "backlog_dropped", target: "clients",
                    client = &**client_id, count, reason = ?reason, "queued messages dropped"
                );
            }
            Event::PublishRefused { queue } => {
                debug!(
                    name: "publish_refused", target: "clients",
                    queue = &**queue, "a full queue has refused a publish"
                );
            }
            Event::SegmentDamaged { file, reason } => {
                error!(
                    name: "segment_damaged", target: "storage",
                    file, reason,
                    "cannot read queued messages; a cluster member fetches the file from another replica, and a \
                     single node needs a salvage (docs/guide/backlog.md); check the disk"
                );
            }
            Event::SegmentRepaired { file } => {
                info!(name: "segment_repaired", target: "storage", file, "a file of queued messages is intact again");
            }
            Event::DiskStalled => {
                error!(
                    name: "disk_stalled", target: "storage",
                    "the disk hangs, or is much slower than those of the other members; this node stops leading"
                );
            }
            Event::DiskRecovered => {
                info!(name: "disk_recovered", target: "storage", "the disk is no longer stalled");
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
                    client = &**client_id, "will message published"
                );
            }
            Event::WillSuperseded { client_id, topic, payload } => {
                let begins = payload[..payload.len().min(PAYLOAD_PREFIX_BYTES)].escape_ascii();
                debug!(
                    name: "will_superseded", target: "clients",
                    client = &**client_id, topic = &**topic, %begins,
                    "late will superseded by a newer retained message"
                );
            }
            Event::Leading { shard, term } => {
                debug!(
                    name: "leading", target: "shards",
                    shard = shard.0, term, "became the shard leader"
                );
            }
            Event::HandingOver { shard, to } => {
                debug!(
                    name: "handing_over", target: "shards",
                    shard = shard.0, to = to.0, "transferring shard leadership"
                );
            }
            Event::LeaderKnown { shard, leader, term } => {
                debug!(
                    name: "leader_known", target: "shards",
                    shard = shard.0, leader = leader.0, term, "shard leader known"
                );
            }
            Event::GatewayDropped { shard, node } => {
                debug!(
                    name: "gateway_dropped", target: "shards",
                    shard = shard.0, gateway = node.0,
                    "gateway dropped: its lease has expired"
                );
            }
            Event::LeaseLost { shard } => {
                debug!(
                    name: "lease_lost", target: "shards", shard = shard.0,
                    "this node's lease with the shard has ended"
                );
            }
            Event::ReplicaBegun { shard } => {
                info!(
                    name: "replica_begun", target: "shards",
                    shard = shard.0, "added a shard replica to this node"
                );
            }
            Event::ReplicaGivenUp { shard } => {
                info!(
                    name: "replica_given_up", target: "shards",
                    shard = shard.0, "removed a shard replica from this node"
                );
            }
            Event::ShardKeyMismatch { peer, own, theirs } => {
                if let Some(suppressed) = self.topology_mismatch.admit(now, ()) {
                    error!(
                        name: "shard_key_mismatch", target: "peers",
                        suppressed,
                        "node {peer} uses `sharding.key_levels = {theirs}`, and this node uses {own}; set the \
                         cluster's value on the node that has not served yet, and restart it"
                    );
                }
            }
            Event::BridgeConnected { bridge, address, .. } => {
                info!(name: "bridge_connected", target: "clients", bridge, address, "the bridge is connected");
            }
            Event::BridgeFailed { bridge, address, reason, .. } => {
                if let Some(suppressed) = self.bridges.admit(now, (bridge.clone(), Some(address.clone()))) {
                    warn!(name: "bridge_failed", target: "clients", bridge, address, suppressed, "{reason}");
                }
            }
            Event::BridgeDropped { bridge, topic, reason, .. } => {
                if let Some(suppressed) = self.bridges.admit(now, (bridge.clone(), None)) {
                    warn!(
                        name: "bridge_dropped", target: "clients",
                        bridge, topic = &**topic, suppressed,
                        "the bridge could not forward a message: {reason}"
                    );
                }
            }
            Event::OriginTimeIgnored { client_id } => {
                // Any client can claim to be a bridge, so all of them share one limit.
                if let Some(suppressed) = self.bridges.admit(now, (String::new(), None)) {
                    warn!(
                        name: "origin_time_ignored", target: "clients",
                        client = &**client_id, suppressed,
                        "a bridge's delayed messages get the time of their arrival here, and keep only their measured \
                         time; to keep both, allow its user to publish to `$bridge` (docs/guide/bridges.md)"
                    );
                }
            }
            Event::HotShard { shard, percent, key } => {
                warn!(
                    name: "hot_shard", target: "clients",
                    shard = shard.0, percent, key,
                    "one shard receives most of this node's publishes, so more nodes would not add capacity; vary \
                     the first topic levels, or raise `sharding.key_levels` (docs/guide/topics.md)"
                );
            }
            Event::OtherShape { cluster, own } => {
                if let Some(suppressed) = self.topology_mismatch.admit(now, ()) {
                    let ((shards, replicas), (own_shards, own_replicas)) = (cluster, own);
                    error!(
                        name: "other_shape", target: "peers",
                        suppressed,
                        "the cluster has {shards} shards of {replicas} replicas, and this node is configured for {own_shards} of \
                         {own_replicas}, so it cannot be a member: set `cluster.shards = {shards}` and `cluster.replicas = {replicas}`, \
                         and restart it with an empty data directory"
                    );
                }
            }
            Event::PeerFrameRefused { peer } => {
                if let Some(suppressed) = self.invalid_frames.admit(now, *peer) {
                    warn!(
                        name: "peer_frame_refused", target: "peers",
                        peer = peer.0, suppressed,
                        "rejected an invalid frame from node {peer}; check that all members run the same version, and report a bug if they do"
                    );
                }
            }
            Event::PeerIdentityRefused { peer, why } => recovery::peer_identity_refused(*peer, why),
            Event::IdentityRejected { peer, why } => recovery::identity_rejected(self.own, *peer, why),
            Event::OutdatedMemberFenced { by } => recovery::outdated_member_fenced(self.own, *by),
            Event::EmptyMemberFenced { by } => recovery::empty_member_fenced(self.own, *by),
            Event::ForeignCluster { peer, own, theirs } => recovery::foreign_cluster(*peer, *own, *theirs),
            Event::ReplicaDiverged { shard, leader, index } => {
                recovery::replica_diverged(*shard, *leader, *index);
            }
            Event::LevelRisen { level } => {
                info!(
                    name: "level_risen", target: "peers",
                    level = level.number(),
                    "the cluster raised its feature level; releases that lack this level can no longer join"
                );
            }
            Event::PeerProgramTooOld { peer, level, newest } => {
                if let Some(suppressed) = self.outdated_peers.admit(now, *peer) {
                    error!(
                        name: "peer_program_too_old", target: "peers",
                        peer = peer.0, suppressed,
                        "node {peer} runs an outdated release: {}", newest.describe_refusal(*level)
                    );
                }
            }
            Event::ProgramTooOld { level, newest } => {
                if let Some(suppressed) = self.outdated_self.admit(now, ()) {
                    error!(
                        name: "program_too_old", target: "peers",
                        suppressed,
                        "this release is too old to take part in the cluster: {}", newest.describe_refusal(*level)
                    );
                }
            }
            Event::StateTaken { shard, from } => {
                debug!(
                    name: "state_taken", target: "shards",
                    shard = shard.0, from = from.0, "installed a shard snapshot from the leader"
                );
            }
            Event::Durable { write } => {
                trace!(
                    name: "written", target: "storage",
                    write = write.0, "write is durable"
                );
            }
            Event::Snapshot { upto } => {
                debug!(
                    name: "snapshot_taken", target: "storage",
                    upto = upto.0, "starting a snapshot"
                );
            }
            Event::DiskFull => {
                self.is_disk_full = true;
                warn!(
                    name: "disk_full", target: "storage",
                    "the disk is full: messages, subscriptions and sessions that must be stored are refused \
                     with 0x97 (Quota exceeded); free some disk space"
                );
            }
            Event::DiskSpaceRecovered => {
                self.is_disk_full = false;
                info!(
                    name: "disk_has_room", target: "storage",
                    "the disk has free space again; writes are accepted"
                );
            }
        }
    }

    /// Logs a failed `accept`, rate-limited. `listener` names the listener, for example "clients".
    pub(crate) fn cannot_accept(&mut self, now: Instant, listener: &'static str, error: &io::Error) {
        if let Some(suppressed) = self.accepts.admit(now, listener) {
            error!(
                name: "cannot_accept", target: "clients",
                %error, suppressed, "cannot accept connections for {listener}; check the open file limit (`ulimit -n`); retrying"
            );
        }
    }

    /// Logs, rate-limited, why a connection ended before it was handed to the core.
    pub(crate) fn connection_rejected(&mut self, now: Instant, rejected: &RejectedConnection) {
        let (peer, why) = (rejected.peer.to_string(), &*rejected.why);
        if let Some(suppressed) = self.client_incidents.admit(now, IncidentKind::Refused, &peer, "", "", why)
        {
            info!(
                name: "client_refused", target: "clients",
                peer, why, suppressed, "client refused"
            );
        }
    }

    /// Logs that `client` reached `limit` at `now`. `client` is a client identifier or a peer
    /// address.
    pub(crate) fn limit_reached(&mut self, now: Instant, limit: &'static str, client: &str) {
        if let Some(suppressed) = self.limits.admit(now, limit) {
            self.logged_limit = Some(limit);
            warn!(
                name: "limit_reached", target: "clients",
                limit, client, why = self.explain_limit(limit), suppressed, "limit reached"
            );
        }
    }
}

impl<K: Ord> LogLimiter<K> {
    /// Creates a limiter that allows one line per key in each `interval`.
    pub(crate) fn new(interval: Duration) -> Self {
        LogLimiter { interval, lines: BTreeMap::new() }
    }

    /// Returns `None` if a line for `key` must be suppressed. Otherwise returns the number of
    /// lines suppressed since the last one.
    pub(crate) fn admit(&mut self, now: Instant, key: K) -> Option<u64> {
        match self.lines.get_mut(&key) {
            Some((at, suppressed)) if now.saturating_since(*at) < self.interval => {
                *suppressed += 1;
                None
            }
            last => {
                let suppressed = last.map_or(0, |(_, suppressed)| *suppressed);
                self.lines.insert(key, (now, 0));
                Some(suppressed)
            }
        }
    }
}

impl<K: Ord> Default for LogLimiter<K> {
    fn default() -> Self {
        LogLimiter::new(EVENT_LOG_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, LogLimiter};

    #[test]
    fn flood_is_limited_to_one_line_per_second_with_a_suppressed_count() {
        let mut lines = LogLimiter::default();
        let at = Instant::from_millis;
        assert_eq!(lines.admit(at(0), "a"), Some(0));
        assert_eq!(lines.admit(at(1), "b"), Some(0), "each key has its own limit");
        for ms in 1..1_000 {
            assert_eq!(lines.admit(at(ms), "a"), None);
        }
        assert_eq!(lines.admit(at(1_000), "a"), Some(999));
        assert_eq!(lines.admit(at(2_000), "a"), Some(0));
    }
}
