//! The connection through which a backup or a restore reaches a cluster.

use super::summary::SettingsEntries;
use crate::admin::AdminError;
use crate::admin::backup::{BackupRequest, BackupResponse, BackupTopology};
use crate::base::time::WallTime;

/// A running node or cluster, and the caller's clock and progress display.
#[expect(async_fn_in_trait, reason = "the futures stay on the caller's thread")]
pub trait BackupCluster {
    /// Submits `request` at any member, and returns its outcome.
    async fn call(&mut self, request: BackupRequest) -> Result<BackupResponse, CallError>;
    /// Returns the users, access rules and other settings that belong in a backup.
    async fn export_settings(&mut self) -> Result<SettingsEntries, CallError>;
    /// Makes the settings of a backup effective. Must be idempotent.
    async fn import_settings(&mut self, entries: SettingsEntries) -> Result<(), CallError>;
    /// Waits before a retry. `failures` counts the consecutive failures of one step, from 1.
    /// Returns false to give up.
    async fn back_off(&mut self, error: &CallError, failures: u32) -> bool;
    /// The current Unix time.
    fn wall(&self) -> WallTime;
    /// Reports progress.
    fn on_progress(&mut self, progress: BackupProgress) {
        let _ = progress;
    }
}

/// How far a backup or a restore has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupProgress {
    /// The current step, such as "loading".
    pub step: &'static str,
    /// The bytes of the file that the step has written or read.
    pub bytes: u64,
    /// The approximate part of the step that is complete.
    pub percent: u8,
}

/// Why a request to a [`BackupCluster`] failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The node refused the request or could not complete it.
    #[error(transparent)]
    Node(AdminError),
    /// The connection failed, for the given reason. The request may have taken effect.
    #[error("{0}")]
    Connection(String),
    /// The request cannot succeed, for the given reason.
    #[error("{0}")]
    Fatal(String),
}

impl CallError {
    /// The error for a response that does not fit its request.
    pub(super) fn unexpected_response() -> Self {
        CallError::Fatal(
            "the node sent an unexpected response; use the `quorate` binary of its version".to_owned(),
        )
    }

    pub(super) fn is_transient(&self) -> bool {
        use AdminError::{Conflict, NotUpgraded, Unavailable, Undecided};
        // `NotUpgraded` is transient: a new cluster raises its feature level soon after all members start.
        matches!(
            self,
            CallError::Connection(_) | CallError::Node(Conflict | NotUpgraded | Unavailable | Undecided)
        )
    }
}

/// Counts the consecutive failures of one step.
#[derive(Default)]
pub(super) struct RetryCounter(u32);

impl RetryCounter {
    /// Waits before the next attempt.
    ///
    /// # Errors
    /// With `error`, if it is permanent or the caller gives up.
    pub(super) async fn after(
        &mut self,
        error: CallError,
        cluster: &mut impl BackupCluster,
    ) -> Result<(), CallError> {
        self.0 += 1;
        if error.is_transient() && cluster.back_off(&error, self.0).await { Ok(()) } else { Err(error) }
    }
}

/// Runs an idempotent step until it succeeds.
pub(super) async fn retry<C: BackupCluster, T>(
    cluster: &mut C,
    mut step: impl AsyncFnMut(&mut C) -> Result<T, CallError>,
) -> Result<T, CallError> {
    let mut retries = RetryCounter::default();
    loop {
        match step(cluster).await {
            Ok(value) => return Ok(value),
            Err(error) => retries.after(error, cluster).await?,
        }
    }
}

pub(super) async fn describe(cluster: &mut impl BackupCluster) -> Result<BackupTopology, CallError> {
    match retry(cluster, async |cluster| cluster.call(BackupRequest::Describe).await).await? {
        BackupResponse::Topology(topology) if (1..=crate::api::SHARDS_MAX).contains(&topology.shards) => {
            Ok(topology)
        }
        _ => Err(CallError::unexpected_response()),
    }
}

pub(super) fn percent(done: u64, total: u64) -> u8 {
    done.saturating_mul(100).checked_div(total).map_or(100, |percent| percent.min(100) as u8)
}
