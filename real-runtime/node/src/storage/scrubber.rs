//! Paces the scrubbing of the log on the disk thread, and logs its findings.

use broker_core::wal::disk::Disk;
use broker_core::wal::{Scrub, Wal};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A step ends once it has read this much.
const STEP_BYTES: usize = 256 << 10;
/// The cost of a short read, such as that of a header.
const READ_BYTES_MIN: usize = 16 << 10;
/// The pause between two steps, which limits the reads to about 1 MiB a second.
const STEP_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest pause between two passes.
const PASS_INTERVAL_MIN: Duration = Duration::from_secs(30);
/// The pause after a pass is at least this multiple of the pass's duration.
const PAUSE_PER_PASS: u32 = 9;

/// The schedule and the findings of the scrub.
#[derive(Debug)]
pub(super) struct Scrubber {
    /// The data directory, if its files can be evicted from the page cache.
    dir: Option<PathBuf>,
    scrub: Scrub,
    /// The number of steps in the current pass.
    steps: u32,
    due_at: Instant,
}

impl Scrubber {
    /// Waits before the first pass, because recovery has just read the log.
    pub(super) fn new(dir: Option<PathBuf>) -> Self {
        Scrubber { dir, scrub: Scrub::default(), steps: 0, due_at: Instant::now() + PASS_INTERVAL_MIN }
    }

    pub(super) fn due_at(&self) -> Instant {
        self.due_at
    }

    /// Verifies the next part of the log, and returns all damaged files with their damage.
    pub(super) fn step<D: Disk>(&mut self, wal: &mut Wal<D>) -> &BTreeMap<String, String> {
        let (known, dir) = (self.scrub.damaged().clone(), self.dir.as_deref());
        let mut before_read = |name: &str| dir.into_iter().for_each(|dir| evict(&dir.join(name)));
        let (mut read, mut has_more) = (0, true);
        while has_more && read < STEP_BYTES {
            let bytes = wal.scrub(&mut self.scrub, &mut before_read);
            (read, has_more) = (read + bytes.unwrap_or(0).max(READ_BYTES_MIN), bytes.is_some());
        }
        self.steps = self.steps.saturating_add(1);
        let pause = match has_more {
            true => STEP_INTERVAL,
            false => {
                (STEP_INTERVAL * PAUSE_PER_PASS * std::mem::take(&mut self.steps)).max(PASS_INTERVAL_MIN)
            }
        };
        self.due_at = Instant::now() + pause;
        for (file, damage) in self.scrub.damaged().iter().filter(|(file, _)| !known.contains_key(*file)) {
            tracing::error!(
                name: "log_damaged", target: "storage",
                %file, %damage,
                "a file of the write-ahead log is damaged, so this node may not start again; keep it running, \
                 and see docs/guide/recovery.md"
            );
        }
        self.scrub.damaged()
    }
}

/// Drops the clean pages of a file from the page cache, which would hide damage on the medium.
#[cfg(target_os = "linux")]
fn evict(path: &Path) {
    use rustix::fs::{Advice, fadvise};
    // The read that follows reports a missing or unreadable file.
    if let Ok(file) = std::fs::File::open(path)
        && let Err(error) = fadvise(&file, 0, None, Advice::DontNeed)
    {
        tracing::debug!(
            name: "log_not_evicted", target: "storage",
            %error, "cannot evict a file from the page cache, so the scrub may read the cached copy"
        );
    }
}

#[cfg(not(target_os = "linux"))]
fn evict(_: &Path) {}
