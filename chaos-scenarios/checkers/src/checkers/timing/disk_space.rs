//! Checks that clients lose no messages because of one member's small disk, or another session's backlog.

use super::if_exact;
use crate::checkers::{Checker, Violation};
use crate::model::Model;
use broker_core::codec::ReasonCode;
use broker_core::event::{DropReason, Event};
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use sim::history::EventKind;
use sim::scenario::{Architecture, CleanStart, FaultKind};
use std::collections::{BTreeMap, BTreeSet};

/// Exemptions:
/// - Runs outside the simulator, and clusters in which a member lacks a replica of some shard.
/// - Runs with any fault other than small disks, and runs whose queues are limited even while disks have
///   space.
/// - A leader whose disk has just become full may refuse publishes for up to 3 s, until it has transferred
///   its leadership.
pub(in crate::checkers) const MINORITY_DISK_FULL_TOLERATED: Checker = Checker {
    number: 83,
    name: "MinorityDiskFullTolerated",
    statement: "while a majority of the members has disk space, no durable session loses a message to a queue limit, no publish is refused for a quota, and within 3 s every member reports a full disk",
    clause: "ours",
    check: |model| {
        if_exact(model, |_| {
            let small = small_disks(model)?;
            (2 * small.len() < model.scenario.topology.nodes.len()).then_some(())?;
            model.cases.judged("runs with a minority of small disks");
            let spells = full_spells(model);
            let is_handing_over = |at| spells.iter().any(|(_, from, _)| (*from..*from + NEWS).contains(&at));
            first_loss(model, |_| true, is_handing_over).or_else(|| unreported(model, &spells))
        })
    },
};

/// Exemptions:
/// - Runs outside the simulator, and clusters in which a member lacks a replica of some shard.
/// - Runs with any fault other than small disks, and runs whose queues are limited even while disks have
///   space.
/// - Runs with a disk of less than six times `queue_bytes_max`, or in which more than one client with a
///   subscription disconnects. Small queues are never limited, so many of them can fill a disk.
pub(in crate::checkers) const BACKLOG_ISOLATED: Checker = Checker {
    number: 84,
    name: "BacklogIsolated",
    statement: "the backlog of one offline session reaches its queue limit before the disks are full, so no publish is refused and no other session loses a message",
    clause: "ours",
    check: |model| {
        if_exact(model, |_| {
            let (small, nodes) = (small_disks(model)?, &model.scenario.topology.nodes);
            let is_large = small.values().all(|bytes| *bytes >= 6 * nodes[0].limits.queue_bytes_max);
            let subscribers = model.sessions().filter(|(_, subs, _)| !subs.is_empty());
            let absent = subscribers
                .filter(|(lifetime, ..)| lifetime.conns.len() > 1)
                .map(|(lifetime, ..)| lifetime.client_id);
            let [absent] = absent.collect::<Vec<_>>()[..] else { return None };
            (is_large && small.len() == nodes.len()).then_some(())?;
            model.cases.judged("runs with one backlog on small disks");
            first_loss(model, |it| it != absent, |_| false)
        })
    },
};

/// The time in which a member with a full disk transfers its leaderships, and its peers learn of the disk.
const NEWS: Duration = Duration::from_secs(3);

/// A member, and the times at which its disk became full and had space again.
type DiskFullPeriod = (NodeId, Instant, Instant);

/// The capacity of each disk that a `SmallDisk` fault limits. `None` if the disk space checkers skip this
/// run.
fn small_disks(model: &Model<'_>) -> Option<BTreeMap<NodeId, u64>> {
    let (scenario, nodes) = (model.scenario, &model.scenario.topology.nodes);
    let Architecture::Ownership { replicas, .. } = scenario.architecture else { return None };
    let is_judged = nodes.len() <= usize::from(replicas)
        && nodes.iter().all(|node| scenario.backlog_options(node).policy.is_unlimited);
    let disks = scenario.faults_that_happen().map(|fault| match fault.kind {
        FaultKind::SmallDisk { node, bytes } => Some((node, bytes)),
        _ => None,
    });
    disks.collect::<Option<BTreeMap<_, _>>>().filter(|disks| is_judged && !disks.is_empty())
}

fn full_spells(model: &Model<'_>) -> Vec<DiskFullPeriod> {
    let mut spells: Vec<DiskFullPeriod> = Vec::new();
    for record in &model.history.records {
        match &record.kind {
            EventKind::Broker { node, event: Event::DiskFull } => {
                spells.push((*node, record.at, model.faults.last_at));
            }
            EventKind::Broker { node, event: Event::DiskSpaceRecovered } => {
                spells
                    .iter_mut()
                    .rfind(|spell| spell.0 == *node)
                    .into_iter()
                    .for_each(|spell| spell.2 = record.at);
            }
            _ => {}
        }
    }
    spells
}

/// The first message that was lost to a limit: either dropped as `QueueFull` for a durable session that
/// satisfies `is_protected`, or refused with Quota Exceeded at a time that does not satisfy `may_refuse`.
fn first_loss(
    model: &Model<'_>,
    is_protected: impl Fn(&str) -> bool,
    may_refuse: impl Fn(Instant) -> bool,
) -> Option<Violation> {
    let durable: BTreeSet<&str> = model
        .scenario
        .clients
        .iter()
        .filter(|client| client.clean_start != CleanStart::Always)
        .map(|client| &*client.client_id)
        .collect();
    let drops = model.drops.iter().filter_map(|((client_id, tag), reasons)| {
        let client_id = client_id.filter(|id| durable.contains(id) && is_protected(id))?;
        let (index, _) = reasons.iter().find(|(_, reason)| *reason == DropReason::QueueFull)?;
        Some(Violation::at(model, *index, format!("a queue limit made '{client_id}' lose {tag}")).about(*tag))
    });
    let refusals = model.published.values().filter(|message| !message.retain).filter_map(|message| {
        let (index, _) = message.refused.filter(|(_, code)| *code == ReasonCode::QuotaExceeded as u8)?;
        let what = format!("{} was refused for a quota", message.tag);
        (!may_refuse(model.at(index))).then(|| Violation::at(model, index, what).about(message.tag))
    });
    drops.chain(refusals).min_by_key(|violation| violation.at)
}

/// The first member whose latest health report omits a disk that has been full for [`NEWS`].
fn unreported(model: &Model<'_>, spells: &[DiskFullPeriod]) -> Option<Violation> {
    spells.iter().filter(|(_, from, until)| *from + NEWS < *until).find_map(|&(full, from, _)| {
        let due = model.history.records.iter().position(|record| record.at > from + NEWS)?;
        let reports = model.history.records[..due].iter().filter_map(|record| match &record.kind {
            EventKind::Health(health) => Some((health.node, health)),
            _ => None,
        });
        let latest: BTreeMap<_, _> = reports.collect();
        let (observer, _) = latest.iter().find(|(_, health)| !health.full_disks.contains(&full))?;
        let what = format!("node {observer} did not report the full disk of node {full}");
        Some(Violation { client: None, conn: None, ..Violation::at(model, due, what) })
    })
}
