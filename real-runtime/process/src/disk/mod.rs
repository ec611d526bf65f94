//! A modelled disk, which can be slow and can lose its power. It needs Linux and root.
//!
//! ```text
//! any program ─► page cache, ext4 ─► loop device ─► FUSE ─► Device: queue, write cache ─► image file
//! ```
//!
//! The model lies below a real file system, so it covers every process and system call, and metadata too. A
//! read from the page cache costs nothing. ext4 has one journal, so a sync that commits it also persists the
//! names of other files: a missing sync of a directory can go unnoticed.
//!
//! A thread of this process serves the device. Leave syncs to child processes: if this process is killed
//! while it waits for its own device, it cannot exit.

mod device;
mod fuse;

pub use device::{DiskModel, DiskUsage};

use crate::process::{ChildProcess, failed, succeed};
use device::BlockDevice;
use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread;

/// The image is sparse, so only written blocks take space on the host.
const CAPACITY_BYTES: u64 = 16 << 30;
const IMAGE_FILE: &str = "disk.img";
/// The file on which FUSE is mounted.
const DEVICE_FILE: &str = "disk.dev";

/// A mounted disk. Dropping it unmounts it.
#[derive(Debug)]
pub(crate) struct MountedDisk {
    dir: PathBuf,
    mount_point: PathBuf,
    model: DiskModel,
    device: Arc<BlockDevice>,
    /// Unmounts the file system when its standard input ends, which also happens if this process is killed.
    unmounter: ChildProcess,
}

impl MountedDisk {
    /// Creates an empty file system in a file in `dir`, and mounts it on the new directory `mount_point`.
    pub(crate) fn create(dir: &Path, mount_point: &Path, model: DiskModel) -> io::Result<Self> {
        fs::create_dir(mount_point)?;
        File::create_new(dir.join(DEVICE_FILE))?;
        File::create_new(dir.join(IMAGE_FILE))?.set_len(CAPACITY_BYTES)?;
        let options = "-q -b 4096 -E lazy_itable_init=1,lazy_journal_init=1,nodiscard";
        succeed(command("mkfs.ext4", options).arg(dir.join(IMAGE_FILE)))?;
        MountedDisk::mount(dir, mount_point, model)
    }

    fn mount(dir: &Path, mount_point: &Path, model: DiskModel) -> io::Result<Self> {
        let open = |path: &Path| {
            let file = File::options().read(true).write(true).open(path);
            file.map_err(|error| failed(&format!("open {}", path.display()), error))
        };
        let device = Arc::new(BlockDevice::new(open(&dir.join(IMAGE_FILE))?, model));
        let channel = open("/dev/fuse".as_ref())?;
        let file = dir.join(DEVICE_FILE);
        let options = "--internal-only --no-canonicalize --types fuse \
                       --options fd=0,rootmode=100600,user_id=0,group_id=0 quorate-disk";
        succeed(command("mount", options).arg(&file).stdin(channel.try_clone()?))?;
        let served = device.clone();
        thread::spawn(move || {
            if let Err(error) = fuse::serve(channel, &served) {
                eprintln!("{}", failed("serve a modelled disk", error));
            }
        });
        // Without `noinit_itable`, the kernel would zero the inode tables in the background.
        let mounted = succeed(
            command("mount", "--types ext4 --options loop,noinit_itable").arg(&file).arg(mount_point),
        );
        // The loop device keeps the file open. Unmounting ext4 releases both, and ends the thread.
        mounted.and(succeed(command("umount", "--lazy").arg(&file)))?;
        let mut unmount = command("sh", "-c");
        unmount.arg("read -r _; exec umount --lazy \"$0\"").arg(mount_point);
        let unmounter = ChildProcess::spawn(unmount.stdin(Stdio::piped()).process_group(0))?;
        Ok(MountedDisk { dir: dir.to_owned(), mount_point: mount_point.to_owned(), model, device, unmounter })
    }

    /// See [`BlockDevice::power_off`].
    pub(crate) fn power_off(&self, survives: &mut dyn FnMut() -> bool) -> io::Result<()> {
        self.device.power_off(survives)
    }

    /// Discards the page cache, and mounts the persisted blocks. No process may be using the disk.
    pub(crate) fn power_on(&mut self) -> io::Result<()> {
        self.unmount()?;
        *self = MountedDisk::mount(&self.dir, &self.mount_point, self.model)?;
        Ok(())
    }

    pub(crate) fn take_usage(&self) -> DiskUsage {
        self.device.take_usage()
    }

    /// Does nothing if it is called again.
    fn unmount(&mut self) -> io::Result<()> {
        self.power_off(&mut || false)?;
        let status = self.unmounter.wait()?;
        let action = format!("unmount {}", self.mount_point.display());
        if status.success() { Ok(()) } else { Err(failed(&action, status)) }
    }
}

impl Drop for MountedDisk {
    fn drop(&mut self) {
        if let Err(error) = self.unmount() {
            eprintln!("{error}");
        }
    }
}

fn command(program: &str, arguments: &str) -> Command {
    let mut command = Command::new(program);
    command.args(arguments.split_whitespace());
    command
}
