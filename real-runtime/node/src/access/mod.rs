//! The typed view of the replicated settings: users, access rules, bans, revoked certificates,
//! run-time limits, bridges, alert destinations and silence rules, and how they combine with a node's files.
//!
//! The core replicates the settings as an opaque map. `docs/reference/backup-format.md` lists the keys.

pub mod archive;
pub mod bans;
pub mod definitions;
pub mod limits;
pub mod monitoring;
pub mod qos0_upgrades;
pub mod revocations;
pub mod rules;
mod stored;
pub mod transfer;
pub mod users;

pub use stored::SettingUpdate;

use crate::auth::Passwords;
use quorate_common::config::AclRule;
use sha2::{Digest as _, Sha256};
use std::sync::Arc;

/// The users and access rules in one node's files.
#[derive(Clone, Debug, Default)]
pub struct FileUsersAndRules {
    /// `None` if the node has no password file.
    pub passwords: Option<Arc<Passwords>>,
    pub acl: Arc<[AclRule]>,
}

impl FileUsersAndRules {
    /// The digests of the users and of the rules. Comments and the order of users do not count.
    pub(crate) fn digests(&self) -> [Vec<u8>; 2] {
        let users = self.passwords.as_ref().map(|file| file.entries().collect::<Vec<_>>());
        [serde_json::to_vec(&users), serde_json::to_vec(&*self.acl)]
            .map(|json| Sha256::digest(json.expect("users and rules are representable as JSON")).to_vec())
    }

    /// The hash of `user` in the password file.
    pub fn hash_of(&self, user: &str) -> Option<&str> {
        self.passwords.as_ref()?.hash_of(user)
    }
}

#[cfg(test)]
mod tests;
