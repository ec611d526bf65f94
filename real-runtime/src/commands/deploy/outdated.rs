//! Refuses a cluster whose members cannot work with this version, before any host is changed.

use super::host::RemoteHost;
use quorate_common::error::Failure;
use quorate_common::escape::shell_word;
use serde_json::Value;
use std::path::Path;

/// A part of the error of `quorate archive` in `c8cb122c` below feature level 6. No command of that release
/// prints the level itself.
const LOW_LEVEL_ERROR: &str = "needs feature level 6";

/// Fails if a locked host has a release before `c8cb122c`, or if the cluster is below feature level 6.
pub(super) fn check(hosts: &mut [RemoteHost], folder: &Path) -> Result<(), Failure> {
    let Some(cause) = find_cause(hosts)? else { return Ok(()) };
    let program = shell_word(&hosts[0].facts.program);
    let folder = shell_word(&folder.display().to_string());
    Err(Failure::run(format!(
        "{cause}. No host was changed. Upgrade in one of two ways.
With a short outage: take a backup, and copy the new program to each host as ./quorate. Run each
of these commands on all hosts before the next one:
  sudo systemctl stop quorate
  sudo install ./quorate {program}
  sudo systemctl start quorate
Without an outage: upgrade to c8cb122c first, with these commands in the repository:
  git worktree add /tmp/c8cb122c c8cb122c
  cargo build --release --locked --manifest-path /tmp/c8cb122c/Cargo.toml
Then run these two here, the second with the new program:
  /tmp/c8cb122c/target/release/quorate upgrade {folder}
  quorate upgrade {folder}
See docs/guide/operations.md#from-a-release-before-c8cb122c"
    )))
}

fn find_cause(hosts: &mut [RemoteHost]) -> Result<Option<String>, Failure> {
    let outdated = hosts.iter().filter(|host| host.facts.is_outdated);
    let names = Vec::from_iter(outdated.map(RemoteHost::name)).join(", ");
    if !names.is_empty() {
        return Ok(Some(format!(
            "the release on {names} is older than c8cb122c, so this version refuses it"
        )));
    }
    for host in hosts.iter_mut().filter(|host| host.facts.running.is_some()) {
        // A federated node fails for another reason, and has no common level.
        if host.admin::<Value>(&["archive"])?.is_err_and(|why| why.contains(LOW_LEVEL_ERROR)) {
            let cause = "the cluster is below feature level 6, which c8cb122c reaches only with all members";
            return Ok(Some(cause.to_owned()));
        }
    }
    Ok(None)
}
