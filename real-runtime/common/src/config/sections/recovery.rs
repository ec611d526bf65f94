//! The `[recovery]` section, and the node IDs of members that have rejoined.

use crate::config::invalid_option::{InvalidOption, invalid};
use crate::config::schema::section;
use crate::config::{ClusterOptions, Config};
use broker_core::ids::NodeId;
use serde::{Deserialize, Serialize};

/// Each rejoin adds this to a member's node ID, so node 2 becomes 1002 and then 2002. The configured ID stays
/// recognizable, and the IDs of future hosts stay free.
pub const REJOIN_ID_STEP: u32 = 1000;

section! {
    name = "recovery";

    /// The recovery of a cluster member after the loss of its data. Give all members the same values.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct RecoverySection {
        /// A member that starts with an empty data directory replaces itself, if a majority still has the
        /// data. It keeps its configuration and address, and its node ID rises by 1000. A new cluster then
        /// starts only when all founders are running.
        pub rejoin: bool = false,
    }
}

impl RecoverySection {
    pub(in crate::config) fn check(&self, config: &Config) -> Result<(), InvalidOption> {
        if !self.rejoin {
            return Ok(());
        }
        let Some(cluster) = config.cluster.as_ref().filter(|cluster| cluster.federation().is_none()) else {
            let message = "`recovery.rejoin` needs a cluster that replicates its data; remove the option";
            return Err(invalid("recovery.rejoin", message));
        };
        if cluster.members.is_empty() {
            let message = "`recovery.rejoin` asks the nodes in `cluster.members`; list the founders there";
            return Err(invalid("recovery.rejoin", message));
        }
        if cluster.node >= REJOIN_ID_STEP {
            let message = format!(
                "`recovery.rejoin` needs a `cluster.node` below {REJOIN_ID_STEP}; keep the ID with which the \
                 member first started, or remove the option"
            );
            return Err(invalid("recovery.rejoin", message));
        }
        Ok(())
    }
}

/// The `cluster.node` of the member `node`, which may have rejoined.
pub fn configured_id(node: NodeId) -> NodeId {
    NodeId(node.0 % REJOIN_ID_STEP)
}

impl ClusterOptions {
    /// Turns these options into those of `successor`, which has rejoined at this node's address.
    pub fn rejoin_as(&mut self, successor: NodeId) {
        for member in self.members.iter_mut().filter(|member| member.node == self.node) {
            member.node = successor.0;
        }
        (self.node, self.joins) = (successor.0, true);
    }
}
