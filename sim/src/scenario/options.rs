//! The broker options that a scenario can set with [`FaultKind::Configure`].

use super::{Architecture, FaultKind, Scenario};
use broker_core::RoutingPolicy;
use broker_core::auth::ClientIdPolicy;
use broker_core::extension::{Extension, RoutingOptions};
use broker_core::ids::NodeId;
use broker_core::internal::backlog::Overflow;
use broker_core::internal::latency_budget::BUDGET_MS_MAX;
use broker_core::time::Duration;
use sans_io_sim::Rng;
use serde::{Deserialize, Serialize};

/// An option of the broker, with a value other than its default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum BrokerOption {
    /// `backlog.when_full = "drop_oldest"`.
    DropOldest,
    /// `backlog.when_full = "refuse"`.
    RefuseWhenFull,
    /// `messages.upgrade_qos0 = ["$upgraded/#"]`.
    UpgradeQos0,
    /// `validation.refuse_control_characters = true`.
    RefuseControlCharacters,
    /// `wide_subscriptions = true`.
    WideSubscriptions,
    /// `client_id_prefixes`, with each lowercase ASCII letter and `%u`.
    ClientIdPrefixes,
    /// `user_name_as_client_id = true`. All clients then send the same identifier. The history shows their
    /// own identifiers, which are also their user names.
    UserNameAsClientId,
    /// `sharding.key_levels = 2`.
    ShardKey,
    /// `latency_budget_ms = 100`, the largest value.
    LatencyBudget,
    /// `cluster.architecture` names this [`Extension::placement`].
    Placement(Extension),
    /// `routing.link_costs`, with values that the seed selects.
    LinkCosts,
    /// `backlog.when_full = "drop_newest"`.
    DropNewest,
}

impl Scenario {
    /// The architecture of another crate that the nodes run, if any.
    pub fn extension(&self) -> Option<Extension> {
        match self.architecture {
            Architecture::Centralized => None,
            Architecture::Federated(federation) => match federation.policy {
                RoutingPolicy::Custom(extension) => Some(extension),
                _ => None,
            },
            Architecture::Ownership { .. } => self.faults_that_happen().find_map(|fault| match fault.kind {
                FaultKind::Configure { option: BrokerOption::Placement(extension) } => Some(extension),
                _ => None,
            }),
        }
    }

    /// Whether the nodes of the first site have `option`.
    pub fn has_option(&self, option: BrokerOption) -> bool {
        self.faults_that_happen()
            .any(|fault| matches!(fault.kind, FaultKind::Configure { option: it } if it == option))
    }

    /// Whether `node` has `option`.
    pub fn has_option_at(&self, node: NodeId, option: BrokerOption) -> bool {
        self.has_option(option) && self.site_of(node) == 0
    }

    /// The value of `backlog.when_full` at `node`.
    pub(crate) fn overflow(&self, node: NodeId) -> Overflow {
        let values = [
            (BrokerOption::RefuseWhenFull, Overflow::Refuse),
            (BrokerOption::DropOldest, Overflow::DropOldest),
            (BrokerOption::DropNewest, Overflow::DropNewest),
        ];
        let value = values.into_iter().find(|(option, _)| self.has_option_at(node, *option));
        value.map(|(_, overflow)| overflow).unwrap_or_default()
    }

    /// Whether a full queue can refuse a publish at any node.
    pub fn refuses_when_full(&self) -> bool {
        let mut values = self.topology.nodes.iter().map(|spec| self.overflow(spec.node));
        values.any(|overflow| matches!(overflow, Overflow::Refuse | Overflow::RefuseIfAllFull))
    }

    /// The latency budget of the nodes of the first site.
    pub fn latency_budget(&self) -> Duration {
        let ms = if self.has_option(BrokerOption::LatencyBudget) { BUDGET_MS_MAX } else { 0 };
        Duration::from_millis(u64::from(ms))
    }

    /// The `[routing]` section of the nodes.
    pub(crate) fn routing_options(&self) -> RoutingOptions {
        let mut options = RoutingOptions::default();
        if self.has_option(BrokerOption::LinkCosts) {
            let (mut rng, nodes) = (Rng::from_seed(self.seed).fork("link costs"), &self.topology.nodes);
            for (index, one) in nodes.iter().enumerate() {
                // Few values, so that ties occur. A link may have no cost, and so may a node.
                for other in &nodes[..index] {
                    if let Some(cost) = [None, Some(0), Some(1), Some(5), Some(5)][rng.index(5)] {
                        options.set_link_cost(one.node, other.node, cost);
                    }
                }
            }
        }
        options
    }

    /// The client identifiers that `node` accepts.
    pub(crate) fn client_ids(&self, node: NodeId) -> ClientIdPolicy {
        if self.has_option_at(node, BrokerOption::UserNameAsClientId) {
            ClientIdPolicy::UserName
        } else if self.has_option_at(node, BrokerOption::ClientIdPrefixes) {
            ClientIdPolicy::Prefixed(('a'..='z').map(String::from).chain(["%u".to_owned()]).collect())
        } else {
            ClientIdPolicy::Any
        }
    }
}
