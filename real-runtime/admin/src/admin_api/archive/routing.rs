//! Chooses the copy that answers a query, and finds out what its answer may lack.

use super::barrier;
use super::health::is_unresolved;
use super::maintenance::await_deletions;
use crate::admin_api::state::ApiServer;
use broker_core::ids::NodeId;
use quorate_common::admin_types::archive::{ArchiveGap, GapReason};
use quorate_recorder::archive::{Store, cause};
use quorate_recorder::export::{TimeRange, describe_utc};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The time limit for the barrier of this node's own copy, before the others are asked.
const OWN_TIMEOUT: Duration = Duration::from_secs(3);
const BARRIER_TIMEOUT: Duration = Duration::from_secs(8);
const PURGE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a query waits for the copies to compare their gaps, for example after a restore.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(250);
const CALL_TIMEOUT: Duration = Duration::from_secs(12);

/// Makes a holder's copy current for a query of this period.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct PrepareQuery {
    since_ms: i64,
    until_ms: i64,
}

/// The ability of one copy to answer a query. A better copy is less.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct CopyReadiness {
    has_lack: bool,
    /// The length of the open gaps in the period. Any other open gap counts as 1, because its readings can have any
    /// arrival time.
    open_ms: i64,
    /// The readings that the answer may lack, beyond the gaps that it reports.
    lack: Option<String>,
}

impl PrepareQuery {
    pub(super) async fn run(self, server: &ApiServer) -> Result<Option<CopyReadiness>, String> {
        self.within(server, BARRIER_TIMEOUT).await
    }

    async fn within(self, server: &ApiServer, limit: Duration) -> Result<Option<CopyReadiness>, String> {
        if server.holder_policy().is_none() {
            return Ok(None);
        }
        let passed = barrier::pass(server, limit).await;
        if !await_deletions(server, PURGE_TIMEOUT, |summary| summary.is_purging).await? {
            return Err("the copy is deleting readings".to_owned());
        }
        let merge = |store: &mut Store| store.merge().map(|()| (store.inventory(true), store.is_attached()));
        let (inventory, is_attached) = server.write_archive(merge).await?;
        let passed =
            passed.and(if is_attached { Ok(()) } else { Err("the file has been reopened".to_owned()) });
        let overlap_ms = |gap: &&ArchiveGap| gap.overlap_ms(self.since_ms, self.until_ms);
        let open =
            Vec::from_iter(inventory.gaps.iter().filter(|gap| is_unresolved(gap) && overlap_ms(gap) > 0));
        // A copy beyond its budget cannot fill its gaps, so they are reported like final ones.
        let unfilled = open.iter().find(|gap| gap.reason != GapReason::DiskBudget);
        let lack = match (passed, unfilled) {
            (_, Some(gap)) => {
                Some(format!("the copy is still fetching history, because {}", cause(gap.reason)))
            }
            (Err(why), None) if inventory.synced_ms == 0 => {
                Some(format!("any reading may be missing, because {why}"))
            }
            (Err(why), None) => Some(format!(
                "readings after {} may be missing, because {why}",
                describe_utc(inventory.synced_ms)
            )),
            (Ok(()), None) => None,
        };
        // A copy that has never passed a barrier vouches for nothing.
        let open_ms = if inventory.synced_ms == 0 && lack.is_some() {
            i64::MAX
        } else {
            inventory.gaps.iter().filter(|gap| is_unresolved(gap)).map(|gap| overlap_ms(&gap).max(1)).sum()
        };
        Ok(Some(CopyReadiness { has_lack: lack.is_some(), open_ms, lack }))
    }
}

/// The copy that answers a query.
pub(in crate::admin_api) struct ChosenCopy {
    pub(in crate::admin_api) node: NodeId,
    /// The readings that the answer may lack, beyond the gaps that it reports.
    pub(in crate::admin_api) lack: Option<String>,
}

/// Prepares this node's copy if that is complete in `range`, and otherwise the best one.
///
/// # Errors
/// If no copy responds.
pub(in crate::admin_api) async fn choose(server: &ApiServer, range: TimeRange) -> Result<ChosenCopy, String> {
    let began = Instant::now();
    loop {
        match choose_now(server, range).await {
            Ok(ChosenCopy { lack: Some(_), .. }) if began.elapsed() < REPAIR_TIMEOUT => {
                sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}

/// Prepares the copy of `node`, and returns whether it responds and is complete in `range`.
pub(super) async fn is_complete(server: &ApiServer, node: NodeId, range: TimeRange) -> bool {
    let prepare = PrepareQuery { since_ms: range.since_ms, until_ms: range.until_ms };
    let response = server.cluster.call_one(node, &prepare, CALL_TIMEOUT).await;
    matches!(response, Ok(Some(CopyReadiness { has_lack: false, open_ms: 0, .. })))
}

async fn choose_now(server: &ApiServer, range: TimeRange) -> Result<ChosenCopy, String> {
    let (own, prepare) =
        (server.cluster.own_id(), PrepareQuery { since_ms: range.since_ms, until_ms: range.until_ms });
    // The salvage of a large file keeps this copy busy for minutes.
    let readiness = timeout(BARRIER_TIMEOUT, prepare.within(server, OWN_TIMEOUT)).await;
    if let Ok(Ok(Some(CopyReadiness { has_lack: false, open_ms: 0, .. }))) = readiness {
        return Ok(ChosenCopy { node: own, lack: None });
    }
    let (mut ready, mut errors) = (Vec::new(), Vec::new());
    for (node, response) in server.cluster.call_all_within(&prepare, CALL_TIMEOUT).await {
        match response {
            Ok(readiness) => ready.extend(readiness.map(|readiness| (readiness, node != own, node))),
            Err(error) => errors.push(format!("node {node}: {error}")),
        }
    }
    let best = ready.into_iter().min().map(|(readiness, _, node)| ChosenCopy { node, lack: readiness.lack });
    best.ok_or_else(|| {
        format!("no copy of the archive can answer ({}); see `quorate archive`", errors.join("; "))
    })
}
