//! The old gateway's side of a session takeover. It closes the old connection, and notifies the
//! leader once that connection's delivery progress and detach are committed.

use super::ShardClient;
use super::stream::RequestContext;
use crate::architecture::ownership::peer::frame::{Frame, Frames, OutgoingFrame};
use crate::base::ids::{NodeId, ShardId};
use crate::gateway::Gateway;
use crate::shard::FencingToken;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// Session takeovers that wait for a connection on this gateway to close. A leader requests the
/// close with a `Yield` frame. The gateway replies with `Yielded` once the connection's progress
/// and detach requests are answered. Only connections whose state has changed are checked again.
#[derive(Debug, Default)]
pub(super) struct BlockedTakeovers {
    /// For each connection, the leaders that wait for it to close.
    leaders: BTreeMap<FencingToken, Vec<NodeId>>,
    /// The number of unanswered progress and detach requests of each connection.
    unanswered: BTreeMap<FencingToken, u32>,
    /// The connections in `leaders` that may have finished closing.
    changed: Vec<FencingToken>,
}

impl BlockedTakeovers {
    /// Records that `leader` waits for the connection `session` to close.
    pub(super) fn ask(&mut self, session: FencingToken, leader: NodeId) {
        self.leaders.entry(session).or_default().push(leader);
        self.changed.push(session);
    }

    /// Counts an unanswered progress or detach request of the connection `session`. In a takeover,
    /// the connection is reported as closed only when this count is zero. Does nothing for `None`.
    pub(super) fn on_request(&mut self, sessions: &[FencingToken]) {
        for &session in sessions {
            *self.unanswered.entry(session).or_default() += 1;
        }
    }

    /// Records that a request counted by [`BlockedTakeovers::on_request`] was answered or abandoned.
    pub(super) fn on_answer(&mut self, sessions: &[FencingToken]) {
        for session in sessions {
            let Entry::Occupied(mut count) = self.unanswered.entry(*session) else { continue };
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                let (session, _) = count.remove_entry();
                self.note_changed(session);
            }
        }
    }

    /// If a leader waits for the connection `session` to close, schedules a check of whether it has
    /// finished closing.
    pub(super) fn note_changed(&mut self, session: FencingToken) {
        if self.is_awaited(session) {
            self.changed.push(session);
        }
    }

    /// Whether a leader waits for the connection `session` to close.
    pub(super) fn is_awaited(&self, session: FencingToken) -> bool {
        self.leaders.contains_key(&session)
    }

    /// Whether any connection that is being taken over may have finished closing since the last
    /// check.
    pub(super) fn has_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Removes and returns the connections that may have finished closing since the last check.
    pub(super) fn take_changed(&mut self) -> Vec<FencingToken> {
        std::mem::take(&mut self.changed)
    }

    /// Returns the leaders to notify that the connection `session` has closed. The list is empty
    /// while one of its requests is unanswered.
    pub(super) fn finish(&mut self, session: FencingToken) -> Vec<NodeId> {
        // The next connection resumes from the committed progress, and would get acknowledged messages again.
        if self.unanswered.contains_key(&session) {
            return Vec::new();
        }
        self.leaders.remove(&session).unwrap_or_default()
    }

    /// The connections whose close `leader` waits for.
    pub(super) fn awaited_by(&self, leader: NodeId) -> Vec<FencingToken> {
        let awaited = self.leaders.iter().filter(|(_, leaders)| leaders.contains(&leader));
        awaited.map(|(session, _)| *session).collect()
    }

    /// Checks the counters against the connection of each unanswered progress or detach request, and that
    /// no leader waits for a connection that has finished closing.
    pub(super) fn audit(
        &self,
        requests: impl Iterator<Item = FencingToken>,
        is_open: impl Fn(FencingToken) -> bool,
    ) -> Result<(), String> {
        let (counted, mut unanswered) = (&self.unanswered, BTreeMap::new());
        requests.for_each(|session| *unanswered.entry(session).or_default() += 1);
        if unanswered != *counted {
            return Err(format!(
                "miscounts the requests that a takeover waits for; {unanswered:?} are unanswered, but the counters \
                 are {counted:?}"
            ));
        }
        let is_closed = |session: &&FencingToken| !is_open(**session) && !counted.contains_key(session);
        match self.leaders.keys().filter(is_closed).find(|session| !self.changed.contains(session)) {
            Some(session) => Err(format!("has not confirmed a takeover; {session:?} has finished closing")),
            None => Ok(()),
        }
    }
}

impl ShardClient {
    /// Handles `Yield`: closes the local connection of a client that is reconnecting.
    pub(crate) fn on_yield(&mut self, session: FencingToken, to: NodeId, gateway: &mut Gateway) {
        if self.has(session) {
            gateway.close_for_reconnect(session.session_id);
        }
        marker!(TakeoverYielding);
        self.yields.ask(session, to);
    }

    /// Tells the waiting leaders, with a `Yielded` frame, which connections have finished closing
    /// for a session takeover. Call this after the pending shard requests have been sent.
    pub(crate) fn send_yielded(&mut self, gateway: &Gateway, out: &mut Frames) {
        if !self.yields.has_changed() || gateway.has_intents() {
            return;
        }
        let mut awaits_answers = false;
        for session in self.yields.take_changed() {
            // The connection has finished closing once its client state is gone. That state is kept
            // until all packets received before the close are processed.
            if !self.has(session) {
                let leaders = self.yields.finish(session).into_iter();
                out.extend(leaders.map(|to| OutgoingFrame { to, frame: Frame::Yielded { session } }));
                awaits_answers |= self.yields.is_awaited(session);
            }
        }
        if awaits_answers {
            self.placement.all().for_each(|shard| self.expedite(shard, out));
        }
    }

    /// Asks the leader of `shard` not to defer the sync of the unanswered requests, if there are any.
    pub(super) fn expedite(&self, shard: ShardId, out: &mut Frames) {
        let requests = &self.streams[usize::from(shard.0)].requests;
        if requests.on_commits().next().is_some()
            && let Some(to) = requests.leader()
        {
            out.push(OutgoingFrame { to, frame: Frame::Expedite { shard } });
        }
    }
}

impl RequestContext {
    /// The connections that made this request, if it is a progress or detach request. A takeover of
    /// a connection's session waits until such requests are answered.
    pub(super) fn sessions(&self) -> &[FencingToken] {
        match self {
            RequestContext::Progress { session, .. } | RequestContext::Detach { session, .. } => {
                std::slice::from_ref(session)
            }
            RequestContext::ProgressBatch(sessions) => sessions,
            RequestContext::Silent
            | RequestContext::Report
            | RequestContext::Admin { .. }
            | RequestContext::Attach { .. }
            | RequestContext::Publish(_)
            | RequestContext::Refusal { .. }
            | RequestContext::Touch { .. }
            | RequestContext::Retained { .. }
            | RequestContext::CleanBatch(_)
            | RequestContext::Part { .. } => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BlockedTakeovers, FencingToken, NodeId};
    use crate::base::ids::{SessionEpoch, SessionId};

    #[test]
    fn audit_finds_a_wrong_counter_and_a_missed_confirmation() {
        let (session, mut yields) =
            (FencingToken { session_id: SessionId(1), epoch: SessionEpoch(1) }, BlockedTakeovers::default());
        assert!(yields.audit([session].into_iter(), |_| true).is_err());
        yields.ask(session, NodeId(2));
        assert_eq!(yields.audit(std::iter::empty(), |_| false), Ok(()));
        yields.take_changed();
        assert_eq!(yields.audit(std::iter::empty(), |_| true), Ok(()));
        assert!(yields.audit(std::iter::empty(), |_| false).is_err());
    }

    #[test]
    fn answer_rechecks_only_its_own_attachment() {
        let sessions =
            (1..=100).map(|number| FencingToken { session_id: SessionId(number), epoch: SessionEpoch(1) });
        let mut yields = BlockedTakeovers::default();
        for session in sessions.clone() {
            yields.on_request(&[session]);
            yields.on_request(&[session]);
            yields.ask(session, NodeId(2));
            assert_eq!((yields.take_changed(), yields.finish(session)), (vec![session], vec![]));
        }
        for session in sessions {
            yields.on_answer(&[session]);
            assert!(!yields.has_changed(), "one request is still unanswered");
            yields.on_answer(&[session]);
            assert_eq!((yields.take_changed(), yields.finish(session)), (vec![session], vec![NodeId(2)]));
        }
    }
}
