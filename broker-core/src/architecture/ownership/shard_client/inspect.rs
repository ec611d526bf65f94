//! Lists the outstanding work of the shard client, for the simulator's state monitor.

use super::ShardClient;
use crate::base::ids::ShardId;
use crate::gateway::Gateway;
use crate::shard::GatewayId;
use crate::topic::TopicFilter;

impl ShardClient {
    /// See [`Inspect::outstanding_work`](crate::architecture::inspect::Inspect::outstanding_work).
    pub(in crate::architecture::ownership) fn outstanding_work(&self, gateway: &Gateway) -> Vec<String> {
        let mut work = Vec::new();
        for (shard, stream) in self.streams.iter().enumerate() {
            if stream.requests.tickets().next().is_some() {
                let (number, generation) = (stream.requests.answered(), stream.gateway.generation);
                work.push(format!("unanswered request {generation}.{number} to shard {shard}"));
            }
            let waiting = stream.beginning.keys().chain(stream.ending.keys()).chain(&stream.tags_end);
            work.extend(waiting.map(|(position, number)| {
                format!("subscription change {number}, which waits for position {position} of shard {shard}")
            }));
        }
        work.extend(self.gathers.ids().map(|number| format!("the incomplete acknowledgement {number}")));
        work.extend(self.arriving.keys().map(|(_, conn)| format!("the session query of connection {conn}")));
        for (conn, client) in &self.clients {
            if !gateway.has(*conn) {
                work.push(format!("the routing state of the closed connection {conn}"));
            }
            if let Some(held) = client.held.front() {
                let (count, shard) = (client.held.len(), held.shard);
                work.push(format!(
                    "{count} publishes of connection {conn} that are held back for shard {shard}"
                ));
            }
        }
        let stale = self.conns.values().filter(|conn| !self.clients.contains_key(conn));
        work.extend(stale.map(|conn| format!("the session index entry of the closed connection {conn}")));
        work
    }

    /// See [`Inspect::gateway_at`](crate::architecture::inspect::Inspect::gateway_at).
    pub(in crate::architecture::ownership) fn gateway_at(
        &self,
        shard: ShardId,
    ) -> Option<(GatewayId, Vec<&TopicFilter>)> {
        let filters = self.clients.values().flat_map(|client| &client.hub_filters);
        let local = filters.filter(|filter| self.placement.filter_shards(filter).contains(shard));
        Some((self.streams.get(usize::from(shard.0))?.gateway, local.collect()))
    }
}
