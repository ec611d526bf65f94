//! Replication of retained messages between federated nodes.
//!
//! Each node stores its own copy of every retained message. A retained publish is therefore
//! forwarded to all peers with its RETAIN flag, even to peers without a matching subscriber. A peer
//! that starts without data also receives the existing retained messages.
//!
//! In the `ownership` architecture, retained messages are part of a shard's Raft-replicated state:
//! see `shard/retained.rs`.

use super::{ALL_TOPICS, Federated, subscribe_with_id};
use crate::api::RoutingPolicy;
use crate::base::ids::{ConnId, NodeId};
use crate::codec::packet::RetainHandling;
use crate::gateway::Gateway;
use bytestring::ByteString;

/// Whether a peer's subscription delivers the existing retained messages. Retained messages from
/// different nodes cannot be ordered, so an existing one could overwrite a newer one at the peer.
/// Only a peer that started without data receives them.
pub(super) fn retain_handling_for(peer_is_new: bool) -> RetainHandling {
    if peer_is_new { RetainHandling::Always } else { RetainHandling::Never }
}

impl Federated {
    /// Subscribes a peer's session to `#`. Depending on the routing policy, the subscription
    /// matches all messages or only retained messages. Does nothing under the spanning-tree policy.
    pub(super) fn subscribe_default(
        &self,
        peer: NodeId,
        conn: ConnId,
        retain_handling: RetainHandling,
        gateway: &mut Gateway,
    ) {
        let all = match self.federation.policy {
            RoutingPolicy::Tree => return,
            RoutingPolicy::Flooding | RoutingPolicy::Bridges => true,
            RoutingPolicy::Routes => false,
        };
        let filters = vec![ByteString::from_static(ALL_TOPICS)];
        subscribe_with_id(conn, filters, all, retain_handling, self.route_id(peer), gateway);
    }
}
