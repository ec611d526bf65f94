//! Detects whether a file takes its space from the same pool as a directory.
//!
//! Device numbers alone cannot tell: each btrfs subvolume, ZFS dataset, APFS volume and overlay has its own.

use rustix::fs::{Dev, StatVfs, fstatvfs, major, minor, statvfs};
use std::fs::{self, File, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Upper bound on the effect of other processes' writes between two samples of the free space.
const TOLERANCE_BYTES: u64 = 1 << 20;

/// Whether growing `file`, which has this `metadata`, reduces the free space of `directory`.
pub(super) fn shares_space(file: &File, metadata: &Metadata, directory: &Path) -> bool {
    let Ok(other) = directory.metadata() else { return false };
    metadata.dev() == other.dev() || has_equal_free_space(file, directory) || is_same_pool(metadata, &other)
}

/// Samples `directory` before and after `file`, because the node allocates and deletes whole segments meanwhile.
fn has_equal_free_space(file: &File, directory: &Path) -> bool {
    let (Ok(before), Ok(own), Ok(after)) = (statvfs(directory), fstatvfs(file), statvfs(directory)) else {
        return false;
    };
    let free = |disk: &StatVfs| disk.f_bavail.saturating_mul(disk.f_frsize);
    let is_near = |other: &StatVfs| free(other).abs_diff(free(&own)) <= TOLERANCE_BYTES;
    // Some network and FUSE file systems report no size.
    own.f_blocks > 0 && (is_near(&before) || is_near(&after))
}

/// Whether two files are in one ZFS pool. Their free space differs if a dataset has a quota.
fn is_same_pool(first: &Metadata, second: &Metadata) -> bool {
    // Only Linux has this file.
    let Ok(mountinfo) = fs::read("/proc/self/mountinfo") else { return false };
    let mountinfo = String::from_utf8_lossy(&mountinfo);
    let pool = |file: &Metadata| {
        // The type of a device number depends on the platform.
        let device = Dev::try_from(i128::from(file.dev())).ok()?;
        zfs_pool(&mountinfo, &format!("{}:{}", major(device), minor(device)))
    };
    pool(first).is_some_and(|own| Some(own) == pool(second))
}

/// The pool of the ZFS dataset that `mountinfo` lists for `device`.
fn zfs_pool<'a>(mountinfo: &'a str, device: &str) -> Option<&'a str> {
    let line = mountinfo.lines().find(|line| line.split(' ').nth(2) == Some(device))?;
    line.split_once(" - zfs ")?.1.split(['/', ' ']).next()
}

#[cfg(test)]
mod tests {
    use super::zfs_pool;

    #[test]
    fn zfs_datasets_are_mapped_to_their_pools() {
        let mountinfo = "29 1 8:2 / / rw,relatime shared:1 - ext4 /dev/sda2 rw\n\
                         61 29 0:45 / /tank rw shared:33 - zfs tank rw,xattr\n\
                         62 29 0:46 / /var/lib/quorate rw shared:34 - zfs tank/lab/data rw,xattr\n\
                         63 29 0:4 / /mnt/usb rw - zfs usb/backups rw,xattr\n";
        let pools = ["8:2", "0:45", "0:46", "0:4", "0:5"].map(|device| zfs_pool(mountinfo, device));
        assert_eq!(pools, [None, Some("tank"), Some("tank"), Some("usb"), None]);
    }
}
