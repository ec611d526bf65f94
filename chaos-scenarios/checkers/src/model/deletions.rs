//! When the operator may or must have deleted a session, or closed a connection.

use super::RecordIndex;
use super::admin::AdminRequest;
use super::connections::{Conn, TAKEN_OVER};
use super::fault_timeline::FaultTimeline;
use broker_core::time::Instant;
use sim::scenario::OperatorCommand;

impl<'a> FaultTimeline<'a> {
    /// The time by which `request` has taken effect, if it ever does. `None` if the history shows no bound.
    pub(crate) fn decided_at(&self, request: &AdminRequest<'_>) -> Option<Instant> {
        let exit =
            || self.downs.iter().find(|down| down.node == request.node && down.index > request.submitted);
        match request.answer {
            Some((_, at, Ok(_))) => Some(at),
            Some((_, at, Err(_))) => self.settles_at(at),
            None => self.settles_at(exit()?.at),
        }
    }

    /// The commands that may have deleted a session of `client_id` by `until`.
    pub(crate) fn deletions<'s>(
        &'s self,
        client_id: Option<&'s str>,
        until: Instant,
    ) -> impl Iterator<Item = &'s AdminRequest<'a>> {
        self.admin.requests.iter().filter(move |request| {
            request.deletes.is_some_and(|target| Some(target) == client_id)
                && request.submitted_at <= until
                && !request.is_ineffective()
        })
    }

    /// The first command that may have deleted the session of `conn` between its CONNECT and `until`.
    pub(crate) fn possible_deletion<'s>(
        &'s self,
        conn: &Conn<'s>,
        until: Instant,
    ) -> Option<&'s AdminRequest<'a>> {
        let (_, from, _) = conn.connect?;
        let mut deletions = self.deletions(conn.client_id(), until);
        deletions.find(|request| self.decided_at(request).is_none_or(|at| from <= at))
    }

    /// A command that was submitted after the CONNACK of `conn`, and acknowledged before the record `before`.
    /// The session of `conn` no longer existed then.
    pub(crate) fn certain_deletion(&self, conn: &Conn<'_>, before: RecordIndex) -> Option<&AdminRequest<'a>> {
        let (accepted, client_id) = (conn.accepted()?, conn.client_id()?);
        self.admin.requests.iter().find(|request| {
            let covers_session = || {
                matches!(request.command, OperatorCommand::DeleteSession(_))
                    || !request.is_ineffective()
                    || !self.scenario.is_stranger(conn.client)
            };
            request.deletes == Some(client_id)
                && accepted < request.submitted
                && request.acknowledged().is_some_and(|(index, _)| index < before)
                && covers_session()
                && self.forgetful().is_none()
        })
    }

    /// Whether a command may have closed `conn` by `until`, with the reason code `reason` if one is given.
    pub(crate) fn may_close(&self, conn: &Conn<'_>, until: Instant, reason: Option<u8>) -> bool {
        let fits = |code: u8| reason.is_none_or(|reason| reason == code);
        self.admin.closes.iter().any(|(id, _, at, code)| *id == conn.id && *at <= until && fits(*code))
            || (fits(TAKEN_OVER) && self.possible_deletion(conn, until).is_some())
    }
}
