//! The file `activity` in the data directory, with one page of records on each line. A node works without it.

use super::{cluster_time_ms, export, import, records};
use broker_core::internal::activity::{AntiEntropyCursor, TABLE_BYTES_MAX};
use quorate_common::text_file;
use quorate_node::observability::alert_source::AlertMetricsSource as _;
use quorate_node::os::host_stats::HostStats;
use quorate_node::production::ProductionNode;
use quorate_node::util::tasks::spawn_blocking;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::{spawn_local, yield_now};
use tokio::time::{sleep, timeout};

const NAME: &str = "activity";
/// The pause between two saves, and the further pause for each megabyte, which bounds the write rate.
const INTERVAL: Duration = Duration::from_secs(60);
/// The time after which a newly watched topic ends the first of those pauses.
const NEW_TOPIC_DELAY: Duration = Duration::from_secs(2);
/// The time for which a shutdown or a command waits for a stalled disk.
const SAVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The free space that a save must leave for messages.
const FREE_BYTES_MIN: u64 = 256 << 20;

/// Saves a node's records periodically.
pub struct ActivityFile {
    node: ProductionNode,
    data: PathBuf,
    /// The revision of the records in the file. The lock serializes the saves.
    saved: Mutex<u64>,
}

impl ActivityFile {
    /// Loads the file. The caller must hold the lock on the directory `data`.
    pub(in crate::admin_api) fn start(node: &ProductionNode, data: &Path) -> Rc<Self> {
        if let Err(error) = load(node, data) {
            tracing::warn!(
                name: "activity_not_loaded", target: "storage",
                path = %data.join(NAME).display(), %error,
                "cannot load some records of devices and watched topics; sessions and messages are not affected"
            );
        }
        let now = node.borrow().now();
        records(node).on_loaded(now);
        let saved = Mutex::new(records(node).revision());
        let file = Rc::new(ActivityFile { node: node.clone(), data: data.to_owned(), saved });
        let periodic = file.clone();
        spawn_local(async move {
            let watched = || records(&periodic.node).silence.entry_count();
            let (mut bytes, mut saved_topics) = (0, watched());
            loop {
                sleep(INTERVAL.mul_f64(bytes as f64 / 1e6)).await;
                // Save a newly watched topic early. After a crash of all members, it could never be found silent.
                for _ in 0..INTERVAL.as_secs() / NEW_TOPIC_DELAY.as_secs() {
                    sleep(NEW_TOPIC_DELAY).await;
                    if watched() != saved_topics {
                        break;
                    }
                }
                saved_topics = watched();
                bytes = periodic.save().await.inspect_err(warn_not_saved).unwrap_or(bytes);
            }
        });
        file
    }

    /// Saves the records before the node stops.
    pub async fn close(&self) {
        let now_ms = cluster_time_ms(&self.node);
        records(&self.node).devices.flush(now_ms, true);
        self.save_now().await;
    }

    /// Saves a change that a crash must not undo. A failure is logged, and the next periodic save retries.
    pub(in crate::admin_api) async fn save_now(&self) {
        if let Err(error) = timeout(SAVE_TIMEOUT, self.save()).await.unwrap_or_else(|late| Err(late.into())) {
            warn_not_saved(&error);
        }
    }

    /// Replaces the file if the records have changed, and returns the bytes written.
    async fn save(&self) -> io::Result<usize> {
        let mut saved = self.saved.lock().await;
        let revision = records(&self.node).revision();
        if revision == *saved {
            return Ok(0);
        }
        let (mut text, mut cursor) = (String::new(), AntiEntropyCursor::default());
        while text.is_empty() || cursor.has_more() {
            text += &(export(&self.node, &mut cursor) + "\n");
            yield_now().await;
        }
        let (data, bytes) = (self.data.clone(), text.len());
        let write = move || {
            if HostStats::sample_disk(&data)
                .disk_free_bytes
                .is_some_and(|free| free < FREE_BYTES_MIN + bytes as u64)
            {
                return Err(io::Error::other("the remaining disk space is reserved for messages"));
            }
            text_file::replace(&data.join(NAME), &text, 0o600)
        };
        spawn_blocking(write).await??;
        *saved = revision;
        Ok(bytes)
    }
}

/// Merges the intact pages, and removes the temporary file of an interrupted save.
fn load(node: &ProductionNode, data: &Path) -> io::Result<()> {
    text_file::remove_temporaries(data, NAME)?;
    let bytes = match text_file::read_bytes(&data.join(NAME), 4 * TABLE_BYTES_MAX as u64) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        result => result?,
    };
    let mut result = Ok(());
    for page in bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        result = result.and(import(node, page));
    }
    result.map_err(|error| io::Error::other(error.to_string()))
}

fn warn_not_saved(error: &io::Error) {
    tracing::warn!(
        name: "activity_not_saved", target: "storage",
        %error, "cannot save the records of devices and watched topics, so a restart may lose them"
    );
}
