//! Clusters whose members run different versions (checkers 42 and 44).

use super::{CONTEXT_SEPARATOR, Checker, Verdict, Violation};
use crate::model::{Model, RecordIndex};
use broker_core::FeatureLevel;
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::Instant;
use sim::history::{DownReason, EventKind, StateInvariant};
use sim::scenario::FaultKind;
use std::collections::BTreeMap;

/// Exemptions:
/// - A member that joined or left while the feature level rose. The first level that a node reports.
/// - A node may return to a lower feature level if its disk was ever wiped or damaged, or if it may have lost
///   the write that recorded the higher level. Only an orderly stop, or a kill after that write, preserves
///   it. A full disk or a pause delays the write, and an orderly stop discards a write that still waits for
///   space.
pub(super) const FEATURE_LEVEL_SUPPORTED: Checker = Checker {
    number: 42,
    name: "FeatureLevelSupported",
    statement: "no member serves a client below the feature level of the founders' version, nor a shard below \
                level 6; a cluster uses a higher level only if every member supports it, and no member \
                returns to a lower level",
    clause: "ours",
    check: |model| {
        Verdict::first(
            serves_below_founders(model)
                .or_else(|| shard_below_oldest(model))
                .or_else(|| too_early(model))
                .or_else(|| falls_back(model)),
        )
    },
};

/// Exemptions:
/// - Frames that a node does not report as unreadable: the checker reads the broker's events.
pub(super) const PEER_FRAMES_VALID: Checker = Checker {
    number: 44,
    name: "PeerFramesValid",
    statement: "no member sends a frame that its receiver rejects as malformed or invalid",
    clause: "ours",
    check: |model| Verdict::first(not_understood(model)),
};

/// The feature level and the members that one node reports for its cluster.
#[derive(Clone, Copy)]
struct MemberReport<'a> {
    index: RecordIndex,
    node: NodeId,
    level: FeatureLevel,
    members: &'a [NodeId],
}

/// A member that accepts a client below the feature level of the version that has founded the cluster.
fn serves_below_founders(model: &Model<'_>) -> Option<Violation> {
    let reports: Vec<MemberReport<'_>> = accounts(model).collect();
    let connected = BTreeMap::from_iter(model.events().filter_map(|(index, _, event)| match event {
        Event::Connected { conn, .. } => Some((*conn, index)),
        _ => None,
    }));
    model.conns.values().find_map(|conn| {
        let (accepted, node) = (conn.accepted()?, conn.node);
        // A connection can be opened before its process starts, and get its CONNACK after that process has ended.
        let served = connected.get(&conn.id).copied().unwrap_or(conn.opened);
        let exit = model.faults.downs.iter().find(|down| down.node == node && down.index > served);
        let until = exit.map_or(accepted, |down| down.index.min(accepted));
        let report = reports.iter().rfind(|report| report.node == node && report.index < until)?;
        model.cases.judged("accepted connections");
        (report.level < model.scenario.founding_level()).then(|| {
            let what = format!("node {node} accepted {} at feature level {}", conn.client, report.level);
            Violation::at(model, accepted, what).after([report.index])
        })
    })
}

/// A shard that has logged a request below [`FeatureLevel::OLDEST_SERVED`], as the simulator's state monitor
/// reports it.
fn shard_below_oldest(model: &Model<'_>) -> Option<Violation> {
    model.history.records.iter().enumerate().find_map(|(index, record)| match &record.kind {
        EventKind::StateViolation(found) if found.invariant == StateInvariant::LevelBeforeRequests => {
            Some(Violation::at(model, index, found.message.clone()))
        }
        _ => None,
    })
}

/// A member that uses a feature level which another member does not support. Members that joined while the
/// level rose are ignored. Every member supports [`FeatureLevel::OLDEST_SERVED`], so a majority may commit that
/// level.
fn too_early(model: &Model<'_>) -> Option<Violation> {
    let mut known: BTreeMap<NodeId, MemberReport<'_>> = BTreeMap::new();
    for account in accounts(model) {
        let before = known.insert(account.node, account);
        let Some(before) = before.filter(|before| before.level < account.level) else { continue };
        model.cases.judged("raised levels");
        let is_old =
            |member: &&NodeId| model.faults.program(**member, model.at(account.index)) < account.level;
        let mut stay = account.members.iter().filter(|member| before.members.contains(member));
        if let Some(old) = stay.find(is_old) {
            let (node, level) = (account.node, account.level);
            let what = format!(
                "node {node} used feature level {level}, which the version on node {old} does not support"
            );
            return Some(Violation::at(model, account.index, what).after([before.index]));
        }
    }
    None
}

/// A member that uses a lower feature level than before, although its disk kept all that it had written.
fn falls_back(model: &Model<'_>) -> Option<Violation> {
    let mut known: BTreeMap<NodeId, MemberReport<'_>> = BTreeMap::new();
    accounts(model).filter(|account| !has_lost_its_disk(model, account.node)).find_map(|account| {
        let (node, level) = (account.node, account.level);
        let before = known.insert(node, account).filter(|before| before.level > level)?;
        let downs = model.faults.downs.iter().filter(|down| down.node == node);
        let mut downs = downs.filter(|down| (before.index..account.index).contains(&down.index));
        let may_fall = downs.any(|down| match down.why {
            DownReason::Stopped => waits_for_space(model, node, before.index, down.index),
            DownReason::Killed => writable_since(model, node, down.index).is_none_or(|since| {
                down.at <= model.faults.written_at(node, since.max(model.at(before.index)))
            }),
            // Any other failure may lose the write that recorded the feature level.
            _ => true,
        });
        let what = format!("node {node} used feature level {level} after level {}", before.level);
        (!may_fall).then(|| Violation::at(model, account.index, what).after([before.index]))
    })
}

/// Whether a disk write of `node` may still be waiting for free space at the history record `index`. The
/// write began at the record `write`. True if the disk was full both when the write was due and at `index`.
fn waits_for_space(model: &Model<'_>, node: NodeId, write: RecordIndex, index: RecordIndex) -> bool {
    let due_at = model.faults.written_at(node, model.at(write));
    let due = (write..index).find(|later| model.at(*later) > due_at).unwrap_or(index);
    [due, index].into_iter().all(|index| writable_since(model, node, index).is_none())
}

/// The time at which `node` last regained disk space or started, before the record `index`. `None` if the
/// disk is full.
fn writable_since(model: &Model<'_>, node: NodeId, index: RecordIndex) -> Option<Instant> {
    for record in model.history.records[..index].iter().rev() {
        match &record.kind {
            EventKind::Broker { node: of, event: Event::DiskFull } if *of == node => return None,
            EventKind::Broker { node: of, event: Event::DiskSpaceRecovered }
            | EventKind::NodeUp { node: of }
                if *of == node =>
            {
                return Some(record.at);
            }
            _ => {}
        }
    }
    Some(Instant::ZERO)
}

fn has_lost_its_disk(model: &Model<'_>, node: NodeId) -> bool {
    model.faults.windows.iter().any(|window| match window.kind {
        FaultKind::Wipe { node: lost } | FaultKind::BitRot { node: lost, .. } => *lost == node,
        _ => false,
    })
}

/// Finds a member that does not use the newest feature level at the end of the run, when all members run the
/// newest version. Above the founders' level, the level rises only while all members are linked.
/// With an absent member, the expected level is therefore that one, or the highest that any member has reported.
pub(super) fn left_behind(model: &Model<'_>, end: RecordIndex) -> Option<Violation> {
    let last: BTreeMap<NodeId, MemberReport<'_>> =
        accounts(model).map(|account| (account.node, account)).collect();
    let is_up = |account: &&MemberReport<'_>| {
        !model.faults.downs.iter().any(|down| down.node == account.node && down.index > account.index)
    };
    let highest = accounts(model).map(|account| account.level).max()?;
    let founding_level = model.scenario.founding_level();
    last.values().filter(is_up).find_map(|account| {
        let (node, level) = (account.node, account.level);
        let (expected, reason) = match account.members.iter().any(|member| stays_absent(model, *member)) {
            true if highest < founding_level => (founding_level, "a majority could commit"),
            true => (highest, "the cluster had reached"),
            false => (FeatureLevel::NEWEST, "all members could use"),
        };
        let what =
            format!("at the end of the run, node {node} used feature level {level}, but {reason} {expected}");
        (level < expected).then(|| Violation::at(model, end, what).after([account.index]))
    })
}

/// Whether `member` has failed permanently, and the operator does not remove it.
fn stays_absent(model: &Model<'_>, member: NodeId) -> bool {
    let mut faults = model.faults.windows.iter().map(|window| window.kind);
    let removes = |kind: &FaultKind| match kind {
        FaultKind::Leave { node } | FaultKind::Replace { old: node, .. } => *node == member,
        _ => false,
    };
    !faults.clone().any(removes) && faults.any(|kind| *kind == FaultKind::PermanentFailure { node: member })
}

fn not_understood(model: &Model<'_>) -> Option<Violation> {
    model.history.records.iter().enumerate().find_map(|(index, record)| match &record.kind {
        EventKind::PeerUp { .. } => {
            model.cases.judged("links");
            None
        }
        EventKind::Broker { node, event: Event::PeerFrameRefused { peer } } => {
            let context = rejection_context(model, *node, *peer, index);
            let what =
                format!("node {node} rejected a frame from node {peer} as malformed or invalid{context}");
            Some(Violation::at(model, index, what))
        }
        _ => None,
    })
}

/// Context for a rejected frame, because the broker's event names neither the frame nor the reason. In the
/// simulator, the failure diagnosis later replaces this text with the frame and the reason.
fn rejection_context(model: &Model<'_>, node: NodeId, peer: NodeId, index: RecordIndex) -> String {
    let mut leaders: BTreeMap<ShardId, NodeId> = BTreeMap::new();
    let mut new_replicas: Vec<ShardId> = Vec::new();
    for record in &model.history.records[..index] {
        let EventKind::Broker { node: reporter, event } = &record.kind else { continue };
        match event {
            Event::Leading { shard, .. } => _ = leaders.insert(*shard, *reporter),
            Event::ReplicaBegun { shard } if *reporter == node => new_replicas.push(*shard),
            Event::StateTaken { shard, .. } | Event::ReplicaGivenUp { shard } if *reporter == node => {
                new_replicas.retain(|other| other != shard);
            }
            _ => {}
        }
    }
    let at = model.at(index);
    let (own, theirs) = (model.faults.program(node, at), model.faults.program(peer, at));
    let snapshot = new_replicas.iter().rev().find(|shard| leaders.get(*shard) == Some(&peer)).map(|shard| {
        format!(
            "node {node} has installed no snapshot in its new replica of shard {shard}, whose last elected \
             leader is node {peer}"
        )
    });
    let versions = (own != theirs)
        .then(|| format!("node {node} supports feature level {own}, and node {peer} {theirs}"));
    let facts: Vec<String> = snapshot.into_iter().chain(versions).collect();
    if facts.is_empty() { String::new() } else { format!("{CONTEXT_SEPARATOR}{}", facts.join(", and ")) }
}

fn accounts<'a>(model: &Model<'a>) -> impl Iterator<Item = MemberReport<'a>> {
    model.history.records.iter().enumerate().filter_map(|(index, record)| match &record.kind {
        EventKind::Cluster { node, level, members } => {
            Some(MemberReport { index, node: *node, level: *level, members })
        }
        _ => None,
    })
}
