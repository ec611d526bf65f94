//! The tasks that keep this node's copy of the archive, and answer its queries. See `docs/internals/archive.md`.
//!
//! ```text
//!   queue ──► recording ──► copy ◄── repair ◄── other members
//!             (barrier)      │ ▲──── maintenance
//!                            ▼
//!             routing ──► failover ──► queries
//! ```
//! The `coordinator` changes the policy, `backpressure` reports a full disk to the shards, and `health` derives the
//! status and the alerts.

mod backpressure;
mod barrier;
pub(super) mod calls;
pub(super) mod coordinator;
mod copy;
pub(super) mod failover;
mod health;
mod maintenance;
pub(super) mod queries;
mod recording;
mod repair;
pub(super) mod routing;

use super::archive_state::TICK;
use super::archive_state::copy::ArchiveFile;
use super::state::ApiServer;
use broker_core::FeatureLevel;
use broker_core::ids::NodeId;
use broker_core::internal::admin::AdminError;
use quorate_common::admin_types::archive::ArchivePolicy;
use quorate_common::config::Config;
use quorate_node::access::archive;
use quorate_node::node::Node;
use quorate_node::production::ProductionNode;
use quorate_node::simulation;
use quorate_node::util::clock;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::timeout;

/// The longest wait of a start for `archive.initial_filters`.
const INITIAL_FILTERS_TIMEOUT: Duration = Duration::from_secs(10);

impl ApiServer {
    /// The policy, if the cluster has an archive and can keep one.
    pub(super) fn archive_policy(&self) -> Option<Rc<ArchivePolicy>> {
        let settings = self.cluster.node().borrow().settings();
        let (revision, policy) = &mut *self.archive.policy.borrow_mut();
        if revision.replace(settings.revision()) != Some(settings.revision()) {
            *policy = archive::policy(&settings).map(Rc::new);
        }
        policy.clone().filter(|_| self.archive_obstacle().is_none())
    }

    /// Waits until this node has every change of the policy that was committed before.
    async fn confirm_policy(&self) -> Result<(), AdminError> {
        // An empty change still checks the revision.
        Node::update_settings(self.cluster.node(), |_, _| Ok((Vec::new(), ()))).await
    }

    /// Why the cluster cannot keep an archive.
    pub(super) fn archive_obstacle(&self) -> Option<&'static str> {
        if self.config.cluster.as_ref().is_some_and(|cluster| cluster.federation().is_some()) {
            return Some(
                "a federated architecture cannot keep an archive, because its nodes share no queues; use `quorate \
                 recorder`, or the architecture `ownership`",
            );
        }
        let node = self.cluster.node().borrow();
        node.metadata()
            .is_some_and(|metadata| metadata.level() < FeatureLevel::OLDEST_SERVED)
            .then_some("the cluster does not serve yet; start a majority of the members")
    }

    /// The policy, if this node is one of its holders.
    fn holder_policy(&self) -> Option<Rc<ArchivePolicy>> {
        self.archive_policy().filter(|policy| policy.holders.contains(&self.cluster.own_id().0))
    }
}

/// Starts the tasks. They sleep until the cluster has an archive.
pub(super) fn start(server: &Rc<ApiServer>) -> ArchiveFile {
    calls::register(server);
    let (server, file) = (server.clone(), server.archive.copy.file());
    spawn_local(async move {
        let settings_changed = server.cluster.node().borrow().settings_changed();
        let has_setting = || archive::policy(&server.cluster.node().borrow().settings()).is_some();
        while !has_setting() && server.config.archive.initial_filters.is_empty() {
            settings_changed.notified().await;
        }
        spawn_local(recording::run(server.clone()));
        spawn_local(backpressure::run(server.clone()));
        spawn_local(barrier::run(server.clone()));
        spawn_local(repair::run(server.clone()));
        spawn_local(maintenance::run(server.clone()));
        spawn_local(maintenance::scrub(server.clone()));
        spawn_local(coordinator::run(server.clone()));
        spawn_local(queries::cancel_abandoned(server.clone()));
        spawn_local(health::run(server.clone()));
        loop {
            settings_changed.notified().await;
            server.archive.changed.notify_waiters();
        }
    });
    file
}

/// Waits until a new cluster records its `archive.initial_filters`, so that it misses no early reading.
pub async fn await_initial_filters(node: &ProductionNode, config: &Config) {
    let is_federated = config.cluster.as_ref().is_some_and(|cluster| cluster.federation().is_some());
    let settings_changed = node.borrow().settings_changed();
    let has_started = || archive::policy(&node.borrow().settings()).is_some_and(|it| it.started_ms.is_some());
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

fn holders(policy: &ArchivePolicy) -> impl Iterator<Item = NodeId> {
    policy.holders.iter().copied().map(NodeId)
}

/// The system time, in Unix milliseconds.
pub(super) fn now_ms() -> i64 {
    clock::wall().as_millis() as i64
}

pub(super) fn random_u64() -> Result<u64, String> {
    let random = simulation::host().map_or_else(getrandom::u64, |host| Ok(host.random_u64()));
    random.map_err(|error| format!("cannot get a random number: {error}"))
}
