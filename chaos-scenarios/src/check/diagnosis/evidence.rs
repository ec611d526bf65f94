//! The recorded steps of a run, sorted by kind, and a replay of each shard's committed log.
//!
//! The `order` of a step is its position among all probes. It separates steps that have the same time.

use broker_core::auth::Permissions;
use broker_core::ids::{ConnId, Incarnation, Index, NodeId, PacketId, ShardId};
use broker_core::internal::message::Message;
use broker_core::internal::probe::{FrameView, ItemView, Probe};
use broker_core::internal::replication::local;
use broker_core::internal::shard::{
    Attachment, Effect, Entry, GatewayId, PeerOp, Producer, ShardState, Verdict,
};
use broker_core::membership::Placement;
use broker_core::time::{Instant, WallTime};
use chaos_checkers::model::Model;
use sim::ProbeRecord;
use sim::history::Tag;
use std::collections::BTreeMap;

/// A committed entry, as of its first application by any replica.
pub(super) struct Applied {
    pub(super) order: usize,
    pub(super) at: Instant,
    pub(super) shard: ShardId,
    pub(super) index: Index,
    pub(super) entry: Entry,
    /// The leader that proposed the entry, and the time of the proposal.
    pub(super) proposed: Option<(NodeId, Instant)>,
    /// False if the shard skipped the request as a duplicate or as out of sequence.
    pub(super) is_executed: bool,
    pub(super) verdict: Verdict,
    pub(super) effects: Vec<Effect>,
    /// The outbox operations that the answer must wait for.
    pub(super) awaits: Vec<(ShardId, u64)>,
    /// The operations that the entry added to the outbox, each with its receiver and sequence number.
    pub(super) forwarded: Vec<(ShardId, u64, PeerOp)>,
}

/// A frame that `node` has sent to `peer`, or has received from `peer`.
pub(super) struct Hop<'a> {
    pub(super) order: usize,
    pub(super) at: Instant,
    pub(super) node: NodeId,
    pub(super) peer: NodeId,
    pub(super) is_link_up: bool,
    pub(super) frame: &'a FrameView,
}

/// An accepted connection.
pub(super) struct Connection<'a> {
    pub(super) order: usize,
    pub(super) at: Instant,
    pub(super) node: NodeId,
    pub(super) conn: ConnId,
    pub(super) client_id: &'a str,
    pub(super) session: Attachment,
    pub(super) is_durable: bool,
    pub(super) permissions: &'a Permissions,
}

/// A PUBLISH that a gateway has accepted from a client, or has written to a client.
pub(super) struct Transfer<'a> {
    pub(super) order: usize,
    pub(super) at: Instant,
    pub(super) node: NodeId,
    pub(super) conn: ConnId,
    pub(super) message: &'a Message,
    pub(super) id: Option<PacketId>,
    pub(super) is_resend: bool,
    pub(super) wall: WallTime,
}

/// The moment at which a shard's leader chose the recipients of a message.
#[derive(Clone, Copy)]
pub(super) struct Routing<'a> {
    pub(super) order: usize,
    pub(super) at: Instant,
    pub(super) shard: ShardId,
    /// `None` for a message that bypassed the log.
    pub(super) entry: Option<&'a Applied>,
}

pub(super) struct Evidence<'a> {
    pub(super) model: &'a Model<'a>,
    pub(super) probes: &'a [ProbeRecord],
    pub(super) placement: Placement,
    pub(super) entries: Vec<Applied>,
    pub(super) sent: Vec<Hop<'a>>,
    pub(super) received: Vec<Hop<'a>>,
    pub(super) connections: Vec<Connection<'a>>,
    pub(super) accepted: Vec<Transfer<'a>>,
    pub(super) written: Vec<Transfer<'a>>,
}

pub(super) fn is(message: &Message, tag: Tag) -> bool {
    Tag::parse(&message.payload) == Some(tag)
}

impl Applied {
    /// Whether the entry has published the message, as a publish or as a will.
    pub(super) fn publishes(&self, tag: Tag) -> bool {
        self.effects.iter().any(|effect| matches!(effect, Effect::Live { message, .. } if is(message, tag)))
    }

    /// The gateway that requested the entry, and the request's sequence number.
    pub(super) fn request(&self) -> Option<(GatewayId, u64)> {
        self.entry.stamp.and_then(|stamp| Some((stamp.producer.gateway()?, stamp.sequence)))
    }
}

impl<'a> Hop<'a> {
    pub(super) fn item(&self, tag: Tag) -> Option<&'a ItemView> {
        self.frame.items.iter().find(|item| is(&item.message, tag))
    }

    pub(super) fn is(&self, kind: &str, shard: ShardId) -> bool {
        self.frame.kind == kind && self.frame.shard == Some(shard)
    }

    /// Whether the frame carries messages from a leader to a gateway.
    pub(super) fn is_push(&self) -> bool {
        self.frame.kind.contains("Push")
    }
}

impl<'a> Evidence<'a> {
    pub(super) fn new(model: &'a Model<'a>, probes: &'a [ProbeRecord], placement: Placement) -> Self {
        let mut evidence = Evidence {
            model,
            probes,
            placement,
            entries: replay(probes, placement),
            sent: Vec::new(),
            received: Vec::new(),
            connections: Vec::new(),
            accepted: Vec::new(),
            written: Vec::new(),
        };
        for (order, record) in probes.iter().enumerate() {
            let (at, node) = (record.at, record.node);
            match &record.probe {
                Probe::FrameSent { to, is_link_up, frame } => {
                    evidence.sent.push(Hop { order, at, node, peer: *to, is_link_up: *is_link_up, frame });
                }
                Probe::FrameReceived { from, frame } => {
                    evidence.received.push(Hop { order, at, node, peer: *from, is_link_up: true, frame });
                }
                Probe::Connected { conn, client_id, session, durable, permissions } => {
                    let (conn, session, is_durable) = (*conn, *session, *durable);
                    let connection =
                        Connection { order, at, node, conn, client_id, session, is_durable, permissions };
                    evidence.connections.push(connection);
                }
                Probe::PublishAccepted { conn, message, wall } => {
                    let (conn, wall) = (*conn, *wall);
                    evidence.accepted.push(Transfer {
                        order,
                        at,
                        node,
                        conn,
                        message,
                        id: None,
                        is_resend: false,
                        wall,
                    });
                }
                Probe::Written { conn, message, id, is_resend, wall } => {
                    let (conn, id, is_resend, wall) = (*conn, *id, *is_resend, *wall);
                    evidence.written.push(Transfer { order, at, node, conn, message, id, is_resend, wall });
                }
                _ => {}
            }
        }
        evidence
    }

    pub(super) fn log(&self, shard: ShardId) -> impl DoubleEndedIterator<Item = &Applied> {
        self.entries.iter().filter(move |applied| applied.shard == shard)
    }

    /// The state of `shard` after all entries that were applied before the step `order`.
    pub(super) fn state_before(&self, shard: ShardId, order: usize) -> ShardState {
        let mut state = ShardState::new(shard, self.placement);
        for applied in self.log(shard).take_while(|applied| applied.order < order) {
            state.apply(&applied.entry, &mut Vec::new());
        }
        state
    }

    pub(super) fn state_after(&self, applied: &Applied) -> ShardState {
        self.state_before(applied.shard, applied.order + 1)
    }

    /// The entries that change the value of `read`, each with the new value.
    pub(super) fn changes<T: Clone + PartialEq>(
        &self,
        shard: ShardId,
        read: impl Fn(&ShardState) -> T,
    ) -> Vec<(&Applied, T)> {
        let mut state = ShardState::new(shard, self.placement);
        let (mut last, mut changes) = (read(&state), Vec::new());
        for applied in self.log(shard) {
            state.apply(&applied.entry, &mut Vec::new());
            let value = read(&state);
            if value != last {
                changes.push((applied, value.clone()));
                last = value;
            }
        }
        changes
    }

    /// The first entry after the step `order` that makes `holds` false.
    pub(super) fn end_of(
        &self,
        shard: ShardId,
        order: usize,
        holds: impl Fn(&ShardState) -> bool,
    ) -> Option<&Applied> {
        let mut changes = self.changes(shard, holds).into_iter();
        changes.find(|(applied, holds)| applied.order > order && !holds).map(|(applied, _)| applied)
    }

    /// The entry with which shard `to` executed operation `sequence` of the outbox of shard `from`.
    pub(super) fn outbox_entry(&self, from: ShardId, to: ShardId, sequence: u64) -> Option<&Applied> {
        self.log(to).filter(|applied| applied.is_executed).find(|applied| {
            let stamp = applied.entry.stamp;
            stamp.is_some_and(|stamp| stamp.producer == Producer::Shard(from) && stamp.sequence == sequence)
        })
    }

    /// The first `Answer` frame that a leader sent with the verdict of `applied`.
    pub(super) fn answer_to(&self, applied: &Applied) -> Option<&Hop<'a>> {
        let (gateway, sequence) = applied.request()?;
        self.sent.iter().find(|hop| {
            hop.is("Answer", applied.shard)
                && (hop.frame.gateway, hop.frame.number) == (Some(gateway), Some(sequence))
                && hop.frame.verdict.as_ref() == Some(&applied.verdict)
        })
    }

    /// Every time that a leader has routed the message, or has received it for delivery without the log.
    pub(super) fn routings(&self, tag: Tag) -> Vec<Routing<'_>> {
        let logged = self.entries.iter().filter(|applied| applied.publishes(tag)).map(|applied| Routing {
            order: applied.order,
            at: applied.at,
            shard: applied.shard,
            entry: Some(applied),
        });
        let offers =
            self.received.iter().filter(|hop| matches!(hop.frame.kind, "UnloggedPublish" | "Volatile"));
        let unlogged = offers.filter(|hop| hop.item(tag).is_some()).filter_map(|hop| {
            Some(Routing { order: hop.order, at: hop.at, shard: hop.frame.shard?, entry: None })
        });
        let mut routings: Vec<_> = logged.chain(unlogged).collect();
        routings.sort_by_key(|routing| routing.order);
        routings
    }

    pub(super) fn connection(&self, conn: ConnId) -> Option<&Connection<'a>> {
        self.connections.iter().find(|connection| connection.conn == conn)
    }

    /// The client's latest connection before the step `order`, or else its first connection.
    pub(super) fn connection_at(&self, client_id: &str, order: usize) -> Option<&Connection<'a>> {
        let mut own = self.connections.iter().filter(|connection| connection.client_id == client_id);
        own.clone().rfind(|connection| connection.order <= order).or_else(|| own.next())
    }

    /// The latest connection of a session.
    pub(super) fn last_connection(&self, session: Incarnation) -> Option<&Connection<'a>> {
        self.connections.iter().rfind(|connection| connection.session.incarnation == session)
    }

    pub(super) fn writes_of(&self, tag: Tag) -> impl DoubleEndedIterator<Item = &Transfer<'a>> {
        self.written.iter().filter(move |write| is(write.message, tag))
    }

    /// The frame that brought the message of `write` to its gateway.
    pub(super) fn source_of(&self, write: &Transfer<'_>) -> Option<&Hop<'a>> {
        let (tag, session) = (Tag::parse(&write.message.payload)?, self.connection(write.conn)?.session);
        self.received.iter().rfind(|hop| {
            hop.order < write.order
                && hop.node == write.node
                && hop.is_push()
                && hop.frame.session.is_none_or(|target| target == session)
                && hop.item(tag).is_some()
        })
    }

    /// The probes of one node, each with its order.
    pub(super) fn probes_of(
        &self,
        node: NodeId,
    ) -> impl DoubleEndedIterator<Item = (usize, &'a ProbeRecord)> {
        self.probes.iter().enumerate().filter(move |(_, record)| record.node == node)
    }
}

/// Describes the first index at which replicas have applied different entries. No replay is valid then.
pub(super) fn rewritten_entry(probes: &[ProbeRecord]) -> Option<String> {
    let mut terms = BTreeMap::new();
    probes.iter().find_map(|record| {
        let Probe::Applied { shard, index, term, .. } = record.probe else { return None };
        let (first_term, first_node) = *terms.entry((shard, index)).or_insert((term, record.node));
        (first_term != term).then(|| {
            format!(
                "shard {shard} has lost a committed entry: at index {index}, node {first_node} applied \
                 an entry of term {first_term}, and node {} later one of term {term}",
                record.node
            )
        })
    })
}

/// Applies the committed entries of all shards, in the order of their first application in the run.
fn replay(probes: &[ProbeRecord], placement: Placement) -> Vec<Applied> {
    let key =
        |shard, entry: &Entry| (shard, entry.at, entry.stamp.map(|stamp| (stamp.producer, stamp.sequence)));
    let (mut proposals, mut shards, mut entries) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    for (order, record) in probes.iter().enumerate() {
        if let Probe::Proposed { shard, entry, is_accepted: true } = &record.probe {
            proposals.insert(key(*shard, entry), (record.node, record.at));
        }
        let Probe::Applied { shard, index, ref data, .. } = record.probe else { continue };
        let (last, state) =
            shards.entry(shard).or_insert_with(|| (Index(0), ShardState::new(shard, placement)));
        if index <= *last {
            continue;
        }
        *last = index;
        let entry = local::decode_entry(data).expect("a replica has decoded the entry");
        let sequence = |state: &ShardState| entry.stamp.map(|stamp| state.last_sequence(stamp.producer));
        let tail = |to| (to, state.outbox(to, 0).last().map_or(0, |(sequence, _)| sequence));
        let tails: BTreeMap<ShardId, u64> = state.outbox_shards().map(tail).collect();
        let (before, mut effects, mut forwarded) = (sequence(state), Vec::new(), Vec::new());
        let verdict = state.apply(&entry, &mut effects);
        for to in state.outbox_shards() {
            let added = state.outbox(to, tails.get(&to).map_or(0, |tail| tail + 1));
            forwarded.extend(added.map(|(sequence, op)| (to, sequence, op.clone())));
        }
        let cached = entry.stamp.and_then(|stamp| state.cached_response(stamp.producer, stamp.sequence));
        entries.push(Applied {
            order,
            at: record.at,
            shard,
            index,
            proposed: proposals.get(&key(shard, &entry)).copied(),
            is_executed: before.is_none() || before != sequence(state),
            verdict,
            effects,
            awaits: cached.map(|cached| cached.awaits.clone()).unwrap_or_default(),
            forwarded,
            entry,
        });
    }
    entries
}
