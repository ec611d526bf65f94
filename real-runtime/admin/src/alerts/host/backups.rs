//! The alerts `backup_failed` and `backup_overdue`, which follow from the files in the backup directory.

use broker_core::ids::NodeId;
use broker_core::internal::alerts::Condition;
use futures_util::FutureExt as _;
use quorate_common::backup_directory::{self, FAILURE_MARKER};
use quorate_common::config::BackupSection;
use quorate_node::util::tasks::spawn_blocking;
use std::io::ErrorKind;
use std::time::{Duration, SystemTime};
use tokio::task::JoinHandle;

const HOUR: Duration = Duration::from_secs(60 * 60);

/// Reads the backup directory on the blocking pool, because it may be on a network file system that hangs.
pub(in crate::alerts) struct BackupWatch {
    options: BackupSection,
    reading: Option<JoinHandle<Vec<Condition>>>,
    conditions: Vec<Condition>,
}

impl BackupWatch {
    pub(in crate::alerts) fn new(options: BackupSection) -> Self {
        BackupWatch { options, reading: None, conditions: Vec::new() }
    }

    /// Returns the conditions of the last finished reading, and starts the next one.
    pub(in crate::alerts) fn poll(&mut self, own: NodeId) -> Vec<Condition> {
        if let Some(result) = self.reading.as_mut().and_then(|reading| reading.now_or_never()) {
            self.conditions = result.expect("reading the backup directory does not panic");
            self.reading = None;
        }
        // A stat of the missing default directory cannot hang, and saves an idle node a thread.
        let is_unused = self.options == BackupSection::default() && !self.options.directory.exists();
        if is_unused || self.options.age_hours_max == 0 {
            self.conditions.clear();
        } else if self.reading.is_none() {
            let options = self.options.clone();
            self.reading = Some(spawn_blocking(move || conditions(own, &options, SystemTime::now())));
        }
        self.conditions.clone()
    }
}

pub(super) fn conditions(own: NodeId, options: &BackupSection, now: SystemTime) -> Vec<Condition> {
    let (dir, here) =
        (options.directory.display(), |alert, text| Condition::new(alert, format!("node {own}"), text));
    let is_default = options.directory == BackupSection::default().directory;
    let backups = match backup_directory::list(&options.directory) {
        Ok(backups) => backups,
        // The packaged directory is private, so it belongs to another node on this host.
        Err(error) if is_default && error.kind() == ErrorKind::PermissionDenied => return Vec::new(),
        Err(error) => {
            let text =
                format!("cannot read the backups in {dir}: {error}; check the mount and `backup.directory`");
            return vec![here("backup_overdue", text)];
        }
    };
    let mut conditions = Vec::new();
    if options.directory.join(FAILURE_MARKER).exists() {
        let text = format!(
            "the latest backup into {dir} has failed, or lacks the archive; the command's output has the cause, \
             such as `journalctl -u quorate-backup`"
        );
        conditions.push(here("backup_failed", text));
    }
    // A file from a clock that was far ahead must not count as recent for years.
    let age = |modified| (now + HOUR).duration_since(modified).ok().map(|age| age.saturating_sub(HOUR));
    let newest = backups.iter().filter_map(|path| age(path.metadata().ok()?.modified().ok()?)).min();
    if let Some(hours) = newest
        .map(|age| age.as_secs() / HOUR.as_secs())
        .filter(|hours| *hours >= options.age_hours_max.into())
    {
        let text = format!(
            "the newest backup in {dir} is {hours} hours old; check the timer, or adapt `backup.directory` and \
             `backup.age_hours_max` to the schedule"
        );
        conditions.push(here("backup_overdue", text));
    }
    conditions
}
