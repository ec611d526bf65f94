//! Joins newly added nodes to the cluster, and sets the cluster's replica count.

use super::layout::DevNode;
use crate::commands::operator_client::client_from_file;
use crate::commands::output::print_line;
use broker_core::ids::NodeId;
use broker_core::membership::{ClusterMetadata, Member, MemberChange};
use quorate_common::config::replica_count;
use quorate_common::error::Failure;
use quorate_common::output::write_stderr;
use tokio::sync::oneshot;

/// Adds the joining `nodes` that are not members yet, and sets the replica count. Waits until all
/// replicas are in place, then prints the fault tolerance.
///
/// Drops `joins_printed` once it has printed the nodes that join, or has failed.
pub(super) async fn reconcile(nodes: Vec<DevNode>, replicas: Option<u8>, joins_printed: oneshot::Sender<()>) {
    if let Err(failure) = try_reconcile(nodes, replicas, joins_printed).await {
        // Not fatal: the other nodes keep running, and the operator can retry.
        write_stderr(&format!("cannot set up the members and replicas of the cluster: {failure}\n"));
    }
}

async fn try_reconcile(
    nodes: Vec<DevNode>,
    replicas: Option<u8>,
    joins_printed: oneshot::Sender<()>,
) -> Result<(), Failure> {
    let Some(first) = nodes.first() else { return Ok(()) };
    let mut client = client_from_file(&first.config)?;
    let known = client.metadata().await?;
    let (mut version, mut joined) = (0, Vec::new());
    for (number, address) in nodes.iter().filter_map(|node| Some((node.number, node.joins_at?))) {
        let node = NodeId(number.into());
        if known.members().contains_key(&node) {
            continue;
        }
        let member = Member::plain(node, address.to_string());
        version = client.decide(&MemberChange::Join { node, member }, print_line).await?;
        print_line(&format!("node {node} joins"))?;
        joined.push(node);
    }
    drop(joins_printed);
    let count = replicas.unwrap_or_else(|| count_after_growth(&known, joined.len()));
    if count != known.shape().1 {
        version = client.decide(&MemberChange::Replicas(count), print_line).await?;
    }
    let metadata = client.settled(version, |_| Ok(())).await?;
    let replicas = metadata.replicas();
    let held = |node: &NodeId| {
        print_line(&format!("node {node} holds {} of {replicas} replicas", metadata.replicas_on(*node)))
    };
    joined.iter().try_for_each(held)?;
    let smallest_group = metadata.assignments().values().map(|held| held.replicas.len()).min();
    print_line(&replica_count::fault_tolerance(smallest_group.unwrap_or_default()))
}

/// The replica count after `joined` more nodes have joined. If the current count is the default for
/// the cluster's size, the result is the default for the new size. Any other count was chosen by
/// the user, and stays.
fn count_after_growth(metadata: &ClusterMetadata, joined: usize) -> u8 {
    let (members, (_, count)) = (metadata.members().len(), metadata.shape());
    if count == replica_count::default_for(members) {
        replica_count::default_for(members + joined)
    } else {
        count
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterMetadata, Member, NodeId, count_after_growth};

    #[test]
    fn only_a_default_count_follows_the_size_of_the_cluster() {
        let count = |nodes: u32, replicas, joined| {
            let members = (1..=nodes).map(|node| (NodeId(node), Member::plain(NodeId(node), ""))).collect();
            count_after_growth(&ClusterMetadata::bootstrap(1, replicas, members), joined)
        };
        assert_eq!([count(3, 3, 1), count(3, 3, 2), count(4, 3, 3)], [3, 5, 5]);
        assert_eq!([count(5, 3, 0), count(5, 3, 1), count(3, 1, 2)], [3, 3, 1]);
    }
}
