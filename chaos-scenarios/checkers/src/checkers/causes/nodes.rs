//! Checks that an injected fault explains each node that exits, rejects its data directory or a peer, or
//! loses a lease or a leadership.

use super::conditions::Conditions;
use super::period::Period;
use crate::checkers::Violation;
use crate::model::{RecordIndex, SETTLING};
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::{Duration, Instant};
use sim::history::{NodeDown, What, group_name};
use sim::scenario::FaultKind;

/// The first failure of a node that no fault explains.
pub(super) fn first_unjustified(cx: &Conditions<'_, '_>) -> Option<Violation> {
    cx.model.history.records.iter().enumerate().find_map(|(place, record)| {
        let at = record.at;
        cx.model.cases.count("exits of nodes", None, matches!(record.what, What::NodeDown { .. }).into());
        let what = match &record.what {
            What::NodeDown { node, why: NodeDown::DiskFailed(error) } if !may_fail_io(cx, *node, place) => {
                format!("node {node} exited, and no disk fault explains that: {error}")
            }
            What::NodeDown { node, why: NodeDown::Stopped }
                if !cx.is_stopping(*node, Period::new(at, at)) =>
            {
                format!("node {node} shut down, but it was neither stopped nor removed")
            }
            What::NodeRefused { node, why } if !cx.has_lost_data(*node, at) => {
                format!("node {node} refused to start, but no fault had damaged its disk: {why}")
            }
            What::LogRead { node, unreadable_snapshots: 1.., .. } if !cx.has_lost_data(*node, at) => {
                format!("node {node} could not read a snapshot, but no fault had damaged its disk")
            }
            What::LogRead { node, torn_tail: true, .. } if !has_crashed(cx, *node, place) => {
                format!("node {node} discarded the end of its log, but its last process had not crashed")
            }
            What::Broker { node, event } => unexplained_event(cx, *node, event, at)?,
            _ => return None,
        };
        Some(Violation::at(cx.model, place, what))
    })
}

/// Whether the disk of `node` can have been slow at `at`. A write can wait for several syncs, so syncs of
/// 0.1 s count as slow.
fn has_slow_disk(cx: &Conditions<'_, '_>, node: NodeId, at: Instant) -> bool {
    let is_slowed = cx.model.ground.windows.iter().any(|window| match *window.kind {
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

fn unexplained_event(cx: &Conditions<'_, '_>, node: NodeId, event: &Event, at: Instant) -> Option<String> {
    let ground = &cx.model.ground;
    let has_lost_data = |node| cx.has_lost_data(node, at) || ground.forgetful().is_some();
    let is_old = |node| ground.starts_older(node, Period::ending(at, SETTLING).from);
    let recently = Period::ending(at, SETTLING);
    Some(match *event {
        Event::NoRoom if !cx.lacks_disk_space(node, Period::ending(at, Duration::ZERO)) => {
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
        Event::StrangerRefused { peer, .. } if !has_lost_data(peer) => {
            format!("node {node} refused node {peer} for data loss, but no fault explains such a loss")
        }
        Event::TakenForStranger { peer, .. } if !has_lost_data(node) => {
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
fn lease_period(cx: &Conditions<'_, '_>, shard: ShardId, at: Instant) -> Period {
    let records = cx.model.history.records.iter().rev().filter(|record| {
        matches!(record.what, What::Broker { event: Event::Leading { shard: led, .. }, .. } if led == shard)
    });
    records.fold(Period::ending(at, SETTLING), |period, record| {
        let is_within = period.overlaps(Period::new(record.at, record.at));
        if is_within { Period::new(record.at, at).since(SETTLING) } else { period }
    })
}

/// Whether the election event `elected` follows a leadership transfer to `node` that began in `period`.
fn was_transferred(cx: &Conditions<'_, '_>, elected: &Event, node: NodeId, period: Period) -> bool {
    cx.model.history.events().any(|(at, _, event)| {
        matches!((event, elected), (Event::HandingOver { shard, to }, Event::Leading { shard: led, .. }) if shard == led && *to == node)
            && period.overlaps(Period::new(at, at))
    })
}

/// Whether a fault explains that `node` exited with an I/O error at the history record `place`. Each injected
/// error explains one exit. A full disk explains only a failed start, because a running node waits for space.
fn may_fail_io(cx: &Conditions<'_, '_>, node: NodeId, place: RecordIndex) -> bool {
    let (ground, at) = (&cx.model.ground, cx.model.at(place));
    let errors = ground.windows.iter().filter(|window| {
        matches!(window.kind, FaultKind::FailSync { .. } | FaultKind::FailWrite { .. })
            && window.kind.node() == Some(node)
            && window.from <= at
    });
    let was_running = |exit: RecordIndex| {
        let up =
            ground.ups.iter().filter(|(up, whose)| *up < exit && *whose == node).map(|(up, _)| *up).max();
        up > ground
            .downs
            .iter()
            .filter(|down| down.place < exit && down.node == node)
            .map(|down| down.place)
            .max()
    };
    let lacks_space = |exit: RecordIndex| {
        (!was_running(exit) || !cx.is_simulated)
            && cx.lacks_disk_space(node, Period::ending(cx.model.at(exit), Duration::ZERO))
    };
    let exits = ground.downs.iter().filter(|down| {
        down.node == node
            && down.place <= place
            && matches!(down.why, NodeDown::DiskFailed(_))
            && !lacks_space(down.place)
    });
    exits.count() <= errors.count()
}

/// Whether the last process of `node` before `place` can have left incomplete writes.
fn has_crashed(cx: &Conditions<'_, '_>, node: NodeId, place: RecordIndex) -> bool {
    let last = cx.model.ground.downs.iter().rfind(|down| down.node == node && down.place < place);
    last.is_some_and(|down| *down.why != NodeDown::Stopped) || cx.has_lost_data(node, cx.model.at(place))
}
