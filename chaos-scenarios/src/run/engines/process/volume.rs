//! A node's data volume: a directory, or a small file system that can be filled.

use crate::input_file;
use broker_core::internal::base::rng::Rng;
use quorate_common::text_file;
use quorate_process::succeed;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The size of a file system that is to be filled; a run needs a few megabytes.
pub(super) const DEFAULT_CAPACITY_BYTES: u64 = 32 << 20;

/// Whether this process runs as root and so can probably mount file systems.
pub(in crate::run::engines) fn can_mount() -> bool {
    // The `/proc` folder of a process belongs to the user that runs the process.
    fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0)
}

/// A node's data volume. Dropping it unmounts its file system, if it has one.
pub(super) struct DataVolume {
    folder: PathBuf,
    is_mounted: bool,
    is_full: bool,
}

impl DataVolume {
    /// Creates `folder` as an empty volume.
    pub(super) fn new(folder: PathBuf) -> io::Result<Self> {
        fs::create_dir(&folder)?;
        Ok(DataVolume { folder, is_mounted: false, is_full: false })
    }

    /// Mounts a file system of this size at the volume's folder.
    pub(super) fn mount(&mut self, bytes: u64) -> io::Result<()> {
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &format!("size={bytes}"), "quorate-chaos"]).arg(&self.folder);
        succeed(&mut mount)?;
        self.is_mounted = true;
        Ok(())
    }

    /// The folder for the node's data.
    pub(super) fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// Fills the file system with a ballast file, or deletes that file.
    pub(super) fn set_full(&mut self, on: bool) -> io::Result<()> {
        if self.is_full == on || !self.is_mounted {
            return Ok(());
        }
        self.is_full = on;
        let ballast = self.folder.join("ballast");
        if on { fill(&ballast) } else { fs::remove_file(ballast) }
    }

    /// Flips a random bit in the content of one of the files, if there are any.
    pub(super) fn flip_bit(&self, rng: &mut Rng) -> io::Result<()> {
        if !self.data().exists() {
            return Ok(());
        }
        let files: io::Result<Vec<PathBuf>> =
            fs::read_dir(self.data())?.map(|entry| Ok(entry?.path())).collect();
        let mut files = files?;
        // A killed node leaves its admin socket behind.
        files.retain(|path| path.is_file());
        if files.is_empty() {
            return Ok(());
        }
        files.sort();
        let path = rng.pick(&files);
        let mut bytes = text_file::read_bytes(path, input_file::BYTES_MAX)?;
        // Only unused space follows the last byte that is not zero, so damage there would have no
        // effect.
        if let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
            let index = rng.below(last as u64 + 1);
            bytes[usize::try_from(index).expect("the index is within the buffer")] ^= 1 << rng.below(8);
            fs::write(path, bytes)?;
        }
        Ok(())
    }
}

impl Drop for DataVolume {
    fn drop(&mut self) {
        if self.is_mounted {
            // Unmount lazily: a process that is about to end may still have files open there.
            if let Err(error) = succeed(Command::new("umount").arg("--lazy").arg(&self.folder)) {
                eprintln!("{} is still mounted: {error}", self.folder.display());
            }
        }
    }
}

fn fill(ballast: &Path) -> io::Result<()> {
    let mut file = File::create(ballast)?;
    let mut bytes = vec![0; 1 << 20];
    while !bytes.is_empty() {
        match file.write_all(&bytes) {
            Ok(()) => {}
            // The free space is smaller than the buffer, so try a smaller write.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => bytes.truncate(bytes.len() / 2),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
