//! A deterministic simulated disk with lost writes, torn writes, bit rot, limited capacity and I/O
//! errors.
//!
//! Every write goes to a page cache, as in an operating system. [`Disk::process_crash`] preserves
//! the cache. [`Disk::power_loss`] decides for each unsynced sector of 512 bytes, and for each
//! unsynced directory entry, whether it survived.
//!
//! Real drives can do worse. They may acknowledge a sync that they did not perform. They may also
//! destroy the synced bytes of a sector while they append to it. Neither is simulated, because no
//! log can survive these failures without replication.

mod calls;
mod directory;
mod error;
mod file;
mod loss;
mod sparse;
mod state;

use crate::rng::Rng;
pub use calls::PendingSync;
use directory::{Directory, FileId};
pub use error::{DiskError, DiskErrorKind};
pub use loss::DataLoss;
pub use state::DiskCounters;
pub(crate) use state::Operation;
use state::{Observer, State};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// A simulated disk. Clones are handles to the same disk: the simulator keeps one to inject faults, and the
/// code under test uses another.
#[derive(Clone, Debug)]
pub struct Disk {
    state: Rc<RefCell<State>>,
}

/// The statistics of one power loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PowerLoss {
    /// Unsynced sectors that had reached the medium.
    pub sectors_survived: u64,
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
        let state = State {
            names: Directory::default(),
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
        };
        Disk { state: Rc::new(RefCell::new(state)) }
    }

    /// Another disk with the same content, faults and randomness.
    #[must_use]
    pub fn copy(&self) -> Disk {
        Disk { state: Rc::new(RefCell::new(State { observer: None, ..self.state.borrow().clone() })) }
    }

    /// Simulates a power cycle. Each unsynced sector survives, is lost or is torn. Each unsynced
    /// directory change survives or is undone. Afterwards the disk accepts calls again.
    pub fn power_loss(&self, rng: &mut Rng) -> PowerLoss {
        let state = &mut *self.state.borrow_mut();
        state.losses = state.names.power_loss(rng);
        let mut loss = PowerLoss { names_undone: state.losses.len() as u64, ..PowerLoss::default() };
        state.drop_unreachable();
        for (id, file) in &mut state.files {
            let outcomes = file.power_loss(rng);
            loss.sectors_survived += outcomes.survived;
            loss.sectors_lost += outcomes.lost;
            loss.sectors_torn += outcomes.torn;
            let is_damaged = outcomes.lost + outcomes.torn > 0 || outcomes.len.0 != outcomes.len.1;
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
        self.state.borrow_mut().restart();
    }

    /// Arms a crash. `ops` more mutating calls succeed, and the next fails with
    /// [`DiskErrorKind::Crashed`]. If that call is a write, a prefix of its bytes is written. Every
    /// later call fails too, until [`Disk::power_loss`] or [`Disk::process_crash`].
    pub fn crash_after_ops(&self, ops: u64) {
        self.state.borrow_mut().crash_after = Some(ops);
    }

    /// Limits the total length of all files. A call that would exceed the limit fails with
    /// [`DiskErrorKind::Full`]. `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state.borrow_mut().capacity_bytes = bytes;
    }

    /// Sets whether every write fails.
    pub fn set_writes_fail(&self, fail: bool) {
        self.state.borrow_mut().writes_fail = fail;
    }

    /// Sets whether every sync of a file or of the directory fails. A failing sync of a file writes some
    /// sectors, leaves some dirty, and marks the others clean without writing them. The unwritten clean
    /// sectors stay readable until a power loss, but later syncs skip them.
    pub fn set_syncs_fail(&self, fail: bool) {
        self.state.borrow_mut().syncs_fail = fail;
    }

    /// Flips the bits of `mask` in one byte on the medium. Returns false if there is no such byte.
    pub fn rot(&self, name: &str, offset: u64, mask: u8) -> bool {
        let state = &mut *self.state.borrow_mut();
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
        let state = &mut *self.state.borrow_mut();
        state.names = Directory::default();
        state.files.clear();
    }

    /// Flips one bit of a written, synced byte, in a file whose name begins with `prefix`. An empty
    /// `prefix` allows any file. Returns the file and the position of the byte, or `None` if there
    /// is none.
    pub fn rot_random(&self, prefix: &str, rng: &mut Rng) -> Option<(String, u64)> {
        let state = &mut *self.state.borrow_mut();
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
        self.state.borrow().counters
    }

    /// The files that were synced since the last call.
    pub(crate) fn take_synced(&self) -> Vec<String> {
        self.state.borrow_mut().synced.replace(Vec::new()).unwrap_or_default()
    }

    /// Returns and clears the list of disk calls that an injected fault made fail. Recording starts with the
    /// first [`Disk::take_synced`].
    pub(crate) fn take_failures(&self) -> Vec<(Operation, String)> {
        std::mem::take(&mut self.state.borrow_mut().failures)
    }

    /// Takes the changes that the latest power loss undid.
    pub(crate) fn take_losses(&self) -> Vec<DataLoss> {
        std::mem::take(&mut self.state.borrow_mut().losses)
    }

    /// Registers `observer` to run before each mutating disk call. If `observer` returns true, the host
    /// crashes during that disk call.
    pub(crate) fn observe(&self, observer: impl Fn(Operation, &str) -> bool + 'static) {
        self.state.borrow_mut().observer = Some(Observer(Rc::new(observer)));
    }

    /// Crashes now: every call fails until [`Disk::power_loss`] or [`Disk::process_crash`].
    pub(crate) fn crash(&self) {
        self.state.borrow_mut().crashed = true;
    }

    /// Whether a power loss would change nothing.
    #[doc(hidden)]
    pub fn is_synced(&self) -> bool {
        let state = self.state.borrow();
        state.names.is_synced() && state.files.values().all(file::SimFile::is_synced)
    }

    /// The sum of all files' lengths.
    pub fn used_bytes(&self) -> u64 {
        self.state.borrow().used_bytes()
    }

    /// Whether a crash interrupted a call, and nothing has restarted the disk since.
    pub fn is_crashed(&self) -> bool {
        self.state.borrow().crashed
    }
}

#[cfg(test)]
mod tests;
