//! The facts about the node's end of each connection. Only the simulator provides them.
//!
//! A client sees a close or an acknowledgement only after a delay, so on other engines the checkers must estimate
//! when a node acted.

use super::Conn;
use super::fault_timeline::FaultTimeline;
use broker_core::time::Instant;

/// The node's end of one connection.
#[derive(Clone, Copy)]
pub(crate) struct ServerSocket<'a> {
    /// `None` if no process accepted the connection.
    pub(crate) accepted_at: Option<Instant>,
    /// When the process read the client's close or a reset.
    pub(crate) eof_at: Option<Instant>,
    /// When the process closed the socket of its own accord.
    pub(crate) closed_at: Option<Instant>,
    /// When the process that accepted the connection ended.
    pub(crate) exit_at: Option<Instant>,
    packets: &'a [(Instant, Option<Instant>)],
}

impl<'a> FaultTimeline<'a> {
    /// The node's end of `conn`. `None` outside the simulator.
    pub(crate) fn socket(&self, conn: &Conn<'_>) -> Option<ServerSocket<'a>> {
        let socket = self.sockets?.get(&conn.id)?;
        // A prefix of a history has the sockets of the whole run.
        let past = |at: Option<Instant>| at.filter(|at| *at <= self.last_at);
        let accepted_at = past(socket.accepted_at);
        let exit =
            accepted_at.and_then(|at| self.downs.iter().find(|it| it.node == conn.node && it.at >= at));
        Some(ServerSocket {
            accepted_at,
            eof_at: past(socket.eof_at),
            closed_at: past(socket.closed_at),
            exit_at: exit.map(|down| down.at),
            packets: &socket.packets,
        })
    }
}

impl ServerSocket<'_> {
    /// When the node read the CONNECT.
    pub(crate) fn first_read_at(&self) -> Option<Instant> {
        self.packets.first()?.1
    }

    /// When the node had read the packets that the client sent at `sent_at`.
    pub(crate) fn read_at(&self, sent_at: Instant) -> Option<Instant> {
        let count = self.packets.partition_point(|(at, _)| *at <= sent_at);
        self.packets[..count].last().filter(|(at, _)| *at == sent_at)?.1
    }

    /// The last time before `at` at which the node read a packet.
    pub(crate) fn last_read_before(&self, at: Instant) -> Option<Instant> {
        let count = self.packets.partition_point(|(_, read_at)| read_at.is_some_and(|read_at| read_at < at));
        self.packets[..count].last()?.1
    }
}
