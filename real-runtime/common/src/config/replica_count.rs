//! The number of replicas per shard: its default, and how many node failures it tolerates.

use crate::config::ClusterOptions;
use crate::error::Failure;
use crate::noun::counted;
use broker_core::membership::ClusterMetadata;

/// The default replica count of a large cluster, and also the number of nodes from which a cluster
/// counts as large. More replicas would slow down every write.
const LARGE_CLUSTER_REPLICAS: u8 = 5;

/// The fault tolerance of a federated architecture.
pub const UNREPLICATED: &str =
    "the cluster tolerates 0 node failures: this architecture does not replicate sessions";

/// Describes how many node failures a cluster tolerates with `replicas` actual replicas per shard,
/// which is the lower of the configured count and the number of members.
pub fn fault_tolerance(replicas: usize) -> String {
    let failures = counted(replicas.saturating_sub(1) as u64 / 2, "node failure");
    format!("the cluster tolerates {failures} ({} of each shard)", counted(replicas as u64, "replica"))
}

/// The replica count that `quorate prepare` and `quorate dev` choose for a cluster of `nodes`
/// nodes.
pub fn default_for(nodes: usize) -> u8 {
    if nodes >= usize::from(LARGE_CLUSTER_REPLICAS) {
        LARGE_CLUSTER_REPLICAS
    } else {
        ClusterOptions::DEFAULT_REPLICAS
    }
}

/// The count of `--replicas`, or the default for a cluster of `nodes` nodes.
///
/// # Errors
/// If the requested count exceeds the number of nodes.
pub fn choose(nodes: usize, requested: Option<u8>) -> Result<u8, Failure> {
    match requested {
        None => Ok(default_for(nodes)),
        Some(count) if usize::from(count) <= nodes => Ok(count),
        Some(count) => Err(Failure::usage(format!(
            "--replicas {count} needs {count} nodes, and the cluster has {nodes}; add nodes, or choose a lower count"
        ))),
    }
}

/// Warns if `cluster.replicas` was edited in the expectation that this changes the cluster.
pub fn warn_if_ignored(configured: u8, metadata: &ClusterMetadata) {
    let (_, current) = metadata.shape();
    if configured != current && configured != metadata.founding_replicas() {
        tracing::warn!(
            name: "replicas_option_ignored", target: "peers",
            "`cluster.replicas = {configured}` applies only when a cluster is founded, and the last replica count \
             known to this node is {current}; to change it, run `quorate members replicas {configured}`"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::{choose, fault_tolerance};

    #[test]
    fn a_minority_of_the_replicas_may_fail() {
        assert_eq!(fault_tolerance(1), "the cluster tolerates 0 node failures (1 replica of each shard)");
        assert_eq!(fault_tolerance(4), "the cluster tolerates 1 node failure (4 replicas of each shard)");
        assert_eq!(fault_tolerance(5), "the cluster tolerates 2 node failures (5 replicas of each shard)");
    }

    #[test]
    fn the_default_is_five_from_five_nodes_on() {
        assert_eq!([1, 4, 5, 16].map(|nodes| choose(nodes, None).expect("a default")), [3, 3, 5, 5]);
    }
}
