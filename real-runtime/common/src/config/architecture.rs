//! The `cluster.architecture` option: how work and state are distributed among the members.

use broker_core::{Federation, Forward, PartitionPolicy, RoutingPolicy};
use serde::{Deserialize, Serialize};

/// The value of `cluster.architecture`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ArchitectureOption {
    /// A single standalone node.
    Centralized,
    /// Federated: each node keeps its own state and forwards every publish to all other nodes.
    Flooding,
    /// Federated like `Flooding`, but a publish is forwarded only to nodes with a matching
    /// subscriber.
    Routes,
    /// Topics and sessions are partitioned into replicated shards, placed by consistent hashing.
    #[default]
    Ownership,
    /// Like `Ownership`, but with a single shard.
    SingleLog,
    /// Federated: each node keeps its own state, and publishes are forwarded along a tree of nodes.
    Tree,
}

impl ArchitectureOption {
    /// All architectures, with their names.
    pub const ALL: [(&str, ArchitectureOption); 6] = [
        ("centralized", ArchitectureOption::Centralized),
        ("flooding", ArchitectureOption::Flooding),
        ("ownership", ArchitectureOption::Ownership),
        ("routes", ArchitectureOption::Routes),
        ("single-log", ArchitectureOption::SingleLog),
        ("tree", ArchitectureOption::Tree),
    ];

    /// The architecture's name in the configuration.
    pub fn name(self) -> &'static str {
        let found = ArchitectureOption::ALL.into_iter().find(|(_, one)| *one == self);
        found.map_or("", |(name, _)| name)
    }

    /// The core's settings for forwarding publishes between nodes. `None` if the architecture is
    /// not federated.
    pub fn federation(self, forward: Forward, apart: PartitionPolicy) -> Option<Federation> {
        let policy = match self {
            ArchitectureOption::Flooding => RoutingPolicy::Flooding,
            ArchitectureOption::Routes => RoutingPolicy::Routes,
            ArchitectureOption::Tree => RoutingPolicy::Tree,
            ArchitectureOption::Centralized
            | ArchitectureOption::Ownership
            | ArchitectureOption::SingleLog => return None,
        };
        Some(Federation { policy, forward, apart })
    }
}

#[cfg(test)]
mod tests {
    use super::ArchitectureOption;

    #[test]
    fn names_match_the_serialized_values() {
        for (name, architecture) in ArchitectureOption::ALL {
            assert_eq!(toml::Value::try_from(architecture), Ok(toml::Value::from(name)));
            assert_eq!(architecture.name(), name);
        }
    }
}
