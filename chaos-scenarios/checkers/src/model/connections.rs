//! Connections as their clients saw them, with their record indexes.

use super::RecordIndex;
use super::fault_timeline::FaultTimeline;
use broker_core::ids::{ConnId, NodeId};
use broker_core::time::{Duration, Instant};
use sim::history::{
    ClientIndex, ClosedBy, ConnAck, Connect, Disconnect, EventKind, History, Packet, Version,
};
use sim::scenario::{Direction, FaultKind};
use std::collections::BTreeMap;

/// The reason codes with which a node can give up a CONNECT whose request is already on its way: the cluster
/// found no quorum in time, or the node has begun to shut down or to drain.
const PUT_OFF: [u8; 4] = [0x88, 0x89, 0x8B, 0x9C];

/// The reason code Session taken over, in DISCONNECT.
pub const TAKEN_OVER: u8 = 0x8e;

/// The reason code Disconnect with Will Message.
const WITH_WILL: u8 = 0x04;

/// One connection.
#[derive(Debug)]
pub struct Conn<'a> {
    /// The connection's identifier.
    pub id: ConnId,
    /// The client that opened the connection.
    pub client: ClientIndex,
    /// The node that the client connected to.
    pub node: NodeId,
    /// The index of the history record in which the client opened the connection.
    pub opened: RecordIndex,
    /// When the client opened the connection.
    pub opened_at: Instant,
    /// The CONNECT, with its record and time.
    pub connect: Option<(RecordIndex, Instant, &'a Connect)>,
    /// The CONNACK, with the record and the time at which the client processed it.
    pub connack: Option<(RecordIndex, Instant, &'a ConnAck)>,
    /// The DISCONNECT that the client sent.
    pub left: Option<(RecordIndex, &'a Disconnect)>,
    /// Whether the broker certainly received the client's DISCONNECT.
    pub goodbye_heard: bool,
    /// The DISCONNECT that the broker sent.
    pub dismissed: Option<(RecordIndex, &'a Disconnect)>,
    /// The history record and the time of the connection's close, and the side that closed it.
    pub closed: Option<(RecordIndex, Instant, ClosedBy)>,
    /// A time at which the broker surely still held the connection: the time at which the client
    /// sent the last request that was answered.
    pub alive_at: Instant,
    /// Until when the client processed packets from the connection: until it was closed, or until the same
    /// client or client identifier opened the next one.
    pub kept_until: Instant,
    /// When the last PUBLISH or PUBREL arrived. `$SYS` messages do not count.
    pub heard_at: Option<Instant>,
    /// Whether CONNACK reported a timeout, a shutdown or a drain, which leaves the outcome of the CONNECT open.
    pub put_off: bool,
    /// The indexes of all history records of this connection, in ascending order.
    pub indexes: Vec<RecordIndex>,
}

impl<'a> Conn<'a> {
    /// The MQTT client identifier, given or assigned. `None` before CONNECT, or if the client left
    /// the choice to a broker that did not answer.
    pub fn client_id(&self) -> Option<&'a str> {
        let (_, _, connect) = self.connect?;
        if !connect.client_id.is_empty() {
            return Some(&connect.client_id);
        }
        let (_, _, connack) = self.connack?;
        connack.assigned_client_id.as_deref()
    }

    /// The record of the successful CONNACK.
    pub fn accepted(&self) -> Option<RecordIndex> {
        self.connack.filter(|(_, _, connack)| connack.reason == 0).map(|(index, _, _)| index)
    }

    /// Whether the broker accepted the connection with Session Present set.
    pub fn resumed(&self) -> bool {
        self.connack.is_some_and(|(_, _, connack)| connack.reason == 0 && connack.session_present)
    }

    /// Whether CONNECT was sent and its outcome is unknown. Either the answer never came, or it reported a
    /// timeout. In the second case the cluster may still carry out the CONNECT.
    pub fn unanswered(&self) -> bool {
        self.connect.is_some() && (self.connack.is_none() || self.put_off)
    }

    /// The shortest and the longest time that the session may outlive the connection, in seconds.
    /// 0xFFFFFFFF means for ever. The two differ if the client sent a DISCONNECT with another
    /// interval and the broker may or may not have received it.
    pub fn expiry_s(&self) -> (u32, u32) {
        let asked = self.connect.map_or(0, |(_, _, connect)| connect.session_expiry_s);
        let agreed = self.connack.and_then(|(_, _, connack)| connack.session_expiry_s).unwrap_or(asked);
        match self.left.and_then(|(_, left)| left.session_expiry_s) {
            Some(changed) if self.goodbye_heard => (changed, changed),
            Some(changed) => (agreed.min(changed), agreed.max(changed)),
            None => (agreed, agreed),
        }
    }

    /// Whether the client was told after `index` that another connection had taken over its
    /// session.
    pub fn taken_over_after(&self, index: RecordIndex) -> bool {
        self.dismissed.is_some_and(|(told, sent)| told > index && sent.reason == TAKEN_OVER)
    }

    /// Whether the client sent a DISCONNECT that does not ask for its will message.
    pub(crate) fn has_withdrawn_will(&self) -> bool {
        self.left.is_some_and(|(_, left)| left.reason != WITH_WILL)
    }

    /// Whether the connection uses MQTT 5.0.
    pub fn is_v5(&self) -> bool {
        self.connect.is_some_and(|(_, _, connect)| connect.version == Version::V5)
    }

    /// The client's Receive Maximum.
    pub fn receive_max(&self) -> u16 {
        self.connect.map_or(u16::MAX, |(_, _, connect)| connect.receive_max)
    }

    /// Whether the client considered the connection open at the history record `index`.
    pub fn open_at(&self, index: RecordIndex) -> bool {
        self.opened <= index && self.closed.is_none_or(|(closed, _, _)| index < closed)
    }

    /// Whether messages still arrived in the last second of the run. If so, some of the messages
    /// queued for the client may not have arrived.
    pub fn hears_until_the_end(&self, faults: &FaultTimeline<'_>) -> bool {
        self.heard_at.is_some_and(|heard_at| heard_at + Duration::from_secs(1) > faults.last_at)
    }

    /// When the broker had surely noticed the end of the connection and processed all its bytes.
    /// `None` if the connection is open, or if the broker may never have noticed its end.
    pub fn settled_at(&self, faults: &FaultTimeline<'_>) -> Option<Instant> {
        faults.settles_at(self.noticed_at(faults)?)
    }

    /// The time by which the broker had certainly marked the session as disconnected. `None` unless the run
    /// was free of faults from the end of the connection to `until`; [`Conn::settled_at`] also allows for
    /// faults.
    pub fn detached_at(&self, faults: &FaultTimeline<'_>, until: Instant) -> Option<Instant> {
        let (_, closed_at, _) = self.closed?;
        // A node that went down lost the connection before its client noticed.
        let noticed_at = self.noticed_at(faults)?;
        let detached_at = noticed_at + faults.healthy_delay();
        faults.calm(closed_at.min(noticed_at), until.max(detached_at)).then_some(detached_at)
    }

    /// Whether this CONNECT has no outcome, and can have none once `later` is attached. A CONNECT is a
    /// compare-and-set on the session, which its gateway retries only while it holds the connection.
    pub(crate) fn is_abandoned_before(&self, later: &Conn<'_>, faults: &FaultTimeline<'_>) -> bool {
        self.unanswered()
            && faults.has_single_session_store()
            && (self.is_unheard(faults) || self.removed_at(faults).is_some_and(|at| at <= later.opened_at))
    }

    /// Whether the simulator knows that no process has read the CONNECT.
    pub(crate) fn is_unheard(&self, faults: &FaultTimeline<'_>) -> bool {
        faults.socket(self).is_some_and(|socket| socket.first_read_at().is_none())
    }

    /// When the process that accepted the connection ended. Known only in the simulator.
    pub(crate) fn gateway_exit(&self, faults: &FaultTimeline<'_>) -> Option<Instant> {
        faults.socket(self)?.exit_at
    }

    /// When the gateway had removed the connection. Known only in the simulator.
    pub(crate) fn removed_at(&self, faults: &FaultTimeline<'_>) -> Option<Instant> {
        let socket = faults.socket(self)?;
        let without_report = if socket.accepted_at.is_some() { socket.exit_at } else { Some(self.opened_at) };
        faults.reported_close(self.id).map(|close| close.at).or(without_report)
    }

    /// When the gateway had processed the packets that the client sent at `sent_at`. Known only in the simulator,
    /// and only if no fault slowed the node, and the connection was still open.
    pub(crate) fn processed_at(&self, faults: &FaultTimeline<'_>, sent_at: Instant) -> Option<Instant> {
        let read_at = faults.socket(self)?.read_at(sent_at)?;
        let is_prompt =
            faults.slowed_until(self.node, self.opened_at, read_at).is_none_or(|end| end < sent_at);
        (is_prompt && self.removed_at(faults).is_none_or(|at| read_at <= at)).then_some(read_at)
    }

    /// When the client sent the last PINGREQ that was answered. The broker still held the connection then.
    /// Unlike `alive_at`, this does not say that earlier packets have taken effect.
    pub(crate) fn pinged_at(&self, history: &History) -> Option<Instant> {
        let records = self.indexes.iter().map(|index| &history.records[*index]);
        let pings = records
            .clone()
            .filter(|record| matches!(record.kind, EventKind::Sent { packet: Packet::PingReq, .. }));
        let answers = records
            .filter(|record| matches!(record.kind, EventKind::Received { packet: Packet::PingResp, .. }));
        pings.zip(answers).last().map(|(ping, _)| ping.at)
    }

    /// Whether a network fault delayed the traffic to the node at any time up to `until`.
    fn was_delayed_in_transit(&self, faults: &FaultTimeline<'_>, until: Instant) -> bool {
        let mut active =
            faults.windows.iter().filter(|window| window.from <= until && self.opened_at <= window.until);
        active.any(|window| match *window.kind {
            FaultKind::Latency { client, .. } => client == self.client,
            FaultKind::Stall { client, direction } => {
                client == self.client && direction != Direction::ToClient
            }
            _ => false,
        })
    }

    /// When the node had surely noticed the end of the connection and read all its bytes. The estimate applies in
    /// the simulator too, because a node must not delay that time by not reading its socket.
    pub(crate) fn noticed_at(&self, faults: &FaultTimeline<'_>) -> Option<Instant> {
        let known = faults.socket(self).into_iter().flat_map(|socket| {
            let slowed_until = |at| faults.slowed_until(self.node, self.opened_at, at);
            [socket.exit_at, socket.eof_at.map(|at| after_delays(faults, at, slowed_until))]
        });
        known.chain([self.estimate_noticed_at(faults)]).flatten().min()
    }

    /// An upper bound on [`Self::noticed_at`], from the client's view and the faults.
    fn estimate_noticed_at(&self, faults: &FaultTimeline<'_>) -> Option<Instant> {
        let delayed_until = |at| faults.delayed_until(self.client, self.node, self.opened_at, at);
        let quiet = |at| after_delays(faults, at, delayed_until);
        // A node that goes down loses all its connections, no matter when their clients notice. A
        // connection that was never answered may have been on its way to the node's next process,
        // for as long as the network delayed it.
        let known_at = match (self.connack, self.closed) {
            (Some((_, answered_at, _)), _) => Some(answered_at),
            (None, closed) => closed.map(|(_, closed_at, _)| {
                let arrived_at = closed_at + faults.healthy_delay();
                if self.was_delayed_in_transit(faults, arrived_at) { quiet(closed_at) } else { arrived_at }
            }),
        };
        let crash = faults.downs.iter().filter(|down| down.node == self.node);
        let crash = crash.filter(|down| known_at.is_some_and(|known_at| down.at >= known_at));
        let crashed_at = crash.map(|down| down.at).min();
        let Some((_, closed_at, by)) = self.closed else { return crashed_at };
        if by == ClosedBy::Broker {
            return Some(crashed_at.map_or(closed_at, |crashed_at| crashed_at.min(closed_at)));
        }
        let noticed_at = quiet(closed_at);
        let unheard = faults.half_open(self.client, self.opened_at, closed_at + faults.healthy_delay());
        match (crashed_at, unheard) {
            (Some(crashed_at), true) => Some(crashed_at),
            (Some(crashed_at), false) => Some(crashed_at.min(noticed_at)),
            (None, true) => None,
            (None, false) => Some(noticed_at),
        }
    }
}

/// The end of a healthy delay that begins at `at`, and again after each fault that `delayed_until` finds.
fn after_delays(
    faults: &FaultTimeline<'_>,
    at: Instant,
    delayed_until: impl Fn(Instant) -> Option<Instant>,
) -> Instant {
    let mut at = at + faults.healthy_delay();
    let resumed_at = |until| until + faults.healthy_delay() + Duration::from_secs(1);
    while let Some(later) = delayed_until(at).map(resumed_at).filter(|later| *later > at) {
        at = later;
    }
    at
}

/// All connections of `history`.
pub(super) fn read<'a>(history: &'a History, in_cluster: bool) -> BTreeMap<ConnId, Conn<'a>> {
    let mut conns: BTreeMap<ConnId, Conn<'a>> = BTreeMap::new();
    for (index, record) in history.records.iter().enumerate() {
        if let EventKind::Opened { client, conn, node } = record.kind {
            conns.insert(conn, opened(client, conn, node, index, record.at));
        }
        let Some(conn) = record.kind.conn().and_then(|conn| conns.get_mut(&conn)) else { continue };
        conn.indexes.push(index);
        match &record.kind {
            EventKind::Sent { packet: Packet::Connect(connect), .. } if conn.connect.is_none() => {
                conn.connect = Some((index, record.at, connect));
            }
            EventKind::Received { packet: Packet::ConnAck(connack), .. } if conn.connack.is_none() => {
                conn.connack = Some((index, record.at, connack));
                conn.put_off = in_cluster && PUT_OFF.contains(&connack.reason);
                conn.alive_at = conn.connect.map_or(record.at, |(_, at, _)| at);
            }
            EventKind::Sent { packet: Packet::Disconnect(left), .. } => conn.left = Some((index, left)),
            EventKind::Received { packet: Packet::Disconnect(sent), .. } => {
                conn.dismissed = Some((index, sent));
            }
            EventKind::Received { packet, .. } => {
                match packet {
                    Packet::Publish(publish) if publish.is_report() => {}
                    Packet::Publish(_) | Packet::PubRel(_) => conn.heard_at = Some(record.at),
                    _ => {}
                }
                if let Some(asked_at) = asked_at(history, conn, packet) {
                    conn.alive_at = conn.alive_at.max(asked_at);
                }
            }
            EventKind::Closed { by, .. } if conn.closed.is_none() => {
                conn.closed = Some((index, record.at, *by));
            }
            _ => {}
        }
    }
    note_kept_until(history, &mut conns);
    conns
}

/// Marks the DISCONNECTs that the broker surely received, and had the time to carry out.
pub(super) fn note_goodbyes(
    history: &History,
    faults: &FaultTimeline<'_>,
    conns: &mut BTreeMap<ConnId, Conn<'_>>,
    by_client_id: &BTreeMap<&str, Vec<ConnId>>,
) {
    let heard = conns.values().filter(|conn| is_goodbye_heard(history, faults, conns, by_client_id, conn));
    let heard: Vec<ConnId> = heard.map(|conn| conn.id).collect();
    for id in heard {
        conns.get_mut(&id).expect("the identifier comes from `conns`").goodbye_heard = true;
    }
}

fn is_goodbye_heard(
    history: &History,
    faults: &FaultTimeline<'_>,
    conns: &BTreeMap<ConnId, Conn<'_>>,
    by_client_id: &BTreeMap<&str, Vec<ConnId>>,
    conn: &Conn<'_>,
) -> bool {
    let Some(((index, _), (closed, at, by))) = conn.left.zip(conn.closed) else { return false };
    // The DISCONNECT may have crossed the close for a full queue, whose cause `CloseJustified` checks.
    let arrives_by = history.records[index].at + faults.healthy_delay();
    if faults
        .reported_close(conn.id)
        .is_some_and(|close| matches!(close.code, 0x89 | 0x97) && close.at <= arrives_by)
    {
        return false;
    }
    let processed_at = conn.processed_at(faults, history.records[index].at);
    let until = processed_at.map_or(at, |processed_at| processed_at.max(at)) + faults.healthy_delay();
    let has_arrived = match processed_at {
        Some(processed_at) => faults.are_nodes_calm(processed_at, until),
        None => {
            faults.calm(at, until)
                && !faults.half_open(conn.client, conn.opened_at, until)
                && faults
                    .delayed_until(conn.client, conn.node, conn.opened_at, until)
                    .is_none_or(|end| end <= at)
        }
    };
    let dismissed = conn.dismissed.is_some_and(|(_, sent)| sent.reason != 0);
    // Another connection may have taken the session over while DISCONNECT was on its way.
    let list = conn.client_id().and_then(|client_id| by_client_id.get(client_id)).into_iter().flatten();
    let mut others = list.map(|id| &conns[id]).filter(|other| other.id != conn.id);
    let is_unanswered_takeover =
        conn.connack.is_none() && faults.reported_close(conn.id).is_some_and(|it| it.code == TAKEN_OVER);
    let taken = others.any(|other| {
        // The node can read the CONNECT of a connection that its client has already closed.
        let was_read_late = is_unanswered_takeover
            && faults.reported_close(other.id).is_some_and(|close| close.at >= conn.opened_at);
        other.connect.is_some_and(|(sent, sent_at, _)| {
            sent_at <= until
                && (was_read_late || other.closed.is_none_or(|(closed, _, _)| closed > index || sent > index))
        })
    });
    let in_order = closed > index && by == ClosedBy::Client;
    let accepted_at = conn.connack.map_or(conn.opened_at, |(_, at, _)| at).min(at);
    in_order
        && has_arrived
        && faults.is_up_throughout(conn.node, accepted_at, at)
        && !dismissed
        && !taken
        && !faults.may_close(conn, until, None)
}

/// Sets `kept_until` of each connection: the time at which its client closed it or opened the next one.
fn note_kept_until<'a>(history: &'a History, conns: &mut BTreeMap<ConnId, Conn<'a>>) {
    let last_at = history.records.last().map_or(Instant::ZERO, |record| record.at);
    let mut latest_first: Vec<&mut Conn<'_>> = conns.values_mut().collect();
    latest_first.sort_unstable_by_key(|conn| std::cmp::Reverse(conn.opened));
    // When the next connection of the same client, or with the same client identifier, was opened.
    let mut by_client: BTreeMap<ClientIndex, Instant> = BTreeMap::new();
    let mut by_client_id: BTreeMap<Option<&str>, Instant> = BTreeMap::new();
    for conn in latest_first {
        let closed_at = conn.closed.map_or(last_at, |(_, at, _)| at);
        let taken_at = [by_client.get(&conn.client), by_client_id.get(&conn.client_id())];
        conn.kept_until = taken_at.into_iter().flatten().copied().fold(closed_at, Instant::min);
        by_client.insert(conn.client, conn.opened_at);
        by_client_id.insert(conn.client_id(), conn.opened_at);
    }
}

fn opened<'a>(
    client: ClientIndex,
    id: ConnId,
    node: NodeId,
    opened: RecordIndex,
    opened_at: Instant,
) -> Conn<'a> {
    Conn {
        id,
        client,
        node,
        opened,
        opened_at,
        connect: None,
        connack: None,
        left: None,
        goodbye_heard: false,
        dismissed: None,
        closed: None,
        alive_at: opened_at,
        kept_until: opened_at,
        heard_at: None,
        put_off: false,
        indexes: Vec::new(),
    }
}

/// When the client sent the request that `answer` answers. This looks back over the connection's
/// records and takes the latest request that fits.
fn asked_at(history: &History, conn: &Conn<'_>, answer: &Packet) -> Option<Instant> {
    let fits = |request: &Packet| match (request, answer) {
        (Packet::Publish(sent), Packet::PubAck(ack) | Packet::PubRec(ack)) => sent.id == ack.id,
        (Packet::PubRel(sent), Packet::PubComp(ack)) => sent.id == ack.id,
        (Packet::Subscribe(sent), Packet::SubAck(granted)) => sent.id == granted.id,
        (Packet::Unsubscribe(sent), Packet::UnsubAck(granted)) => sent.id == granted.id,
        _ => false,
    };
    let answers = matches!(
        answer,
        Packet::PubAck(_) | Packet::PubRec(_) | Packet::PubComp(_) | Packet::SubAck(_) | Packet::UnsubAck(_)
    );
    if !answers {
        return None;
    }
    conn.indexes.iter().rev().find_map(|index| match &history.records[*index].kind {
        EventKind::Sent { packet, .. } if fits(packet) => Some(history.records[*index].at),
        _ => None,
    })
}
