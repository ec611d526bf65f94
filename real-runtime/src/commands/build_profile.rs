//! Tells the user when a command that deploys or measures runs in the everyday build.

use quorate_common::output::write_stderr;

/// Writes a note to standard error, unless this program is a release build.
pub fn note_unless_release() {
    if cfg!(debug_assertions) {
        write_stderr(
            "note: this is not a release build, so it needs more CPU time. For deployment and \
             benchmarks, run `cargo build --release`, and use the programs in target/release\n",
        );
    }
}
