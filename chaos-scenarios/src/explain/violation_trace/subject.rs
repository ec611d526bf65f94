//! Reads from a violation which messages, clients and nodes to trace through the broker.

use super::step::{StepRelevance, list};
use broker_core::TopicName;
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId, ShardId};
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::time::Instant;
use chaos_checkers::checkers::Violation;
use chaos_checkers::model::{Conn, Model, Publication};
use sim::history::{EventKind, MessageId, Packet, QoS};
use std::collections::BTreeSet;
use std::str::FromStr;

/// The most messages that are traced for one violation.
const MESSAGES_MAX: usize = 2;

pub(super) struct TracedMessage {
    pub(super) tag: MessageId,
    pub(super) topic: TopicName,
    pub(super) retain: bool,
}

/// The messages, clients and nodes that a violation concerns, and that are therefore traced through the
/// broker.
pub(super) struct TraceSubject {
    pub(super) messages: Vec<TracedMessage>,
    /// The client identifiers to trace: the client that the violation names, and the owners of traced will
    /// messages. If the violation names a shared subscription, also its members and its `$share/` filter.
    pub(super) clients: BTreeSet<String>,
    /// The traced clients and groups whose queues matter: all but the owners of will messages.
    pub(super) receivers: BTreeSet<String>,
    /// The connections of the traced clients.
    pub(super) conns: BTreeSet<ConnId>,
    /// The nodes to which the traced clients have connected.
    pub(super) nodes: BTreeSet<NodeId>,
    /// The nodes at which a receiver may have had a clean session that could get a traced message. A gateway
    /// has one queue for all its clean sessions, so the queues of other gateways concern other clients.
    clean_nodes: BTreeSet<NodeId>,
    /// The publisher and packet identifier of each traced QoS 2 exchange.
    pub(super) packet_ids: BTreeSet<(String, u16)>,
    /// A gateway's node and a shard, if the violation is about the protocol between the two.
    pub(super) stream: Option<(NodeId, ShardId)>,
    /// The start of the traced period: when the first traced message was published or, without a message, the
    /// time of the first history record that the violation cites.
    pub(super) since: Instant,
}

impl TraceSubject {
    /// Determines what to trace for `violation`. Returns `None` if it names no message, client or exchange
    /// between nodes. `client`, if given, is traced instead of the client that the violation names.
    pub(super) fn of(model: &Model<'_>, violation: &Violation, client: Option<&str>) -> Option<Self> {
        let text = violation.statement();
        let cited = || violation.causes.iter().map(|index| &model.record(*index).kind);
        let mut tags: Vec<MessageId> = violation.message.into_iter().collect();
        let named = text.split([' ', ',']).filter_map(|word| MessageId::parse(word.as_bytes()));
        tags.extend(named.filter(|tag| Some(*tag) != violation.message));
        if tags.is_empty() {
            tags.extend(cited().rev().find_map(|what| match what {
                EventKind::Sent { packet: Packet::Publish(publish), .. }
                | EventKind::Received { packet: Packet::Publish(publish), .. } => publish.tag(),
                _ => None,
            }));
        }
        let published: Vec<_> =
            tags.iter().filter_map(|tag| model.published.get(tag)).take(MESSAGES_MAX).collect();

        let mut receivers: BTreeSet<String> =
            client.or_else(|| named_client(model, violation)).map(str::to_owned).into_iter().collect_btree();
        for lifetime in &model.lifetimes {
            let filters = model.subs_of(lifetime.no).iter().map(|sub| sub.options.filter.to_string());
            for filter in filters.filter(|filter| filter.starts_with("$share/") && text.contains(filter)) {
                receivers.extend([lifetime.client_id.to_owned(), filter]);
            }
        }
        let mut clients = receivers.clone();
        clients.extend(published.iter().filter_map(|it| Some(it.will_of.and(it.client_id)?.to_owned())));
        let conns = clients.iter().filter_map(|client| model.by_client_id.get(&**client)).flatten();
        let conns: BTreeSet<ConnId> = conns.copied().collect_btree();

        let qos2 = published.iter().filter(|it| it.qos == QoS::ExactlyOnce && it.will_of.is_none());
        let releases = cited().filter_map(|what| match what {
            EventKind::Sent { conn, packet: Packet::PubRel(ack), .. } => Some((*conn, ack.id)),
            _ => None,
        });
        let packet_ids = qos2.map(|it| (it.first().conn, it.first().id)).chain(releases);
        let packet_ids =
            packet_ids.filter_map(|(conn, id)| Some((model.conns[&conn].client_id()?.to_owned(), id)));

        let stream =
            number_after(text, "the gateway of node ").zip(number_after(text, "the leader of shard "));
        let is_rejection = |what: &EventKind| {
            matches!(what, EventKind::Broker { event: Event::PeerFrameRefused { .. }, .. })
        };
        if published.is_empty() && clients.is_empty() && stream.is_none() && !cited().any(is_rejection) {
            return None;
        }
        let first = published.iter().map(|it| it.first().index).min().or(violation.causes.first().copied());
        let clean = conns.iter().map(|conn| &model.conns[conn]).filter(|conn| {
            conn.connect.is_some_and(|(.., connect)| connect.session_expiry_s == 0)
                && conn.client_id().is_some_and(|client| receivers.contains(client))
                && (published.is_empty()
                    || violation.conn == Some(conn.id)
                    || published.iter().any(|message| may_receive(conn, message)))
        });
        Some(TraceSubject {
            messages: published
                .iter()
                .map(|it| TracedMessage { tag: it.tag, topic: it.topic.clone(), retain: it.retain })
                .collect(),
            nodes: conns.iter().map(|conn| model.conns[conn].node).collect(),
            clean_nodes: clean.map(|conn| conn.node).collect(),
            clients,
            receivers,
            conns,
            packet_ids: packet_ids.collect(),
            stream: stream.map(|(node, shard)| (NodeId(node), ShardId(shard))),
            // A gateway-shard protocol violation cites no record of its beginning, so trace from time zero.
            since: first.filter(|_| stream.is_none()).map_or(Instant::ZERO, |index| model.at(index)),
        })
    }

    /// How important a session's events are in the report: central if the violation is about the session,
    /// background if it is about a message.
    pub(super) fn session_role(&self) -> StepRelevance {
        if self.messages.is_empty() { StepRelevance::Own } else { StepRelevance::Context }
    }

    pub(super) fn has_clean_session(&self, node: NodeId) -> bool {
        self.clean_nodes.contains(&node)
    }

    pub(super) fn client_names(&self) -> String {
        list(self.receivers.iter().map(|client| format!("'{client}'")))
    }

    pub(super) fn follows(&self, tag: MessageId) -> bool {
        self.messages.iter().any(|message| message.tag == tag)
    }

    /// The tag that identifies the message with this `payload`, if that message is traced.
    pub(super) fn message(&self, payload: &[u8]) -> Option<MessageId> {
        MessageId::parse(payload).filter(|tag| self.follows(*tag))
    }
}

/// Whether a clean session on `conn` existed at a time at which it could get `message`.
fn may_receive(conn: &Conn<'_>, message: &Publication<'_>) -> bool {
    conn.closed.is_none_or(|(closed, ..)| message.first().index < closed)
        && (message.retain || message.acknowledged.is_none_or(|acknowledged| conn.opened < acknowledged))
}

/// The first client that the violation's text names, or else the client that observed the violation.
fn named_client<'a>(model: &Model<'a>, violation: &Violation) -> Option<&'a str> {
    let text = violation.statement();
    // Skip quoted names after the word "on": they are topics, which may equal a client identifier.
    let position = |id: &str| {
        text.match_indices(&format!("'{id}'")).map(|(at, _)| at).find(|at| !text[..*at].ends_with(" on "))
    };
    let named = model.by_client_id.keys().filter_map(|id| Some((position(id)?, *id))).min();
    named.map(|(_, id)| id).or_else(|| model.conns.get(&violation.conn?)?.client_id())
}

/// The number that follows the first occurrence of `prefix` in `text`.
pub(in crate::explain) fn number_after<T: FromStr>(text: &str, prefix: &str) -> Option<T> {
    text.split_once(prefix)?.1.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
}
