//! Applies administrative operations to the shard state.

use super::ShardState;
use crate::base::ids::Incarnation;
use crate::membership::settings::Settings;
use crate::shard::Owner;
use crate::shard::admin::{AdminOp, AdminVerdict};
use crate::shard::verdict::Effect;

impl ShardState {
    /// The settings of a standalone node. A cluster keeps its settings in the directory instead.
    pub(crate) fn settings(&self) -> &Settings {
        &self.admin.settings
    }

    pub(super) fn apply_admin(&mut self, op: &AdminOp, effects: &mut Vec<Effect>) -> AdminVerdict {
        match op {
            AdminOp::ChangeSettings(change) => AdminVerdict::Settings(self.admin.settings.apply(change)),
            AdminOp::DeleteSession(client_id) => {
                let session = self.sessions.find(client_id);
                self.delete_sessions(session.as_slice(), effects)
            }
            AdminOp::DeleteSessionsOf(user) => {
                let user = Owner::User(user.clone());
                let owned = self.sessions.owners().iter().filter(|(_, owner)| ***owner == user);
                let sessions: Vec<Incarnation> = owned.map(|(session, _)| *session).collect();
                self.delete_sessions(&sessions, effects)
            }
        }
    }

    fn delete_sessions(&mut self, sessions: &[Incarnation], effects: &mut Vec<Effect>) -> AdminVerdict {
        for session in sessions {
            self.lifecycle(effects).delete(*session);
        }
        AdminVerdict::Deleted(sessions.len() as u64)
    }
}
