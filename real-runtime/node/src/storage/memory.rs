//! An in-memory disk for tests.

use broker_core::wal::disk::{Disk, DiskError, DiskErrorKind};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

/// A timeout so long that only a failing test reaches it.
const LONG: Duration = Duration::from_secs(10);

/// An in-memory disk that counts syncs, and can block or fail them.
#[derive(Clone, Default)]
pub(crate) struct MockDisk {
    files: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
    pub(super) syncs: Arc<AtomicUsize>,
    pub(super) broken: Arc<AtomicBool>,
    /// When set, creating a file fails as if the disk were full.
    pub(super) full: Arc<AtomicBool>,
    pub(super) sync_gate: Arc<SyncGate>,
}

/// Lets a test block the mock disk's syncs and release them later.
#[derive(Default)]
pub(crate) struct SyncGate {
    /// Whether syncs must wait, and whether one is waiting.
    state: Mutex<(bool, bool)>,
    changed: Condvar,
}

impl SyncGate {
    fn pass(&self) {
        let mut state = self.state.lock().expect("the lock is not poisoned");
        while state.0 {
            state.1 = true;
            self.changed.notify_all();
            state = self.changed.wait(state).expect("the lock is not poisoned");
        }
        state.1 = false;
    }

    pub(super) fn set(&self, is_blocked: bool) {
        self.state.lock().expect("the lock is not poisoned").0 = is_blocked;
        self.changed.notify_all();
    }

    pub(super) fn wait_for_blocked_sync(&self) {
        let state = self.state.lock().expect("the lock is not poisoned");
        let (state, _) = self
            .changed
            .wait_timeout_while(state, LONG, |(_, waiting)| !*waiting)
            .expect("the lock is not poisoned");
        assert!(state.1, "no sync was requested");
    }
}

impl MockDisk {
    fn error(name: &str) -> DiskError {
        let reason = "injected fault".to_owned();
        DiskError { call: "sync", file: name.to_owned(), kind: DiskErrorKind::Other, reason }
    }
}

impl Disk for MockDisk {
    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        Ok(self.files.lock().expect("the lock is not poisoned").keys().cloned().collect())
    }

    fn create(&mut self, name: &str, len: u64) -> Result<(), DiskError> {
        if self.full.load(Ordering::SeqCst) {
            let (file, reason) = (name.to_owned(), "injected fault".to_owned());
            return Err(DiskError { call: "create", file, kind: DiskErrorKind::Full, reason });
        }
        let zeros = vec![0; usize::try_from(len).expect("the value fits in usize")];
        self.files.lock().expect("the lock is not poisoned").insert(name.to_owned(), zeros);
        Ok(())
    }

    fn len(&mut self, name: &str) -> Result<u64, DiskError> {
        Ok(self.files.lock().expect("the lock is not poisoned")[name].len() as u64)
    }

    fn read_at(&mut self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        let files = self.files.lock().expect("the lock is not poisoned");
        let from = usize::try_from(offset).expect("the value fits in usize").min(files[name].len());
        let upto = (from + len).min(files[name].len());
        Ok(files[name][from..upto].to_vec())
    }

    fn write_at(&mut self, name: &str, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        let mut files = self.files.lock().expect("the lock is not poisoned");
        let file = files.get_mut(name).expect("the file exists");
        let from = usize::try_from(offset).expect("the value fits in usize");
        file.resize(file.len().max(from + data.len()), 0);
        file[from..from + data.len()].copy_from_slice(data);
        Ok(())
    }

    fn sync(&mut self, name: &str) -> Result<(), DiskError> {
        self.sync_gate.pass();
        self.syncs.fetch_add(1, Ordering::SeqCst);
        if self.broken.load(Ordering::SeqCst) { Err(MockDisk::error(name)) } else { Ok(()) }
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        let mut files = self.files.lock().expect("the lock is not poisoned");
        let file = files.remove(from).expect("the file exists");
        files.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        self.files.lock().expect("the lock is not poisoned").remove(name);
        Ok(())
    }

    fn sync_dir(&mut self) -> Result<(), DiskError> {
        Ok(())
    }
}
