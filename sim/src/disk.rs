//! Adapts the simulated disk to the `Disk` trait of the broker's WAL. [`sans_io_sim::disk`]
//! describes the fault model: lost writes, torn writes and bit rot. The broker is tested with
//! [`CrashModel::HARSH`](disk::CrashModel::HARSH).

use broker_core::internal::base::rng::Rng;
use broker_core::wal::disk::{Disk, DiskError, DiskErrorKind};
use sans_io_sim::{disk, rng};
use std::ops::Deref;

/// A simulated disk. Clones are handles to the same disk: the simulator keeps one to inject faults, while the
/// WAL owns another. It dereferences to the engine's disk, which has the methods that inject faults.
#[derive(Clone, Debug)]
pub struct SimDisk {
    medium: disk::Disk,
}

impl SimDisk {
    /// An empty disk. `rng` decides where a crash cuts a write, and which sectors a failing sync
    /// persists.
    pub fn new(mut rng: Rng) -> SimDisk {
        let medium = disk::Disk::new(to_engine_rng(&mut rng));
        medium.set_crash_model(disk::CrashModel::HARSH);
        SimDisk { medium }
    }

    /// The underlying disk of the engine, for the methods that this type shadows.
    pub(crate) fn medium(&self) -> &disk::Disk {
        &self.medium
    }

    /// Another disk with the same content, faults and randomness.
    #[must_use]
    pub fn copy(&self) -> SimDisk {
        SimDisk { medium: self.medium.copy() }
    }

    /// See [`disk::Disk::power_loss`].
    pub fn power_loss(&self, rng: &mut Rng) -> disk::PowerLoss {
        self.medium.power_loss(&mut to_engine_rng(rng))
    }
}

impl Deref for SimDisk {
    type Target = disk::Disk;

    fn deref(&self) -> &disk::Disk {
        &self.medium
    }
}

impl From<disk::Disk> for SimDisk {
    fn from(medium: disk::Disk) -> Self {
        SimDisk { medium }
    }
}

impl Disk for SimDisk {
    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        self.medium.list().map_err(to_core_error)
    }

    fn create(&mut self, name: &str, len: u64) -> Result<(), DiskError> {
        self.medium.create(name, len).map_err(to_core_error)
    }

    fn len(&mut self, name: &str) -> Result<u64, DiskError> {
        self.medium.len(name).map_err(to_core_error)
    }

    fn read_at(&mut self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        self.medium.read_at(name, offset, len).map_err(to_core_error)
    }

    fn write_at(&mut self, name: &str, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        self.medium.write_at(name, offset, data).map_err(to_core_error)
    }

    fn sync(&mut self, name: &str) -> Result<(), DiskError> {
        self.medium.sync(name).map_err(to_core_error)
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        self.medium.rename(from, to).map_err(to_core_error)
    }

    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        self.medium.remove(name).map_err(to_core_error)
    }

    fn sync_dir(&mut self) -> Result<(), DiskError> {
        self.medium.sync_dir().map_err(to_core_error)
    }

    fn free_bytes(&mut self) -> Option<u64> {
        self.medium.free_bytes()
    }
}

/// Seeds a random number generator of the simulation engine from one of the broker core.
fn to_engine_rng(rng: &mut Rng) -> rng::Rng {
    rng::Rng::from_seed(rng.next_u64())
}

/// Converts a disk error of the engine into the core's type.
fn to_core_error(error: disk::DiskError) -> DiskError {
    let disk::DiskError { call, file, kind, reason } = error;
    let kind = match kind {
        disk::DiskErrorKind::Full => DiskErrorKind::Full,
        disk::DiskErrorKind::NotFound => DiskErrorKind::NotFound,
        disk::DiskErrorKind::Crashed => DiskErrorKind::Crashed,
        disk::DiskErrorKind::Exists => DiskErrorKind::Exists,
        disk::DiskErrorKind::Other => DiskErrorKind::Other,
    };
    DiskError { call, file, kind, reason }
}

#[cfg(test)]
mod tests {
    use super::{Rng, SimDisk};
    use broker_core::wal::conformance;

    #[test]
    fn the_simulated_disk_passes_the_conformance_suite() {
        conformance::check(&mut SimDisk::new(Rng::from_seed(1))).unwrap();
    }
}
