//! A healthy cluster orders messages and responses like a single node.

use super::{client_delays, if_exact};
use crate::checkers::cases::is_judged;
use crate::checkers::{Checker, Violation};
use crate::model::availability::{Availability, NEVER, RequiredShards, before};
use crate::model::requests::{self, RequestKind};
use crate::model::{
    Conn, Delivery, DeliveryKind, Model, RecordIndex, SessionLifetime, SessionStart, SubscribedFilter,
};
use broker_core::time::{Duration, Instant};
use sim::history::{EventKind, Packet, QoS};

/// Exemptions:
/// - Runs outside the simulator, and the federated architectures.
/// - Deliveries after a node or link was impaired, a shard changed its leader, or the client had a fault, from 1 s
///   before their SUBSCRIBE. For a subscription of an earlier connection, the CONNECT takes its place.
/// - A message may precede a SUBACK if an earlier subscription matches it too, or if the run's messages could
///   fill a queue.
/// - A response may precede a message if its request was sent before the CONNACK or SUBACK, or if flow
///   control may have delayed the message: the connection has received enough messages to fill its in-flight
///   window or a quarter of `outbox_bytes_max`, or a message for the session was dropped. The window is 1
///   if the session's previous connection to the node may have ended at a retransmission, as
///   `docs/guide/administration.md` describes for stuck sessions.
/// - A response may also precede a message of a shared subscription, a retained message that several
///   subscriptions match, a QoS 0 message for a resumed session, and queued messages that a single node may
///   have to read from disk.
pub(in crate::checkers) const PACKET_ORDER: Checker = Checker {
    number: 79,
    name: "PacketOrder",
    statement: "without faults, a SUBACK precedes the messages of its subscription, and a resumed session's queued messages and a subscription's retained messages precede the responses to later requests",
    clause: "ours",
    check: |model| {
        if_exact(model, |availability| {
            let mut conns = model
                .lifetimes
                .iter()
                .flat_map(|lifetime| lifetime.conns.iter().map(move |id| (lifetime, id)));
            conns.find_map(|(lifetime, id)| misordered(model, availability, lifetime, &model.conns[id]))
        })
    },
};

/// The time in which the shards work off the requests that a fault has delayed.
const AFTERMATH: Duration = Duration::from_secs(1);
/// The most QoS 2 messages that are in flight to an MQTT 3.1.1 client.
const WINDOW_V3: u16 = 20;
/// An upper bound on the size of a message's topic and properties.
const OVERHEAD_BYTES: u64 = 256;

fn misordered(
    model: &Model<'_>,
    availability: &Availability,
    lifetime: &SessionLifetime<'_>,
    conn: &Conn<'_>,
) -> Option<Violation> {
    let outages = availability.outages(conn.node, RequiredShards::All, conn.opened_at).into_iter();
    let impairments = availability.impaired(before(conn.opened_at, AFTERMATH), NEVER);
    let impairments = impairments.filter(|one| one.from > Instant::ZERO).map(|one| (one.from, one.until));
    let faults: Vec<_> = outages.chain(client_delays(model, conn)).chain(impairments).collect();
    let (requests, limited_from) = (requests::of(model, conn), flow_limited_from(model, lifetime, conn));
    let mut deliveries = model.deliveries_of(lifetime.no).iter().filter(|delivery| delivery.conn == conn.id);
    deliveries.find_map(|delivery| {
        let message = model.published.get(&delivery.tag?)?;
        let subs = model.subs_of(lifetime.no).iter();
        let subs: Vec<_> =
            subs.filter(|it| it.requested < delivery.index && it.matches(&message.topic)).collect();
        // A message that is published after the SUBACK has no response to precede or to follow.
        let published = message.first().index;
        let is_granted = |sub: &&SubscribedFilter<'_>| sub.answered.is_some_and(|(index, _)| index < published);
        if !delivery.retained && conn.opened < published && subs.iter().any(is_granted) {
            return None;
        }
        let is_new = lifetime.began == SessionStart::Anew && subs.iter().all(|sub| sub.conn == conn.id);
        let from = subs.first().filter(|_| is_new).map_or(conn.opened_at, |sub| model.at(sub.requested));
        let (since, until) = (before(from, AFTERMATH), model.at(delivery.index));
        if !is_judged!(model, "deliveries",
            faults.iter().any(|(begin, end)| *begin <= until && since <= *end) => "a fault or an election affected the connection",
        ) {
            return None;
        }
        let violation = |what| Violation::at(model, delivery.index, what).about(message.tag);
        let is_pending = |sub: &&SubscribedFilter<'_>| {
            sub.conn == conn.id && sub.answered.is_none_or(|(index, _)| index > delivery.index)
        };
        if lifetime.began == SessionStart::Anew && subs.iter().all(is_pending) && !may_fill_queue(model) {
            let what = format!("{} reached '{}' before the SUBACK", message.tag, lifetime.client_id);
            return Some(violation(what).after([subs.first()?.requested]));
        }
        let (due_from, kind) = due_from(model, conn, delivery, &subs, message.acknowledged)?;
        let later = requests.iter().filter(|it| it.sent > due_from && it.sent < limited_from);
        let mut later = later.filter(|it| !matches!(it.kind, RequestKind::Receipt(_)));
        let request = later.find(|it| it.answered.is_some_and(|at| at < delivery.index.min(limited_from)))?;
        let what = format!(
            "the answer to {} overtook the {kind} message {} for '{}'",
            request.kind, message.tag, lifetime.client_id
        );
        Some(violation(what).after([due_from, request.answered?]))
    })
}

/// The CONNACK or SUBACK directly after which a single node would send `delivery`, and whether the message is
/// "queued" or "retained". `subs` are the subscriptions that match it.
fn due_from(
    model: &Model<'_>,
    conn: &Conn<'_>,
    delivery: &Delivery<'_>,
    subs: &[&SubscribedFilter<'_>],
    acknowledged: Option<RecordIndex>,
) -> Option<(RecordIndex, &'static str)> {
    let is_exempt = subs.iter().any(|sub| sub.is_shared())
        || matches!(delivery.copy, DeliveryKind::Further { .. })
        || (conn.resumed() && (delivery.publish.qos == QoS::AtMostOnce || !model.faults.is_cluster()));
    match subs {
        _ if is_exempt => None,
        _ if !delivery.retained => (acknowledged? < conn.opened).then_some((conn.accepted()?, "queued")),
        [sub] if sub.conn == conn.id && !sub.options.retain_as_published => {
            Some((sub.granted()?.0, "retained"))
        }
        _ => None,
    }
}

/// The record from which flow control may have delayed a message on `conn`.
fn flow_limited_from(model: &Model<'_>, lifetime: &SessionLifetime<'_>, conn: &Conn<'_>) -> RecordIndex {
    if model.drops.keys().any(|(client_id, _)| *client_id == Some(lifetime.client_id)) {
        return 0;
    }
    let node = model.scenario.topology.nodes.iter().find(|spec| spec.node == conn.node);
    let limits = &node.expect("a node of the topology").limits;
    let window = if conn.is_v5() { conn.receive_max() } else { WINDOW_V3 }.min(limits.inflight_max);
    let window = if may_be_isolated(model, lifetime, conn) { 1 } else { window };
    let (mut messages, mut bytes) = (0, 0);
    let full = conn.indexes.iter().copied().find(|index| {
        match &model.record(*index).kind {
            EventKind::Received { packet: Packet::Publish(publish), .. } => {
                // A queued QoS 0 message takes a position in the window too.
                let message = publish.tag().and_then(|tag| model.published.get(&tag));
                let is_queued = conn.resumed() && message.is_some_and(|it| model.queues_qos0(it));
                messages += u16::from(publish.qos != QoS::AtMostOnce || is_queued);
                bytes += publish.payload.len() as u64 + OVERHEAD_BYTES;
            }
            EventKind::Received { packet: Packet::PubRel(_), .. } => messages += 1,
            _ => {}
        }
        messages >= window || bytes >= u64::from(limits.outbox_bytes_max / 4)
    });
    full.unwrap_or(RecordIndex::MAX)
}

/// Whether the node may suspect that the session is stuck on a message.
fn may_be_isolated(model: &Model<'_>, lifetime: &SessionLifetime<'_>, conn: &Conn<'_>) -> bool {
    let namesakes = || model.conns_of(lifetime.client_id);
    let earlier = namesakes().filter(|other| other.node == conn.node && other.opened < conn.opened);
    // A connection without a CONNACK may never have been attached, and then leaves the suspicion in place.
    let attached = earlier.clone().rfind(|other| other.accepted().is_some()).map_or(0, |other| other.opened);
    let mut suspects = earlier.filter(|it| it.opened >= attached && (it.resumed() || it.connack.is_none()));
    let Some(first) = suspects.next() else { return false };
    let previous = suspects.next_back().unwrap_or(first);
    // The client need not have read the retransmission, but then a later connection repeats it.
    let ended = previous.closed.map_or(conn.opened, |(index, ..)| index);
    let later = namesakes().filter(|other| (first.opened..=conn.opened).contains(&other.opened));
    later.flat_map(|other| &other.indexes).any(|index| match &model.record(*index).kind {
        EventKind::Received { packet: Packet::Publish(publish), .. }
        | EventKind::Ignored { packet: Packet::Publish(publish), .. } => {
            let message = publish.tag().and_then(|tag| model.published.get(&tag));
            publish.dup && message.is_none_or(|message| message.first().index < ended)
        }
        _ => false,
    })
}

fn may_fill_queue(model: &Model<'_>) -> bool {
    let count = model.published.len() as u64;
    model.scenario.topology.nodes.iter().any(|spec| {
        count >= u64::from(spec.limits.queue_messages_max)
            || count * (model.payload_bytes_max + OVERHEAD_BYTES) >= spec.limits.queue_bytes_max
    })
}
