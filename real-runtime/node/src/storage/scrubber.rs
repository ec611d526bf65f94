//! Paces the scrubbing of the log on the disk thread, logs its findings, and starts their repair.
//!
//! Between the steps, the directory is compared with its [`FileInventory`]. A difference starts a new pass at
//! once.

use super::IDENTITY_FILE;
use super::data_dir_identity::IdentityFileBackup;
use super::inventory::{FileInventory, SPARE_PREFIX};
use broker_core::wal::disk::{Disk, DiskErrorKind};
use broker_core::wal::{SLICE_BYTES, ScrubState, Wal, WalError};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The pause between two comparisons of the directory with its inventory.
const INVENTORY_INTERVAL: Duration = Duration::from_secs(1);
/// The cost of a short read, such as that of a header.
const READ_BYTES_MIN: usize = 16 << 10;
/// The pause between two steps of one slice, which limits the reads to about 1 MiB a second.
const STEP_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest pause between two passes.
const PASS_INTERVAL_MIN: Duration = Duration::from_secs(30);
/// The pause after a pass is at least this multiple of the pass's duration.
const PAUSE_PER_PASS: u32 = 9;
/// The pause before the pass that verifies a rewrite. The alert rules run at least once in this time.
const VERIFICATION_DELAY: Duration = Duration::from_secs(10);

/// The schedule and the findings of the scrub.
#[derive(Debug)]
pub(super) struct WalScrubber {
    /// `None` unless the log is in a real directory.
    inventory: Option<Arc<FileInventory>>,
    /// The files that differed from the inventory at `compared_at`.
    mismatches: BTreeMap<String, String>,
    compared_at: Instant,
    identity: Option<IdentityFileBackup>,
    scrub: ScrubState,
    /// The latest damage by file name. It is reported until a whole pass has found the log intact.
    findings: BTreeMap<String, String>,
    is_pass_clean: bool,
    /// The number of steps in the current pass.
    steps: u32,
    due_at: Instant,
}

impl WalScrubber {
    /// Waits before the first pass, because recovery has just read the log.
    pub(super) fn new(inventory: Option<Arc<FileInventory>>) -> Self {
        WalScrubber {
            identity: inventory.as_deref().map(FileInventory::dir).and_then(IdentityFileBackup::read),
            inventory,
            mismatches: BTreeMap::new(),
            compared_at: Instant::now(),
            scrub: ScrubState::default(),
            findings: BTreeMap::new(),
            is_pass_clean: true,
            steps: 0,
            due_at: Instant::now() + PASS_INTERVAL_MIN,
        }
    }

    pub(super) fn due_at(&self) -> Instant {
        self.due_at.min(self.compared_at + INVENTORY_INTERVAL)
    }

    pub(super) fn findings(&self) -> &BTreeMap<String, String> {
        &self.findings
    }

    /// Checks the inventory, and verifies the next part of the log if that is due. Returns true if it has
    /// begun a rewrite, which needs a snapshot.
    pub(super) fn step<D: Disk>(&mut self, wal: &mut Wal<D>) -> Result<bool, WalError> {
        let mut must_rewrite = self.compare_inventory();
        if must_rewrite {
            (self.scrub, self.steps) = (ScrubState::default(), 0);
        } else if Instant::now() < self.due_at {
            return Ok(false);
        }
        let (known, dir) = (self.scrub.damaged().clone(), self.inventory.as_deref().map(FileInventory::dir));
        let mut before_read = |name: &str| dir.into_iter().for_each(|dir| evict(&dir.join(name)));
        let (mut read, mut has_more) = (0, true);
        while has_more && read < SLICE_BYTES {
            let bytes = wal.scrub(&mut self.scrub, &mut before_read);
            (read, has_more) = (read + bytes.unwrap_or(0).max(READ_BYTES_MIN), bytes.is_some());
        }
        self.steps = self.steps.saturating_add(1);
        let mut damaged = self.scrub.damaged().clone();
        damaged.extend(self.mismatches.clone());
        // Each pass retries a rewrite that has not removed the damage.
        must_rewrite |= !has_more && !damaged.is_empty();
        for (file, damage) in self.scrub.damaged().iter().filter(|(file, _)| !known.contains_key(*file)) {
            must_rewrite = true;
            if !self.mismatches.contains_key(file) {
                log_damage(file, damage);
            }
        }
        if !damaged.is_empty() {
            (self.findings, self.is_pass_clean) = (damaged, false);
        }
        // Without its directory, a rewrite would stop the node, which may hold the only copy of its state.
        must_rewrite = must_rewrite && wal.disk_mut().list().is_ok();
        if must_rewrite {
            self.remove_damaged_spares(wal.disk_mut())?;
            wal.begin_rewrite(&self.scrub)?;
        }
        // Hurry while a file is missing or truncated. The active segment is replaced only when the pass reaches it.
        let interval = if self.mismatches.is_empty() { STEP_INTERVAL } else { Duration::ZERO };
        self.due_at = Instant::now() + if has_more { interval } else { self.finish_pass() };
        Ok(must_rewrite)
    }

    /// Updates the mismatches, and returns true if one of them is new.
    fn compare_inventory(&mut self) -> bool {
        let found = self.inventory.as_deref().map(FileInventory::damaged_files).unwrap_or_default();
        let mut has_new = false;
        for (file, damage) in found.iter().filter(|(file, _)| !self.mismatches.contains_key(*file)) {
            has_new = true;
            log_damage(file, damage);
        }
        (self.mismatches, self.compared_at) = (found, Instant::now());
        has_new
    }

    /// Deletes truncated spares, because a rewrite replaces only missing ones.
    fn remove_damaged_spares(&self, disk: &mut impl Disk) -> Result<(), WalError> {
        for name in self.mismatches.keys().filter(|name| name.starts_with(SPARE_PREFIX)) {
            if let Err(error) = disk.remove(name)
                && error.kind != DiskErrorKind::NotFound
            {
                return Err(error.into());
            }
        }
        Ok(())
    }

    /// Returns the pause before the next pass.
    fn finish_pass(&mut self) -> Duration {
        if let Some((file, damage)) = self.identity.as_ref().and_then(IdentityFileBackup::restore_if_damaged)
        {
            self.findings.insert(file.to_owned(), damage);
            self.is_pass_clean = false;
        }
        // The same identity can have another length, as when an earlier version had written the file.
        if let Some(inventory) = &self.inventory
            && let Ok(file) = inventory.dir().join(IDENTITY_FILE).metadata()
        {
            inventory.insert(IDENTITY_FILE, file.len());
        }
        let steps = std::mem::take(&mut self.steps);
        if !std::mem::replace(&mut self.is_pass_clean, true) {
            return VERIFICATION_DELAY;
        }
        if !std::mem::take(&mut self.findings).is_empty() {
            tracing::info!(name: "log_repaired", target: "storage", "the write-ahead log is intact again");
        }
        (STEP_INTERVAL * PAUSE_PER_PASS * steps).max(PASS_INTERVAL_MIN)
    }
}

fn log_damage(file: &str, damage: &str) {
    tracing::error!(
        name: "log_damaged", target: "storage",
        %file, %damage,
        "a file of the write-ahead log is damaged, so this node rewrites the log from its state; \
         keep it running, and see docs/guide/recovery.md"
    );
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
