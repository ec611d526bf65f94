//! Checks whether the data directory and the audit file are writable, without creating or changing
//! them.

use quorate_common::config::Config;
use quorate_common::error::Failure;
use quorate_node::storage::dir_lock::DataDirError;
use rustix::fs::{Access, AtFlags, CWD, accessat, statvfs};
use rustix::io::Errno;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, absolute};

/// Fails if the first writes at startup would fail.
pub(super) fn check(config: &Config) -> Result<(), Failure> {
    let data = &config.data;
    if data.exists() && !data.is_dir() {
        let data = data.display();
        return Err(Failure::run(format!("the data path {data} is not a directory; correct `data`")));
    }
    let (what, checked) = match data.is_dir() {
        true => ("cannot be written", permits(data, Access::WRITE_OK | Access::EXEC_OK)),
        false => ("cannot be created", can_create_directory(data)),
    };
    checked.map_err(|error| {
        Failure::run(DataDirError::Unusable { folder: data.clone(), what, error }.to_string())
    })?;
    match &config.audit_file {
        Some(path) => can_append(path, data).map_err(|error| audit_failure(path, &error)),
        None => Ok(()),
    }
}

pub(super) fn audit_failure(path: &Path, error: &io::Error) -> Failure {
    Failure::run(format!("cannot write the audit log {}: {error}; correct `audit_file`", path.display()))
}

/// Checks that `directory` and its missing parents can be created, and that the file system is not
/// full.
fn can_create_directory(directory: &Path) -> io::Result<()> {
    for ancestor in absolute(directory)?.ancestors() {
        match fs::symlink_metadata(ancestor) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
            Ok(_) => {
                can_create_in(ancestor)?;
                let is_full = statvfs(ancestor).is_ok_and(|disk| disk.f_blocks > 0 && disk.f_bfree == 0);
                return if is_full { Err(Errno::NOSPC.into()) } else { Ok(()) };
            }
        }
    }
    Err(Errno::NOENT.into())
}

/// Checks that `file` can be opened or created once the directory `data` exists. It is not opened,
/// because the reader of a named pipe would then see end of file.
fn can_append(file: &Path, data: &Path) -> io::Result<()> {
    let (file, data) = (absolute(file)?, absolute(data)?);
    let parent = file.parent().unwrap_or(&file);
    let is_directory = data.starts_with(&file) || file.as_os_str().as_encoded_bytes().ends_with(b"/");
    match fs::metadata(&file) {
        Ok(found) if found.is_dir() => Err(Errno::ISDIR.into()),
        Ok(found) if found.file_type().is_socket() => Err(Errno::NXIO.into()),
        Ok(_) => permits(&file, Access::WRITE_OK),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Err(_) if is_directory => Err(Errno::ISDIR.into()),
        Err(_) => match fs::read_link(&file) {
            Ok(target) => can_append(&parent.join(target), &data),
            Err(_) if data.starts_with(parent) && !parent.exists() => Ok(()),
            Err(_) => can_create_in(parent),
        },
    }
}

fn can_create_in(directory: &Path) -> io::Result<()> {
    if !fs::metadata(directory)?.is_dir() {
        return Err(Errno::NOTDIR.into());
    }
    // Root has permission to write to /proc and /sys, and still cannot create anything there.
    if fs::canonicalize(directory).is_ok_and(|real| real.starts_with("/proc") || real.starts_with("/sys")) {
        return Err(Errno::PERM.into());
    }
    permits(directory, Access::WRITE_OK | Access::EXEC_OK)
}

fn permits(path: &Path, access: Access) -> io::Result<()> {
    match accessat(CWD, path, access, AtFlags::EACCESS) {
        // A seccomp filter returns these errors for an unknown system call, so assume that access
        // is allowed. The real write reports any failure.
        Ok(()) | Err(Errno::NOSYS | Errno::PERM) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
