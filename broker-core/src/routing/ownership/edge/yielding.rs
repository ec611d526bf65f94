//! Closes connections whose clients have connected elsewhere, and tells the leader when everything
//! that they leave behind is on record.

use super::super::frame::{Addressed, Frame};
use super::Edge;
use super::stream::OnAnswer;
use crate::base::ids::NodeId;
use crate::session::Gateway;
use crate::shard::Attachment;

impl Edge {
    /// The client of a session is about to attach again: its connection here ends.
    pub(in crate::routing::ownership) fn on_yield(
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

    /// Tells about attachments that have ended. Their last requests must have been sent before.
    pub(in crate::routing::ownership) fn tell_yielded(
        &mut self,
        gateway: &Gateway,
        out: &mut Vec<Addressed>,
    ) {
        if !self.yields.has_changed() || gateway.has_intents() {
            return;
        }
        for session in self.yields.take_changed() {
            // What the client has sent before it left may still have to take effect.
            if !self.has(session) {
                let leaders = self.yields.finish(session).into_iter();
                out.extend(leaders.map(|to| Addressed { to, frame: Frame::Yielded { session } }));
            }
        }
    }
}

impl OnAnswer {
    /// The attachment, if its end waits for this answer.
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
