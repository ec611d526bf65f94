//! The typed view of the replicated settings: users, access rules, bans, revoked certificates and
//! run-time limits, and how they combine with a node's own files.
//!
//! The core replicates the settings as an opaque map. `docs/reference/wal-format.md` lists the keys.

pub(crate) mod bans;
pub(crate) mod limits;
pub(crate) mod revocations;
pub(crate) mod rules;
mod stored;
pub(crate) mod transfer;
pub(crate) mod users;

pub(crate) use stored::Entry;

use crate::auth::Passwords;
use crate::config::AclRule;
use std::sync::Arc;

/// The users and access rules in one node's files.
#[derive(Clone, Debug, Default)]
pub(crate) struct FileAccess {
    /// `None` if the node has no password file.
    pub(crate) passwords: Option<Arc<Passwords>>,
    pub(crate) acl: Arc<[AclRule]>,
}

impl FileAccess {
    /// The hash of `user` in the password file.
    pub(crate) fn hash_of(&self, user: &str) -> Option<&str> {
        self.passwords.as_ref()?.hash_of(user)
    }
}

#[cfg(test)]
mod tests;
