//! Handles the gateway's timers, such as connect and keep-alive timeouts.

use super::connect::refusal::ConnRefusal;
use super::connection::{Conn, ConnState};
use super::flow_control::pause_reasons::Pause;
use super::state::Gateway;
use crate::api::TimerKind;
use crate::base::ids::{ConnId, Incarnation};
use crate::base::time::{Duration, Instant};
use crate::codec::ReasonCode;

/// Upper bound on the time that a resumed process needs to read its buffered input.
const SOCKET_DRAIN_TIME: Duration = Duration::from_secs(1);

impl Gateway {
    /// Handles all expired timers. Returns true if the routing layer's timer has expired too.
    pub fn wake(&mut self) -> bool {
        let mut expiry = false;
        while let Some(kind) = self.shared.timers.pop_due(self.shared.now) {
            match kind {
                TimerKind::ConnectTimeout(id) => self.end_handshake(id),
                TimerKind::KeepAlive(id) => self.check_keep_alive(id),
                TimerKind::Rate(id) => self.end_rate_pause(id),
                TimerKind::Progress => self.propose_all_progress(),
                TimerKind::Expiry => expiry = true,
                TimerKind::Report => self.note_report_due(),
            }
        }
        expiry
    }

    /// Extends keep-alive and connect timeouts after the process was suspended for `time`, so that
    /// the suspension does not count as client inactivity.
    pub fn stood_still(&mut self, time: Duration) {
        self.shared.resumed_at = Some(self.shared.now);
        for (id, conn) in self.conns.iter_mut() {
            if let ConnState::Open(link) = &mut conn.state {
                link.last_heard = link.last_heard + time;
            } else if let Some(end) = self.shared.timers.get(TimerKind::ConnectTimeout(*id)) {
                self.shared.timers.set(TimerKind::ConnectTimeout(*id), end + time);
            }
        }
    }

    /// When the current input arrived. `None` just after a suspension, because the input may have
    /// waited in its socket for any part of that time.
    pub(crate) fn arrival_time(&self) -> Option<Instant> {
        let now = self.shared.now;
        let is_buffered = |resumed_at| now.saturating_since(resumed_at) < SOCKET_DRAIN_TIME;
        (!self.shared.resumed_at.is_some_and(is_buffered)).then_some(now)
    }

    /// Closes a connection whose handshake has timed out. The reason code depends on whether the
    /// client or the broker was slow.
    fn end_handshake(&mut self, id: ConnId) {
        match self.conns.get(&id).map(|conn| &conn.state) {
            Some(ConnState::AwaitingConnect) => {
                self.close(id, ReasonCode::ProtocolError, "it sent no CONNECT in time");
            }
            Some(ConnState::Authenticating(_))
                if self.conns.get(&id).is_some_and(Conn::awaits_client_auth) =>
            {
                let why = "it did not go on to prove who it is in time";
                self.refuse(id, ConnRefusal::connect(ReasonCode::NotAuthorized, why));
            }
            Some(ConnState::Authenticating(_)) => {
                let why = "CONNECT could not be answered in time";
                self.refuse(id, ConnRefusal::connect(ReasonCode::ServerBusy, why));
            }
            // The disk, or the quorum of the session's shard, is not responding.
            Some(ConnState::Attaching(_)) => {
                self.give_up(id, "the session cannot be reached now");
            }
            Some(ConnState::Open(_) | ConnState::Frozen(_) | ConnState::Closing) | None => {}
        }
    }

    /// Closes the connections of sessions whose changes cannot be written.
    pub fn close_sessions(&mut self, sessions: impl Iterator<Item = Incarnation>) {
        let conns: Vec<ConnId> =
            sessions.filter_map(|session| self.attached.get(&session).copied()).collect();
        for id in conns {
            self.close(id, ReasonCode::ServerBusy, "what it does cannot be written to disk");
        }
    }

    /// Closes a connection that has been idle for 1.5 times its keep alive; otherwise re-arms the
    /// timer. \[MQTT-3.1.2-22\]
    fn check_keep_alive(&mut self, id: ConnId) {
        let Some(Conn { state: ConnState::Open(link), pauses, .. }) = self.conns.get(&id) else { return };
        let Some(silence_max) = link.silence_max() else { return };
        // A client does not count as idle while reading from it is paused.
        let is_listened_to = ![Pause::Log, Pause::Order, Pause::Rate].iter().any(|why| pauses.has(*why));
        let last_heard = if !is_listened_to { self.shared.now } else { link.last_heard };
        let end = last_heard + silence_max;
        if end > self.shared.now {
            self.shared.timers.set(TimerKind::KeepAlive(id), end);
        } else {
            self.close(id, ReasonCode::KeepAliveTimeout, "it was silent for 1.5 times its keep alive");
        }
    }

    fn propose_all_progress(&mut self) {
        for id in std::mem::take(&mut self.shared.progressed) {
            if let Some(mut client) = self.client(id) {
                client.propose_progress();
            }
        }
    }
}
