//! The destinations show the state of the alerts as `docs/guide/monitoring.md` promises (checkers 105 and 106).
//!
//! All bounds come from that guarantee, in the simulator's shortened seconds.

mod log;
#[cfg(test)]
mod tests;

use super::cases::is_judged;
use super::{Checker, Verdict, Violation};
use crate::model::Model;
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use log::{AlertLog, Arrival, seconds_before};
use sim::history::{AlertFact, AlertNotification};
use sim::scenario::{ALERT_DEADLINE_S, ALERT_SECOND, AlertDestination, AlertSubject};

/// The seconds that the guarantee allows one attempt to deliver a notification.
const ATTEMPT_S: u32 = 20;
/// The seconds for which a member must have been connected to a majority, so that it knows of that.
const CONNECTED_S: u32 = 8;

/// Exemptions:
/// - Members that were not all running and connected to each other for the last 60 s.
/// - A destination that was slow or lost replies in that time, or that refused more than one node or its only sender.
/// - The resolution of a shared alert without a majority, and that of a node's own alert without that node.
/// - The last notification came from a member that is still outside, and the others cannot know of it: it was a firing
///   or a node's own alert, sent without a majority; its attempt took more than 20 s; or stored alerts or members have
///   been lost since. Without a majority, any last notification from outside.
/// - The last notification arrived in the last 60 s, from an attempt that took more than 20 s.
pub(super) const ALERT_STATE_SHOWN: Checker = Checker {
    number: 105,
    name: "AlertStateShown",
    statement: "within 60 s, each reachable destination shows an alert as firing while a connected member observes its condition, and as resolved once no member does",
    clause: "ours",
    check: |model| if_alerted(model, first_wrong_state),
};

/// Exemptions:
/// - A repetition, unless all members were connected, and all destinations reliable, from 60 s before the previous
///   notification on.
pub(super) const ALERTS_HAVE_CAUSES: Checker = Checker {
    number: 106,
    name: "AlertsHaveCauses",
    statement: "an alert fires only after its condition has held, and without faults each destination gets each change once, in the order of the occurrences",
    clause: "ours",
    check: |model| if_alerted(model, first_needless_notification),
};

fn if_alerted(model: &Model<'_>, judge: fn(&Model<'_>, &AlertLog) -> Option<Violation>) -> Verdict {
    let log = AlertLog::new(model.history);
    if log.nodes.is_empty() {
        model.cases.exempt_run("the run has no alerts");
        return Verdict::Holds;
    }
    Verdict::first(judge(model, &log))
}

fn first_wrong_state(model: &Model<'_>, log: &AlertLog) -> Option<Violation> {
    let times = (ALERT_DEADLINE_S..).map(|second| Instant::ZERO + ALERT_SECOND * second);
    times.take_while(|at| *at <= model.faults.last_at).find_map(|at| {
        log.groups(seconds_before(at, ALERT_DEADLINE_S), at).iter().find_map(|group| {
            let mut destinations = Vec::from_iter(group.iter().flat_map(|node| AlertDestination::of(*node)));
            destinations.sort_unstable();
            destinations.dedup();
            let mut alerts = log.subjects.iter().flat_map(|it| destinations.iter().map(move |to| (*it, *to)));
            alerts.find_map(|alert| wrong_state(model, log, at, group, alert))
        })
    })
}

/// Judges one alert at one destination, for a `group` of members that have been connected for the whole deadline.
fn wrong_state(
    model: &Model<'_>,
    log: &AlertLog,
    at: Instant,
    group: &[NodeId],
    (subject, destination): (AlertSubject, AlertDestination),
) -> Option<Violation> {
    let from = seconds_before(at, ALERT_DEADLINE_S);
    let must_fire = group.iter().any(|node| log.always(AlertFact::Cause(*node, subject), from, at));
    let has_ended = log.nodes.iter().all(|node| log.never(AlertFact::Cause(*node, subject), from, at));
    let last = log.arrivals(subject, destination).take_while(|it| it.at <= at).last();
    if !must_fire && (!has_ended || last.is_none()) {
        return None;
    }
    let has_majority = log.is_majority(group, from, at);
    let can_resolve = match subject {
        AlertSubject::Shared(_) => has_majority,
        AlertSubject::Node(owner) => group.contains(&owner),
    };
    let is_wrong = last.is_some_and(|last| last.notification.is_firing) != must_fire;
    let is_excused = |test: &dyn Fn(&Arrival) -> bool| is_wrong && last.is_some_and(test);
    let is_outside = |it: &Arrival| {
        !group.contains(&it.notification.node) || log.has_lost_table(Some(it.notification.node), it.at, at)
    };
    if !is_judged!(model, if must_fire { "conditions that hold" } else { "conditions that have ended" },
        !is_reachable(log, group, destination, from, at) => "the destination was unreliable",
        !must_fire && !can_resolve => "the members cannot know that the condition has ended",
        is_excused(&|it| is_overdue(it) && it.at > from) => "an overdue notification has just arrived",
        is_excused(&|it| is_outside(it) && !(has_majority && is_known_to_majority(log, it, at)))
            => "a member that is still cut off has sent the last notification",
    ) || !is_wrong
    {
        return None;
    }
    let (cause, shown) = if must_fire { ("has held", "firing") } else { ("has been absent", "resolved") };
    let nodes = Vec::from_iter(group.iter().map(NodeId::to_string)).join(", ");
    let what = format!(
        "{subject} {cause} for {ALERT_DEADLINE_S} s of the alerts' time while the nodes {nodes} were connected, but \
         {destination} does not show it as {shown}"
    );
    let arrivals = log.arrivals(subject, destination).filter(|it| it.at <= at).map(|it| it.index);
    Some(Violation::new(at, what).after(arrivals.rev().take(3).chain(log.last_changes(subject, at))))
}

/// Whether a member of `group` could notify `destination` throughout, and at most one node could not.
fn is_reachable(
    log: &AlertLog,
    group: &[NodeId],
    destination: AlertDestination,
    from: Instant,
    at: Instant,
) -> bool {
    let is_up = |node: &NodeId| log.never(AlertFact::DestinationDown(*node), from, at);
    log.nodes.iter().all(|node| log.never(AlertFact::DestinationDegraded(*node), from, at))
        && log.nodes.iter().filter(|node| !is_up(node)).count() <= 1
        && group.iter().any(|node| is_up(node) && AlertDestination::of(*node).any(|it| it == destination))
}

fn is_overdue(arrival: &Arrival) -> bool {
    arrival.notification.began < seconds_before(arrival.at, ATTEMPT_S)
}

/// Whether the sender could tell a majority of its attempt, and each majority at `at` must still know of that.
fn is_known_to_majority(log: &AlertLog, arrival: &Arrival, at: Instant) -> bool {
    let (node, began) = (arrival.notification.node, arrival.notification.began);
    let from = seconds_before(began, CONNECTED_S);
    let AlertNotification { subject, is_firing, .. } = arrival.notification;
    let needs_majority = !is_firing && matches!(subject, AlertSubject::Shared(_));
    let is_in_majority = |group: &Vec<NodeId>| group.contains(&node) && log.is_majority(group, from, began);
    !is_overdue(arrival)
        && (needs_majority || log.groups(from, began).iter().any(is_in_majority))
        && !log.has_lost_table(None, from, at)
        && !log.has_changed_members(from, at)
}

fn first_needless_notification(model: &Model<'_>, log: &AlertLog) -> Option<Violation> {
    log.all_arrivals().find_map(|arrival| {
        let (new, at) = (&arrival.notification, arrival.at);
        let is_caused = |node: &NodeId| !log.never(AlertFact::Cause(*node, new.subject), Instant::ZERO, at);
        if !log.nodes.iter().any(is_caused) {
            return Some(Violation::at(
                model,
                arrival.index,
                format!("{new}, although no node has observed it"),
            ));
        }
        let previous =
            log.arrivals(new.subject, new.destination).take_while(|it| it.index < arrival.index).last()?;
        let from = seconds_before(previous.at, ALERT_DEADLINE_S);
        let order = |it: &Arrival| (it.notification.occurrence, !it.notification.is_firing);
        (is_judged!(model, "successive notifications", !log.is_calm(from, at) => "a fault was near")
            && order(arrival) <= order(previous))
        .then(|| {
            Violation::at(model, arrival.index, format!("{new}, after {}", previous.notification))
                .after([previous.index])
        })
    })
}
