//! A copy of a node's data directory, as an operator would take and restore it.

use sans_io_sim::disk::{Disk, DiskError};

/// The files of a data directory at one moment.
#[derive(Debug)]
pub(crate) struct DirectoryCopy {
    source: Disk,
}

impl DirectoryCopy {
    /// Copies all files at once, including their unsynced writes.
    pub(crate) fn take(disk: &Disk) -> Self {
        let source = disk.copy();
        source.process_crash();
        DirectoryCopy { source }
    }

    /// Replaces the contents of `disk` with the copy, durably.
    pub(crate) fn restore(&self, disk: &Disk) -> Result<(), DiskError> {
        disk.wipe();
        for name in self.source.list()? {
            let len = self.source.len(&name)?;
            let bytes =
                self.source.read_at(&name, 0, usize::try_from(len).expect("the file is in memory"))?;
            disk.create(&name, len)?;
            disk.write_at(&name, 0, &bytes)?;
            disk.sync(&name)?;
        }
        disk.sync_dir()
    }
}
