//! A disk in memory, on which every write is durable at once.

use broker_core::wal::disk::{Disk, DiskError, DiskErrorKind};
use std::collections::BTreeMap;

/// The contents of each file, by its name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryDisk(pub BTreeMap<String, Vec<u8>>);

impl MemoryDisk {
    /// The last file with `prefix` that contains `bytes`, and their offset in it.
    pub fn find(&mut self, prefix: &str, bytes: &[u8]) -> (&mut Vec<u8>, usize) {
        let files = self.0.iter_mut().rev().filter(|(name, _)| name.starts_with(prefix));
        let mut found = files.filter_map(|(_, file)| {
            let at = file.windows(bytes.len()).position(|part| part == bytes)?;
            Some((file, at))
        });
        found.next().expect("a file contains the bytes")
    }
}

impl Disk for MemoryDisk {
    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        Ok(self.0.keys().cloned().collect())
    }

    fn create(&mut self, name: &str, len: u64) -> Result<(), DiskError> {
        self.0.insert(name.to_owned(), vec![0; len as usize]);
        Ok(())
    }

    fn len(&mut self, name: &str) -> Result<u64, DiskError> {
        Ok(self.0[name].len() as u64)
    }

    fn read_at(&mut self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        let missing = || DiskError {
            call: "read_at",
            file: name.to_owned(),
            kind: DiskErrorKind::NotFound,
            reason: "no such file".to_owned(),
        };
        let rest = self.0.get(name).ok_or_else(missing)?.get(offset as usize..).unwrap_or_default();
        Ok(rest[..len.min(rest.len())].to_vec())
    }

    fn write_at(&mut self, name: &str, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        let (file, end) = (self.0.get_mut(name).expect("the file exists"), offset as usize + data.len());
        file.resize(file.len().max(end), 0);
        file[offset as usize..end].copy_from_slice(data);
        Ok(())
    }

    fn sync(&mut self, _: &str) -> Result<(), DiskError> {
        Ok(())
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        let file = self.0.remove(from).expect("the file exists");
        self.0.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        self.0.remove(name);
        Ok(())
    }

    fn sync_dir(&mut self) -> Result<(), DiskError> {
        Ok(())
    }
}
