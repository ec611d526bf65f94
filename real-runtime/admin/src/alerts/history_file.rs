//! A file of alert records in the data directory. A node works without it.

use futures_util::FutureExt as _;
use quorate_common::text_file;
use quorate_node::observability::alert_history::{AlertHistory, HISTORY_BYTES_MAX};
use quorate_node::util::tasks::spawn_blocking;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::RwLock;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// The longest time that a stopping node waits for the file.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// A lock that each save in progress shares.
#[derive(Clone, Debug, Default)]
pub struct HistoryLock(Arc<RwLock<()>>);

impl HistoryLock {
    /// Waits for a save in progress, which the end of the process would abort.
    pub async fn wait(&self) {
        if let Err(error) = timeout(CLOSE_TIMEOUT, self.0.write()).await {
            warn_not_saved(&error.into());
        }
    }
}

/// Saves the history on the blocking pool, so that a hung disk cannot delay its own alert.
pub(super) struct HistoryFile {
    path: PathBuf,
    /// The version of the file's content. For a history, it is the number of the newest record.
    saved: u64,
    saving: Option<JoinHandle<io::Result<u64>>>,
    is_failing: bool,
}

impl HistoryFile {
    /// Loads the intact records. The caller must hold the lock on the directory `data`.
    pub(super) fn load(data: &Path, name: &str) -> (Self, AlertHistory) {
        let (file, history) = Self::load_with(data, name, AlertHistory::decode);
        (HistoryFile { saved: history.last_sequence(), ..file }, history)
    }

    /// Loads a file of any format as version 0. `decode` also returns the number of damaged lines.
    pub(super) fn load_with<T: Default>(
        data: &Path,
        name: &str,
        decode: fn(&[u8]) -> (T, usize),
    ) -> (Self, T) {
        let path = data.join(name);
        let bytes = text_file::remove_temporaries(data, name)
            .and_then(|()| text_file::read_bytes(&path, HISTORY_BYTES_MAX as u64));
        let (history, error) = match bytes.map(|bytes| decode(&bytes)) {
            Ok((history, damaged)) => (history, (damaged > 0).then(|| format!("damaged lines: {damaged}"))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (T::default(), None),
            Err(error) => (T::default(), Some(error.to_string())),
        };
        if let Some(error) = error {
            tracing::warn!(
                name: "alert_history_not_loaded", target: "alerts",
                path = %path.display(), %error, "cannot load some past alerts; check the disk"
            );
        }
        (HistoryFile { path, saved: 0, saving: None, is_failing: false }, history)
    }

    /// Starts to replace the file if it lacks records of `history`. The next call retries a failed save.
    pub(super) fn save(&mut self, history: &AlertHistory, lock: &HistoryLock) {
        self.save_with(history.last_sequence(), &|| history.encode(), lock);
    }

    /// Starts to replace the file with the result of `encode`, unless it has the version `newest`.
    pub(super) fn save_with(&mut self, newest: u64, encode: &dyn Fn() -> String, lock: &HistoryLock) {
        if let Some(result) = self.saving.as_mut().and_then(|saving| saving.now_or_never()) {
            self.saving = None;
            match result.expect("saving the history does not panic") {
                Ok(saved) => (self.saved, self.is_failing) = (saved, false),
                Err(_) if self.is_failing => {}
                Err(error) => {
                    self.is_failing = true;
                    warn_not_saved(&error);
                }
            }
        }
        if self.saving.is_none()
            && newest != self.saved
            && let Ok(guard) = lock.0.clone().try_read_owned()
        {
            let (path, text) = (self.path.clone(), encode());
            self.saving = Some(spawn_blocking(move || {
                let _guard = guard;
                text_file::replace(&path, &text, 0o600).map(|()| newest)
            }));
        }
    }
}

fn warn_not_saved(error: &io::Error) {
    tracing::warn!(
        name: "alert_history_not_saved", target: "alerts",
        %error, "cannot save the alert history, so a restart may lose its newest records"
    );
}
