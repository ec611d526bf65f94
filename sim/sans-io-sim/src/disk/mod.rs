//! A deterministic simulated disk with lost writes, torn writes, bit rot, limited capacity and I/O
//! errors.
//!
//! Every write goes to a page cache, as in an operating system. [`Disk::process_crash`] preserves
//! the cache, and [`Disk::power_loss`] loses a part of it. [`File`] offers the I/O traits of the standard
//! library, and [`fs`](crate::fs) the interface of `std::fs`.
//!
//! The disk has one list of names, which may contain `/`. Only a name that ends with `/` is special: it
//! stands for a subdirectory, and its rename also moves the names that begin with it.
//!
//! # The crash model
//!
//! By default, a power loss has the outcomes below. Each is modelled on at least one of ext4, XFS and APFS.
//! [`CrashModel`] adds harsher outcomes.
//!
//! | unsynced change | outcome | basis |
//! |---|---|---|
//! | write | each sector of 512 bytes has its durable or its latest contents | overwrites are atomic per sector, but not per block \[1\] |
//! | append | the file ends after one of the writes, or at a multiple of 4 KiB within one | a prefix of the blocks is appended \[1\]; ext4 advances the size by pages \[2\] |
//! | append | lost sectors before the end read as zeros | seen on APFS \[3\] |
//! | [`truncate`](Disk::truncate) | survives or is undone as a whole, in order with the file's other length changes | XFS logs the size in one transaction \[4\] |
//! | creation, rename, removal | each is atomic, and the earliest ones survive | \[1\] names only ext2 and btrfs as reordering them |
//!
//! 1. Pillai et al., *All File Systems Are Not Created Equal*, OSDI 2014, section 2.2.
//! 2. Linux, `mpage_map_and_submit_extent` in `fs/ext4/inode.c`.
//! 3. Apple bug report 32926460, on Open Radar.
//! 4. Linux, `xfs_setattr_size` in `fs/xfs/xfs_iops.c`.
//!
//! A sync makes only its own file durable, and a name needs [`Disk::sync_dir`], which covers all names. In
//! [`fs`](crate::fs), the sync of a directory covers only its own entries: a new directory needs a sync of its
//! parent, and a rename a sync of the directory with the new name. File systems often persist more, but portable
//! programs cannot rely on that. A sync stands for `F_FULLFSYNC` on macOS.
//!
//! Three outcomes of real systems are not simulated. A sector that was written twice since its last sync may
//! keep the first write. A drive may acknowledge a sync that it did not perform. It may also destroy the
//! synced bytes of a sector while it appends to that sector.
//!
//! # Crashed processes
//!
//! In a [`World`](crate::world::World) or a [`Campaign`](crate::Campaign), the disk fails all calls while
//! the state of a killed, powered-off or panicked process is dropped. After a graceful shutdown or an exit
//! with an error, destructors can still write. A [`File`] that outlives its process cannot change the disk,
//! nor can a clone of the disk that an earlier process of a [`Machine`](crate::Machine) has leaked.

#![expect(clippy::disallowed_types, reason = "the threads of a storage engine share its disk")]

mod calls;
mod digest;
mod directory;
mod error;
mod file;
mod handle;
mod injection;
mod length;
mod locks;
mod loss;
mod model;
mod observer;
mod recording;
mod sparse;
mod state;
mod unsynced;

use crate::rng::Rng;
pub use calls::PendingSync;
pub(crate) use digest::{ReadSet, RecordedRead};
pub(crate) use directory::FileId;
use directory::SimDirectory;
pub use error::{DiskError, DiskErrorKind};
pub use handle::File;
pub(crate) use injection::IoFault;
pub(crate) use locks::{FileLock, LockMode};
pub use loss::DataLoss;
pub use model::CrashModel;
#[cfg(feature = "turmoil")]
pub(crate) use observer::ON_CRASH;
pub(crate) use observer::{DiskOperation, ObserverGuard};
pub(crate) use recording::DiskCall;
pub use state::DiskCounters;
use state::DiskState;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
pub(crate) use unsynced::{LostWrite, UnsyncedPart};

/// A simulated disk. Clones are handles to the same disk: the simulator keeps one to inject faults, and the
/// code under test uses another. Threads can share a disk.
#[derive(Clone, Debug)]
pub struct Disk {
    state: Arc<Mutex<DiskState>>,
    /// See [`Disk::revoke_clones`].
    generation: u64,
}

/// The statistics of one power loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PowerLoss {
    /// Unsynced sectors that had not reached the medium.
    pub sectors_lost: u64,
    /// Unsynced sectors of which only the first bytes had reached the medium.
    pub sectors_torn: u64,
    /// Unsynced creations, renames and removals that were undone.
    pub names_undone: u64,
}

impl Disk {
    /// An empty disk. `rng` decides where a crash cuts a write, and which sectors a failing sync
    /// persists.
    pub fn new(rng: Rng) -> Disk {
        let state = DiskState {
            names: SimDirectory::default(),
            files: BTreeMap::new(),
            file_next: 1,
            rng,
            capacity_bytes: None,
            writes_fail: false,
            syncs_fail: false,
            crash_after: None,
            crashed: false,
            just_cut: false,
            counters: DiskCounters::default(),
            synced: None,
            failures: Vec::new(),
            losses: Vec::new(),
            observer: None,
            model: CrashModel::default(),
            restarts: 0,
            generation: 0,
            open: BTreeMap::new(),
            orphans: BTreeSet::new(),
            recording: None,
            reads: None,
            used_names: None,
            calls_left: None,
            injection: Default::default(),
            locks: Default::default(),
            last_error: None,
        };
        Disk { state: Arc::new(Mutex::new(state)), generation: 0 }
    }

    /// Another disk with the same content, faults and randomness.
    #[must_use]
    pub fn copy(&self) -> Disk {
        let original = &mut *self.lock();
        // Reads of the copy are not recorded, so any byte may be read from now on.
        original.reads = None;
        original.used_names = None;
        let mut state = DiskState {
            observer: None,
            generation: 0,
            recording: None,
            calls_left: None,
            ..original.clone()
        };
        state.close_all();
        Disk { state: Arc::new(Mutex::new(state)), generation: 0 }
    }

    /// Selects the outcomes of later crashes. In a [`Machine`](crate::Machine), this overrides
    /// [`Campaign::crash_model`](crate::Campaign::crash_model) and `SIM_CRASH_MODEL`. A crash test must use
    /// [`CrashTest::crash_model`](crate::storage::CrashTest::crash_model) instead.
    pub fn set_crash_model(&self, model: CrashModel) {
        self.lock().model = model;
    }

    /// Simulates a power cycle, which loses a random part of the unsynced changes. Afterwards the disk
    /// accepts calls again.
    pub fn power_loss(&self, rng: &mut Rng) -> PowerLoss {
        let state = &mut *self.lock();
        let undone = state.names.draw(state.model, rng);
        state.losses = state.names.power_loss(state.model, &undone);
        let mut loss = PowerLoss { names_undone: state.losses.len() as u64, ..PowerLoss::default() };
        state.drop_unreachable();
        for (id, file) in &mut state.files {
            let (length, lost) = file.draw(state.model, rng);
            let outcomes = file.power_loss(length, &lost);
            loss.sectors_lost += outcomes.lost;
            loss.sectors_torn += outcomes.torn;
            let is_damaged = outcomes.lost + outcomes.torn > 0
                || outcomes.len.0 != outcomes.len.1
                || outcomes.is_truncation_undone;
            if is_damaged && let Some((name, _)) = state.names.list().find(|(_, named)| named == id) {
                state.losses.push(DataLoss::Write {
                    file: name.clone(),
                    sectors_lost: outcomes.lost,
                    sectors_torn: outcomes.torn,
                    len_before: outcomes.len.0 as u64,
                    len_after: outcomes.len.1 as u64,
                });
            }
        }
        state.restart();
        loss
    }

    /// Simulates a process crash that the operating system survives. All writes stay readable, and
    /// unsynced writes stay unsynced. Afterwards the disk accepts calls again.
    pub fn process_crash(&self) {
        self.lock().restart();
    }

    /// Arms a crash. `ops` more mutating calls succeed, and the next fails with
    /// [`DiskErrorKind::Crashed`]. If that call is a write, a prefix of its pages is written. Every
    /// later call fails too, until [`Disk::power_loss`] or [`Disk::process_crash`].
    pub fn crash_after_ops(&self, ops: u64) {
        self.lock().crash_after = Some(ops);
    }

    /// Limits the total length of all files. A call that would exceed the limit fails with
    /// [`DiskErrorKind::Full`]. `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.lock().capacity_bytes = bytes;
    }

    /// Sets whether every write fails.
    pub fn set_writes_fail(&self, fail: bool) {
        self.lock().writes_fail = fail;
    }

    /// Sets whether every sync of a file or of the directory fails. A failing sync of a file writes some
    /// sectors, leaves some dirty, and marks the others clean without writing them. The unwritten clean
    /// sectors stay readable until a power loss, but later syncs skip them.
    pub fn set_syncs_fail(&self, fail: bool) {
        self.lock().syncs_fail = fail;
    }

    /// Flips the bits of `mask` in one byte on the medium. Returns false if there is no such byte.
    pub fn rot(&self, name: &str, offset: u64, mask: u8) -> bool {
        let state = &mut *self.lock();
        let Some(file) = state.names.get(name).and_then(|id| state.files.get_mut(&id)) else { return false };
        match usize::try_from(offset) {
            Ok(offset) if offset < file.len() => {
                file.rot(offset, mask);
                true
            }
            _ => false,
        }
    }

    /// Removes all files, as if the disk had been replaced.
    pub fn wipe(&self) {
        let state = &mut *self.lock();
        state.names = SimDirectory::default();
        state.files.clear();
    }

    /// Flips one bit of a written, synced byte, in a file whose name begins with `prefix`. An empty
    /// `prefix` allows any file. Returns the file and the position of the byte, or `None` if there
    /// is none.
    pub fn rot_random(&self, prefix: &str, rng: &mut Rng) -> Option<(String, u64)> {
        let state = &mut *self.lock();
        let candidates: Vec<(String, FileId)> = state
            .names
            .list()
            .filter(|(name, _)| name.starts_with(prefix))
            .map(|(name, id)| (name.clone(), id))
            .collect();
        if candidates.is_empty() {
            return None;
        }
        let (name, id) = rng.pick(&candidates).clone();
        let file = state.files.get_mut(&id)?;
        let offset = file.random_written(rng)?;
        file.rot(offset, 1 << rng.below(8));
        Some((name, offset as u64))
    }

    /// The counters of disk calls.
    pub fn counters(&self) -> DiskCounters {
        self.lock().counters
    }

    /// The files that were synced since the last call.
    pub(crate) fn take_synced(&self) -> Vec<String> {
        self.lock().synced.replace(Vec::new()).unwrap_or_default()
    }

    /// Returns and clears the list of disk calls that an injected fault made fail. Recording starts with the
    /// first [`Disk::take_synced`].
    pub(crate) fn take_failures(&self) -> Vec<(DiskOperation, String)> {
        std::mem::take(&mut self.lock().failures)
    }

    /// Takes the changes that the latest power loss undid.
    pub(crate) fn take_losses(&self) -> Vec<DataLoss> {
        std::mem::take(&mut self.lock().losses)
    }

    /// Runs `callback` before each mutating disk call of this thread, until the result is dropped. If
    /// `callback` returns true, the host crashes during that disk call.
    pub(crate) fn observe(&self, callback: impl Fn(DiskOperation, &str) -> bool + 'static) -> ObserverGuard {
        let observer = ObserverGuard::new(Box::new(callback));
        self.lock().observer = Some(observer.id);
        observer
    }

    /// Makes mutating calls fail through all existing handles but this one.
    pub(crate) fn revoke_clones(&mut self) {
        self.generation += 1;
        self.lock().generation = self.generation;
    }

    /// Remembers the code and the path of an error of [`fs`](crate::fs).
    pub(crate) fn set_last_error(&self, code: i32, path: String) {
        self.lock().last_error = Some((code, path));
    }

    pub(crate) fn last_error(&self) -> Option<(i32, String)> {
        self.lock().last_error.clone()
    }

    /// Crashes now: every call fails until [`Disk::power_loss`] or [`Disk::process_crash`].
    pub(crate) fn crash(&self) {
        self.lock().crashed = true;
    }

    /// Whether a power loss would change nothing.
    pub fn is_synced(&self) -> bool {
        let state = self.lock();
        state.names.is_synced() && state.files.values().all(file::SimFile::is_synced)
    }

    /// The sum of all files' lengths.
    pub fn used_bytes(&self) -> u64 {
        self.lock().used_bytes()
    }

    /// Whether a crash interrupted a call, and nothing has restarted the disk since.
    pub fn is_crashed(&self) -> bool {
        self.lock().crashed
    }

    fn lock(&self) -> MutexGuard<'_, DiskState> {
        // A panic of the code under test must not hide the disk from the simulator.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
