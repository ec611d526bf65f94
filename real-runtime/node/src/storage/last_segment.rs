//! The empty file `last-segment-<number>`, which names the newest segment of the log.
//!
//! A log without its newest segment looks like an intact, shorter log, so recovery cannot notice the loss.
//! The marker is created after its segment is durable, and is only a lower bound. It therefore needs no sync,
//! and stays valid while an older program uses the directory.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

const PREFIX: &str = "last-segment-";
const SEGMENT_PREFIX: &str = "wal-";

/// Checks that the file `names` of a data directory include the marked segment, or a later one.
///
/// # Errors
/// A sentence that names the missing segment.
pub fn verify(names: &[String]) -> Result<(), String> {
    let highest = |prefix| names.iter().filter_map(|name| number(name, prefix)).max();
    match highest(PREFIX).filter(|marked| Some(*marked) > highest(SEGMENT_PREFIX)) {
        None => Ok(()),
        Some(marked) => Err(format!(
            "{SEGMENT_PREFIX}{marked:016x}, the newest file of the log, is missing; nothing was changed; put \
             it back, restore a backup into an empty directory, or delete {PREFIX}{marked:016x} to start \
             without the messages and sessions in that file"
        )),
    }
}

/// Marks the durable `segment` as the newest in `dir`. A failure only weakens [`verify`], so it is logged.
pub(super) fn mark(dir: &Path, segment: u64) {
    if let Err(error) = replace_marker(dir, segment) {
        tracing::warn!(
            name: "segment_not_marked", target: "storage",
            %error, "cannot mark the newest file of the log, so a start would not notice its loss; check the \
             disk"
        );
    }
}

fn replace_marker(dir: &Path, segment: u64) -> io::Result<()> {
    let path = |segment: u64| dir.join(format!("{PREFIX}{segment:016x}"));
    // A rollover needs no listing of the directory, which may hold many files of queued messages.
    match fs::rename(path(segment - 1), path(segment)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        result => return result,
    }
    OpenOptions::new().append(true).create(true).mode(0o600).open(path(segment))?;
    for entry in fs::read_dir(dir)? {
        let marked = number(&entry?.file_name().to_string_lossy(), PREFIX);
        marked.filter(|marked| *marked != segment).map(path).into_iter().try_for_each(fs::remove_file)?;
    }
    Ok(())
}

fn number(name: &str, prefix: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_prefix(prefix)?, 16).ok()
}
