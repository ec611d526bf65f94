//! Polls the members for their reports on each bridge. The reports determine which member runs the bridge.

use crate::admin_api::state::ApiServer;
use broker_core::internal::bridge::MemberReport;
use quorate_node::node::Node;
use quorate_node::node::member_calls::MemberCall;
use serde::{Deserialize, Serialize};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

/// The pause between two polls, and the time limit for a response.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Asks for a member's report on each of these bridges.
#[derive(Serialize, Deserialize)]
struct GetBridgeReports(Vec<String>);

/// An RPC that waits until the called member's replicas have the subscriptions through which its bridges
/// queue outgoing messages. It gives up after a few seconds.
#[derive(Serialize, Deserialize)]
pub(in crate::admin_api) struct AwaitBridgeSubscriptions;

impl MemberCall for GetBridgeReports {
    const NAME: &'static str = "report_bridges";
    type Response = Vec<MemberReport>;
}

impl MemberCall for AwaitBridgeSubscriptions {
    const NAME: &'static str = "await_bridge_subscriptions";
    type Response = ();
}

pub(super) fn register(server: &ApiServer) {
    let calls = server.cluster.node().borrow().member_calls();
    let node = server.cluster.node().clone();
    calls.register(async move |GetBridgeReports(names)| Ok(node.borrow_mut().report_bridges(&names)));
    let node = server.cluster.node().clone();
    calls.register(async move |AwaitBridgeSubscriptions| {
        Node::await_bridge_subscriptions(&node).await;
        Ok(())
    });
}

/// Polls all members periodically, as long as this node has a bridge configured.
pub(super) async fn run(server: Rc<ApiServer>) {
    loop {
        sleep(POLL_INTERVAL).await;
        let request = GetBridgeReports(server.cluster.node().borrow().bridge_names());
        if request.0.is_empty() {
            continue;
        }
        let responses = server.cluster.call_all_within(&request, POLL_INTERVAL).await;
        for (index, name) in request.0.iter().enumerate() {
            let reports = responses
                .iter()
                .filter_map(|(node, response)| Some((*node, response.as_ref().ok()?.get(index)?.clone())));
            server.cluster.node().borrow_mut().on_bridge_poll(name, reports.collect());
        }
    }
}
