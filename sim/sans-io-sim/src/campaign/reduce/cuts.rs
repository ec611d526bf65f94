//! The shrinking steps that make a failing run's plan (its faults and requests) smaller or simpler.

use crate::campaign::steps::fired;
use crate::fault::{Fault, FaultId, FaultTrigger, PointTrigger, ScheduledFault};
use crate::machine::{Event, Machine, RequestId, RequestTime, RunOutcome, RunPlan};
use crate::time::{Duration, Instant};
use std::collections::BTreeMap;

/// Shrinking tries to replace an event-triggered fault with one that starts at the next multiple of this
/// interval. If the run still fails, the failure does not depend on the exact triggering event.
const TIME_GRID_NANOS: u64 = 5_000_000;

/// The shortest duration to which shrinking compresses a run, because overlapping events are harder to read.
const RETIMED_MIN: Instant = Instant::from_millis(100);

/// Each fault that started in a run, with its start time and with its target nodes resolved.
pub(super) type StartedFaults = BTreeMap<FaultId, (Instant, Fault)>;

pub(super) fn started<M: Machine>(outcome: &RunOutcome<M>) -> StartedFaults {
    let started = outcome.history.records.iter().filter_map(|record| match &record.what {
        Event::FaultBegan { id, fault } => Some((*id, (record.at, fault.clone()))),
        _ => None,
    });
    started.collect()
}

/// Removes the requests and faults that did not happen, and gives each request the time at which it was
/// made. Removing a request then does not move the later ones.
pub(super) fn as_performed<M: Machine>(
    plan: &RunPlan<M::Request>,
    outcome: &RunOutcome<M>,
) -> RunPlan<M::Request> {
    let mut plan = plan.clone();
    let asked: BTreeMap<RequestId, Instant> =
        outcome.history.operations().iter().map(|operation| (operation.id, operation.asked_at)).collect();
    plan.requests
        .retain_mut(|request| asked.get(&request.id).map(|at| request.when = RequestTime::At(*at)).is_some());
    let started = started(outcome);
    // Keep joins and upgrades even if they never started: their presence in the plan makes a node begin the
    // run absent or on an older version.
    plan.faults.retain(|it| {
        started.contains_key(&it.id) || matches!(it.fault, Fault::Join(_) | Fault::Upgrade { .. })
    });
    plan
}

/// Pins each fault's trigger to the exact injection point at which it fired. Removing earlier faults and
/// requests then does not move the fault to another node or to a much later time.
pub(super) fn pinned<M: Machine>(plan: &RunPlan<M::Request>, outcome: &RunOutcome<M>) -> RunPlan<M::Request> {
    let (mut plan, started) = (plan.clone(), started(outcome));
    for scheduled in &mut plan.faults {
        if let FaultTrigger::On(trigger) = &mut scheduled.trigger
            && let Some(index) = fired(trigger, &outcome.points)
            && let Some((_, fault)) = started.get(&scheduled.id)
        {
            let (at, point) = &outcome.points[index];
            *trigger = PointTrigger::pinned(*at, point, &outcome.points[..index]).delay(trigger.delay);
            scheduled.fault = fault.clone();
        }
    }
    plan
}

/// The earliest time at which a fault can start.
fn earliest(scheduled: &mut ScheduledFault) -> &mut Instant {
    match &mut scheduled.trigger {
        FaultTrigger::At(at) => at,
        FaultTrigger::On(trigger) => &mut trigger.not_before,
    }
}

/// Returns the plan with all faults ending at the earlier time `heal_at`, and without faults that start
/// later.
pub(super) fn healed_at<R: Clone>(plan: &RunPlan<R>, heal_at: Instant) -> Option<RunPlan<R>> {
    let mut rest = RunPlan { heal_at, ..plan.clone() };
    rest.faults.retain_mut(|scheduled| *earliest(scheduled) < heal_at);
    (Instant::from_millis(1) < heal_at && heal_at < plan.heal_at).then_some(rest)
}

/// Applies `map` to all times of a plan.
pub(super) fn retimed<R: Clone>(plan: &RunPlan<R>, map: impl Fn(u64) -> u64) -> Option<RunPlan<R>> {
    let map = |at: Instant| Instant::from_nanos(map(at.as_nanos()));
    let mut rest = RunPlan { heal_at: map(plan.heal_at), ..plan.clone() };
    for scheduled in &mut rest.faults {
        let start = *earliest(scheduled);
        scheduled.duration = map(start + scheduled.duration).saturating_since(map(start));
        *earliest(scheduled) = map(start);
    }
    for request in &mut rest.requests {
        if let RequestTime::At(at) = &mut request.when {
            *at = map(*at);
        }
    }
    (RETIMED_MIN <= rest.heal_at && rest.heal_at < plan.heal_at).then_some(rest)
}

/// Less severe replacements for a fault, such as a kill instead of a power loss, the mildest first.
pub(super) fn milder(scheduled: &ScheduledFault) -> Vec<ScheduledFault> {
    let faults = match scheduled.fault {
        Fault::PowerLoss(node) | Fault::Wipe(node) | Fault::BitRot { node, .. } => vec![Fault::Kill(node)],
        Fault::CrashAtDiskOp { node, power: false, .. } => vec![Fault::Kill(node)],
        Fault::CrashAtDiskOp { node, ops, power: true } => {
            vec![Fault::Kill(node), Fault::PowerLoss(node), Fault::CrashAtDiskOp { node, ops, power: false }]
        }
        Fault::CrashInRecovery { node, ops, times } => {
            let once = (times > 1).then_some(Fault::CrashInRecovery { node, ops, times: 1 });
            [Fault::Kill(node), Fault::PowerLoss(node)].into_iter().chain(once).collect()
        }
        Fault::Flap { a, b, .. } => vec![Fault::Reset(a, b)],
        Fault::Partition(_) | Fault::Bridge { .. } | Fault::Ring(_) => {
            scheduled.fault.nodes().into_iter().map(Fault::Isolate).collect()
        }
        _ => Vec::new(),
    };
    faults.into_iter().map(|fault| ScheduledFault { fault, ..scheduled.clone() }).collect()
}

/// Shorter versions of a fault, the shortest first.
pub(super) fn shorter(scheduled: &ScheduledFault) -> Vec<ScheduledFault> {
    let durations = [Duration::from_millis(1), scheduled.duration / 8, scheduled.duration / 2];
    let durations =
        durations.into_iter().filter(|it| Duration::from_millis(1) <= *it && *it < scheduled.duration);
    durations.map(|duration| ScheduledFault { duration, ..scheduled.clone() }).collect()
}

/// Converts a fault that an injection point triggers into one that starts at a fixed time.
pub(super) fn timed(scheduled: &ScheduledFault, started: &StartedFaults) -> Option<ScheduledFault> {
    let (at, fault) =
        started.get(&scheduled.id).filter(|_| matches!(scheduled.trigger, FaultTrigger::On(_)))?;
    let at = Instant::from_nanos((at.as_nanos() + 1).next_multiple_of(TIME_GRID_NANOS));
    Some(ScheduledFault::new(scheduled.id, at, scheduled.duration, fault.clone()))
}

#[cfg(test)]
mod tests {
    use super::{Instant, PointTrigger, fired};
    use crate::fault::{FaultPoint, PointKind};
    use crate::host::Node;

    fn syncs(times: &[(u64, usize)]) -> Vec<(Instant, FaultPoint)> {
        let sync = |node| FaultPoint::new(PointKind::DiskSync, "log", Node(node));
        times.iter().map(|(millis, node)| (Instant::from_millis(*millis), sync(*node))).collect()
    }

    #[test]
    fn a_pinned_trigger_survives_the_removal_and_the_shift_of_other_points() {
        let points = syncs(&[(10, 1), (20, 1), (29, 0), (30, 1), (30, 1)]);
        let trigger = PointTrigger::pinned(points[4].0, &points[4].1, &points[..4]);
        assert_eq!(fired(&trigger, &points), Some(4));
        assert_eq!(fired(&trigger, &syncs(&[(27, 1), (27, 1), (40, 1)])), Some(1));
        assert_eq!(fired(&trigger, &syncs(&[(24, 1), (31, 0), (33, 1), (33, 1)])), Some(3));
    }
}
