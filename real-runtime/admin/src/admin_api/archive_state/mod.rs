//! The state that the tasks of `archive` share.

pub(super) mod barriers;
pub(super) mod budget;
pub(super) mod copy;
pub(super) mod queries;

use broker_core::ids::NodeId;
use futures_util::future::select;
use quorate_common::admin_types::archive::{ArchiveGap, ArchivePolicy};
use quorate_common::config::Config;
use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The interval at which the tasks look for work that no event announces.
pub(super) const TICK: Duration = Duration::from_secs(1);

/// The latest results of the tasks.
#[derive(Debug, Default)]
pub(super) struct TaskResults {
    pub(super) connection_error: Option<String>,
    pub(super) barrier_error: Option<String>,
    pub(super) repair_error: Option<String>,
    /// The complete copies whose settled hours differ from this one's.
    pub(super) differing: Vec<NodeId>,
    /// The latest gap that no copy could fill, and when this node has found that out.
    pub(super) new_gap: Option<(ArchiveGap, Instant)>,
}

/// The state of the archive's tasks at one node.
pub(super) struct ArchiveState {
    /// The policy, and the revision of the settings that it was read from.
    pub(super) policy: RefCell<(Option<u64>, Option<Rc<ArchivePolicy>>)>,
    pub(super) copy: copy::LocalArchive,
    pub(super) barriers: barriers::ArchiveBarriers,
    pub(super) queries: queries::RunningQueries,
    pub(super) observations: RefCell<TaskResults>,
    /// Notified when the policy, the connection or the gaps have changed, or a barrier has advanced.
    pub(super) changed: Notify,
}

impl ArchiveState {
    pub(super) fn new(config: &Config) -> Self {
        ArchiveState {
            policy: RefCell::default(),
            copy: copy::LocalArchive::new(config),
            barriers: barriers::ArchiveBarriers::default(),
            queries: queries::RunningQueries::new(config.archive.queries_max),
            observations: RefCell::default(),
            changed: Notify::new(),
        }
    }

    /// Waits for a change, but at most for `limit`.
    pub(super) async fn wait(&self, limit: Duration) {
        select(pin!(self.changed.notified()), pin!(sleep(limit))).await;
    }

    /// Waits until `find` has a result, but not beyond `deadline`.
    pub(super) async fn wait_for<T>(
        &self,
        deadline: Instant,
        mut find: impl FnMut() -> Option<T>,
    ) -> Option<T> {
        loop {
            let (found, now) = (find(), Instant::now());
            if found.is_some() || now >= deadline {
                return found;
            }
            self.wait(TICK.min(deadline - now)).await;
        }
    }
}
