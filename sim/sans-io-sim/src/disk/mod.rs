//! A disk that forgets unsynced data, tears writes, rots, fills up and fails. All of this is
//! deterministic.
//!
//! Every write lands in a cache, as in an operating system. [`Disk::process_crash`] leaves the
//! cache as it is. [`Disk::power_loss`] decides for each unsynced sector of 512 bytes, and for
//! each unsynced name, whether it survived.
//!
//! Real drives can do worse. They may acknowledge a sync that they did not carry out. They may also
//! destroy the synced bytes of a sector while they write new ones behind them. This is not
//! simulated, because no log can survive it alone.

mod calls;
mod error;
mod file;
mod loss;
mod names;
mod state;

use crate::rng::Rng;
pub use calls::PendingSync;
pub use error::{DiskError, DiskErrorKind};
pub use loss::DataLoss;
use names::{FileId, Names};
pub use state::DiskCounters;
pub(crate) use state::Operation;
use state::{Observer, State};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// A simulated disk. Clones are handles to the same disk: the world keeps one to inject faults
/// while a log owns another.
#[derive(Clone, Debug)]
pub struct Disk {
    state: Rc<RefCell<State>>,
}

/// What a power loss did.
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
    /// An empty disk. `rng` decides where a crash cuts a write, and what a failing sync leaves.
    pub fn new(rng: Rng) -> Disk {
        let state = State {
            names: Names::default(),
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

    /// The power goes and comes back. Each unsynced sector survives, is lost or is torn. Each
    /// unsynced name survives or is undone. Then the disk answers again.
    pub fn power_loss(&self, rng: &mut Rng) -> PowerLoss {
        let state = &mut *self.state.borrow_mut();
        state.losses = state.names.power_loss(rng);
        let mut loss = PowerLoss { names_undone: state.losses.len() as u64, ..PowerLoss::default() };
        state.drop_unreachable();
        for (id, file) in &mut state.files {
            let fate = file.power_loss(rng);
            loss.sectors_survived += fate.survived;
            loss.sectors_lost += fate.lost;
            loss.sectors_torn += fate.torn;
            let is_damaged = fate.lost + fate.torn > 0 || fate.len.0 != fate.len.1;
            if is_damaged && let Some((name, _)) = state.names.list().find(|(_, named)| named == id) {
                state.losses.push(DataLoss::Write {
                    file: name.clone(),
                    sectors_lost: fate.lost,
                    sectors_torn: fate.torn,
                    len_before: fate.len.0 as u64,
                    len_after: fate.len.1 as u64,
                });
            }
        }
        state.restart();
        loss
    }

    /// The process is killed, but the operating system lives on. All writes stay readable, and stay
    /// unsynced. Then the disk answers again.
    pub fn process_crash(&self) {
        self.state.borrow_mut().restart();
    }

    /// Sets a crash. `ops` more calls that change something succeed, and the next one fails with
    /// [`DiskErrorKind::Crashed`]. If that call is a write, it leaves a part of its bytes. Every
    /// later call fails too, until [`Disk::power_loss`] or [`Disk::process_crash`].
    pub fn crash_after_ops(&self, ops: u64) {
        self.state.borrow_mut().crash_after = Some(ops);
    }

    /// Limits the total length of all files. A call that would exceed the limit fails with
    /// [`DiskErrorKind::Full`]. `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state.borrow_mut().capacity_bytes = bytes;
    }

    /// Makes every write fail, or work again.
    pub fn set_writes_fail(&self, fail: bool) {
        self.state.borrow_mut().writes_fail = fail;
    }

    /// Makes every sync of a file or of the folder fail, or work again. A failing sync of a file
    /// writes some of its sectors, leaves some dirty, and forgets some. A forgotten sector stays
    /// readable until the power goes, but later syncs do not write it.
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
        state.names = Names::default();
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

    /// How often each call was made.
    pub fn counters(&self) -> DiskCounters {
        self.state.borrow().counters
    }

    /// The files that were synced since the last call.
    pub(crate) fn take_synced(&self) -> Vec<String> {
        self.state.borrow_mut().synced.replace(Vec::new()).unwrap_or_default()
    }

    /// Takes the calls that a fault has made fail. They are recorded from the first [`Disk::take_synced`] on.
    pub(crate) fn take_failures(&self) -> Vec<(Operation, String)> {
        std::mem::take(&mut self.state.borrow_mut().failures)
    }

    /// Takes the changes that the latest power loss undid.
    pub(crate) fn take_losses(&self) -> Vec<DataLoss> {
        std::mem::take(&mut self.state.borrow_mut().losses)
    }

    /// Calls `observer` before each call that changes something. If it returns true, the host crashes in
    /// that call.
    pub(crate) fn observe(&self, observer: impl Fn(Operation, &str) -> bool + 'static) {
        self.state.borrow_mut().observer = Some(Observer(Rc::new(observer)));
    }

    /// Crashes now: every call fails until [`Disk::power_loss`] or [`Disk::process_crash`].
    pub(crate) fn crash(&self) {
        self.state.borrow_mut().crashed = true;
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
