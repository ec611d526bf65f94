//! Checks that an injected fault explains each node that exits, rejects its data directory or a peer, or
//! loses a lease or a leadership.

use super::conditions::FaultIndex;
use super::period::Period;
use crate::checkers::Violation;
use crate::model::{RecordIndex, SETTLING};
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::{Duration, Instant};
use sim::history::{DownReason, EventKind, group_name};
use sim::scenario::FaultKind;

/// The first failure of a node that no fault explains.
pub(super) fn first_unjustified(cx: &FaultIndex<'_, '_>) -> Option<Violation> {
    cx.model.history.records.iter().enumerate().find_map(|(index, record)| {
        let at = record.at;
        cx.model.cases.count(
            "exits of nodes",
            None,
            matches!(record.kind, EventKind::NodeDown { .. }).into(),
        );
        let what = match &record.kind {
            EventKind::NodeDown { node, why: DownReason::DiskFailed(error) }
                if !may_fail_io(cx, *node, index) =>
            {
                format!("node {node} exited, and no disk fault explains that: {error}")
            }
            EventKind::NodeDown { node, why: DownReason::Stopped }
                if !cx.is_stopping(*node, Period::new(at, at)) =>
            {
                format!("node {node} shut down, but it was neither stopped nor removed")
            }
            EventKind::NodeRefused { node, why } if !cx.has_lost_data(*node, at) => {
                format!("node {node} refused to start, but no fault had damaged its disk: {why}")
            }
            EventKind::LogRead { node, unreadable_snapshots: 1.., .. } if !cx.has_lost_data(*node, at) => {
                format!("node {node} could not read a snapshot, but no fault had damaged its disk")
            }
            EventKind::LogRead { node, torn_tail: true, .. } if !has_crashed(cx, *node, index) => {
                format!("node {node} discarded the end of its log, but its last process had not crashed")
            }
            EventKind::Broker { node, event } => unexplained_event(cx, *node, event, at)?,
            _ => return None,
        };
        Some(Violation::at(cx.model, index, what))
    })
}

/// Whether the disk of `node` can have been slow at `at`. A write can wait for several syncs, so syncs of
/// 0.1 s count as slow.
fn has_slow_disk(cx: &FaultIndex<'_, '_>, node: NodeId, at: Instant) -> bool {
    let is_slowed = cx.model.faults.windows.iter().any(|window| match *window.kind {
        FaultKind::SlowSync { node: slow, extra_ms } if slow == node => {
            // The disk stays slow after the fault ends: a write that began during the fault keeps its delay,
            // and a node checks its disk only once a second.
            (window.from..=window.until + Duration::from_millis(2 * extra_ms + 1_000) + cx.transit)
                .contains(&at)
        }
        _ => false,
    });
    is_slowed
        || cx
            .model
            .scenario
            .topology
            .nodes
            .iter()
            .any(|spec| spec.node == node && spec.sync_us.max >= 100_000)
}

fn unexplained_event(cx: &FaultIndex<'_, '_>, node: NodeId, event: &Event, at: Instant) -> Option<String> {
    let faults = &cx.model.faults;
    let has_lost_data = |node| cx.has_lost_data(node, at) || faults.forgetful().is_some();
    let is_old = |node| faults.starts_older(node, Period::ending(at, SETTLING).from);
    let recently = Period::ending(at, SETTLING);
    Some(match *event {
        Event::DiskFull if !cx.lacks_disk_space(node, Period::ending(at, Duration::ZERO)) => {
            format!("node {node} reported a full disk, but no fault explains that")
        }
        Event::DiskStalled if !has_slow_disk(cx, node, at) => {
            format!("node {node} reported a stalled disk, but no fault explains that")
        }
        Event::EmptyMemberFenced { by } | Event::OutdatedMemberFenced { by } if !has_lost_data(node) => {
            format!(
                "node {node} fenced itself after a report of node {by}, but no fault had destroyed its data"
            )
        }
        Event::PeerIdentityRefused { peer, .. } if !has_lost_data(peer) => {
            format!("node {node} refused node {peer} for data loss, but no fault explains such a loss")
        }
        Event::IdentityRejected { peer, .. } if !has_lost_data(node) => {
            format!("node {peer} refused node {node} for data loss, but no fault explains such a loss")
        }
        Event::ProgramTooOld { .. } if !is_old(node) => {
            format!("node {node} reported that its build is too old, but it runs the newest build")
        }
        Event::PeerProgramTooOld { peer, .. } if !is_old(peer) => {
            format!("node {node} refused node {peer} as too old, but that node runs the newest build")
        }
        Event::OtherShape { .. } => {
            format!("node {node} reported other shard or replica counts than its cluster, but they match")
        }
        Event::GatewayDropped { shard, node: gateway } if !cx.is_disrupted(lease_period(cx, shard, at)) => {
            format!("shard {shard} expired the lease of node {gateway}, but no fault explains that")
        }
        Event::Leading { shard, term }
            if cx.is_simulated
                && !cx.is_disrupted(recently)
                && !was_transferred(cx, event, node, recently) =>
        {
            format!(
                "node {node} was elected in term {term} of {}, but no fault explains that",
                group_name(shard)
            )
        }
        _ => return None,
    })
}

/// The period in which a fault can explain a gateway lease that expired at `at`. It reaches further back past
/// each election in `shard`, because a new leader restarts all leases.
fn lease_period(cx: &FaultIndex<'_, '_>, shard: ShardId, at: Instant) -> Period {
    let records = cx.model.history.records.iter().rev().filter(|record| {
        matches!(record.kind, EventKind::Broker { event: Event::Leading { shard: led, .. }, .. } if led == shard)
    });
    records.fold(Period::ending(at, SETTLING), |period, record| {
        let is_within = period.overlaps(Period::new(record.at, record.at));
        if is_within { Period::new(record.at, at).since(SETTLING) } else { period }
    })
}

/// Whether the election event `elected` follows a leadership transfer to `node` that began in `period`.
fn was_transferred(cx: &FaultIndex<'_, '_>, elected: &Event, node: NodeId, period: Period) -> bool {
    cx.model.history.events().any(|(at, _, event)| {
        matches!((event, elected), (Event::HandingOver { shard, to }, Event::Leading { shard: led, .. }) if shard == led && *to == node)
            && period.overlaps(Period::new(at, at))
    })
}

/// Whether a fault explains that `node` exited with an I/O error at the history record `index`. Each injected
/// error explains one exit. A full disk explains only a failed start, because a running node waits for space.
fn may_fail_io(cx: &FaultIndex<'_, '_>, node: NodeId, index: RecordIndex) -> bool {
    let (faults, at) = (&cx.model.faults, cx.model.at(index));
    let errors = faults.windows.iter().filter(|window| {
        matches!(window.kind, FaultKind::FailSync { .. } | FaultKind::FailWrite { .. })
            && window.kind.node() == Some(node)
            && window.from <= at
    });
    let was_running = |exit: RecordIndex| {
        let up =
            faults.ups.iter().filter(|(up, whose)| *up < exit && *whose == node).map(|(up, _)| *up).max();
        up > faults
            .downs
            .iter()
            .filter(|down| down.index < exit && down.node == node)
            .map(|down| down.index)
            .max()
    };
    let lacks_space = |exit: RecordIndex| {
        (!was_running(exit) || !cx.is_simulated)
            && cx.lacks_disk_space(node, Period::ending(cx.model.at(exit), Duration::ZERO))
    };
    let exits = faults.downs.iter().filter(|down| {
        down.node == node
            && down.index <= index
            && matches!(down.why, DownReason::DiskFailed(_))
            && !lacks_space(down.index)
    });
    exits.count() <= errors.count()
}

/// Whether the last process of `node` before `index` can have left incomplete writes.
fn has_crashed(cx: &FaultIndex<'_, '_>, node: NodeId, index: RecordIndex) -> bool {
    let last = cx.model.faults.downs.iter().rfind(|down| down.node == node && down.index < index);
    last.is_some_and(|down| *down.why != DownReason::Stopped) || cx.has_lost_data(node, cx.model.at(index))
}
