//! Attaches redb to a crash test. The parent module selects the version of redb.

use super::{BackendError, redb};
use redb::{Database, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition, TableError};
use sans_io_sim::storage::{CrashTest, Process};
use sans_io_sim::{ProcessError, disk::File};

const TABLE: TableDefinition<u64, &[u8]> = TableDefinition::new("values");

#[derive(Debug)]
struct Backend(File);

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len().map_err(BackendError::from)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read_exact_at(out, offset).map_err(BackendError::from)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.0.set_len(len).map_err(BackendError::from)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.0.sync_all().map_err(BackendError::from)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.0.write_all_at(data, offset).map_err(BackendError::from)
    }
}

fn open(process: &Process) -> Result<Database, ProcessError> {
    let file = File::open_or_create(process.disk(), "db")?;
    process.disk().sync_dir()?;
    Ok(Database::builder().create_with_backend(Backend(file))?)
}

/// Commits one value of each size, under the keys 1, 2 and so on.
pub fn crash_test(sizes: &[usize]) -> CrashTest<'_> {
    let value = |key: u64| vec![key as u8; sizes[key as usize - 1]];
    let workload = move |process: &Process| {
        let database = open(process)?;
        for key in 1..=sizes.len() as u64 {
            let transaction = database.begin_write()?;
            transaction.open_table(TABLE)?.insert(key, &*value(key))?;
            transaction.commit()?;
            process.acknowledge(key);
        }
        Ok(())
    };
    let recover = move |process: &Process| {
        let (database, mut found) = (open(process)?, 0);
        match database.begin_read()?.open_table(TABLE) {
            Err(TableError::TableDoesNotExist(_)) => {}
            table => {
                for entry in table?.iter()? {
                    let (key, stored) = entry?;
                    found += 1;
                    assert!(key.value() == found && stored.value() == value(found), "value {found} is wrong");
                }
            }
        }
        match process.acknowledged().len() as u64 {
            committed if found < committed => Err(format!("found {found} of {committed} commits").into()),
            _ => Ok(()),
        }
    };
    CrashTest::new(workload, recover)
}
