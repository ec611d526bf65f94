//! Explains a node's wrong view of a group's leader from the announcements (`Leads`) that it handled.

use super::frames;
use crate::check::diagnosis::Diagnosis;
use crate::check::diagnosis::describe::Time;
use crate::check::diagnosis::evidence::Evidence;
use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::probe::Probe;
use broker_core::time::Instant;
use chaos_checkers::checkers::{HEALTH_LAG_MAX, Violation};
use sim::history::What;
use std::str::FromStr;

/// The maximum number of announcements in a report.
const STEPS_MAX: usize = 6;

/// The leader and the term that a node has recorded for a group.
type Known = (Option<NodeId>, u64);

/// An announcement that `node` has handled.
#[derive(Clone, Copy)]
struct Update {
    at: Instant,
    node: NodeId,
    group: ShardId,
    from: NodeId,
    term: u64,
    before: Known,
    after: Known,
}

impl Update {
    fn is_regression(&self) -> bool {
        self.after.1 < self.before.1
    }

    fn describe(&self) -> String {
        let Update { node, group, from, term, before, after, .. } = *self;
        let effect = if before == after {
            format!("keeps {}", record(before))
        } else {
            format!("replaces {} with {}", record(before), record(after))
        };
        format!("node {from} announces term {term} of group {group}, and node {node} {effect}")
    }

    fn describe_regression(&self) -> String {
        let Update { at, node, group, from, term, before, after } = *self;
        format!(
            "node {node} accepted a stale leader announcement, so its known term of group {group} \
             decreased: at {}, the announcement of node {from} for term {term} replaced its record of {} \
             with {}",
            Time(at),
            record(before),
            record(after)
        )
    }
}

fn record((leader, term): Known) -> String {
    leader.map_or_else(|| format!("no leader in term {term}"), |node| format!("node {node} in term {term}"))
}

/// The number that follows the first occurrence of `prefix`.
pub(super) fn number_after<T: FromStr>(text: &str, prefix: &str) -> Option<T> {
    text.split_once(prefix)?.1.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

fn updates(evidence: &Evidence<'_>, until: Instant) -> Vec<Update> {
    let records = evidence.probes.iter().filter(|record| record.at <= until);
    let updates = records.filter_map(|record| match record.probe {
        Probe::LeaderAnnounced { group, from, term, before, after } => {
            Some(Update { at: record.at, node: record.node, group, from, term, before, after })
        }
        _ => None,
    });
    updates.collect()
}

/// A clause about the last decrease of any node's known term up to `until`. Empty without one.
pub(in crate::check::diagnosis) fn earlier_regression(evidence: &Evidence<'_>, until: Instant) -> String {
    let last = updates(evidence, until).into_iter().rfind(Update::is_regression);
    last.map(|update| format!("; earlier, {}", update.describe_regression())).unwrap_or_default()
}

/// Explains a health report that names the wrong leader. `None` for other errors in a report.
pub(in crate::check::diagnosis) fn misreported(
    evidence: &Evidence<'_>,
    violation: &Violation,
) -> Option<Diagnosis> {
    let text = violation.statement();
    let (node, group) = (NodeId(number_after(text, "node ")?), ShardId(number_after(text, " led group ")?));
    let leader = number_after(text, ", but node ").map(NodeId);
    // The violation has the time at which the report became wrong, and describes its last state.
    Some(explain(evidence, node, group, leader, violation.at + HEALTH_LAG_MAX))
}

/// Explains the view of `node` at the time `until`, when `leader` led `group` and could reach the node.
pub(super) fn explain(
    evidence: &Evidence<'_>,
    node: NodeId,
    group: ShardId,
    leader: Option<NodeId>,
    until: Instant,
) -> Diagnosis {
    let last = |is_wanted: &dyn Fn(&What) -> bool| {
        let mut records = evidence.model.history.records.iter();
        records.rfind(|record| record.at <= until && is_wanted(&record.what)).map(|record| record.at)
    };
    let down = last(&|what| matches!(what, What::NodeDown { node: down, .. } if *down == node));
    let mut updates = updates(evidence, until);
    updates.retain(|it| (it.node, it.group) == (node, group) && down.is_none_or(|down| it.at > down));
    // The loss of a link erases the leader at its other end from the node's record.
    let link_loss = last(
        &|what| matches!(what, What::PeerDown { node: own, peer } if *own == node && Some(*peer) == leader),
    );
    let cause = from_updates(&updates, leader, link_loss).unwrap_or_else(|| {
        let since = down.max(link_loss);
        let sent = evidence.sent.iter().rfind(|hop| {
            hop.is("LeaderAnnouncement", group)
                && (Some(hop.node), hop.peer) == (leader, node)
                && hop.at <= until
                && since.is_none_or(|since| hop.at >= since)
        });
        let sent =
            sent.filter(|hop| updates.last().is_none_or(|last| hop.frame.number >= Some(last.after.1)));
        let fate = match (sent, since) {
            (Some(hop), _) => frames::fate(hop, &evidence.received),
            (None, Some(at)) => {
                format!("no leader sent it a current announcement after their link ended at {}", Time(at))
            }
            (None, None) => "no leader sent it a current announcement".to_owned(),
        };
        format!("node {node} lacks the announcement of the leader of group {group}: {fate}")
    });
    let shown = updates.iter().skip(updates.len().saturating_sub(STEPS_MAX));
    Diagnosis { cause, steps: shown.map(|update| (update.at, update.describe())).collect() }
}

/// Explains a wrong view from the `updates` of one process for one group. `None` if the node has handled
/// no announcement of `leader` since it lost their link.
fn from_updates(updates: &[Update], leader: Option<NodeId>, link_loss: Option<Instant>) -> Option<String> {
    let last = updates.last()?;
    let Update { node, group, .. } = *last;
    if let Some(stale) =
        updates.iter().find(|update| update.is_regression() && update.before.1 > last.after.1)
    {
        return Some(format!(
            "{}; no later announcement restored term {}",
            stale.describe_regression(),
            stale.before.1
        ));
    }
    let Some(leader) = leader else {
        return Some(format!(
            "node {node} missed the end of a leadership: its last announcement for group {group}, at {}, \
             left it with {}, and only that leader's status or the loss of their link reveals the end",
            Time(last.at),
            record(last.after)
        ));
    };
    let heard = updates.iter().rfind(|update| update.from == leader && update.term >= last.after.1);
    let heard = heard.filter(|heard| link_loss.is_none_or(|loss| heard.at >= loss))?;
    let outcome = if last.after == (Some(leader), heard.term) {
        "recorded it, so the error arose later, in the state that the node derives from this record"
            .to_owned()
    } else {
        format!("has recorded {} instead", record(last.after))
    };
    Some(format!(
        "node {node} handled the announcement of node {leader} for term {} of group {group} at {}, and \
         {outcome}",
        heard.term,
        Time(heard.at)
    ))
}

#[cfg(test)]
mod tests {
    use super::{Instant, Known, NodeId, ShardId, Update, from_updates, number_after};

    const LEADER: Option<NodeId> = Some(NodeId(3));

    fn accepted(from: u32, term: u64, before: Known) -> Update {
        let (node, group, from) = (NodeId(2), ShardId(0), NodeId(from));
        Update { at: Instant::ZERO, node, group, from, term, before, after: (Some(from), term) }
    }

    #[test]
    fn a_decreased_term_is_blamed_until_it_is_restored() {
        let (current, stale) = (accepted(3, 5, (None, 0)), accepted(4, 3, (LEADER, 5)));
        let cause = from_updates(&[current, stale], LEADER, None).expect("a cause");
        assert!(cause.contains("of node 4 for term 3 replaced its record of node 3 in term 5"), "{cause}");
        let restored = [current, stale, accepted(3, 5, stale.after)];
        let cause = from_updates(&restored, LEADER, None).expect("a cause");
        assert!(cause.contains("and recorded it"), "{cause}");
    }

    #[test]
    fn an_announcement_counts_until_its_link_is_lost() {
        let updates = [accepted(3, 5, (None, 0))];
        assert_eq!(from_updates(&updates, LEADER, Some(Instant::from_millis(1))), None);
        assert!(from_updates(&updates, None, None).is_some_and(|cause| cause.contains("missed the end")));
        let ignored = [Update { after: (None, 0), ..updates[0] }];
        assert!(from_updates(&ignored, LEADER, None).is_some_and(|cause| cause.ends_with("term 0 instead")));
    }

    #[test]
    fn numbers_are_read_from_a_violation() {
        let text = "node 2 reported that nobody led group 10, but node 3 did";
        let number = |prefix| number_after::<u32>(text, prefix);
        assert_eq!(
            ["node ", " led group ", ", but node ", "that "].map(number),
            [Some(2), Some(10), Some(3), None]
        );
    }
}
