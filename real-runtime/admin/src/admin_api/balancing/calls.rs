//! The calls between members that make up one round of balancing clients over the nodes.

use broker_core::codec::QoS;
use broker_core::internal::admin::browse::NodeBrowser;
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::admin_types::v1::balancing::{ClientMoves, NodeBalance};
use quorate_common::config::IpNetwork;
use quorate_node::node::member_calls::MemberCall;
use quorate_node::node::member_calls::ShardRead;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The operator's declaration of which clients can reconnect to another node, and so may be moved.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(in crate::admin_api) struct MovableClients {
    pub(in crate::admin_api) prefixes: Vec<String>,
    pub(in crate::admin_api) addresses: Vec<IpNetwork>,
}

impl MovableClients {
    pub(super) fn includes(&self, client: &str, address: &str) -> bool {
        let contains =
            |network: &IpNetwork| address.parse().is_ok_and(|at: SocketAddr| network.contains(at.ip()));
        self.prefixes.iter().any(|prefix| client.starts_with(prefix)) || self.addresses.iter().any(contains)
    }
}

/// Asks a member for its client load. With a [`MovableClients`] of which clients may be moved, the member
/// also counts its movable clients.
#[derive(Serialize, Deserialize)]
pub(super) struct GetClientLoad(pub(super) Option<MovableClients>);

impl MemberCall for GetClientLoad {
    const NAME: &'static str = "balancing.survey";
    type Response = NodeBalance;
}

/// Asks a member to move its next batch of clients to other nodes. Returns the number of clients moved.
#[derive(Serialize, Deserialize)]
pub(super) struct MoveClientBatch {
    pub(super) declaration: MovableClients,
    pub(super) plan: Vec<ClientMoves>,
    pub(super) server_references: BTreeMap<u32, String>,
}

impl MemberCall for MoveClientBatch {
    const NAME: &'static str = "balancing.move";
    type Response = u64;
}

/// Looks up sessions, each in the shard that holds its record (its home shard).
#[derive(Serialize, Deserialize)]
pub(super) struct FindSessions(pub(super) Vec<String>);

#[derive(Serialize, Deserialize)]
pub(super) struct FoundSession {
    pub(super) connected_to: Option<u32>,
    pub(super) has_qos0_subscription: bool,
}

impl ShardRead for FindSessions {
    const NAME: &'static str = "balancing.sessions";
    type Output = BTreeMap<String, FoundSession>;
}

impl FindSessions {
    pub(super) fn run(self, browser: &NodeBrowser<'_>) -> BTreeMap<String, FoundSession> {
        let find = |client: String| {
            let (session, subscriptions) = browser.session(&client)?;
            let found = FoundSession {
                connected_to: session.connected_to.map(|node| node.0),
                has_qos0_subscription: subscriptions
                    .iter()
                    .any(|(_, options)| options.qos == QoS::AtMostOnce),
            };
            Some((client, found))
        };
        self.0.into_iter().filter_map(find).collect_btree()
    }
}
