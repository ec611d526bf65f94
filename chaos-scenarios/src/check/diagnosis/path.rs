//! Lists the steps of a message or a session, for the report.

use super::buffers;
use super::describe::{carrier, variant};
use super::evidence::{Connection, Evidence, is};
use broker_core::ids::NodeId;
use broker_core::internal::shard::Effect;
use broker_core::time::Instant;
use sim::history::Tag;

/// The maximum number of steps in a report.
const STEPS_MAX: usize = 14;

/// A step: its order, its time and its description.
type Step = (usize, Instant, String);

/// The steps of messages on their way to `subscriber`. Pushes to other nodes are left out.
pub(super) fn of_messages(
    evidence: &Evidence<'_>,
    tags: impl Iterator<Item = Tag>,
    subscriber: Option<&str>,
) -> Vec<(Instant, String)> {
    let own = evidence.connections.iter().filter(|connection| Some(connection.client_id) == subscriber);
    let mut steps = Vec::new();
    for tag in tags {
        for accepted in evidence.accepted.iter().filter(|accepted| is(accepted.message, tag)) {
            let text = format!("node {} accepts {tag} on connection {}", accepted.node, accepted.conn);
            steps.push((accepted.order, accepted.at, text));
        }
        for hop in evidence.received.iter().filter(|hop| hop.item(tag).is_some()) {
            let is_target =
                |node: NodeId, session| node == hop.node && hop.frame.session.is_none_or(|to| to == session);
            if !hop.is_push() || own.clone().any(|connection| is_target(connection.node, connection.session))
            {
                let text = format!(
                    "node {} receives {tag} from node {} in {}",
                    hop.node,
                    hop.peer,
                    carrier(hop, tag)
                );
                steps.push((hop.order, hop.at, text));
            }
        }
        for applied in &evidence.entries {
            let is_request = applied.entry.op.publish().is_some_and(|publish| is(&publish.message, tag));
            if is_request || applied.publishes(tag) {
                let outcome =
                    if applied.is_executed { variant(&applied.verdict) } else { "skipped".to_owned() };
                steps.push((applied.order, applied.at, format!("{applied} carries {tag}: {outcome}")));
            }
            for effect in &applied.effects {
                if let Effect::Dropped { client_id, message, reason } = effect
                    && is(message, tag)
                {
                    let target = client_id.as_ref().map(|id| format!(" for '{id}'")).unwrap_or_default();
                    steps.push((
                        applied.order,
                        applied.at,
                        format!("{applied} drops {tag}{target}: {}", reason.name()),
                    ));
                }
            }
        }
        for Connection { node, conn, .. } in own.clone() {
            for stay in buffers::stays(evidence, tag, *conn) {
                let text = format!("node {node} puts {tag} into the {} of connection {conn}", stay.buffer);
                steps.push((stay.order, stay.at, text));
            }
        }
        for write in evidence.writes_of(tag).filter(|write| own.clone().any(|own| own.conn == write.conn)) {
            let again = if write.is_resend { ", as possibly sent before" } else { "" };
            let text = format!("node {} writes {tag} to connection {}{again}", write.node, write.conn);
            steps.push((write.order, write.at, text));
        }
    }
    abridged(steps)
}

/// The changes of a client's session record around the time `at`.
pub(super) fn of_session(evidence: &Evidence<'_>, client_id: &str, at: Instant) -> Vec<(Instant, String)> {
    let Some(connection) = evidence.connection_at(client_id, 0) else { return Vec::new() };
    let changes = evidence.changes(connection.session.incarnation.shard(), |state| {
        let record = state.session_of(client_id)?;
        Some((record.attachment(), record.gateway, record.expiry_s, record.will.is_some()))
    });
    let next = changes.partition_point(|(applied, _)| applied.at <= at);
    let around = changes.into_iter().take(next + 2).skip(next.saturating_sub(4));
    let steps = around.map(|(applied, record)| {
        let result = record.map_or("ended".to_owned(), |(session, gateway, expiry_s, has_will)| {
            let place =
                gateway.map_or("offline".to_owned(), |gateway| format!("attached to gateway {gateway}"));
            let will = if has_will { "a will" } else { "no will" };
            format!("{place}, in epoch {}, with an expiry interval of {expiry_s} s and {will}", session.epoch)
        });
        (applied.order, applied.at, format!("after {applied}, the session is {result}"))
    });
    abridged(steps.collect())
}

/// The first and the last steps, in order.
fn abridged(mut steps: Vec<Step>) -> Vec<(Instant, String)> {
    steps.sort_by_key(|(order, ..)| *order);
    if steps.len() > STEPS_MAX {
        let omitted = STEPS_MAX / 2..steps.len() - STEPS_MAX / 2 + 1;
        let (order, at, _) = steps[omitted.start];
        let note = (order, at, format!("({} steps omitted)", omitted.len()));
        steps.splice(omitted, [note]);
    }
    steps.into_iter().map(|(_, at, text)| (at, text)).collect()
}
