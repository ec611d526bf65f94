//! Finds the periods in which leaders, links and nodes were stable, so that even QoS 0 messages must arrive.

use crate::model::availability::{DRAIN_TIMEOUT, RequiredShards, before};
use crate::model::{FaultWindow, Model};
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::{Duration, Instant};
use sim::history::EventKind;
use sim::scenario::{BuggifyPoint, FaultKind};
use std::collections::{BTreeMap, BTreeSet};

/// A link that a fault has left half-open times out within this time.
const AFTER_FAULT: Duration = Duration::from_millis(3_200);

/// The time in which all nodes learn of a new leader or link, and resend their requests.
const AFTER_CHANGE: Duration = Duration::from_millis(1_500);

/// The longest time in which a session can move to another gateway without losing QoS 0 messages, which the
/// shard leader buffers for only one second unless the new gateway has requested them. The move takes at most
/// five network hops and four fsyncs.
const HANDOVER_US_MAX: u64 = 800_000;

/// The periods in which a leader, a link or a node was unreliable.
pub(in crate::checkers) struct UnstablePeriods {
    unstable: Vec<(Instant, Instant)>,
}

impl UnstablePeriods {
    pub(in crate::checkers) fn new(model: &Model<'_>) -> Self {
        let end = model.faults.last_at;
        if !model.faults.has_exact_timing() || !is_fast_enough(model, 0) {
            return UnstablePeriods { unstable: vec![(Instant::ZERO, end)] };
        }
        let faults = model.faults.windows.iter().filter(|window| !is_harmless(model, window));
        let mut unstable: Vec<_> = faults.map(|window| (window.from, window.until + AFTER_FAULT)).collect();
        // The start of each outage that is still in progress: of a node, or of its link to a peer.
        let mut outages: BTreeMap<(NodeId, Option<NodeId>), Instant> = BTreeMap::new();
        // The time by which the last lossless leadership transfer of each shard has ended.
        let mut transfers: BTreeMap<ShardId, Instant> = BTreeMap::new();
        // A shard is unstable until its first election has ended.
        let mut elected = BTreeSet::new();
        // The meta group routes no messages.
        let is_routing = |shard: ShardId| usize::from(shard.0) < model.scenario.shards();
        for record in &model.history.records {
            let from = match record.kind {
                EventKind::Broker { event: Event::HandingOver { shard, .. }, .. } if is_routing(shard) => {
                    if let Some(until) = lossless_until(model, record.at) {
                        transfers.insert(shard, until);
                        continue;
                    }
                    // The old leader drops messages before the new one has announced itself.
                    transfers.remove(&shard);
                    record.at
                }
                EventKind::Broker {
                    event: Event::Leading { shard, .. } | Event::LeaderKnown { shard, .. },
                    ..
                } if transfers.get(&shard).is_some_and(|until| record.at <= *until) => continue,
                EventKind::NodeDown { node, .. } => *outages.entry((node, None)).or_insert(record.at),
                EventKind::PeerDown { node, peer } => *outages.entry((node, Some(peer))).or_insert(record.at),
                EventKind::NodeUp { node } => outages.remove(&(node, None)).unwrap_or(record.at),
                EventKind::PeerUp { node, peer } => outages.remove(&(node, Some(peer))).unwrap_or(record.at),
                EventKind::Broker {
                    event: Event::Leading { shard, .. } | Event::LeaderKnown { shard, .. },
                    ..
                } if is_routing(shard) => {
                    if elected.insert(shard) {
                        Instant::ZERO
                    } else {
                        record.at
                    }
                }
                _ => continue,
            };
            unstable.push((from, record.at + AFTER_CHANGE));
        }
        unstable.extend(outages.into_values().map(|from| (from, end)));
        UnstablePeriods { unstable }
    }

    /// Whether all leaders, links and nodes were stable from `from` to `until`.
    pub(in crate::checkers) fn holds(&self, from: Instant, until: Instant) -> bool {
        !self.unstable.iter().any(|(begin, end)| *begin <= until && from <= *end)
    }

    /// Like [`Self::holds`], for the messages between `gateway` and the leaders. The faults of other nodes and links
    /// do not count while each shard keeps its leader and its quorum.
    pub(in crate::checkers) fn holds_for(
        &self,
        model: &Model<'_>,
        gateway: NodeId,
        from: Instant,
        until: Instant,
    ) -> bool {
        if self.holds(from, until) {
            return true;
        }
        let Some(availability) = model.availability().filter(|_| is_fast_enough(model, 0)) else {
            return false;
        };
        let from = before(from, AFTER_CHANGE);
        let is_buggified =
            |it: &FaultWindow<'_>| matches!(it.kind, FaultKind::Buggify { .. }) && it.overlaps(from, until);
        model.scenario.has_leaders()
            && availability
                .outages(gateway, RequiredShards::All, from)
                .iter()
                .all(|(begin, _)| until < *begin)
            && availability.shards.iter().all(|shard| shard.term_at(from) == shard.term_at(until))
            && !model.faults.windows.iter().any(is_buggified)
    }
}

/// The time by which a leadership transfer that began at `at` has ended, if no member or link was too slow
/// for the leader to deliver its QoS 0 messages first.
fn lossless_until(model: &Model<'_>, at: Instant) -> Option<Instant> {
    let availability = model.availability()?;
    let until = at + availability.budget.commits(4);
    let is_fast = availability.budget.commits(2) <= DRAIN_TIMEOUT;
    (is_fast && availability.impaired(at, until).next().is_none()).then_some(until)
}

/// Whether a fault leaves the links between nodes intact, and fast enough for a session to change gateways.
fn is_harmless(model: &Model<'_>, window: &FaultWindow<'_>) -> bool {
    match *window.kind {
        FaultKind::WallJump { .. }
        | FaultKind::Backup { .. }
        | FaultKind::Buggify { point: BuggifyPoint::EarlyLeadershipTransfer, .. } => true,
        FaultKind::PeerLatency { from, to, .. } => {
            let overlapping = model
                .faults
                .windows
                .iter()
                .filter(|other| other.from <= window.until && window.from <= other.until);
            let extra_ms = overlapping.filter_map(|other| match *other.kind {
                FaultKind::PeerLatency { from: sender, to: receiver, extra_ms } => {
                    ((sender, receiver) == (from, to)).then_some(extra_ms)
                }
                _ => None,
            });
            is_fast_enough(model, extra_ms.sum())
        }
        _ => window.kind.client().is_some(),
    }
}

fn is_fast_enough(model: &Model<'_>, extra_ms: u64) -> bool {
    let topology = &model.scenario.topology;
    let sync_us = topology.nodes.iter().map(|node| node.sync_us.max).max().unwrap_or(0);
    5 * (topology.peers.latency_us.max + 1_000 * extra_ms) + 4 * sync_us <= HANDOVER_US_MAX
}
