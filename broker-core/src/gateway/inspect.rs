//! Checks the volatile state of the connections, and shows their queue cursors to the simulator's state
//! monitor. Error texts omit their subject, the node: "has not armed ...".

use super::Gateway;
use super::connected_client::ConnectedClient;
use super::connection::{Conn, ConnState};
use super::connection_table::ConnectionTable;
use super::flow_control::backpressure::PauseReason;
use super::outbound::delivery_cursor::DeliveryCursor;
use super::outbound::queue_cache::QueueCache;
use crate::api::TimerKind;
use crate::base::ids::{ConnId, QueuePos, ShardId};
use crate::shard::FencingToken;

/// A session queue that an open connection reads from a shard's leader.
#[derive(Clone, Copy, Debug)]
pub struct QueueView {
    /// The connection.
    pub session: FencingToken,
    /// The first position that has not arrived, and the end of the send window. `None` until the leader
    /// has reported the start of the queue.
    pub received: Option<(QueuePos, QueuePos)>,
    /// The position below which the gateway has proposed all deliveries as complete. `None` while it
    /// collects acknowledgements for a later proposal.
    pub reported: Option<QueuePos>,
}

impl Gateway {
    /// Whether the gateway has passed on all its requests, deliveries and outputs.
    pub(crate) fn is_drained(&self) -> bool {
        let shared = &self.shared;
        !self.has_intents() && shared.ready.is_empty() && shared.turn.out.is_empty()
    }

    /// Checks the counters, timers and wake-ups of all client connections of a drained gateway.
    pub(crate) fn audit(&self) -> Result<(), String> {
        for (id, conn) in self.conns.iter().filter(|(_, conn)| !conn.is_peer) {
            let Some(connected) = conn.connected() else { continue };
            let client = &connected.client_id;
            if let Some(timer) = self.missing_timer(id, conn, connected) {
                return Err(format!(
                    "has not armed the {timer} timer of a connection; the client is '{client}'"
                ));
            }
            if let Some(pause) = self.needless_pause(conn, connected) {
                return Err(format!(
                    "keeps a connection paused for the reason {pause:?}, which has ended; the client is '{client}'"
                ));
            }
            if let Some(item) = sendable_item(conn, connected) {
                return Err(format!(
                    "has not scheduled a delivery that flow control allows; '{client}' waits for {item}"
                ));
            }
            let (counted, queued) = (connected.local_queue_bytes, queued_bytes(connected));
            if counted != queued {
                return Err(format!(
                    "miscounts the queued bytes of a connection; '{client}' has {queued}, but the counter is {counted}"
                ));
            }
            let windows = connected.cursors.iter().map(|cursor| &cursor.window);
            for window in windows.chain(connected.local.as_deref()) {
                let (counted, sent) = ((window.in_flight(), window.in_flight_qos2()), window.recount());
                if counted != sent {
                    return Err(format!(
                        "miscounts the in-flight messages of a connection; '{client}' has {sent:?} in all and with \
                         QoS 2, but the counters are {counted:?}"
                    ));
                }
            }
        }
        let is_handshaking = |conn: &Conn| {
            matches!(
                conn.state,
                ConnState::AwaitingConnect | ConnState::Authenticating(_) | ConnState::Attaching(_)
            )
        };
        let mut handshaking = self.conns.iter().filter(|(_, conn)| !conn.is_peer && is_handshaking(conn));
        match handshaking
            .find(|(id, _)| self.shared.turn.timers.get(TimerKind::ConnectTimeout(*id)).is_none())
        {
            Some((id, _)) => Err(format!("has not armed the connect timer of a connection; its ID is {id}")),
            None => Ok(()),
        }
    }

    /// The name of a timer on which the connection depends, and which is not armed.
    fn missing_timer(&self, id: ConnId, conn: &Conn, connected: &ConnectedClient) -> Option<&'static str> {
        let is_armed = |kind| self.shared.turn.timers.get(kind).is_some();
        let has_progress = connected.cursors.iter().any(|cursor| !cursor.progress.is_empty());
        let has_keep_alive = connected.keep_alive.timeout().is_some();
        if has_progress && !(is_armed(TimerKind::Progress) && self.shared.progressed.contains(&id)) {
            Some("progress")
        } else if has_keep_alive && !is_armed(TimerKind::KeepAlive(id)) {
            Some("keep-alive")
        } else if conn.pauses.has(PauseReason::Rate) && !is_armed(TimerKind::Rate(id)) {
            Some("rate limit")
        } else {
            None
        }
    }

    /// A reason for pausing reads that is set, although its cause is gone.
    fn needless_pause(&self, conn: &Conn, connected: &ConnectedClient) -> Option<PauseReason> {
        let causes = [
            (PauseReason::Log, connected.uncommitted > 0),
            (PauseReason::SendBuffer, conn.send_buffer.bytes() > self.limits.outbox_bytes_max as usize),
            (PauseReason::Handshake, false),
        ];
        let mut ended = causes.into_iter().filter(|(_, lasts)| !lasts).map(|(pause, _)| pause);
        ended.find(|pause| conn.pauses.has(*pause))
    }
}

/// Describes a queued item that the connection could send now, if its send buffer is empty.
fn sendable_item(conn: &Conn, connected: &ConnectedClient) -> Option<String> {
    if conn.send_buffer.bytes() > 0 {
        return None;
    }
    if !connected.cold.qos0_backlog.is_empty() {
        return Some("its QoS 0 backlog".to_owned());
    }
    if !connected.local_queue.is_empty() && connected.can_send_local() {
        return Some("the queue of its clean session".to_owned());
    }
    // A shard's queue may be waiting for a SUBACK, with a timeout.
    if connected.cold.suback_barrier.as_ref().is_some_and(|barrier| barrier.has_deadline()) {
        return None;
    }
    let is_sendable = |cursor: &&DeliveryCursor| {
        let next = cursor.window.next();
        let received = cursor.cache.as_ref().map(QueueCache::received);
        !connected.awaits_retransmissions(cursor.shard)
            && next >= cursor.dropped
            && received.is_some_and(|(tail, end)| next < tail.min(end))
    };
    let cursor = connected.cursors.iter().find(is_sendable).filter(|_| connected.quota() > 0)?;
    Some(format!("item {} of its queue in shard {}", cursor.window.next(), cursor.shard))
}

/// The size of the messages that wait at a connection.
fn queued_bytes(connected: &ConnectedClient) -> u64 {
    let cold = &connected.cold;
    let deliveries = connected.local_queue.iter().chain(cold.qos0_backlog.iter());
    deliveries.chain(cold.retained_barrier.iter()).map(|delivery| delivery.message.size()).sum()
}

impl ConnectionTable {
    /// The queues that the open connections read from `shard`.
    pub(crate) fn queue_views(&self, shard: ShardId) -> Vec<QueueView> {
        let views = self.open_clients().filter_map(|(_, connected)| {
            let cursor = connected.cursors.iter().find(|cursor| cursor.shard == shard);
            (cursor.is_some() || connected.cursors.awaits(shard)).then(|| QueueView {
                session: connected.session,
                received: cursor.and_then(|cursor| cursor.cache.as_ref()).map(QueueCache::received),
                reported: cursor
                    .filter(|cursor| cursor.progress.is_empty())
                    .map(|cursor| cursor.window.base()),
            })
        });
        views.collect()
    }
}
