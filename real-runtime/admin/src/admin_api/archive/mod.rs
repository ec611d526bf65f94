//! Drives the core's archive at a node. See `docs/internals/archive.md`.
//!
//! `jobs` runs the work on the file outside the event loop, `queries` formats readings, `health` derives the status
//! and the alerts, and `calls` has the requests that members send each other outside the core.

pub(super) mod calls;
mod health;
mod jobs;
pub(super) mod queries;
mod value_preview;

use super::state::ApiServer;
use broker_core::internal::archive::{ArchiveOptions, ArchivePolicy};
use quorate_common::config::Config;
use quorate_node::node::Node;
use quorate_node::production::ProductionNode;
use quorate_node::util::clock;
use quorate_node::util::tasks::spawn_blocking;
use quorate_recorder::archive::{ArchiveDirectory, StoreExecutor};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::timeout;

/// The longest wait of a start for `archive.initial_filters`.
const INITIAL_FILTERS_TIMEOUT: Duration = Duration::from_secs(10);

/// The handle with which a stopping node closes its copy.
pub struct ArchiveFile(Arc<StoreExecutor>);

impl ArchiveFile {
    /// Leaves a single file, and lets no later job open it again.
    pub async fn close(self) {
        // A panic has reported itself, and the next start recovers the file from its log.
        _ = spawn_blocking(move || self.0.shut_down()).await;
    }
}

/// Gives the core its store, and starts the tasks. They sleep until the cluster has an archive.
pub(super) fn start(server: &Rc<ApiServer>) -> ArchiveFile {
    let (node, section) = (server.cluster.node(), &server.config.archive);
    let options = ArchiveOptions {
        size_max_bytes: Some(u64::from(section.size_max_mib) << 20).filter(|bytes| *bytes > 0),
        queries_max: section.queries_max,
        initial_filters: section.initial_filters.clone(),
    };
    let executor =
        Arc::new(StoreExecutor::new(ArchiveDirectory::new(&server.config.data, &section.directory)));
    let queue = Node::start_archive(node, options);
    spawn_local(jobs::run(node.clone(), executor.clone(), section.queries_max, queue));
    spawn_local(health::run(server.clone()));
    calls::register(node);
    ArchiveFile(executor)
}

/// Waits until a new cluster records its `archive.initial_filters`, so that it misses no early reading.
pub async fn await_initial_filters(node: &ProductionNode, config: &Config) {
    let is_federated = config.cluster.as_ref().is_some_and(|cluster| cluster.federation().is_some());
    let settings_changed = node.borrow().settings_changed();
    let has_started = || policy(node).is_some_and(|it| it.started_ms.is_some());
    let started = async {
        while !config.archive.initial_filters.is_empty() && !is_federated && !has_started() {
            settings_changed.notified().await;
        }
    };
    if timeout(INITIAL_FILTERS_TIMEOUT, started).await.is_err() {
        tracing::warn!(
            name: "archive_not_started", target: "storage",
            "the archive does not record `archive.initial_filters` yet; see `quorate archive`"
        );
    }
}

/// The policy, if the cluster has an archive.
pub(super) fn policy(node: &ProductionNode) -> Option<ArchivePolicy> {
    ArchivePolicy::of(&node.borrow().settings())
}

/// The system time, in Unix milliseconds.
pub(super) fn now_ms() -> i64 {
    clock::wall().as_millis() as i64
}
