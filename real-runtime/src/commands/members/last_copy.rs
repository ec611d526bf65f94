//! Protects the last complete copy of the archive from the removal of its member.

use broker_core::ids::NodeId;
use broker_core::membership::{ClusterMetadata, MemberChange, MemberState};
use clap::Args;
use futures_util::future::join_all;
use quorate_admin::admin_client::OperatorClient;
use quorate_common::admin_types::archive::CopyStatus;
use quorate_common::admin_types::node::NodeStatus;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_node::transport::Net;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the other copies may take to become complete, for example after a failover.
const GRACE: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The `--lose-archive` switch.
#[derive(Args, Clone, Copy, Default)]
pub(in crate::commands) struct LoseArchiveFlag {
    /// Proceed even if no other member has a complete copy of the archive
    #[arg(long)]
    lose_archive: bool,
}

/// The copy of each member that responds. `None` if the member has no copy.
type ArchiveCopies = BTreeMap<NodeId, Option<CopyStatus>>;

impl LoseArchiveFlag {
    /// Refuses a `change` that removes a member whose copy may have readings that all others lack.
    pub(in crate::commands) async fn check<N: Net + Clone + 'static>(
        self,
        client: &OperatorClient<N>,
        metadata: &ClusterMetadata,
        change: &MemberChange,
    ) -> Result<(), Failure> {
        let (MemberChange::Leave(node) | MemberChange::Replace { old: node, .. }) = change else {
            return Ok(());
        };
        if self.lose_archive
            || metadata.members().get(node).is_none_or(|it| it.standing == MemberState::Leaving)
        {
            return Ok(());
        }
        let deadline = Instant::now() + GRACE;
        while let Some(others) = risk(&query_all(client, metadata, *node).await, *node) {
            if Instant::now() >= deadline {
                return Err(Failure::run(format!(
                    "node {node} may have the last complete copy of the archive ({}); wait until `quorate archive` \
                     shows another one, or accept the loss with --lose-archive",
                    plain(&others)
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Asks the members for their copies.
async fn query_all<N: Net + Clone + 'static>(
    client: &OperatorClient<N>,
    metadata: &ClusterMetadata,
    removed: NodeId,
) -> ArchiveCopies {
    let query = async |node: NodeId| {
        let configured = client.configured(metadata).remove(&node);
        let mut member =
            client.for_one(node, configured.or_else(|| metadata.members()[&node].address.parse().ok())?);
        let json = timeout(RESPONSE_TIMEOUT, member.inspect("/node")).await.ok()?.ok()?;
        Some((node, serde_json::from_slice::<NodeStatus>(json.as_bytes()).ok()?.report?.archive.clone()))
    };
    let others = metadata
        .members()
        .iter()
        .filter(|(node, it)| **node != removed && it.standing != MemberState::Leaving);
    let mut copies: ArchiveCopies =
        join_all(others.map(|(node, _)| query(*node))).await.into_iter().flatten().collect();
    // The removed member is often down, so it is asked only if its answer matters.
    let has_no_archive =
        copies.values().filter(|copy| copy.is_none()).count() + 1 >= metadata.members().len();
    if !has_no_archive && copies.values().flatten().all(|copy| copy.problem.is_some()) {
        copies.extend(query(removed).await);
    }
    copies
}

/// The state of the other copies, if removing `node` may lose readings.
fn risk(copies: &ArchiveCopies, node: NodeId) -> Option<String> {
    let others = Vec::from_iter(
        copies.iter().filter_map(|(id, copy)| Some((id, copy.as_ref().filter(|_| *id != node)?))),
    );
    let is_safe = match copies.get(&node) {
        _ if others.iter().any(|(_, copy)| copy.problem.is_none()) => true,
        // The count of readings in a status can be out of date, so an empty copy is protected too.
        Some(own) => own.is_none(),
        None => others.is_empty(),
    };
    let problems =
        others.iter().filter_map(|(id, copy)| Some(format!("at node {id}, {}", copy.problem.as_ref()?)));
    let problems = Vec::from_iter(problems).join("; ");
    (!is_safe).then(|| if others.is_empty() { "no other copy responds".to_owned() } else { problems })
}

#[cfg(test)]
mod tests {
    use super::{CopyStatus, NodeId, risk};

    #[test]
    fn a_member_is_kept_unless_another_copy_is_complete() {
        let copy = |problem: Option<&str>| {
            Some(CopyStatus { problem: problem.map(str::to_owned), ..CopyStatus::default() })
        };
        let removing_1 = |copies: &[(u32, Option<CopyStatus>)]| {
            risk(&copies.iter().map(|(node, copy)| (NodeId(*node), copy.clone())).collect(), NodeId(1))
        };
        assert_eq!(removing_1(&[(1, None), (2, None)]), None, "there is no archive");
        assert_eq!(removing_1(&[(2, None)]), None);
        assert_eq!(removing_1(&[(1, copy(None)), (2, copy(Some("it lags"))), (3, copy(None))]), None);
        assert_eq!(removing_1(&[(1, None), (2, copy(Some("it lags")))]), None, "node 1 has no copy");
        assert_eq!(removing_1(&[(2, copy(Some("it lags")))]).as_deref(), Some("at node 2, it lags"));
        assert_eq!(removing_1(&[(1, copy(None)), (2, None)]).as_deref(), Some("no other copy responds"));
    }
}
