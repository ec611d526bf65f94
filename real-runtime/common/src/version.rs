//! The version of the running program. Only its binary knows the commit, so that a commit recompiles no library.

use std::sync::OnceLock;

/// Why a node of this version cannot join a cluster, with both ways to upgrade that cluster.
pub const OUTDATED_CLUSTER: &str = "the cluster is below feature level 6, so this version cannot join it. First \
    stop all members, install this version on each, and start them; or upgrade them one by one to release \
    c8cb122c (docs/guide/operations.md#from-a-release-before-c8cb122c)";

static TEXT: OnceLock<&'static str> = OnceLock::new();

/// Records the text of `--version`, such as `0.1.1 (8570a3e1)`. Later calls have no effect.
pub fn set(text: &'static str) {
    TEXT.get_or_init(|| text);
}

/// The text of `--version`.
pub fn text() -> &'static str {
    TEXT.get().copied().unwrap_or(env!("CARGO_PKG_VERSION"))
}

/// The Git commit, unless the program was built without one.
pub fn commit() -> Option<&'static str> {
    text().split_once('(')?.1.strip_suffix(')')
}
