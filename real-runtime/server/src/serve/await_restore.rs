//! The option `admin.await_restore`: refuses clients until a backup has been restored.
//!
//! Devices reconnect as soon as an empty cluster starts, and a restore refuses a target that has
//! their new sessions.

use broker_core::ids::ShardId;
use broker_core::internal::admin::{AdminCommand, AdminError, AdminOutcome};
use broker_core::internal::backup::{BackupRequest, BackupResponse};
use broker_core::internal::shard::admin::restore::RestoreOp;
use quorate_common::config::Config;
use quorate_common::error::Failure;
use quorate_node::node::{Node, SharedNode};
use quorate_node::transport::Stream;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::sleep;

/// The interval between checks for a finished restore. The node has to poll a shard's leader, because it may
/// have no replica of its own.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Refuses the option on a node that cannot be the target of a restore.
pub(super) fn check(config: &Config) -> Result<(), Failure> {
    let is_federated = config.cluster.as_ref().is_some_and(|cluster| cluster.federation().is_some());
    if config.admin.await_restore && is_federated {
        return Err(Failure::usage(
            "a backup cannot be restored into a federated node; unset `admin.await_restore`",
        ));
    }
    Ok(())
}

/// Makes `node` refuse clients until its cluster has completed a restore, now or before this start.
pub(super) fn start<S: Stream>(node: SharedNode<S>) {
    node.borrow_mut().set_awaiting_restore(true);
    tracing::warn!(
        name: "awaiting_restore", target: "node",
        "refusing clients until a backup has been restored, because `admin.await_restore` is set"
    );
    spawn_local(async move {
        // Queries fail until the cluster has formed. `quorate restore` reports the same errors.
        while is_restored(&node).await != Ok(true) {
            sleep(POLL_INTERVAL).await;
        }
        node.borrow_mut().set_awaiting_restore(false);
        tracing::info!(name: "restore_complete", target: "node", "a backup has been restored; accepting clients");
    });
}

/// Whether a restore has finished. Querying shard 0 is enough: no shard finishes before all have loaded their
/// data, and each refuses clients until it finishes.
async fn is_restored<S: Stream>(node: &SharedNode<S>) -> Result<bool, AdminError> {
    let query = AdminCommand::Backup(BackupRequest::Restore(ShardId(0), RestoreOp::Query));
    match Node::execute_command(node, query).await? {
        AdminOutcome::Backup(BackupResponse::Restore(status)) => {
            Ok(status.progress.is_some_and(|progress| progress.is_finished))
        }
        _ => Err(AdminError::Undecided),
    }
}
