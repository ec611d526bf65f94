//! Reports logins, closes and refusals to the trace, the device records and the shards.

use super::presence::PresenceTracker;
use crate::activity::{ConnectionClose, ConnectionTraffic};
use crate::base::ids::{ConnId, ShardId};
use crate::codec::ReasonCode;
use crate::event::ClientIdentity;
use crate::gateway::Gateway;
use crate::gateway::client::{ClientHandle, SharedGatewayState};
use crate::gateway::intent::{ClientIntent, IntentQueue};
use crate::gateway::outbound::isolation::add_suspect;
use crate::shard::connection_op::ConnectionOp;

/// The reasons for a close that a message to the client cannot have caused.
const CLOSED_BY_BROKER: [ReasonCode; 4] = [
    ReasonCode::ServerBusy,
    ReasonCode::ServerShuttingDown,
    ReasonCode::UseAnotherServer,
    ReasonCode::AdministrativeAction,
];

impl ClientHandle<'_> {
    /// Records a refusal that the log reports only as a reached limit, or not at all.
    #[cold]
    pub(in crate::gateway) fn report_refused(&mut self, reason: ReasonCode) {
        let why = match reason {
            ReasonCode::QuotaExceeded => "a request exceeded a limit of the broker, which the log names",
            ReasonCode::PayloadFormatInvalid => "a payload was declared as UTF-8, but is not valid UTF-8",
            _ => return,
        };
        if let Some((client_id, (activity, now_ms))) = self.conn.client_id().zip(self.shared.turn.recorder())
        {
            activity.devices.on_denied(client_id, reason.code(), why, now_ms);
        }
    }

    /// Called once the connection is open.
    pub(in crate::gateway) fn report_connected(&mut self, clean_start: bool, is_resumed: bool) {
        let SharedGatewayState { turn, tracer, presence, intents, .. } = self.shared;
        let session = if is_resumed { "resumed the session" } else { "began a new session" };
        tracer.on_lifecycle(self.conn, "CONNACK", ReasonCode::Success, session);
        let Some(connected) = self.conn.established().filter(|_| self.conn.is_client()) else { return };
        if let Some((activity, now_ms)) = turn.recorder() {
            activity.devices.on_connected(self.id, &self.conn.identity(), now_ms);
        }
        if let Some(op) = presence.on_connected(self.id, self.conn, clean_start) {
            report(intents, connected.session.session_id.shard(), op);
        }
    }
}

impl Gateway {
    /// Records the port of the listener that has accepted a connection.
    pub(crate) fn report_accepted(&mut self, id: ConnId, port: u16) {
        if self.conns.get(id).is_some() {
            self.shared.presence.on_accepted(id, port);
        }
    }

    /// Called while the connection still has its last state.
    pub(in crate::gateway) fn report_closed(&mut self, id: ConnId, reason: ReasonCode, why: &str) {
        self.note_bridge_close(id, reason);
        let Some(conn) = self.conns.get(id) else { return };
        let SharedGatewayState { turn, tracer, presence, intents, suspects, .. } = &mut self.shared;
        tracer.on_lifecycle(conn, "CLOSE", reason, why);
        let closed = presence.on_closed(id, conn, reason, turn);
        let Some(connected) = conn.established().filter(|_| conn.is_client()) else { return };
        let now = turn.now;
        if let Some((activity, now_ms)) = turn.recorder() {
            let saturated = |number| u32::try_from(number).unwrap_or(u32::MAX);
            let open_ms = now.saturating_since(conn.counters.since).as_millis();
            let idle_ms = connected.keep_alive.idle_time(now).as_millis();
            let usage = ConnectionTraffic {
                publishes: saturated(u128::from(conn.counters.messages_received)),
                active_ms: saturated(open_ms.saturating_sub(idle_ms)),
                idle_ms: saturated(idle_ms),
                may_receive: connected.durable || !connected.subscriptions.is_empty(),
            };
            let close = ConnectionClose { address: &conn.peer, reason, why, usage };
            activity.devices.on_closed(id, &connected.client_id, close, now_ms);
        }
        let session = connected.session.session_id;
        closed.into_iter().for_each(|op| report(intents, session.shard(), op));
        if let Some((shard, position)) = connected.first_unacknowledged_resend()
            && !CLOSED_BY_BROKER.contains(&reason)
        {
            report(intents, shard, ConnectionOp::Stuck { session, position });
            if connected.cold.resent.first() == Some(&(shard, position)) {
                add_suspect(suspects, session);
            }
        }
    }

    /// Replaces the text `why` of an incident in the trace and the device's record.
    pub(crate) fn explain_incident(&mut self, identity: &ClientIdentity, why: &str, explained: &str) {
        self.shared.tracer.explain(identity.client_id.as_deref().unwrap_or_default(), why, explained);
        if let Some(activity) = &mut self.shared.turn.activity {
            activity.devices.explain(identity, why, explained);
        }
    }

    pub(crate) fn presence(&mut self) -> &mut PresenceTracker {
        &mut self.shared.presence
    }
}

fn report(intents: &mut IntentQueue, shard: ShardId, op: ConnectionOp) {
    intents.push(ClientIntent::Report { shard, op: Box::new(op) });
}
