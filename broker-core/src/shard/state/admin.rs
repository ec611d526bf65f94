//! Applies administrative operations to the shard state.

use super::ShardState;
use crate::base::ids::SessionId;
use crate::membership::settings::Settings;
use crate::shard::SessionOwner;
use crate::shard::admin::record::Qos2Exchanges;
use crate::shard::admin::{AdminOp, AdminOpResult, BarrierId};
use crate::shard::apply_result::SideEffect;
use crate::shard::request_id::RequestSender;
use std::rc::Rc;

impl ShardState {
    /// The settings of a standalone node. A cluster keeps its settings in the metadata instead.
    pub(crate) fn settings(&self) -> &Settings {
        &self.admin.settings
    }

    /// The open QoS 2 exchanges of a restored session.
    pub(crate) fn restored_exchanges(&self, session: SessionId) -> Option<&Qos2Exchanges> {
        self.admin.exchanges.get(&session).map(|exchanges| &**exchanges)
    }

    /// Whether this state includes the entry of `barrier`.
    pub(crate) fn has_applied(&self, barrier: BarrierId) -> bool {
        barrier
            .0
            .is_none_or(|(gateway, sequence)| self.last_sequence(RequestSender::Gateway(gateway)) >= sequence)
    }

    pub(super) fn apply_admin(
        &mut self,
        producer: Option<RequestSender>,
        op: &AdminOp,
        effects: &mut Vec<SideEffect>,
    ) -> AdminOpResult {
        match op {
            AdminOp::ChangeSettings(change) => {
                AdminOpResult::Settings(self.admin.settings.apply_at(self.context.level, change))
            }
            AdminOp::Barrier => {
                // The request's own sequence number is recorded after it has been executed.
                let request = |gateway| (gateway, self.last_sequence(RequestSender::Gateway(gateway)) + 1);
                AdminOpResult::Barrier(BarrierId(producer.and_then(RequestSender::gateway).map(request)))
            }
            AdminOp::Restore(op) => AdminOpResult::Restore(self.apply_restore(op, effects)),
            AdminOp::ForgetExchanges { session, releases_too } => {
                let exchanges = self.admin.exchanges.remove(session).filter(|_| !releases_too);
                if let Some(exchanges) = exchanges.filter(|exchanges| !exchanges.releases.is_empty()) {
                    let rest =
                        Qos2Exchanges { releases: exchanges.releases.clone(), ..Qos2Exchanges::default() };
                    self.admin.exchanges.insert(*session, Rc::new(rest));
                }
                AdminOpResult::Applied
            }
            AdminOp::VerifyEpoch { session, .. } if !self.admit(*session) => AdminOpResult::Fenced,
            AdminOp::VerifyEpoch { session, release_inbound } => {
                if *release_inbound
                    && let Some(session_state) = self.topics.session_states.get_mut(session.session_id)
                {
                    session_state.inbound.clear();
                }
                let held = self
                    .topics
                    .session_states
                    .get(session.session_id)
                    .into_iter()
                    .flat_map(|one| &one.inbound);
                AdminOpResult::Verified(held.copied().collect())
            }
            AdminOp::MarkArchive { session, token } => match self.topics.mark(*session, *token, effects) {
                true => AdminOpResult::Applied,
                false => AdminOpResult::Fenced,
            },
            AdminOp::DeleteSession(client_id) => {
                let session = self.sessions.find(client_id);
                self.delete_sessions(session.as_slice(), effects)
            }
            AdminOp::DeleteOwnedSession { client_id, user } => {
                let user = SessionOwner::User(user.clone());
                let session =
                    self.sessions.find(client_id).filter(|it| self.sessions.owner(*it) == Some(&user));
                self.delete_sessions(session.as_slice(), effects)
            }
            AdminOp::DeleteSessionsOf(user) => {
                let user = SessionOwner::User(user.clone());
                let owned = self.sessions.owners().iter().filter(|(_, owner)| ***owner == user);
                let sessions: Vec<SessionId> = owned.map(|(session, _)| *session).collect();
                self.delete_sessions(&sessions, effects)
            }
        }
    }

    fn delete_sessions(&mut self, sessions: &[SessionId], effects: &mut Vec<SideEffect>) -> AdminOpResult {
        for session in sessions {
            self.lifecycle(effects).delete(*session);
        }
        AdminOpResult::Deleted(sessions.len() as u64)
    }
}
