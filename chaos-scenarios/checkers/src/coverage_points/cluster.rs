//! Coverage points that only a cluster can reach.

use super::{CoveragePoint, is_under_way, owed_pubrels, upgrades, windows};
use crate::checkers::backup;
use crate::model::{Conn, Model, RecordIndex};
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::{Duration, Instant};
use sim::history::{BackupEvent, ClosedBy, DownReason, EventKind, Packet, QoS, SalvageReport};
use sim::scenario::FaultKind;
use std::collections::{BTreeMap, BTreeSet};

/// How long a shard waits to hear from a gateway before it drops the gateway.
const LEASE: Duration = Duration::from_secs(10);

/// The coverage point for a cluster whose members run different versions.
pub const MIXED: &str = "members of different versions up at the same time";

pub(super) const ALL: &[CoveragePoint] = &[
    CoveragePoint { name: "leader went down while publishes were not acknowledged", count: leaders_down },
    CoveragePoint { name: "leadership moved to another node", count: leaders_moved },
    CoveragePoint { name: "lead handed over while publishes were not acknowledged", count: handed_over },
    CoveragePoint { name: "lead not taken over by who was asked", count: hand_overs_lost },
    CoveragePoint {
        name: "leader cut off from all others",
        count: |model| windows(model, |kind| matches!(kind, FaultKind::IsolateLeader { .. })),
    },
    CoveragePoint { name: "all nodes without power at once", count: blackouts },
    CoveragePoint { name: "link given up for its silence", count: silences },
    CoveragePoint { name: "session resumed on another node", count: |model| resumed_elsewhere(model).len() },
    CoveragePoint { name: "session resumed on another node, its node down", count: resumed_while_down },
    CoveragePoint { name: "resume on another node with an unacknowledged PUBLISH", count: resent_elsewhere },
    CoveragePoint { name: "resume on another node with an owed PUBREL", count: released_elsewhere },
    CoveragePoint { name: "session taken over by another node", count: taken_over_elsewhere },
    CoveragePoint {
        name: "publisher resent a QoS 1 message to another node",
        count: |model| republished_elsewhere(model, QoS::AtLeastOnce),
    },
    CoveragePoint {
        name: "publisher resent a QoS 2 message to another node",
        count: |model| republished_elsewhere(model, QoS::ExactlyOnce),
    },
    CoveragePoint { name: "client turned away and served elsewhere", count: served_elsewhere },
    CoveragePoint {
        name: "gateway dropped at the end of its lease",
        count: |model| dropped_gateways(model).len(),
    },
    CoveragePoint { name: "gateway dropped although its process lived", count: dropped_alive },
    CoveragePoint {
        name: "client dismissed because a shard cannot be reached",
        count: |model| super::dismissed(model, 0x89),
    },
    CoveragePoint { name: "replica moved to another node", count: replicas_moved },
    CoveragePoint { name: "node went down while replicas moved", count: downs_while_moving },
    CoveragePoint {
        name: "member without its data refused",
        count: |model| super::events(model, |event| matches!(event, Event::PeerIdentityRefused { .. })),
    },
    CoveragePoint { name: "node switched off for good after it had left", count: left },
    CoveragePoint { name: "node heard of on another node", count: heard_of_elsewhere },
    CoveragePoint { name: MIXED, count: upgrades::mixed },
    CoveragePoint {
        name: "session resumed on a member of another version",
        count: resumed_on_another_version,
    },
    CoveragePoint {
        name: "state of a shard sent to a member of another version",
        count: upgrades::states_sent,
    },
    CoveragePoint {
        name: "level rose while members were cut off from each other",
        count: upgrades::rises_in_parts,
    },
    CoveragePoint { name: "member went down while the level rose", count: upgrades::downs_while_rising },
    CoveragePoint {
        name: "backup retried a request",
        count: |model| {
            backup::events(model.history).filter(|(_, it)| matches!(it, BackupEvent::Retried(_))).count()
        },
    },
    CoveragePoint { name: "restore killed and repeated", count: restore_interruptions },
    CoveragePoint { name: "owed message delivered after a restore", count: backup::rescued_messages },
    CoveragePoint { name: "QoS 2 exchange continued after a restore", count: backup::continued_exchanges },
    CoveragePoint {
        name: "backup read a shard in several chunks",
        count: |model| {
            backup::events(model.history).filter(|(_, it)| matches!(it, BackupEvent::Chunked)).count()
        },
    },
    CoveragePoint { name: "salvage without loss", count: |model| salvages(model, |it| it.losses.is_empty()) },
    CoveragePoint {
        name: "salvage reported a loss",
        count: |model| salvages(model, |it| !it.losses.is_empty()),
    },
    CoveragePoint {
        name: "damaged directory salvaged",
        count: |model| salvages(model, |it| it.damage.is_some()),
    },
    CoveragePoint {
        name: "archive export continued at another copy",
        count: |model| {
            super::archive::exports(model, |export| export.sources.windows(2).any(|it| it[0] != it[1]))
        },
    },
];

fn salvages(model: &Model<'_>, is_wanted: fn(&SalvageReport) -> bool) -> usize {
    backup::salvage_report(model.history).is_some_and(|(_, report)| is_wanted(report)).into()
}

fn restore_interruptions(model: &Model<'_>) -> usize {
    let Some((_, BackupEvent::Restored(run))) = backup::events(model.history).last() else { return 0 };
    backup::events(&run.history).filter(|(_, event)| matches!(event, BackupEvent::Interrupted)).count()
}

fn leaders_moved(model: &Model<'_>) -> usize {
    let mut leaders: BTreeMap<ShardId, NodeId> = BTreeMap::new();
    let led = model.history.events().filter_map(|(_, node, event)| match event {
        Event::Leading { shard, .. } => Some((*shard, node)),
        _ => None,
    });
    led.filter(|(shard, node)| leaders.insert(*shard, *node).is_some_and(|before| before != *node)).count()
}

/// Planned leadership transfers that began while a publish was under way.
fn handed_over(model: &Model<'_>) -> usize {
    let begun = model.events().filter(|(.., event)| matches!(event, Event::HandingOver { .. }));
    begun.filter(|(index, ..)| is_under_way(model, *index)).count()
}

/// Planned leadership transfers that failed. Either another node than the chosen one led the shard
/// next, or another transfer began before anybody did.
fn hand_overs_lost(model: &Model<'_>) -> usize {
    let mut asked: BTreeMap<ShardId, NodeId> = BTreeMap::new();
    let mut count = 0;
    for (_, node, event) in model.history.events() {
        match event {
            Event::HandingOver { shard, to } => count += usize::from(asked.insert(*shard, *to).is_some()),
            Event::Leading { shard, .. } => {
                count += usize::from(asked.remove(shard).is_some_and(|to| to != node));
            }
            _ => {}
        }
    }
    count
}

/// Counts the replicas that moved to another node. A move counts when the old replica is removed.
fn replicas_moved(model: &Model<'_>) -> usize {
    super::events(model, |event| matches!(event, Event::ReplicaGivenUp { .. }))
}

/// Counts the nodes that went down during a replica move: after the new replica was created, and before the
/// old one was removed.
fn downs_while_moving(model: &Model<'_>) -> usize {
    let mut moving: BTreeSet<ShardId> = BTreeSet::new();
    let mut count = 0;
    for record in &model.history.records {
        match &record.kind {
            EventKind::Broker { event: Event::ReplicaBegun { shard }, .. } => drop(moving.insert(*shard)),
            EventKind::Broker { event: Event::ReplicaGivenUp { shard }, .. } => drop(moving.remove(shard)),
            EventKind::NodeDown { why: DownReason::Killed | DownReason::PowerLost, .. } => {
                count += usize::from(!moving.is_empty());
            }
            _ => {}
        }
    }
    count
}

/// Counts the `$SYS` messages of a node that reached a client on another node.
fn heard_of_elsewhere(model: &Model<'_>) -> usize {
    let is_told = |conn: &Conn<'_>, index: &RecordIndex| match &model.record(*index).kind {
        EventKind::Received { packet: Packet::Publish(publish), .. } => publish
            .topic
            .strip_prefix("$SYS/brokers/")
            .and_then(|rest| rest.split('/').next())
            .is_some_and(|teller| teller != conn.node.to_string()),
        _ => false,
    };
    let told = |conn: &Conn<'_>| conn.indexes.iter().filter(|index| is_told(conn, index)).count();
    model.conns.values().map(told).sum()
}

/// Members that left the cluster and were switched off by their operator.
fn left(model: &Model<'_>) -> usize {
    let leaves = |kind: &FaultKind| match kind {
        FaultKind::Leave { node } | FaultKind::Replace { old: node, lost: false, .. } => Some(*node),
        _ => None,
    };
    let leaving = model.scenario.faults.iter().filter_map(|fault| leaves(&fault.kind));
    let off = |node: NodeId| {
        let downs = &model.faults.downs;
        downs.iter().rfind(|down| down.node == node).is_some_and(|last| {
            *last.why == DownReason::Stopped
                && !model.faults.ups.iter().any(|(at, up)| *up == node && *at > last.index)
        })
    };
    leaving.filter(|node| off(*node)).count()
}

/// Nodes that went down while they led a shard and a publish was under way.
fn leaders_down(model: &Model<'_>) -> usize {
    let mut leaders: BTreeMap<ShardId, NodeId> = BTreeMap::new();
    let mut count = 0;
    for (index, record) in model.history.records.iter().enumerate() {
        match &record.kind {
            EventKind::Broker { node, event: Event::Leading { shard, .. } } => {
                leaders.insert(*shard, *node);
            }
            EventKind::NodeDown { node, .. } if leaders.values().any(|leader| leader == node) => {
                count += usize::from(is_under_way(model, index));
            }
            _ => {}
        }
    }
    count
}

/// How often all nodes were without power at once.
fn blackouts(model: &Model<'_>) -> usize {
    let nodes = model.scenario.topology.nodes.len();
    let mut dark: Vec<NodeId> = Vec::new();
    let mut count = 0;
    for record in &model.history.records {
        match &record.kind {
            EventKind::NodeDown { node, why: DownReason::PowerLost } => {
                dark.push(*node);
                count += usize::from(nodes > 1 && dark.len() == nodes);
            }
            EventKind::NodeUp { node } => dark.retain(|one| one != node),
            _ => {}
        }
    }
    count
}

/// Counts the links that closed although the peer had not just gone down.
fn silences(model: &Model<'_>) -> usize {
    let lost = model.history.records.iter().filter(|record| match record.kind {
        EventKind::PeerDown { peer, .. } => {
            let down = model.faults.downs.iter().rfind(|down| down.node == peer && down.at <= record.at);
            down.is_none_or(|down| record.at.saturating_since(down.at) >= Duration::from_secs(3))
        }
        _ => false,
    });
    lost.count()
}

/// The pairs of a session's consecutive connections in which the second one resumed the session on another
/// node.
fn resumed_elsewhere<'m, 'a>(model: &'m Model<'a>) -> Vec<(&'m Conn<'a>, &'m Conn<'a>)> {
    let pairs = model.lifetimes.iter().flat_map(|lifetime| lifetime.conns.windows(2));
    let pairs = pairs.map(|pair| (&model.conns[&pair[0]], &model.conns[&pair[1]]));
    pairs.filter(|(before, after)| after.resumed() && before.node != after.node).collect()
}

fn resumed_on_another_version(model: &Model<'_>) -> usize {
    let resumed = resumed_elsewhere(model);
    let version = |conn: &Conn<'_>| upgrades::is_old(model, conn.node, conn.accepted()?);
    let differ = |before: Option<bool>, after: Option<bool>| before.zip(after).is_some_and(|(a, b)| a != b);
    resumed.iter().filter(|(before, after)| differ(version(before), version(after))).count()
}

fn resumed_while_down(model: &Model<'_>) -> usize {
    let is_down = |node: NodeId, index: RecordIndex| {
        let down = model.faults.downs.iter().rfind(|down| down.node == node && down.index < index);
        let up = |since: RecordIndex| {
            model.faults.ups.iter().any(|(at, which)| *which == node && (since..index).contains(at))
        };
        down.is_some_and(|down| !up(down.index))
    };
    let resumed = resumed_elsewhere(model);
    resumed
        .iter()
        .filter(|(before, after)| after.accepted().is_some_and(|at| is_down(before.node, at)))
        .count()
}

fn resent_elsewhere(model: &Model<'_>) -> usize {
    let is_resend = |packet: &Packet| matches!(packet, Packet::Publish(publish) if publish.dup);
    let resumed = resumed_elsewhere(model);
    resumed.iter().filter(|(_, after)| model.received_on(after).any(|(_, packet)| is_resend(packet))).count()
}

fn released_elsewhere(model: &Model<'_>) -> usize {
    resumed_elsewhere(model).iter().filter(|(_, after)| owed_pubrels(model, after) > 0).count()
}

fn taken_over_elsewhere(model: &Model<'_>) -> usize {
    let resumed = resumed_elsewhere(model);
    resumed.iter().filter(|(before, after)| after.accepted().is_some_and(|at| before.open_at(at))).count()
}

fn republished_elsewhere(model: &Model<'_>, qos: QoS) -> usize {
    let resent = model.published.values().filter(|message| {
        let first = model.conns[&message.first().conn].node;
        message.sent.iter().any(|sending| model.conns[&sending.conn].node != first)
    });
    resent.filter(|message| message.qos == qos).count()
}

/// The gateways that a shard dropped because it had not heard from them, each with the time.
fn dropped_gateways(model: &Model<'_>) -> Vec<(Instant, NodeId)> {
    let dropped = model.history.events().filter_map(|(at, _, event)| match event {
        Event::GatewayDropped { node, .. } => Some((at, *node)),
        _ => None,
    });
    dropped.collect()
}

fn dropped_alive(model: &Model<'_>) -> usize {
    // One process must have run during the whole lease. A restart in between does not count.
    let lived = |at: Instant, node: NodeId| {
        let down = model.faults.downs.iter().rfind(|down| down.node == node && down.at <= at);
        down.is_none_or(|down| {
            let later =
                model.faults.ups.iter().filter(|(index, which)| *which == node && *index > down.index);
            let mut since = later.map(|(index, _)| at.saturating_since(model.record(*index).at));
            since.any(|since| since >= LEASE)
        })
    };
    dropped_gateways(model).into_iter().filter(|(at, node)| lived(*at, *node)).count()
}

/// Accepted connections of clients whose previous attempt, on another node, was not accepted.
fn served_elsewhere(model: &Model<'_>) -> usize {
    let accepted = model.conns.values().filter(|conn| conn.accepted().is_some());
    let after_refusal = accepted.filter(|conn| {
        let before = model.conns.values().rfind(|other| other.client == conn.client && other.id < conn.id);
        before.is_some_and(|before| {
            let left =
                before.closed.is_some_and(|(_, _, by)| by == ClosedBy::Client) && before.left.is_some();
            before.accepted().is_none() && before.node != conn.node && !left
        })
    });
    after_refusal.count()
}
