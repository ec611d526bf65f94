//! Exchanges the members' wall clocks, from which the core derives cluster time.

use super::records;
use crate::admin_api::cluster::ClusterApi;
use crate::admin_api::member_handlers::register;
use broker_core::ids::NodeId;
use broker_core::internal::activity::ClockSample;
use quorate_node::node::member_calls::MemberCall;
use quorate_node::observability::alert_source::AlertMetricsSource as _;
use quorate_node::production::{ProductionNet, ProductionNode};
use quorate_node::util::clock;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct ReadClocks;

impl MemberCall for ReadClocks {
    const NAME: &'static str = "read_clocks";
    type Response = Vec<ClockSample>;
}

/// Makes the node answer the other members' requests.
pub(super) fn serve(node: &ProductionNode) {
    register(node, async |ReadClocks, node| {
        let now = node.borrow().now();
        Ok(records(&node).clock.samples(now, clock::wall().as_millis()))
    });
}

/// Reads the clocks that `peer` knows. Returns `peer` if it has responded.
pub(super) async fn read(cluster: &ClusterApi<ProductionNet>, peer: NodeId) -> Option<NodeId> {
    let asked_at = cluster.node().borrow().now();
    let samples = cluster.read_one(peer, &ReadClocks).await.ok()?;
    let now = cluster.node().borrow().now();
    records(cluster.node()).clock.merge(&samples, asked_at, now);
    Some(peer)
}

/// Sets cluster time from the known clocks. Returns whether it was stepped.
pub(super) fn synchronize(cluster: &ClusterApi<ProductionNet>) -> bool {
    let (node, members) = (cluster.node(), cluster.member_count());
    let now = node.borrow().now();
    let Some(by_ms) = records(node).synchronize(now, clock::wall().as_millis(), members) else {
        return false;
    };
    tracing::info!(
        name: "cluster_time_stepped", target: "peers",
        by_ms, "stepped the time of device records and bans to the median of the members' clocks"
    );
    if let Some((known_ms, _)) = &mut node.borrow_mut().alert_inputs().messages_known_at {
        *known_ms = known_ms.saturating_add_signed(by_ms);
    }
    true
}
