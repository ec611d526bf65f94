//! Adds context to a violation about a message: the reconnects, refusals and elections that may explain it.

use crate::checkers::{CONTEXT_SEPARATOR, Violation};
use crate::model::{Conn, Model, Publication, RecordIndex};
use broker_core::event::Event;
use sim::history::EventKind;
use sim::scenario::Architecture;

/// Appends related reconnects, refusals and elections to the text of a violation about a message. Does
/// nothing for a single node, or for a restored backup, whose events are not in the run's history.
pub fn add_context(model: &Model<'_>, violation: &mut Violation) {
    let message = violation.message.and_then(|tag| model.published.get(&tag));
    let Some(message) = message.filter(|_| model.faults.is_cluster() && model.has_events()) else { return };
    if violation.causes.iter().any(|index| matches!(model.record(*index).kind, EventKind::Backup(_))) {
        return;
    }
    let until = violation.causes.last().copied().max(message.completed).unwrap_or(message.first().index);
    let facts = [
        refused_predecessor(model, message),
        end_of_connection(model, message, until),
        subscriber_change(model, violation, message, until),
        shard_change(model, message, until),
    ];
    let facts: Vec<String> = facts.into_iter().flatten().collect();
    if !facts.is_empty() {
        violation.what = format!("{}{CONTEXT_SEPARATOR}{}", violation.what, facts.join(", and "));
    }
}

/// Describes the refusal of the publisher's previous PUBLISH with the packet identifier of `message`, if any.
fn refused_predecessor(model: &Model<'_>, message: &Publication<'_>) -> Option<String> {
    let first = Some(message.first()).filter(|first| first.id != 0)?;
    let earlier = model.published.range(..message.tag).rev().map(|(_, other)| other);
    let mut own = earlier.filter(|other| other.tag.publisher == message.tag.publisher);
    let previous = own.find(|other| other.first().id == first.id)?;
    let (_, reason) = previous.refused?;
    Some(format!(
        "the message reuses packet identifier {} of {}, which was refused with {reason:#04x}",
        first.id, previous.tag
    ))
}

/// Describes how the publisher of `message` reconnected, if the message was then unacknowledged or is the
/// publisher's will message.
fn end_of_connection(model: &Model<'_>, message: &Publication<'_>, until: RecordIndex) -> Option<String> {
    let conn = &model.conns[&message.first().conn];
    let next = successor(model, conn)?;
    let accepted = next.accepted()?;
    let is_in_flight = message.acknowledged.is_none_or(|acknowledged| acknowledged > accepted);
    if message.will_of.is_none() && !(is_in_flight && accepted <= until) {
        return None;
    }
    let resent = if message.was_resent() { ", and resent the message" } else { "" };
    Some(format!("its publisher {}{resent}", reconnection(model, conn, next)))
}

/// The last reconnection of the violation's subscriber after `message` was sent.
fn subscriber_change(
    model: &Model<'_>,
    violation: &Violation,
    message: &Publication<'_>,
    until: RecordIndex,
) -> Option<String> {
    let client_id =
        model.conns.get(&violation.conn?)?.client_id().filter(|id| Some(*id) != message.client_id)?;
    let conns = model.conns_of(client_id);
    let mut accepted = conns.filter(|conn| conn.accepted().is_some_and(|index| index <= until)).rev();
    let next = accepted.next().filter(|conn| conn.accepted() > Some(message.first().index))?;
    Some(format!("'{client_id}' {}", reconnection(model, accepted.next()?, next)))
}

fn successor<'m, 'a>(model: &'m Model<'a>, conn: &Conn<'a>) -> Option<&'m Conn<'a>> {
    model.namesakes(conn).find(|other| other.opened > conn.opened && other.accepted().is_some())
}

fn reconnection(model: &Model<'_>, old: &Conn<'_>, new: &Conn<'_>) -> String {
    let is_takeover = old.open_at(new.opened) || old.taken_over_after(old.opened);
    let verb = match (new.resumed(), is_takeover) {
        (true, true) => "took over its session",
        (true, false) => "resumed its session",
        (false, _) => "began a new session",
    };
    let mut downs = model.faults.downs.iter();
    let is_down = downs.any(|down| down.node == old.node && (old.opened..new.opened).contains(&down.index));
    format!(
        "{verb} at node {} at {:.3} s after a connection to node {}{}",
        new.node,
        new.accepted().map_or(new.opened_at, |index| model.at(index)).as_nanos() as f64 / 1e9,
        old.node,
        if is_down { " (which went down)" } else { "" }
    )
}

/// The last election, snapshot installation or dropped gateway of the topic's shard after `message` was sent.
fn shard_change(model: &Model<'_>, message: &Publication<'_>, until: RecordIndex) -> Option<String> {
    // Bridged sites number their shards independently.
    if !matches!(model.scenario.architecture, Architecture::Ownership { .. })
        || model.scenario.bridge_count() > 0
    {
        return None;
    }
    let own = model.scenario.placement().topic_shard(&message.topic);
    model.history.records.get(message.first().index..=until)?.iter().rev().find_map(|record| {
        let EventKind::Broker { node, event } = &record.kind else { return None };
        let change = match event {
            Event::Leading { shard, .. } if *shard == own => format!("node {node} became the leader of"),
            Event::StateTaken { shard, .. } if *shard == own => {
                format!("node {node} installed a snapshot of")
            }
            Event::GatewayDropped { shard, node } if *shard == own => {
                format!("a gateway of node {node} was dropped by")
            }
            _ => return None,
        };
        Some(format!("{change} the topic's shard {own} at {:.3} s", record.at.as_nanos() as f64 / 1e9))
    })
}

#[cfg(test)]
mod tests {
    use super::add_context;
    use crate::checkers::delivery::NO_ACKNOWLEDGED_LOSS;
    use crate::checkers::history_builder::{HistoryBuilder, QOS1};
    use crate::model::Model;
    use broker_core::event::Event;
    use broker_core::ids::WriteId;
    use sim::history::{Ack, EventKind, Packet};

    #[test]
    fn a_loss_mentions_a_refused_predecessor_and_a_reconnection() {
        let mut run = HistoryBuilder::of_cluster();
        run.emits(Event::Durable { write: WriteId(1) });
        let (alice, bob) = run.publisher_and_subscriber("t", QOS1);
        run.leaves(bob, 0);
        run.publishes(alice, "t", QOS1, 3);
        run.got(alice, Packet::PubAck(Ack { id: 3, reason: 0x97 }));
        let lost = run.publishes(alice, "t", QOS1, 3);
        run.acknowledged(alice, lost);
        run.join(bob);
        run.ends();
        let mut violation = run.violation(NO_ACKNOWLEDGED_LOSS);
        add_context(&Model::new(&run.scenario, &run.history), &mut violation);
        let connack =
            run.history.records.iter().rfind(|record| {
                matches!(record.kind, EventKind::Received { packet: Packet::ConnAck(_), .. })
            });
        let resumed_at = connack.expect("bob has reconnected").at.as_nanos() as f64 / 1e9;
        assert!(violation.what.contains(&format!(" at {resumed_at:.3} s after")), "{violation}");
        for fact in ["which was refused with 0x97", "'bob' resumed its session"] {
            assert!(violation.what.contains(fact), "{violation}");
        }
    }
}
