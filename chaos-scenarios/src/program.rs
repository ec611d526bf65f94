//! The name of the running program, for the commands that its output suggests.

use std::path::PathBuf;
use std::sync::OnceLock;

static NAME: OnceLock<String> = OnceLock::new();

/// Takes the name from the command line. A program with extensions has scenarios that `chaos` lacks.
pub(crate) fn use_invoked_name() {
    let path = std::env::args_os().next().map(PathBuf::from);
    if let Some(name) = path.as_deref().and_then(|path| path.file_name()?.to_str()) {
        NAME.get_or_init(|| name.to_owned());
    }
}

pub(crate) fn name() -> &'static str {
    NAME.get().map_or("chaos", String::as_str)
}
