//! The WAL in a real directory layout, at every crash point and with an I/O error in every call.

use crate::support::wal::{OPTIONS, WalModel};
use broker_core::wal::Wal;
use broker_core::wal::disk::{Disk, DiskError, DiskErrorKind};
use sans_io_sim::disk::CrashModel;
use sans_io_sim::fs;
use sans_io_sim::storage::{CrashTest, Process};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};

const DATA: &str = "var/quorate";
/// The last record does not fit into the first segment.
const RECORD_BYTES: [usize; 3] = [40, 700, 3_500];

/// Makes the calls of a real node's disk.
#[derive(Debug)]
struct DataDirectory;

impl DataDirectory {
    fn call<T>(
        call: &'static str,
        name: &str,
        run: impl FnOnce(String) -> io::Result<T>,
    ) -> Result<T, DiskError> {
        run(format!("{DATA}/{name}")).map_err(|error| {
            let kind = match error.kind() {
                io::ErrorKind::StorageFull => DiskErrorKind::Full,
                io::ErrorKind::NotFound => DiskErrorKind::NotFound,
                _ => DiskErrorKind::Other,
            };
            DiskError { call, file: name.to_owned(), kind, reason: error.to_string() }
        })
    }

    fn open_at(path: String, offset: u64) -> io::Result<fs::File> {
        let mut file = fs::File::options().read(true).write(true).open(path)?;
        file.seek(SeekFrom::Start(offset)).map(|_| file)
    }
}

impl Disk for DataDirectory {
    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        let name = |entry: fs::DirEntry| entry.file_name().display().to_string();
        Self::call("list", ".", |path| fs::read_dir(path)?.map(|entry| entry.map(name)).collect())
    }

    fn create(&mut self, name: &str, len: u64) -> Result<(), DiskError> {
        Self::call("create", name, |path| fs::File::create_new(path)?.set_len(len))
    }

    fn len(&mut self, name: &str) -> Result<u64, DiskError> {
        Self::call("len", name, |path| Ok(fs::metadata(path)?.len()))
    }

    fn read_at(&mut self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        let mut bytes = Vec::new();
        Self::call("read_at", name, |path| {
            Self::open_at(path, offset)?.take(len as u64).read_to_end(&mut bytes)
        })?;
        Ok(bytes)
    }

    fn write_at(&mut self, name: &str, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        Self::call("write_at", name, |path| Self::open_at(path, offset)?.write_all(data))
    }

    fn sync(&mut self, name: &str) -> Result<(), DiskError> {
        Self::call("sync", name, |path| fs::File::open(path)?.sync_data())
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        Self::call("rename", from, |path| fs::rename(path, format!("{DATA}/{to}")))
    }

    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        Self::call("remove", name, fs::remove_file)
    }

    fn sync_dir(&mut self) -> Result<(), DiskError> {
        Self::call("sync_dir", ".", fs::sync_dir)
    }
}

/// A node creates its data directory, and syncs these `ancestors`.
fn wal_test(ancestors: &'static [&str]) -> CrashTest<'static> {
    let open = move || {
        fs::create_dir_all(DATA)?;
        ancestors.iter().try_for_each(fs::sync_dir)?;
        Ok::<_, sans_io_sim::ProcessError>(Wal::open(DataDirectory, OPTIONS)?)
    };
    let workload = move |process: &Process| {
        let ((mut wal, _), mut model) = (open()?, WalModel::default());
        for len in RECORD_BYTES {
            wal.append(&[model.record(len)])?;
            wal.sync()?;
            process.acknowledge(model.last());
        }
        Ok(wal.store_snapshot(&model.snapshot(2))?)
    };
    let recover = move |process: &Process| {
        let ((wal, recovered), mut model) = (open()?, WalModel::default());
        RECORD_BYTES.into_iter().for_each(|len| drop(model.record(len)));
        model.durable = process.acknowledged().pop().unwrap_or(0);
        model.check(&recovered, wal.last_lsn());
        Ok(())
    };
    CrashTest::new(workload, recover).crash_model(CrashModel::HARSH).crashes(1)
}

#[test]
fn no_crash_or_io_error_loses_a_synced_record() {
    wal_test(&["var", "/"]).io_errors().run();
}

#[test]
fn a_new_data_directory_needs_a_sync_of_each_ancestor() {
    let report = wal_test(&["var"]).try_run();
    assert_eq!(report.failures[0].crashes[0].lost, ["undid the unsynced creation of 'var/'"], "{report}");
}
