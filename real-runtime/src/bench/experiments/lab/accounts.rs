//! The users of the lab: a random password for each client, and the access rules.

use super::roster::Client;
use crate::experiments::{failed, new_password};
use futures_util::future::join_all;
use quorate_common::error::Failure;
use std::collections::BTreeMap;
use tokio::task::spawn_blocking;

/// A device may publish to its own topics, and subscribe to the weather station. The bridge and the mirror
/// may publish to all. The other users may only subscribe.
pub(super) const RULES: &str = r#"
[[acl]]
user = "device-*"
access = "allow"
action = "publish"
filter = "lab/+/%u/#"

[[acl]]
user = "device-*"
access = "allow"
action = "subscribe"
filter = "lab/+/device-12/reading"

[[acl]]
user = "device-*"
access = "deny"
action = "all"
filter = "lab/#"

[[acl]]
anonymous = false
access = "allow"
action = "subscribe"
filter = "lab/#"

[[acl]]
user = "*watcher"
access = "allow"
action = "subscribe"
filter = "$SYS/#"

[[acl]]
user = "bridge"
access = "allow"
action = "publish"
filter = "$bridge"

[[acl]]
user = "bridge"
access = "allow"
action = "publish"
filter = "lab/#"

[[acl]]
user = "mirror"
access = "allow"
action = "publish"
filter = "lab/#"
"#;

/// The number of users between two progress lines.
pub(super) const PROGRESS_STEP: usize = 500;

pub(super) struct UserAccounts {
    pub(super) passwords: BTreeMap<Client, String>,
    /// The text of the password file.
    pub(super) file: String,
}

impl UserAccounts {
    /// Hashes a password for each of `clients` as `quorate passwd` does, but on all cores.
    pub(super) async fn create(clients: &[Client]) -> Result<Self, Failure> {
        let mut accounts = UserAccounts { passwords: BTreeMap::new(), file: String::new() };
        for batch in clients.chunks(std::thread::available_parallelism().map_or(1, usize::from)) {
            let hashed = join_all(batch.iter().map(|_| spawn_blocking(new_password))).await;
            for (client, result) in batch.iter().zip(hashed) {
                let (password, hash) = result.map_err(|error| failed("hash a password", error))??;
                accounts.file += &format!("{client}:{hash}\n");
                accounts.passwords.insert(*client, password);
                if accounts.passwords.len().is_multiple_of(PROGRESS_STEP) {
                    eprintln!("  {} of {}", accounts.passwords.len(), clients.len());
                }
            }
        }
        Ok(accounts)
    }
}
