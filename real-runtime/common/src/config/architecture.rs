//! The `cluster.architecture` option: how work and state are distributed among the members.

use broker_core::extension::{self, Extension};
use broker_core::{Federation, ForwardPolicy, PartitionPolicy, RoutingPolicy};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::sync::LazyLock;

/// The value of `cluster.architecture`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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
    /// An architecture that this program has registered.
    Custom(Extension),
}

impl ArchitectureOption {
    /// The built-in architectures, with their names.
    pub const ALL: [(&str, ArchitectureOption); 6] = [
        ("centralized", ArchitectureOption::Centralized),
        ("flooding", ArchitectureOption::Flooding),
        ("ownership", ArchitectureOption::Ownership),
        ("routes", ArchitectureOption::Routes),
        ("single-log", ArchitectureOption::SingleLog),
        ("tree", ArchitectureOption::Tree),
    ];

    /// The built-in and the registered architectures, with their names.
    pub fn all() -> impl Iterator<Item = (&'static str, ArchitectureOption)> + Clone {
        let registered = extension::all().iter().map(|it| (it.name(), ArchitectureOption::Custom(*it)));
        ArchitectureOption::ALL.into_iter().chain(registered)
    }

    /// The extension that defines the architecture, unless it is built in.
    pub fn extension(self) -> Option<Extension> {
        if let ArchitectureOption::Custom(extension) = self { Some(extension) } else { None }
    }

    /// Whether the architecture replicates shards.
    pub fn is_replicated(self) -> bool {
        matches!(self, ArchitectureOption::Ownership | ArchitectureOption::SingleLog)
            || self.extension().is_some_and(|extension| extension.placement_policy().is_some())
    }

    /// The architecture's name in the configuration.
    pub fn name(self) -> &'static str {
        let found = ArchitectureOption::all().find(|(_, one)| *one == self);
        found.map_or("", |(name, _)| name)
    }

    /// The core's settings for forwarding publishes between nodes. `None` if the architecture is
    /// not federated.
    pub fn federation(self, forward: ForwardPolicy, partition_policy: PartitionPolicy) -> Option<Federation> {
        let policy = match self {
            ArchitectureOption::Flooding => RoutingPolicy::Flooding,
            ArchitectureOption::Routes => RoutingPolicy::Routes,
            ArchitectureOption::Tree => RoutingPolicy::Tree,
            ArchitectureOption::Custom(extension) if !self.is_replicated() => {
                RoutingPolicy::Custom(extension)
            }
            ArchitectureOption::Centralized
            | ArchitectureOption::Ownership
            | ArchitectureOption::SingleLog
            | ArchitectureOption::Custom(_) => return None,
        };
        Some(Federation { policy, forward, partition_policy })
    }
}

impl Serialize for ArchitectureOption {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for ArchitectureOption {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        static NAMES: LazyLock<Vec<&str>> =
            LazyLock::new(|| ArchitectureOption::all().map(|(name, _)| name).collect());
        let given = String::deserialize(deserializer)?;
        let found = ArchitectureOption::all().find(|(name, _)| *name == given);
        found
            .map(|(_, architecture)| architecture)
            .ok_or_else(|| D::Error::unknown_variant(&given, NAMES.as_slice()))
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
