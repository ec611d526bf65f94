//! Notices that another program has deleted, truncated or overwritten files of queued messages.
//!
//! These files are immutable, so one `stat` for each shows such a change, whereas the scrub can take days to
//! reach a file. A change is only a suspicion: the core reads the file to decide whether it is damaged.

use crate::node::{Node, SharedNode};
use crate::transport::Stream;
use crate::util::tasks::spawn_blocking;
use broker_core::internal::activity::Diagnostics;
use broker_core::internal::backlog::{SegmentFile, SegmentFiles};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout};

/// The shortest pause between two periodic comparisons.
const INTERVAL_MIN: Duration = Duration::from_secs(2);
/// The pause is at least this multiple of a comparison's duration.
const PAUSE_PER_COMPARISON: u32 = 100;
/// How long a status request waits for its comparison. It is below the timeouts of such requests.
const COMPARISON_TIMEOUT: Duration = Duration::from_millis(500);
/// The number of status requests that can wait for the next comparison.
const REQUESTS_MAX: usize = 256;

/// Requests a comparison. The message is dropped when the core has the result.
pub(super) type SegmentCheckTrigger = mpsc::Sender<oneshot::Sender<()>>;

/// The length and modification time of each file. `None` if they cannot be read.
type FileListing = BTreeMap<SegmentFile, Option<(u64, SystemTime)>>;

/// Checks all segment files of `node`, which may have been damaged while it was stopped, and then monitors
/// them in the directory `data`.
pub fn start<S: Stream>(node: &SharedNode<S>, data: PathBuf) {
    let (requests, received) = mpsc::channel(REQUESTS_MAX);
    node.borrow_mut().segment_comparisons = Some(requests);
    node.borrow_mut().check_segment_files(SegmentFiles::check_all);
    spawn_local(watch(node.clone(), data, received));
}

/// Waits for a comparison that begins after this call, so that a status covers a file that was just deleted.
pub(super) async fn await_comparison<S: Stream>(node: &SharedNode<S>) {
    let (request, finished) = oneshot::channel();
    let is_queued =
        node.borrow().segment_comparisons.as_ref().is_some_and(|queue| queue.try_send(request).is_ok());
    if is_queued {
        // With a stalled disk, the operator still needs the status.
        let _ = timeout(COMPARISON_TIMEOUT, finished).await;
    }
}

async fn watch<S: Stream>(
    node: SharedNode<S>,
    data: PathBuf,
    mut requests: mpsc::Receiver<oneshot::Sender<()>>,
) {
    let mut listing = FileListing::new();
    let mut pause = Duration::ZERO;
    loop {
        let mut waiting = Vec::new();
        // The timeout starts a periodic comparison.
        let _ = timeout(pause, requests.recv_many(&mut waiting, REQUESTS_MAX)).await;
        let began = Instant::now();
        let files: Vec<SegmentFile> =
            node.borrow_mut().segment_files().map(|files| files.expected().collect()).unwrap_or_default();
        let previous = std::mem::take(&mut listing);
        if !files.is_empty() {
            let data = data.clone();
            let compared = spawn_blocking(move || compare(&data, &files, &previous)).await;
            // The job fails only if the runtime shuts down.
            let Ok((current, changed)) = compared else { return };
            listing = current;
            if !changed.is_empty() {
                node.borrow_mut().check_segment_files(|files| files.check(changed));
            }
        }
        pause = (began.elapsed() * PAUSE_PER_COMPARISON).max(INTERVAL_MIN);
    }
}

/// Lists `files`, and also returns those that have changed since the `previous` listing.
fn compare(data: &Path, files: &[SegmentFile], previous: &FileListing) -> (FileListing, Vec<SegmentFile>) {
    let mut listing = FileListing::new();
    let mut changed = Vec::new();
    for &file in files {
        let found = fs::metadata(data.join(file.name())).and_then(|it| Ok((it.len(), it.modified()?))).ok();
        let has_changed = match previous.get(&file) {
            Some(before) => *before != found,
            None => found.is_none_or(|(bytes, _)| bytes != u64::from(file.bytes())),
        };
        changed.extend(has_changed.then_some(file));
        listing.insert(file, found);
    }
    (listing, changed)
}

impl<S: Stream> Node<S> {
    /// The files of queued messages, if the core keeps any.
    pub(super) fn segment_files(&mut self) -> Option<&mut SegmentFiles> {
        Diagnostics::of(&mut *self.broker).map(Diagnostics::segment_files)
    }

    /// Requests a check, and schedules the turn that begins it.
    fn check_segment_files(&mut self, request: impl FnOnce(&mut SegmentFiles)) {
        if let Some(files) = self.segment_files() {
            request(files);
            self.schedule_turn();
        }
    }
}
