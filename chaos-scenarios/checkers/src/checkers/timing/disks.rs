//! Checks that a member with a stalled disk gives up its leaderships, and is reported as unhealthy.

use super::{if_exact, seconds};
use crate::checkers::cases::is_judged;
use crate::checkers::{Checker, Violation};
use crate::model::availability::{Availability, before};
use crate::model::{FaultWindow, Model};
use broker_core::time::Duration;
use sim::history::EventKind;
use sim::scenario::{Architecture, FaultKind};
use std::collections::BTreeMap;

/// Exemptions:
/// - Runs outside the simulator, and clusters with fewer than three members
///   or in which a member lacks a replica of some shard.
/// - Disk stalls that overlap another node or link impairment, or follow one within 2 s, and clusters whose
///   other disks take 0.1 s or more for an fsync.
/// - Only a write reveals a stalled disk, so the 5 s deadline starts with the first CONNACK for a connection
///   that was opened during the stall.
pub(in crate::checkers) const STALL_HANDLED_IN_TIME: Checker = Checker {
    number: 77,
    name: "StallHandledInTime",
    statement: "within 5 s, a member whose syncs take 1.5 s longer than those of the others leads no Raft group, and every member reports it as unhealthy",
    clause: "ours",
    check: |model| {
        if_exact(model, |availability| {
            model.faults.windows.iter().find_map(|window| unhandled_stall(model, availability, window))
        })
    },
};

const DEADLINE: Duration = Duration::from_secs(5);

fn unhandled_stall(
    model: &Model<'_>,
    availability: &Availability,
    fault: &FaultWindow<'_>,
) -> Option<Violation> {
    let FaultKind::SlowSync { node, extra_ms: 1_500.. } = *fault.kind else { return None };
    let Architecture::Ownership { replicas, .. } = model.scenario.architecture else { return None };
    let (nodes, calm_from) = (&model.scenario.topology.nodes, before(fault.from, Duration::from_secs(2)));
    let is_judged = is_judged!(model, "disk stalls",
        !(3..=usize::from(replicas)).contains(&nodes.len()) => "not every member holds every shard",
        nodes.iter().any(|spec| spec.sync_us.max >= 100_000) => "the other disks are slow",
        availability.impaired(calm_from, fault.until).count() != 1 => "another node or link was impaired",
    );
    let connects = model.conns.values().filter(|conn| is_judged && conn.opened_at >= fault.from);
    let due_at = model.at(connects.filter_map(|conn| conn.accepted()).min()?) + DEADLINE;
    // For each member, whether its latest health report still shows the stalled node as healthy or as a
    // leader.
    let mut reports = BTreeMap::new();
    for (index, record) in
        model.history.records.iter().enumerate().take_while(|(_, record)| record.at < fault.until)
    {
        if record.at > due_at
            && let Some((observer, _)) = reports.iter().find(|(_, is_wrong)| **is_wrong)
        {
            let what = format!(
                "at {}, node {observer} reported node {node} as healthy or as a leader, although its disk had stalled at {}",
                seconds(record.at),
                seconds(fault.from)
            );
            return Some(Violation { client: None, conn: None, ..Violation::at(model, index, what) });
        }
        if let EventKind::Health(health) = &record.kind
            && health.has_quorums()
        {
            let leads = health.groups.iter().any(|group| group.leader == Some(node));
            reports.insert(health.node, leads || !health.is_broken(node));
        }
    }
    None
}
