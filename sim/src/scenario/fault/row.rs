//! A row of the [fault table](super::table), and the macro that turns each column into a `match`.

use broker_core::ids::NodeId;

/// The columns that do not refer to a field of the fault.
pub(super) struct FaultInfo {
    pub(super) keyword: &'static str,
    pub(super) about: &'static str,
    pub(super) flags: FaultFlags,
}

pub(super) struct FaultFlags {
    /// The fault concerns the traffic between nodes.
    pub(super) between_nodes: bool,
    /// The fault changes the members or the replicas, so it needs a replicated cluster.
    pub(super) changes_membership: bool,
    /// The end of the fault has no effect.
    pub(super) instantaneous: bool,
}

impl FaultFlags {
    pub(super) const NONE: FaultFlags =
        FaultFlags { between_nodes: false, changes_membership: false, instantaneous: false };
}

/// A field of a fault that names nodes.
pub(super) trait NodeField {
    /// Removes all but `nodes` from a list. Returns false for a single node that is not among `nodes`.
    fn restrict(&mut self, nodes: &[NodeId]) -> bool;
}

impl NodeField for NodeId {
    fn restrict(&mut self, nodes: &[NodeId]) -> bool {
        nodes.contains(self)
    }
}

impl NodeField for Option<NodeId> {
    fn restrict(&mut self, nodes: &[NodeId]) -> bool {
        self.is_none_or(|node| nodes.contains(&node))
    }
}

impl<T: NodeField> NodeField for Vec<T> {
    fn restrict(&mut self, nodes: &[NodeId]) -> bool {
        self.retain_mut(|element| element.restrict(nodes));
        true
    }
}

macro_rules! fault_table {
    ($($variant:ident $placeholders:tt => {
        keyword: $keyword:literal,
        name: $name:literal,
        $(name if $condition:ident: $other_name:literal,)?
        about: $about:literal,
        $(host: $host:ident,)?
        $(node: $node:ident,)?
        $(fixed_nodes: [$($fixed:ident),+],)?
        $(client: $client:ident,)?
        $(flags: [$($flag:ident),+],)?
    })*) => {
        /// The names in the order of the table. Several rows can have the same name.
        pub(super) const NAMES: &[&str] = &[$($name, $($other_name,)?)*];

        impl FaultKind {
            /// One fault of each kind, with placeholders in its fields.
            pub fn placeholders() -> Vec<FaultKind> {
                vec![$(FaultKind::$variant $placeholders),*]
            }

            /// The fault's name. It is a key in result files, and does not change.
            pub const fn name(&self) -> &'static str {
                match self {
                    $($(FaultKind::$variant { $condition: true, .. } => $other_name,)?)*
                    $(FaultKind::$variant { .. } => $name,)*
                }
            }

            pub(super) const fn row(&self) -> &'static FaultInfo {
                match self {
                    $(FaultKind::$variant { .. } => &FaultInfo {
                        keyword: $keyword,
                        about: $about,
                        flags: FaultFlags { $($($flag: true,)+)? ..FaultFlags::NONE },
                    },)*
                }
            }

            /// The node that the fault concerns, if it concerns a single node.
            pub const fn node(&self) -> Option<NodeId> {
                match self {
                    $($(FaultKind::$variant { $host, .. } => Some(*$host),)?)*
                    _ => None,
                }
            }

            pub(super) fn node_field_mut(&mut self) -> Option<&mut NodeId> {
                match self {
                    $($(FaultKind::$variant { $host, .. } => Some($host),)?)*
                    $($(FaultKind::$variant { $node, .. } => Some($node),)?)*
                    _ => None,
                }
            }

            pub(super) fn restrict_fixed_nodes(&mut self, nodes: &[NodeId]) -> bool {
                match self {
                    $($(FaultKind::$variant { $($fixed,)+ .. } => $($fixed.restrict(nodes))&&+,)?)*
                    _ => true,
                }
            }

            pub(super) const fn client_field(&self) -> Option<ClientIndex> {
                match self {
                    $($(FaultKind::$variant { $client, .. } => Some(*$client),)?)*
                    _ => None,
                }
            }

            pub(super) fn client_field_mut(&mut self) -> Option<&mut ClientIndex> {
                match self {
                    $($(FaultKind::$variant { $client, .. } => Some($client),)?)*
                    _ => None,
                }
            }
        }
    };
}

pub(super) use fault_table;
