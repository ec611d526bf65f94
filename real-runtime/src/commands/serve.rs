//! `quorate serve`. The crate `quorate-server` defines the arguments and runs the node.

use quorate_common::error::Failure;
use quorate_common::output::write_stderr;
use quorate_server::serve::{ServeArgs, run};
use std::path::Path;

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &ServeArgs) -> Result<(), Failure> {
    if options.config.is_none() && Path::new("quorate.toml").is_file() {
        write_stderr(
            "warning: ./quorate.toml is ignored, and the defaults apply; to use it, add --config quorate.toml\n",
        );
    }
    run(options)
}
