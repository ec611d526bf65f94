//! The old gateway's side of a session takeover. It closes the old connection, and notifies the
//! leader once that connection's delivery progress and detach are committed.

use super::ShardClient;
use super::stream::OnAnswer;
use crate::architecture::ownership::peer::frame::{Frame, OutgoingFrame};
use crate::base::ids::NodeId;
use crate::gateway::Gateway;
use crate::shard::Attachment;

impl ShardClient {
    /// Handles `Yield`: closes the local connection of a client that is reconnecting.
    pub(in crate::architecture::ownership) fn on_yield(
        &mut self,
        session: Attachment,
        to: NodeId,
        gateway: &mut Gateway,
    ) {
        if self.has(session) {
            gateway.give_way(session.incarnation);
        }
        self.yields.ask(session, to);
    }

    /// Sends `Yielded` for the connections that have finished closing. Their last requests must
    /// already have been sent.
    pub(in crate::architecture::ownership) fn send_yielded(
        &mut self,
        gateway: &Gateway,
        out: &mut Vec<OutgoingFrame>,
    ) {
        if !self.yields.has_changed() || gateway.has_intents() {
            return;
        }
        for session in self.yields.take_changed() {
            // The client state remains while packets received before the close are still being
            // processed.
            if !self.has(session) {
                let leaders = self.yields.finish(session).into_iter();
                out.extend(leaders.map(|to| OutgoingFrame { to, frame: Frame::Yielded { session } }));
            }
        }
    }
}

impl OnAnswer {
    /// The connection whose `Yielded` frame must wait for this answer, if any.
    pub(super) fn of_session(&self) -> Option<Attachment> {
        match self {
            OnAnswer::Progress { session, .. } | OnAnswer::Detach { session, .. } => Some(*session),
            OnAnswer::Silent
            | OnAnswer::Report
            | OnAnswer::Attach { .. }
            | OnAnswer::Publish { .. }
            | OnAnswer::Refusal { .. }
            | OnAnswer::Touch { .. }
            | OnAnswer::Part { .. } => None,
        }
    }
}
