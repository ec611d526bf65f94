//! The files `alerts` and `alert-history` in the data directory. A node works without them.

use broker_core::internal::alerts::{AlertTable, Notification};
use quorate_common::admin_types::node::{Alert, AlertState};
use quorate_common::admin_types::to_json;
use quorate_common::text_file;
use quorate_node::observability::alert_history::AlertHistory;
use quorate_node::util::tasks::spawn_blocking;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::sync::RwLock;
use tokio::time::timeout;

const TABLE: &str = "alerts";
const HISTORY: &str = "alert-history";
/// The file that feature levels 5 and 6 have in place of the table.
const OPEN_ALERTS: &str = "open-alerts";
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The longest time that a stopping node waits for a save.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// A lock that a save in progress holds.
#[derive(Clone, Debug, Default)]
pub struct SaveLock(Arc<RwLock<()>>);

impl SaveLock {
    /// Waits for a save in progress, which the end of the process would abort.
    pub async fn wait(&self) {
        if let Err(error) = timeout(CLOSE_TIMEOUT, self.0.write()).await {
            warn_not_saved(&error.into());
        }
    }
}

pub(super) struct AlertFiles {
    data: PathBuf,
    lock: SaveLock,
    /// The number of the newest record in the history's file.
    saved_sequence: u64,
    is_failing: bool,
}

pub(super) struct StoredAlerts {
    pub(super) table: AlertTable,
    pub(super) history: AlertHistory,
    /// Without a table, the firing alerts of the other files, each with whether it was delivered.
    pub(super) migrated: Vec<(Notification, bool)>,
}

/// A line of the file `open-alerts`.
#[derive(Deserialize)]
struct OpenAlert {
    alert: Alert,
    delivery: Option<IgnoredAny>,
}

impl AlertFiles {
    /// Loads the intact parts of the files. The caller must hold the lock on the directory `data`.
    pub(super) fn load(data: &Path) -> (Self, StoredAlerts) {
        let history = load(data, HISTORY, AlertHistory::decode).unwrap_or_default();
        let decode_table =
            |bytes: &[u8]| serde_json::from_slice(bytes).map_or((None, 1), |table| (Some(table), 0));
        let table: Option<AlertTable> = load(data, TABLE, decode_table).flatten();
        let migrated = match table {
            Some(_) => Vec::new(),
            None => migrate(load(data, OPEN_ALERTS, decode_open_alerts).unwrap_or_default(), &history),
        };
        let saved_sequence = history.last_sequence();
        let files = AlertFiles {
            data: data.to_owned(),
            lock: SaveLock::default(),
            saved_sequence,
            is_failing: false,
        };
        (files, StoredAlerts { table: table.unwrap_or_default(), history, migrated })
    }

    pub(super) fn lock(&self) -> SaveLock {
        self.lock.clone()
    }

    /// Replaces the files on the blocking pool, so that a hung disk cannot delay its own alert. The history comes
    /// first, because the table has the receipts for its records.
    pub(super) fn save(
        &self,
        table: &AlertTable,
        history: &AlertHistory,
    ) -> impl Future<Output = io::Result<u64>> + use<> {
        let (data, guard, sequence) =
            (self.data.clone(), self.lock.0.clone().try_read_owned(), history.last_sequence());
        let (table, history) =
            (to_json(table).to_string(), (sequence != self.saved_sequence).then(|| history.encode()));
        let save = spawn_blocking(move || {
            let _guard = guard.map_err(|_| io::Error::other("the node is stopping"))?;
            history.iter().try_for_each(|text| text_file::replace(&data.join(HISTORY), text, 0o600))?;
            text_file::replace(&data.join(TABLE), &table, 0o600)?;
            match fs::remove_file(data.join(OPEN_ALERTS)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => Ok(sequence),
            }
        });
        async { save.await? }
    }

    /// Takes the result of [`AlertFiles::save`], and returns whether it has succeeded.
    pub(super) fn on_saved(&mut self, result: &io::Result<u64>) -> bool {
        match result {
            Ok(sequence) => self.saved_sequence = *sequence,
            Err(_) if self.is_failing => {}
            Err(error) => warn_not_saved(error),
        }
        self.is_failing = result.is_err();
        result.is_ok()
    }
}

/// Reads a file, unless it is missing or unreadable. `decode` also returns the number of damaged lines.
fn load<T>(data: &Path, name: &str, decode: impl Fn(&[u8]) -> (T, usize)) -> Option<T> {
    let path = data.join(name);
    let bytes =
        text_file::remove_temporaries(data, name).and_then(|()| text_file::read_bytes(&path, FILE_BYTES_MAX));
    let (content, error) = match bytes.map(|bytes| decode(&bytes)) {
        Ok((content, damaged)) => (Some(content), (damaged > 0).then(|| format!("damaged lines: {damaged}"))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => (None, None),
        Err(error) => (None, Some(error.to_string())),
    };
    if let Some(error) = error {
        tracing::warn!(
            name: "alert_history_not_loaded", target: "alerts",
            path = %path.display(), %error, "cannot load some past alerts; check the disk"
        );
    }
    content
}

fn decode_open_alerts(bytes: &[u8]) -> (Vec<OpenAlert>, usize) {
    let lines = || bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let records: Vec<OpenAlert> = lines().filter_map(|line| serde_json::from_slice(line).ok()).collect();
    let damaged = lines().count() - records.len();
    (records, damaged)
}

/// The alerts that a destination or the history may still show as firing. A resolved record in `open` means that
/// another member has resolved an alert of the history, as any member may have for a silent topic.
fn migrate(mut open: Vec<OpenAlert>, history: &AlertHistory) -> Vec<(Notification, bool)> {
    let mut recorded = history.unresolved();
    recorded.retain(|alert| alert.alert != "topic_silent" && open.iter().all(|it| !it.alert.is_same(alert)));
    open.retain(|record| record.alert.state == AlertState::Active);
    let open = open.into_iter().map(|record| (record.alert, record.delivery.is_some()));
    let convert = |(Alert { alert, about, text, since_ms, .. }, is_delivered)| {
        (
            Notification { alert, about, text, since_ms, is_firing: true, ..Notification::default() },
            is_delivered,
        )
    };
    open.chain(recorded.into_iter().map(|alert| (alert, true))).map(convert).collect()
}

fn warn_not_saved(error: &io::Error) {
    tracing::warn!(
        name: "alert_history_not_saved", target: "alerts",
        %error, "cannot save the alerts, so a restart may repeat notifications and lose the newest records"
    );
}

#[cfg(test)]
mod tests {
    use super::{Alert, AlertFiles, AlertHistory, AlertTable, fs};
    use broker_core::ids::NodeId;
    use tokio::runtime::LocalRuntime;

    #[test]
    fn the_open_alerts_of_level_6_are_migrated_once() {
        let data = tempfile::tempdir().expect("a directory");
        let mut history = AlertHistory::default();
        for alert in ["node_down", "no_quorum", "disk_slow", "topic_silent"] {
            history.record(NodeId(1), 1, &Alert { alert: alert.to_owned(), ..Alert::default() });
        }
        let open = r#"{"alert":{"alert":"node_down","about":"","state":"active","text":"t","since_ms":7},"delivery":{"time_ms":9,"destinations":"ab","stage":0}}
{"alert":{"alert":"topic_silent","about":"lab/1","state":"active","text":"t","since_ms":8},"delivery":null}
damaged
{"alert":{"alert":"no_quorum","about":"","state":"over","text":"t","since_ms":7},"delivery":null}"#;
        fs::write(data.path().join("alert-history"), history.encode()).expect("writable");
        fs::write(data.path().join("open-alerts"), open).expect("writable");
        let (files, stored) = AlertFiles::load(data.path());
        let migrated =
            stored.migrated.iter().map(|(it, is_delivered)| (&*it.alert, it.since_ms, *is_delivered));
        assert_eq!(
            Vec::from_iter(migrated),
            [("node_down", 7, true), ("topic_silent", 8, false), ("disk_slow", 0, true)]
        );

        let saved = LocalRuntime::new()
            .expect("a runtime")
            .block_on(async { files.save(&AlertTable::default(), &history).await });
        assert_eq!(saved.expect("saved"), 4);
        assert_eq!(AlertFiles::load(data.path()).1.migrated, []);
        assert!(!data.path().join("open-alerts").exists());
    }
}
