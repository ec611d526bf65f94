//! An in-memory disk for tests.

use broker_core::wal::disk::{Disk, DiskError, DiskErrorKind};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

/// A timeout that no passing test reaches.
const LONG: Duration = Duration::from_secs(10);

/// An in-memory disk that counts syncs, and can block or fail them.
#[derive(Clone, Default)]
pub(crate) struct Memory {
    files: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
    pub(super) syncs: Arc<AtomicUsize>,
    pub(super) broken: Arc<AtomicBool>,
    /// When set, creating a file fails as if the disk were full.
    pub(super) full: Arc<AtomicBool>,
    pub(super) hold: Arc<Hold>,
}

/// A gate that blocks syncs.
#[derive(Default)]
pub(crate) struct Hold {
    /// Whether syncs must wait, and whether one is waiting.
    state: Mutex<(bool, bool)>,
    changed: Condvar,
}

impl Hold {
    fn pass(&self) {
        let mut state = self.state.lock().expect("whole");
        while state.0 {
            state.1 = true;
            self.changed.notify_all();
            state = self.changed.wait(state).expect("whole");
        }
        state.1 = false;
    }

    pub(super) fn set(&self, hold: bool) {
        self.state.lock().expect("whole").0 = hold;
        self.changed.notify_all();
    }

    pub(super) fn until_one_waits(&self) {
        let state = self.state.lock().expect("whole");
        let (state, _) =
            self.changed.wait_timeout_while(state, LONG, |(_, waiting)| !*waiting).expect("whole");
        assert!(state.1, "no sync was asked for");
    }
}

impl Memory {
    fn error(name: &str) -> DiskError {
        let reason = "told to".to_owned();
        DiskError { call: "sync", file: name.to_owned(), kind: DiskErrorKind::Other, reason }
    }
}

impl Disk for Memory {
    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        Ok(self.files.lock().expect("whole").keys().cloned().collect())
    }

    fn create(&mut self, name: &str, len: u64) -> Result<(), DiskError> {
        if self.full.load(Ordering::SeqCst) {
            let (file, reason) = (name.to_owned(), "told to".to_owned());
            return Err(DiskError { call: "create", file, kind: DiskErrorKind::Full, reason });
        }
        let zeros = vec![0; usize::try_from(len).expect("small")];
        self.files.lock().expect("whole").insert(name.to_owned(), zeros);
        Ok(())
    }

    fn len(&mut self, name: &str) -> Result<u64, DiskError> {
        Ok(self.files.lock().expect("whole")[name].len() as u64)
    }

    fn read_at(&mut self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        let files = self.files.lock().expect("whole");
        let from = usize::try_from(offset).expect("small").min(files[name].len());
        let upto = (from + len).min(files[name].len());
        Ok(files[name][from..upto].to_vec())
    }

    fn write_at(&mut self, name: &str, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        let mut files = self.files.lock().expect("whole");
        let file = files.get_mut(name).expect("it was created");
        let from = usize::try_from(offset).expect("small");
        file.resize(file.len().max(from + data.len()), 0);
        file[from..from + data.len()].copy_from_slice(data);
        Ok(())
    }

    fn sync(&mut self, name: &str) -> Result<(), DiskError> {
        self.hold.pass();
        self.syncs.fetch_add(1, Ordering::SeqCst);
        if self.broken.load(Ordering::SeqCst) { Err(Memory::error(name)) } else { Ok(()) }
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        let mut files = self.files.lock().expect("whole");
        let file = files.remove(from).expect("it was created");
        files.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        self.files.lock().expect("whole").remove(name);
        Ok(())
    }

    fn sync_dir(&mut self) -> Result<(), DiskError> {
        Ok(())
    }
}
