//! Explains an operation that stays in a shard's outbox, by the first missing step of its exchange.
//!
//! The sending leader transmits a `Forward` frame until it is confirmed. The receiving leader applies the
//! operation or recognizes a duplicate, and answers with a `Confirmed` frame in both cases. The sending
//! leader then commits the confirmation, which removes the operation.

use super::describe::{Time, operation};
use super::evidence::{Evidence, Hop};
use super::requests::current_leader;
use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::probe::Probe;
use broker_core::internal::shard::{Op, Producer};
use broker_core::time::{Duration, Instant};
use chaos_checkers::checkers::Violation;

/// The exchange of a frame that is younger than this may still be in progress.
const IN_FLIGHT: Duration = Duration::from_secs(1);
/// A leader retransmits an unconfirmed operation within this time.
const RETRANSMITTED_WITHIN: Duration = Duration::from_secs(3);

/// Operation `sequence` of the outbox of shard `from` for shard `to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Item {
    from: ShardId,
    to: ShardId,
    sequence: u64,
}

/// The last step that one transmission has reached.
#[derive(Clone, Copy, Debug)]
enum Stage {
    Discarded,
    Sent,
    Received,
    /// The receiving leader had applied the outbox up to `applied`. `proposal` is true if accepted.
    Handled {
        applied: u64,
        proposal: Option<bool>,
    },
    Duplicate,
    Applied,
    ConfirmationSent,
    ConfirmationReceived,
}

/// Explains a violation that names an outbox operation.
pub(super) fn stuck(evidence: &Evidence<'_>, violation: &Violation) -> Option<String> {
    trace(evidence, parse(violation.statement())?, violation.at)
}

/// Finds "operation 1 in the outbox of shard 2 for shard 3" in the message of a violation.
fn parse(text: &str) -> Option<Item> {
    let (before, after) = text.split_once(" in the outbox of shard ")?;
    let (from, after) = after.split_once(" for shard ")?;
    let to = after.split(|letter: char| !letter.is_ascii_digit()).next()?;
    let sequence = before.rsplit(' ').next()?.parse().ok()?;
    Some(Item { from: ShardId(from.parse().ok()?), to: ShardId(to.parse().ok()?), sequence })
}

fn trace(evidence: &Evidence<'_>, item: Item, now: Instant) -> Option<String> {
    let Item { from, to, sequence } = item;
    let lead = evidence.log(from).rfind(|applied| matches!(applied.entry.op, Op::Lead(_)))?;
    let copies: Vec<_> =
        evidence.sent.iter().filter(|hop| hop.order > lead.order && is_forward(hop, item)).collect();
    let history = match evidence.outbox_entry(from, to, sequence) {
        Some(entry) => format!(
            "shard {to} applied the operation ({}) as entry {} at {}",
            operation(&entry.entry.op),
            entry.index,
            Time(entry.at)
        ),
        None => format!("shard {to} has not applied the operation"),
    };
    let Some(last) = copies.last() else {
        return Some(format!(
            "the leader of shard {from} has sent no Forward frame for outbox operation {sequence} in its term \
             (ShardLeader::push_outbox){}; {history}",
            current_leader(evidence, from)
        ));
    };
    let attempt = copies.iter().rfind(|hop| now.saturating_since(hop.at) >= IN_FLIGHT).unwrap_or(last);
    let stage = stage(evidence, item, attempt);
    let is_overdue = now.saturating_since(last.at) > RETRANSMITTED_WITHIN;
    let retransmission = match stage {
        Stage::ConfirmationReceived => "",
        _ if is_overdue => ", and its retransmission timer (ShardLeader::on_timer) has not sent another",
        _ => "",
    };
    let leader = match stage {
        Stage::Discarded | Stage::Sent | Stage::Received => current_leader(evidence, to),
        _ => String::new(),
    };
    Some(format!(
        "{}{leader}; {history}; Forward frames for it from the current leader of shard {from}: {}, the last at \
         {}{retransmission}",
        missing_step(stage, item, attempt.node, attempt.peer),
        copies.len(),
        Time(last.at)
    ))
}

fn is_forward(hop: &Hop<'_>, item: Item) -> bool {
    hop.is("Forward", item.to)
        && (hop.frame.source, hop.frame.number) == (Some(item.from), Some(item.sequence))
}

/// Follows the `Forward` frame `attempt`.
fn stage(evidence: &Evidence<'_>, item: Item, attempt: &Hop<'_>) -> Stage {
    let Item { from, to, sequence } = item;
    let confirms = |hop: &Hop<'_>| {
        hop.order > attempt.order
            && hop.is("Confirmed", from)
            && hop.frame.source == Some(to)
            && hop.frame.number >= Some(sequence)
    };
    if evidence.received.iter().any(|hop| confirms(hop) && hop.node == attempt.node) {
        return Stage::ConfirmationReceived;
    }
    if evidence.sent.iter().any(confirms) {
        return Stage::ConfirmationSent;
    }
    let later = || evidence.probes_of(attempt.peer).filter(|(order, _)| *order > attempt.order);
    let handled = later().find_map(|(_, record)| match record.probe {
        Probe::ForwardHandled { shard, from, sequence, applied } => {
            (Item { from, to: shard, sequence } == item).then_some(applied)
        }
        _ => None,
    });
    let proposal = later().find_map(|(_, record)| match &record.probe {
        Probe::Proposed { shard, entry, is_accepted } if *shard == to => entry
            .stamp
            .filter(|stamp| stamp.producer == Producer::Shard(from) && stamp.sequence == sequence)
            .map(|_| *is_accepted),
        _ => None,
    });
    let has_arrived = evidence.received.iter().any(|hop| hop.order > attempt.order && is_forward(hop, item));
    match handled {
        Some(applied) if applied >= sequence => Stage::Duplicate,
        Some(_) if evidence.outbox_entry(from, to, sequence).is_some() => Stage::Applied,
        Some(applied) => Stage::Handled { applied, proposal },
        None if has_arrived => Stage::Received,
        None if attempt.is_link_up => Stage::Sent,
        None => Stage::Discarded,
    }
}

/// Describes the step that should have followed `stage`, with the node and the handler that owed it.
fn missing_step(stage: Stage, item: Item, sender: NodeId, receiver: NodeId) -> String {
    let Item { from, to, sequence } = item;
    let frame = format!("the Forward frame of outbox operation {sequence} from node {sender}");
    let leader = format!("the leader of shard {to} on node {receiver}");
    match stage {
        Stage::Discarded => format!("{frame} was discarded, because the link to node {receiver} was down"),
        Stage::Sent => format!("{frame} did not arrive at node {receiver}"),
        Stage::Received => {
            format!("node {receiver} received {frame}, but did not handle it as the leader of shard {to}")
        }
        Stage::Handled { applied, proposal } => {
            let outcome = match proposal {
                None => "did not propose it",
                Some(false) => "its proposal was refused",
                Some(true) => "the shard did not execute the proposed entry",
            };
            format!(
                "{leader} (ShardLeader::on_forward) received {frame} after applying the outbox up to operation \
                 {applied}, but {outcome}"
            )
        }
        Stage::Duplicate => format!(
            "{leader} does not confirm a duplicate: its handler (ShardLeader::on_forward) received {frame}, a \
             retransmission of an operation that the shard had already applied, and sent no Confirmed frame for \
             it, so shard {from} cannot remove the operation"
        ),
        Stage::Applied => format!(
            "{leader} received {frame}, but sent no Confirmed frame (ShardLeader::confirm) when the entry was \
             applied"
        ),
        Stage::ConfirmationSent => {
            format!("shard {to} confirmed {frame}, but the Confirmed frame did not reach node {sender}")
        }
        Stage::ConfirmationReceived => format!(
            "the leader of shard {from} on node {sender} received the Confirmed frame for outbox operation \
             {sequence} (ShardLeader::on_confirmed), but no StreamConfirmed entry (ShardLeader::on_timer) has \
             removed the operation"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::{Item, NodeId, ShardId, Stage, missing_step, parse};

    const ITEM: Item = Item { from: ShardId(3), to: ShardId(10), sequence: 11 };

    #[test]
    fn an_outbox_operation_is_read_from_its_violation() {
        let text = "node 2 keeps operation 11 in the outbox of shard 3 for shard 10; nothing has changed";
        assert_eq!(parse(text), Some(ITEM));
        assert_eq!(parse("shard 3 keeps message 11 in its queue for node 2"), None);
    }

    #[test]
    fn a_missing_step_names_the_node_that_owed_it() {
        let describe = |stage| missing_step(stage, ITEM, NodeId(2), NodeId(1));
        let duplicate = describe(Stage::Duplicate);
        assert!(duplicate.starts_with("the leader of shard 10 on node 1 does not confirm a duplicate"));
        assert!(
            describe(Stage::ConfirmationReceived).starts_with("the leader of shard 3 on node 2 received")
        );
        assert!(describe(Stage::Handled { applied: 10, proposal: None }).ends_with("did not propose it"));
    }
}
