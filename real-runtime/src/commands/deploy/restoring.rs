//! Loads a backup into the new cluster of `quorate deploy --restore`.
//!
//! The nodes are installed with `admin.await_restore`, so returning sensors keep their readings until the backup is
//! loaded. The option is removed last, and so marks an unfinished rebuild.

use super::host::{READY_TIMEOUT, RemoteHost};
use super::lab::{DeploymentDir, HOSTS_FILE};
use super::wait_until;
use crate::commands::backup;
use crate::commands::output::print_line;
use quorate_common::calendar::utc_string;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::noun::counted;
use quorate_common::quantity::format_bytes;
use quorate_node::access::{archive, transfer};
use quorate_recorder::archive::ArchiveReader;
use std::fs::File;
use std::path::{Path, PathBuf};

pub(super) const AWAIT_OPTION: &str = "admin.await_restore";
/// A part of the error of `quorate restore` for a backup that the target has loaded before.
const ALREADY_RESTORED: &str = "has already been restored";

/// A verified backup on the workstation.
pub(super) struct Backup {
    path: PathBuf,
    /// The file with the readings of the archive, if they are to be restored.
    archive: Option<PathBuf>,
    /// The ID in its header.
    pub(super) id: String,
    /// Its time and contents, for the plan.
    pub(super) description: String,
    /// The ID of the cluster's archive, if it had one. The backup then contains its filters.
    pub(super) archive_id: Option<String>,
    /// The size of its files.
    pub(super) bytes: u64,
}

impl Backup {
    /// Checks that the backup is intact, and that it is not from another cluster than that of `lab`.
    pub(super) fn verify(path: &Path, with_archive: bool, lab: &DeploymentDir) -> Result<Self, Failure> {
        let (summary, archive) = backup::verify_for_restore(path, with_archive)?;
        let archive_id = archive::policy_in(&summary.settings).map(|policy| policy.id);
        let origin = check_origin(path, archive_id.as_deref(), lab)?;
        let archive = archive.filter(|_| with_archive);
        let readings = archive.as_deref().map_or_else(|| Ok("no readings".to_owned()), count_readings)?;
        let users = counted(transfer::count(&summary.settings).users as u64, "user");
        let taken = utc_string(summary.header.created_at);
        let description = format!("the backup of {taken}, with {users} and {readings}; {origin}");
        let sizes = archive.iter().map(PathBuf::as_path).chain([path]).map(|path| Ok(open(path)?.1));
        let bytes = sizes.sum::<Result<u64, Failure>>()?;
        Ok(Backup {
            path: path.to_owned(),
            archive,
            id: format!("{:016x}", summary.header.id),
            description,
            archive_id,
            bytes,
        })
    }

    /// Loads the backup at `host`, unless an earlier run has.
    pub(super) fn restore(&self, host: &mut RemoteHost) -> Result<(), Failure> {
        host.report(&format!("copying the backup ({})", format_bytes(self.bytes)))?;
        let file = copy(host, &self.path)?;
        let archive = self.archive.as_ref().map(|path| copy(host, path)).transpose()?;
        // The nodes are not ready yet, but a listing succeeds once all shards have leaders.
        wait_until("the new cluster does not form", READY_TIMEOUT, || {
            Ok(host.admin::<serde_json::Value>(&["sessions", "list", "--limit=1"])?.map(drop))
        })?;
        host.report("restoring the backup")?;
        let outcome = host.session.try_run(&["load", "restore", &file], &[])?;
        let report = match (outcome.has_succeeded, archive) {
            (true, _) => outcome.output,
            _ if !outcome.errors.contains(ALREADY_RESTORED) => {
                return Err(host.failure(&format!("cannot restore the backup: {}", outcome.errors)));
            }
            // The earlier run may have ended during the import, which adds only the missing readings.
            (false, Some(archive)) => {
                host.session.run("import the archive", &["load", "archive", "import", &archive], &[])?
            }
            (false, None) => "it was restored before".to_owned(),
        };
        host.session.run("remove the copy", &["remove_backup"], &[])?;
        report.lines().try_for_each(|line| print_line(&format!("  {}", plain(line))))
    }
}

/// Refuses a backup whose archive `lab` has never had, and otherwise describes its origin.
fn check_origin(path: &Path, archive_id: Option<&str>, lab: &DeploymentDir) -> Result<String, Failure> {
    let (folder, known) = (lab.folder.display(), &lab.hosts.archives);
    match archive_id {
        None => Ok(format!("it has no archive, so check that it is from {folder}")),
        Some(id) if known.contains(id) => Ok(format!("its archive {} is that of {folder}", plain(id))),
        Some(id) if known.is_empty() => {
            Ok(format!("check that its archive {} is that of {folder}, which records none", plain(id)))
        }
        Some(id) => Err(Failure::run(format!(
            "{} is a backup of another cluster: its archive is {}, but that of {folder} is {}. Name a backup of \
             {folder}; to restore this one anyway, add its ID to `archives` in {folder}/{HOSTS_FILE}",
            path.display(),
            plain(id),
            Vec::from_iter(known.iter().map(String::as_str)).join(" or ")
        ))),
    }
}

fn count_readings(path: &Path) -> Result<String, Failure> {
    let count = ArchiveReader::open(path).and_then(|reader| reader.readings());
    let count = count.map_err(|error| Failure::run(format!("cannot read {}: {error}", path.display())))?;
    Ok(counted(count, "reading"))
}

/// Whether the host's node belongs to a rebuild that has not finished.
pub(super) fn is_awaited(host: &RemoteHost) -> bool {
    host.option(AWAIT_OPTION).and_then(toml::Value::as_bool) == Some(true)
}

/// Removes the option, which has no effect after the restore, so the node needs no restart.
pub(super) fn finish(host: &mut RemoteHost) -> Result<(), Failure> {
    let mut file = host.read_config()?;
    if file.get(AWAIT_OPTION).is_some() {
        file.set(AWAIT_OPTION, None)?;
        host.stage_config(&file)?;
        host.session.run("change its configuration", &["activate_config"], &[])?;
    }
    Ok(())
}

fn open(path: &Path) -> Result<(File, u64), Failure> {
    let opened = File::open(path).and_then(|file| file.metadata().map(|metadata| (file, metadata.len())));
    opened.map_err(|error| Failure::run(format!("cannot read {}: {error}", path.display())))
}

/// Returns the path of the copy on the host.
fn copy(host: &mut RemoteHost, path: &Path) -> Result<String, Failure> {
    let ((file, bytes), name) = (open(path)?, path.file_name().unwrap_or_default().to_string_lossy());
    let outcome = host.session.try_run_with(&["put_backup", &name], bytes, file)?;
    match outcome.has_succeeded {
        true => Ok(outcome.output.trim_end().to_owned()),
        false => Err(host.failure(&format!("cannot receive {name}: {}", outcome.errors))),
    }
}
