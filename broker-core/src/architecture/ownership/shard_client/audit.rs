//! Checks the shard client's counters against the requests that they count, for the simulator.
//!
//! A wrong counter stalls or reorders a later packet, if the connection lives that long. Each error text is
//! worded to follow the node's name.

use super::ShardClient;
use super::client::ClientState;
use super::stream::{RequestContext, RequestStream};
use crate::base::collect::CollectBTree as _;
use crate::base::ids::{ConnId, ShardId};
use crate::gateway::Gateway;
use crate::gateway::connected_client::ConnectedClient;
use crate::shard::UnloggedPublishId;
use std::collections::BTreeSet;

impl ShardClient {
    /// Checks the shard client's counters, after all of the gateway's outputs have been taken.
    pub(crate) fn audit(&self, gateway: &Gateway) -> Result<(), String> {
        for (id, connected) in gateway.conns.open_clients() {
            let problem = match self.clients.get(&id).filter(|client| client.session == connected.session) {
                Some(client) => self.audit_client(id, client, connected).err(),
                None => Some("has no routing state for an open connection; the state is missing".to_owned()),
            };
            if let Some(problem) = problem {
                return Err(format!("{problem} for the client '{}'", connected.client_id));
            }
        }
        if let Some(conn) = self.clients.keys().find(|conn| !gateway.has(**conn)) {
            return Err(format!("keeps the routing state of a closed connection; its ID is {conn}"));
        }
        self.placement
            .all()
            .zip(&self.streams)
            .try_for_each(|(shard, stream)| self.audit_stream(shard, stream))?;
        self.admission.audit(|conn| self.clients.get(&conn).is_some_and(|client| !client.acks.is_empty()))?;
        let on_commits = self.streams.iter().flat_map(|stream| stream.requests.on_commits());
        self.yields.audit(on_commits.flat_map(RequestContext::sessions).copied(), |session| self.has(session))
    }

    fn audit_client(
        &self,
        id: ConnId,
        client: &ClientState,
        connected: &ConnectedClient,
    ) -> Result<(), String> {
        let multi_acks = self.multi_acks.count_of(id);
        let unanswered =
            client.acks.len() + multi_acks + client.unanswered_qos0.values().sum::<u32>() as usize;
        if connected.uncommitted as usize != unanswered {
            let counted = connected.uncommitted;
            return Err(format!(
                "miscounts the uncommitted packets of a connection; {unanswered} are unanswered, but the counter is \
                 {counted}"
            ));
        }
        for (shard, path) in &client.paths {
            let stream = &self.streams[usize::from(shard.0)];
            let is_own = |on_commit: &&RequestContext| matches!(on_commit, RequestContext::Publish(publish) if publish.conn == id);
            let sent = (stream.requests.on_commits().filter(is_own).count(), stream.unlogged.count_of(id));
            let counted = (path.logged as usize, path.unlogged as usize);
            if counted != sent {
                return Err(format!(
                    "miscounts the logged and unlogged publishes of a connection; {sent:?} are unanswered in shard \
                     {shard}, but the counters are {counted:?}"
                ));
            }
        }
        if multi_acks > 0 {
            return Ok(());
        }
        if let Some(id) = client.releasing.keys().next() {
            return Err(format!("waits for a PUBREL that is answered; the packet identifier is {id:?}"));
        }
        self.audit_subscriptions(id, client, connected)
    }

    /// Checks the subscriptions of a clean session whose SUBSCRIBEs and UNSUBSCRIBEs are all answered.
    fn audit_subscriptions(
        &self,
        id: ConnId,
        client: &ClientState,
        connected: &ConnectedClient,
    ) -> Result<(), String> {
        if !connected.subscriptions.keys().eq(&client.clean_filters) {
            let (local, remote) = (connected.subscriptions.keys(), &client.clean_filters);
            return Err(format!(
                "has other subscriptions than it holds at the shards; it has {local:?} and holds {remote:?}"
            ));
        }
        if connected.subscriptions.is_empty() {
            return Ok(());
        }
        for (shard, stream) in self.placement.all().zip(&self.streams) {
            if stream.beginning.values().any(|(conn, _)| *conn == id) {
                continue;
            }
            let barrier = &connected.cold.retained_barrier;
            if barrier.holds(shard) && !barrier.has_cursor(shard) {
                return Err(format!(
                    "holds QoS 0 messages behind retained messages that have arrived; the shard is {shard}"
                ));
            }
            let mut inactive = connected.subscriptions.iter().filter(|(_, subscription)| {
                !subscription.get().passing.contains(shard) || !subscription.get().queued.contains(shard)
            });
            if let Some((filter, _)) =
                inactive.find(|(filter, _)| self.placement.filter_shards(filter).contains(shard))
            {
                return Err(format!(
                    "has not activated an acknowledged subscription; '{filter}' is inactive in shard {shard}"
                ));
            }
        }
        Ok(())
    }

    fn audit_stream(&self, shard: ShardId, stream: &RequestStream) -> Result<(), String> {
        let (awaited, unanswered) = (
            stream.unanswered_subscriptions,
            stream.requests.on_commits().filter(|on_commit| on_commit.is_clean_request()),
        );
        if awaited > 0 && awaited > unanswered.count() {
            return Err(format!(
                "delays its clean-session queue for subscriptions that are answered; it counts {awaited} in shard {shard}"
            ));
        }
        stream.audit_tags(shard)?;
        let sent = stream.requests.on_commits().filter_map(|on_commit| match on_commit {
            RequestContext::Publish(publish) => publish.unlogged_id,
            _ => None,
        });
        let held = self.clients.values().flat_map(|client| &client.held).filter(|held| held.shard == shard);
        let is_current = |id: &UnloggedPublishId| id.gateway == stream.gateway;
        let retries: BTreeSet<u64> = sent
            .chain(held.filter_map(|held| held.unlogged_id))
            .filter(is_current)
            .map(|id| id.number)
            .collect_btree();
        stream.unlogged.audit(&retries).map_err(|problem| format!("{problem} in shard {shard}"))
    }
}
