//! Compares the nodes' listings with the state that clients and commands have established.

use crate::checkers::Violation;
use crate::checkers::cases::is_judged;
use crate::checkers::messages::observed_writes;
use crate::model::{Conn, Model, RecordIndex, RetainedWrite};
use broker_core::TopicName;
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId, ShardId};
use bytestring::ByteString;
use sim::history::{AdminEvent, ClosedBy, EventKind, MessageId};
use std::collections::{BTreeMap, BTreeSet};

const NOT_LEADER: &str = "the node is a former leader, or does not serve the shard yet";

pub(super) fn first_violation(model: &Model<'_>) -> Option<Violation> {
    model.history.records.iter().enumerate().find_map(|(index, record)| {
        let EventKind::Admin(event) = &record.kind else { return None };
        let AdminEvent::Listed { node, shards, conns, sessions, retained } = &**event else { return None };
        let is_current = |shard: &ShardId| {
            is_judged!(model, "listings of shards", !is_latest_leader(model, index, *node, *shard) => NOT_LEADER)
        };
        let shards = shards.iter().copied().filter(is_current).collect();
        let listing = AdminListing { model, index, node: *node, shards };
        let problem = listing
            .wrong_connection(conns)
            .or_else(|| listing.wrong_session(sessions))
            .or_else(|| listing.wrong_retained(retained))?;
        Some(Violation::at(model, index, format!("node {node} {problem}")))
    })
}

/// Whether `node` was the last to begin serving `shard` before `index`, and has run since. Its state then has
/// every acknowledged change.
fn is_latest_leader(model: &Model<'_>, index: RecordIndex, node: NodeId, shard: ShardId) -> bool {
    let terms = model.history.records[..index].iter().filter_map(|record| match record.kind {
        EventKind::Broker { node, event: Event::Leading { shard: led, term } } if led == shard => {
            Some((term, record.at, node))
        }
        _ => None,
    });
    terms.max().map_or(!model.faults.is_cluster(), |(_, since, leader)| {
        leader == node && model.faults.is_up_throughout(node, since, model.at(index))
    })
}

struct AdminListing<'m, 'a> {
    model: &'m Model<'a>,
    index: RecordIndex,
    node: NodeId,
    /// The shards that the node leads.
    shards: Vec<ShardId>,
}

impl AdminListing<'_, '_> {
    /// Whether the broker had accepted `conn` before the listing, and answered a request sent after it.
    fn is_established(&self, conn: &Conn<'_>) -> bool {
        conn.accepted().is_some_and(|accepted| accepted < self.index)
            && conn.alive_at > self.model.at(self.index)
    }

    fn wrong_connection(&self, listed: &BTreeMap<ConnId, ByteString>) -> Option<String> {
        self.model.conns.values().find_map(|conn| {
            let is_here = conn.node == self.node;
            let Some(client_id) = listed.get(&conn.id) else {
                return (is_here && self.is_established(conn))
                    .then(|| format!("does not list the open connection {}", conn.id));
            };
            let is_closed =
                conn.closed.is_some_and(|(index, _, by)| index < self.index && by == ClosedBy::Broker);
            let is_true = is_here && !is_closed && conn.client_id().is_none_or(|own| own == &**client_id);
            (is_judged!(self.model, "listed connections") && !is_true)
                .then(|| format!("lists connection {} of '{client_id}', which it does not have", conn.id))
        })
    }

    fn wrong_session(&self, listed: &BTreeSet<String>) -> Option<String> {
        let (model, faults, at) = (self.model, &self.model.faults, self.model.at(self.index));
        let placement = model.scenario.placement();
        model.by_client_id.iter().find_map(|(client_id, conns)| {
            let conns = || conns.iter().map(|id| &model.conns[id]).filter(|conn| conn.opened < self.index);
            let exists = conns().any(|conn| {
                self.is_established(conn)
                    && conn.expiry_s().0 > 0
                    && faults.possible_deletion(conn, at).is_none()
            });
            let is_gone = conns().all(|conn| faults.certain_deletion(conn, self.index).is_some());
            let is_led = self.shards.contains(&placement.session_shard(client_id));
            let is_judged =
                is_led && is_judged!(model, "sessions", !exists && !is_gone => "the session may not exist");
            (is_judged && listed.contains(*client_id) != exists).then(|| match exists {
                true => format!("does not list the session of '{client_id}'"),
                false => format!("lists a session of '{client_id}', which was deleted or never created"),
            })
        })
    }

    fn wrong_retained(&self, listed: &BTreeMap<String, MessageId>) -> Option<String> {
        let placement = self.model.scenario.placement();
        observed_writes(self.model).iter().find_map(|(topic, writes)| {
            let name = TopicName::parse((*topic).into()).ok()?;
            let begun: Vec<&RetainedWrite> = writes.iter().filter(|write| write.first() < self.index).collect();
            let (latest, earlier) = begun.split_last()?;
            let is_known = latest.surely_done(self.index)
                && latest.expiry_s.is_none()
                && earlier.iter().all(|write| write.surely_before(latest));
            let is_judged = self.shards.contains(&placement.topic_shard(&name))
                && is_judged!(self.model, "retained topics", !is_known => "the latest retained message is unknown");
            let found = listed.get(*topic).copied();
            let text = |tag: Option<MessageId>| tag.map_or("no message".to_owned(), |tag| tag.to_string());
            (is_judged && found != latest.tag).then(|| {
                format!("lists {} as retained on '{topic}', expected {}", text(found), text(latest.tag))
            })
        })
    }
}
