//! The version of the running program. Only its binary knows the commit, so that a commit recompiles no library.

use std::sync::OnceLock;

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
