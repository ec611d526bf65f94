//! Shows the internals of a node to the simulator's state monitor.

use super::Node;
use crate::architecture::inspect::{Inspect, StreamView};
use crate::base::ids::{NodeId, ShardId};
use bytestring::ByteString;

impl Node {
    /// The internals of the node's architecture.
    #[doc(hidden)]
    pub fn internals(&self) -> Option<&dyn Inspect> {
        self.routing.inspect()
    }

    /// The client identifiers of the connected clients and of the running bridges.
    #[doc(hidden)]
    pub fn connected_sessions(&self) -> Vec<ByteString> {
        let clients = self.gateway.connected().into_iter().map(|client| client.client_id);
        clients.chain(self.gateway.conns.bridge_sessions().cloned()).collect()
    }

    /// See [`Inspect::outstanding_work`].
    #[doc(hidden)]
    pub fn outstanding_work(&self) -> Vec<String> {
        self.internals().map(|internals| internals.outstanding_work(&self.gateway)).unwrap_or_default()
    }

    /// See [`Inspect::is_drained_towards`].
    #[doc(hidden)]
    pub fn is_drained_towards(&self, node: NodeId) -> bool {
        self.internals().is_some_and(|internals| internals.is_drained_towards(node, &self.gateway))
    }

    /// See [`Inspect::audit`].
    #[doc(hidden)]
    pub fn audit(&self) -> Result<(), String> {
        self.internals().map_or(Ok(()), |internals| internals.audit(&self.gateway))
    }

    /// See [`Inspect::stream_view`].
    #[doc(hidden)]
    pub fn stream_view(&self, shard: ShardId) -> Option<StreamView> {
        self.internals()?.stream_view(shard, &self.gateway)
    }
}
