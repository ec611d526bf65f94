//! Finds the message on which a session is [stuck](crate::shard::stuck_messages), by sending one message at a
//! time.
//!
//! A client that closes its socket with unread data resets the connection, which discards the acknowledgements
//! that it has not transmitted yet. With a full window, it may thus never acknowledge the messages that precede
//! the one which it rejects.

use crate::api::TimerKind;
use crate::base::ids::SessionId;
use crate::base::time::Duration;
use crate::gateway::client::ClientHandle;
use std::collections::BTreeSet;

/// How long a connection keeps a window of one message. A client that acknowledges in batches waits this long.
const ISOLATION_TIME: Duration = Duration::from_secs(1);

/// The maximum number of suspects, which need never connect again.
const SUSPECTS_MAX: usize = 4_096;

/// Adds a session whose connection has acknowledged none of its retransmissions to the node's `suspects`.
pub(in crate::gateway) fn add_suspect(suspects: &mut BTreeSet<SessionId>, session: SessionId) {
    if suspects.len() >= SUSPECTS_MAX {
        suspects.pop_first();
    }
    suspects.insert(session);
}

impl ClientHandle<'_> {
    /// Lowers the window of a new connection to one message, if its session is a suspect.
    pub(in crate::gateway) fn isolate_if_suspect(&mut self) {
        let session = self.connected().session.session_id;
        if self.conn.is_client() && self.shared.suspects.remove(&session) {
            let connected = self.connected();
            connected.cold.full_window = Some(std::mem::replace(&mut connected.limits.receive_max, 1));
            self.shared.turn.timers.set(TimerKind::Isolation(self.id), self.shared.turn.now + ISOLATION_TIME);
        }
    }

    /// Restores the negotiated window.
    pub(in crate::gateway) fn end_isolation(&mut self) {
        if let Some(connected) = self.conn.connected_mut()
            && let Some(window) = connected.cold.full_window.take()
        {
            connected.limits.receive_max = window;
            self.schedule_delivery();
        }
    }
}
