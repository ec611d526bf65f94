//! Time bounds that follow from a run's latencies and the broker's documented timeouts.
//!
//! The timeouts are copied here instead of imported, so that the checkers notice if the broker changes one.

use crate::model::Model;
use broker_core::time::Duration;
use sim::scenario::{BuggifyPoint, FaultKind};

/// The period of the broker's timers.
const TICK: Duration = Duration::from_millis(100);
/// The interval between a leader's heartbeats.
pub(super) const HEARTBEAT: Duration = Duration::from_millis(200);
/// The shortest election timeout, and the interval of a leader's quorum check.
pub(super) const ELECTION_MIN: Duration = Duration::from_secs(1);
/// The longest election timeout.
pub(super) const ELECTION_MAX: Duration = Duration::from_secs(2);
/// A silent link is closed after this time.
pub(super) const LINK_TIMEOUT: Duration = Duration::from_secs(3);
/// A leader drops a silent gateway after this time.
pub(crate) const LEASE: Duration = Duration::from_secs(10);
/// A gateway's lease survives an outage of this length, because the gateway renews the 8 s lease every 1.5 s.
pub(crate) const LEASE_SURVIVES: Duration = Duration::from_secs(5);
/// The longest time between a gateway's lease renewals. It renews with the first heartbeat after 1.5 s, and
/// does not resend a lost renewal.
pub(crate) const RENEWAL_INTERVAL: Duration = Duration::from_millis(1_700);
/// The longest time for which a leader awaits the gateways' QoS 0 messages before a leadership transfer.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// The time for which a node may gather work into a batch. No answer may wait for a deferred sync.
const BATCHING: Duration = Duration::from_millis(50);
/// The most terms that one election may take. Each split vote costs a term.
const TERMS_MAX: u64 = 5;

/// The time that the broker may take while no fault affects an operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LatencyBudget {
    /// A round trip between a client and its node.
    pub(crate) client_round_trip: Duration,
    /// The longest time for one request to a shard: a round trip to the leader, one to its followers, and two
    /// fsyncs, plus the configured latency budget.
    pub(crate) commit: Duration,
    /// The longest time that the broker takes to check a client's credentials.
    pub(crate) authentication: Duration,
    /// The batching delay, plus the transmission time of the largest messages.
    batching: Duration,
    /// The longest delay of a sync that no client waits for.
    pub(crate) deferral: Duration,
    /// The slowest rate of a node's monotonic clock, in parts per million.
    clock_rate_ppm: u32,
}

impl LatencyBudget {
    pub(crate) fn new(model: &Model<'_>) -> Self {
        let topology = &model.scenario.topology;
        let slowest =
            |of: fn(&sim::scenario::NodeSpec) -> u64| topology.nodes.iter().map(of).max().unwrap_or(0);
        let has_links = model.scenario.nodes_have_links();
        let link_us = if has_links { topology.peers.latency_us.max } else { 0 };
        let burst_bytes = if has_links { 64 * model.payload_bytes_max } else { 0 };
        let transmission_us = 1_000 * burst_bytes / topology.peers.bytes_per_ms.max(1);
        let lags = model.faults.windows.iter().map(|window| match window.kind {
            FaultKind::ClockRate { ppm: ppm @ ..0, .. } => u64::from(ppm.unsigned_abs()),
            _ => 0,
        });
        let mut kinds = model.faults.windows.iter().map(|window| window.kind);
        let defers_syncs =
            kinds.any(|kind| matches!(kind, FaultKind::Buggify { point: BuggifyPoint::DeferredSync, .. }));
        let deferral_us = if defers_syncs { 1_000 * slowest(|node| node.lazy_sync_ms) } else { 0 };
        LatencyBudget {
            client_round_trip: Duration::from_micros(2 * topology.latency_us.max),
            commit: Duration::from_micros(
                4 * link_us + 2 * slowest(|node| node.sync_us.max) + deferral_us + 500,
            ) + model.scenario.latency_budget(),
            authentication: Duration::from_micros(slowest(|node| node.auth_us.max)),
            batching: BATCHING + Duration::from_micros(transmission_us),
            deferral: Duration::from_millis(slowest(|node| node.lazy_sync_ms)),
            clock_rate_ppm: 1_000_000 - lags.sum::<u64>().min(500_000) as u32,
        }
    }

    /// The longest real duration of a broker timeout of `nominal` length, including the tick that detects it.
    pub(crate) fn timeout(&self, nominal: Duration) -> Duration {
        (nominal + TICK) * 1_000_000 / self.clock_rate_ppm
    }

    /// The broker's time limit for an operation that needs `commits` sequential Raft commits, without the
    /// client's round trip.
    pub(crate) fn commits(&self, commits: u32) -> Duration {
        self.commit * commits + self.batching + self.timeout(Duration::ZERO)
    }

    /// The bound for a response or a delivery, as the client measures it.
    pub(crate) fn response(&self) -> Duration {
        self.client_round_trip + self.commits(3)
    }

    /// The part of [`Self::response`] that the network and the disks take. The remainder allows for timers.
    pub(crate) fn work(&self) -> Duration {
        self.client_round_trip + self.commit * 3
    }

    /// The time limit for a CONNACK. It allows six Raft commits in total: to look up the session, to detach
    /// the previous connection and publish its will message, to attach the new connection, and to retry once
    /// after a concurrent CONNECT.
    pub(crate) fn connack(&self) -> Duration {
        self.client_round_trip * 2 + self.authentication + self.commits(6)
    }

    /// The time in which a leader finds out which entries a returned follower lacks, and sends them.
    pub(super) fn catch_up(&self) -> Duration {
        self.timeout(HEARTBEAT) + self.commit * 2
    }

    /// The bound for an election that takes `terms` terms. The best candidate's first pre-vote may be
    /// rejected, because the other voters have heard from the old leader more recently.
    pub(crate) fn election(&self, terms: u64) -> Duration {
        let rounds = terms.clamp(1, TERMS_MAX) as u32;
        self.timeout(ELECTION_MIN + HEARTBEAT) + (self.timeout(ELECTION_MAX) + self.commit * 3) * rounds
    }
}
