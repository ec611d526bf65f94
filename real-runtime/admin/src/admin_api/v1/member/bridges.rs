//! Merges the bridge statuses that the members report.

use crate::admin_api::member_responses::MemberResponses;
use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::bridge::{BridgeState, BridgeStatus};
use quorate_common::admin_types::v1::bridges::Bridge;
use quorate_node::node::member_calls::ShardRead;
use quorate_node::production::ProductionNode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Serialize, Deserialize)]
pub(in crate::admin_api::v1) struct ListBridges;

impl ShardRead for ListBridges {
    const NAME: &'static str = "list_bridges";
    type Output = Vec<BridgeStatus>;
}

impl ListBridges {
    pub(super) async fn run(self, node: ProductionNode) -> Result<(Vec<ShardId>, Vec<BridgeStatus>), String> {
        let node = node.borrow();
        Ok((node.browse().map_err(|error| error.to_string())?.led_shards().collect(), node.bridge_statuses()))
    }
}

/// Merges the statuses that the members report for each bridge into one status per bridge.
pub(in crate::admin_api::v1) fn merge(responses: &MemberResponses<Vec<BridgeStatus>>) -> Vec<Bridge> {
    let mut by_name: BTreeMap<&str, Vec<(NodeId, &BridgeStatus)>> = BTreeMap::new();
    for (node, statuses) in responses.iter() {
        statuses.iter().for_each(|status| by_name.entry(&status.name).or_default().push((*node, status)));
    }
    let combine = |views: &Vec<(NodeId, &BridgeStatus)>| {
        let (node, best) = views.iter().max_by_key(|(_, status)| (status.address.is_some(), status.state))?;
        let sum = |number: fn(&BridgeStatus) -> u64| views.iter().map(|(_, status)| number(status)).sum();
        let (state, node) = match best.state {
            BridgeState::Standby | BridgeState::Stopped => ("stopped", None),
            BridgeState::Connecting => ("connecting", Some(node.0)),
            BridgeState::Degraded => ("degraded", Some(node.0)),
            BridgeState::Connected if !best.warnings.is_empty() => ("degraded", Some(node.0)),
            BridgeState::Connected => ("connected", Some(node.0)),
        };
        let unconfigured = best
            .address
            .is_none()
            .then(|| "no responding node has this bridge in its configuration".to_owned());
        Some(Bridge {
            name: best.name.clone(),
            state: state.to_owned(),
            node,
            address: best.address.clone(),
            error: best.error.clone().or(unconfigured).or_else(|| best.warnings.first().cloned()),
            queued_messages: sum(|status| status.queued_messages),
            queued_bytes: sum(|status| status.queued_bytes),
            sent: sum(|status| status.counters.sent),
            received: sum(|status| status.counters.received),
            dropped: sum(|status| status.counters.dropped),
            looped: sum(|status| status.counters.looped),
            dead_letters: sum(|status| status.dead_letters),
            warnings: best.warnings.clone(),
        })
    };
    by_name.values().filter_map(combine).collect()
}
