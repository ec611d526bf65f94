//! Tries power losses within the operations of the WAL.
//!
//! A rollover, a snapshot and a recovery each make several disk calls in one step of the simulation, and
//! are safe only if these calls are in the right order. An injected crash seldom falls between two of them.
//! So the monitor copies the disk just before a sync, when the most changes are unsynced, cuts the power of
//! the copy, and recovers it.

use super::CheckResult;
use super::journal::WalJournal;
use crate::disk::SimDisk;
use crate::history::{StateInvariant, StateViolation};
use crate::scenario::NodeSpec;
use broker_core::ids::NodeId;
use broker_core::wal::disk::{Disk, DiskError};
use sans_io_sim::disk;
use sans_io_sim::rng::Rng;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The total size of the disks that one run copies.
const COPIED_BYTES_MAX: u64 = 4 << 20;
/// A power loss is tried at the first sync of a directory, or of a file, with a probability of one in this
/// many. The probability falls with each further sync.
const DIRECTORY_ONE_IN: u64 = 6;
const FILE_ONE_IN: u64 = 128;

/// The key by which syncs are counted for sampling: the last disk call before the sync, and the first two
/// letters of its file's name, which identify the file's type.
type SyncSite = (&'static str, [u8; 2]);

/// A disk that has lost power just before a sync.
#[derive(Debug)]
pub(super) struct CrashPoint {
    pub(super) node: NodeId,
    segment_bytes: u64,
    /// The last call before the sync, with its file.
    after: (&'static str, String),
    disk: disk::Disk,
}

impl CrashPoint {
    /// Checks the recovery of the disk against the `journal` of its node.
    pub(super) fn check(self, journal: &WalJournal) -> CheckResult {
        let CrashPoint { node, segment_bytes, after: (call, file), disk } = self;
        journal.check_disk(node, segment_bytes, disk).map_err(|problem| {
            let message = format!(
                "if node {node} lost power between a {call} and its sync, the recovery of its WAL {problem}; the \
                 file of the {call} is {file}"
            );
            StateViolation::new(StateInvariant::RecoveryComplete, message)
        })
    }
}

/// The disk copies with a simulated power loss that await a recovery check, and the state for sampling them.
/// The monitor shares this with the disks of all nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct CrashPoints(Rc<RefCell<SharedCrashState>>);

#[derive(Debug, Default)]
struct SharedCrashState {
    rng: Option<Rng>,
    occurrences: BTreeMap<SyncSite, u64>,
    copied_bytes: u64,
    unchecked: Vec<CrashPoint>,
}

impl CrashPoints {
    pub(super) fn watch(&self, seed: u64, spec: &NodeSpec, disk: disk::Disk) -> MonitoredDisk {
        self.0.borrow_mut().rng.get_or_insert_with(|| Rng::from_seed(seed).fork("crash points"));
        MonitoredDisk {
            disk: SimDisk::from(disk),
            node: spec.node,
            segment_bytes: spec.segment_bytes,
            points: self.clone(),
            last_change: None,
        }
    }

    /// Takes the next disk copy with a simulated power loss whose recovery is not checked yet.
    pub(super) fn next(&self) -> Option<CrashPoint> {
        self.0.borrow_mut().unchecked.pop()
    }
}

/// Wraps a simulated disk, and copies it before randomly chosen syncs to test recovery from a power loss. The
/// wrapper does not change the disk's behaviour.
#[derive(Debug)]
pub(crate) struct MonitoredDisk {
    disk: SimDisk,
    node: NodeId,
    segment_bytes: u64,
    points: CrashPoints,
    /// The last unsynced directory operation (creation, rename or removal), with the name of its file.
    last_change: Option<(&'static str, String)>,
}

impl MonitoredDisk {
    /// Randomly decides whether to test a power loss between the disk `call` and its sync. If so, queues a
    /// copy of the disk, with its power cut, for a recovery check.
    fn sample(&self, call: &'static str, file: &str, one_in: u64) {
        let SharedCrashState { rng: Some(rng), occurrences, copied_bytes, unchecked } =
            &mut *self.points.0.borrow_mut()
        else {
            return;
        };
        let site = (call, file.as_bytes().first_chunk().copied().unwrap_or_default());
        let occurrences = occurrences.entry(site).or_default();
        *occurrences += 1;
        if !rng.chance(1, one_in + *occurrences) || self.disk.is_crashed() {
            return;
        }
        let bytes = *copied_bytes + self.disk.used_bytes();
        if bytes <= COPIED_BYTES_MAX {
            *copied_bytes = bytes;
            let disk = self.disk.medium().copy();
            disk.power_loss(rng);
            let after = (call, file.to_owned());
            unchecked.push(CrashPoint { node: self.node, segment_bytes: self.segment_bytes, after, disk });
        }
    }
}

impl Disk for MonitoredDisk {
    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        self.disk.list()
    }

    fn create(&mut self, name: &str, len: u64) -> Result<(), DiskError> {
        self.last_change = Some(("creation", name.to_owned()));
        self.disk.create(name, len)
    }

    fn len(&mut self, name: &str) -> Result<u64, DiskError> {
        self.disk.len(name)
    }

    fn read_at(&mut self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        self.disk.read_at(name, offset, len)
    }

    fn write_at(&mut self, name: &str, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        self.disk.write_at(name, offset, data)
    }

    fn sync(&mut self, name: &str) -> Result<(), DiskError> {
        self.sample("write", name, FILE_ONE_IN);
        self.disk.sync(name)
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        self.last_change = Some(("rename", to.to_owned()));
        self.disk.rename(from, to)
    }

    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        self.last_change = Some(("removal", name.to_owned()));
        self.disk.remove(name)
    }

    fn sync_dir(&mut self) -> Result<(), DiskError> {
        if let Some((call, file)) = self.last_change.take() {
            self.sample(call, &file, DIRECTORY_ONE_IN);
        }
        self.disk.sync_dir()
    }

    fn free_bytes(&mut self) -> Option<u64> {
        self.disk.free_bytes()
    }
}
