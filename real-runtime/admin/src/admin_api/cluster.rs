//! Queries all reachable members, so that any node can serve the API for the whole cluster.

use super::member_responses::MemberResponses;
use super::merge;
use super::overview::{self, MemberLink};
use crate::admin_client::{AdminError, OperatorClient};
use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::membership::ClusterMetadata;
use futures_util::future::join_all;
use quorate_common::address::Address;
use quorate_common::admin_types::v1::members::MemberAddress;
use quorate_common::admin_types::{cluster as types, to_json};
use quorate_common::config::ClusterOptions;
use quorate_common::secret::Secret;
use quorate_node::node::inspect::request::{ApiRequest, RequestError};
use quorate_node::node::member_calls::MemberCall;
use quorate_node::node::{Node, SharedNode};
use quorate_node::peer::admin_protocol::{AdminRequest, AdminResponse};
use quorate_node::transport::Net;
use quorate_node::util::clock;
use serde::de::DeserializeOwned;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Timeout for a member's response. A slower member is omitted from the result.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for a member's response to a [`MemberCall`].
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a member's response to a [`MemberCall`] that only reads.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// The node ID of a standalone node.
const STANDALONE: NodeId = NodeId(1);

/// The reason why a request below `/api` fails.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QueryError {
    #[error(
        "unknown route {0}; use /api/cluster, /api/clients, /api/sessions, /api/topics, /api/events or /api/trace"
    )]
    UnknownRoute(String),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("cannot decode this node's own response: {0}; this is a bug in Quorate, please report it")]
    Decode(#[from] serde_json::Error),
}

/// The responses of the members to a read-only RPC.
pub(super) struct GatheredResponses<T> {
    pub(super) responses: MemberResponses<T>,
    /// Whether every member has responded, so that the responses cover all client connections.
    pub(super) has_all_members: bool,
}

/// Serves cluster-wide API requests from this node.
pub(crate) struct ClusterApi<N: Net> {
    node: SharedNode<N::Stream>,
    own: NodeId,
    /// The `[cluster]` options, and an admin client from which the client for each member is derived. `None`
    /// for a standalone node.
    membership: Option<(ClusterOptions, OperatorClient<N>)>,
    /// Pool of idle connections, at most one per member.
    connections: RefCell<BTreeMap<NodeId, OperatorClient<N>>>,
}

impl<N: Net + Clone + 'static> ClusterApi<N> {
    pub(super) fn new(
        node: SharedNode<N::Stream>,
        net: &N,
        cluster: Option<&ClusterOptions>,
        secret: Secret,
    ) -> Self {
        let own = cluster.map_or(STANDALONE, |cluster| NodeId(cluster.node));
        let membership =
            cluster.map(|cluster| (cluster.clone(), OperatorClient::new(net.clone(), cluster, secret)));
        ClusterApi { node, own, membership, connections: RefCell::default() }
    }

    /// The local node.
    pub(super) fn node(&self) -> &SharedNode<N::Stream> {
        &self.node
    }

    /// The ID of the local node.
    pub(crate) fn own_id(&self) -> NodeId {
        self.own
    }

    /// Runs `request` on this node and, concurrently, on all other members. The result has an entry
    /// for every member: its response, or the reason why there is none.
    pub(crate) async fn call_all<C: MemberCall>(
        &self,
        request: &C,
    ) -> MemberResponses<Result<C::Response, String>> {
        self.call_all_within(request, CALL_TIMEOUT).await
    }

    /// Like [`Self::call_all`], for a call that only reads. Omits members that fail or are slow.
    pub(super) async fn read_all<C: MemberCall>(&self, request: &C) -> GatheredResponses<C::Response> {
        let results = self.call_all_json(C::NAME, &to_json(request).to_string(), READ_TIMEOUT).await;
        let mut responses = MemberResponses::new();
        for (node, body) in &results {
            if let Ok(body) = body
                && let Ok(response) = decode_response(body)
            {
                responses.insert(*node, response);
            }
        }
        GatheredResponses { has_all_members: responses.len() == results.len(), responses }
    }

    /// Runs a call that only reads on one other member.
    pub(super) async fn read_one<C: MemberCall>(
        &self,
        node: NodeId,
        request: &C,
    ) -> Result<C::Response, String> {
        self.call_one(node, request, READ_TIMEOUT).await
    }

    /// Runs a call on one member, which may be this node.
    pub(super) async fn call_one<C: MemberCall>(
        &self,
        node: NodeId,
        request: &C,
        time_limit: Duration,
    ) -> Result<C::Response, String> {
        decode_response(&self.call_one_json(node, C::NAME, &to_json(request).to_string(), time_limit).await?)
    }

    async fn call_one_json(
        &self,
        node: NodeId,
        name: &str,
        json: &str,
        time_limit: Duration,
    ) -> Result<String, String> {
        if node == self.own {
            let calls = self.node.borrow().member_calls();
            return calls.run(name, json).await;
        }
        let link = self.member_links().remove(&node).ok_or("the node is not a member")?;
        self.call_member(node, &link, name, json, time_limit).await
    }

    /// The other members to which this node has a link.
    pub(super) fn connected_peers(&self) -> Vec<NodeId> {
        let links = self.member_links().into_iter();
        links.filter(|(node, link)| link.is_connected && *node != self.own).map(|(node, _)| node).collect()
    }

    /// All members, including this node.
    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> + use<N> {
        self.member_links().into_keys()
    }

    /// The number of members, including this node.
    pub(super) fn member_count(&self) -> usize {
        self.member_links().len()
    }

    /// Whether the architecture is federated: each member keeps its own sessions and retained messages.
    pub(super) fn is_federated(&self) -> bool {
        self.membership.is_some() && !self.node.borrow().health().has_quorums()
    }

    /// Like [`Self::call_all`], with another timeout for each member.
    pub(super) async fn call_all_within<C: MemberCall>(
        &self,
        request: &C,
        time_limit: Duration,
    ) -> MemberResponses<Result<C::Response, String>> {
        let mut responses = MemberResponses::new();
        for (node, body) in self.call_all_json(C::NAME, &to_json(request).to_string(), time_limit).await {
            responses.insert(node, body.and_then(|body| decode_response(&body)));
        }
        responses
    }

    /// The non-generic part of [`Self::call_all_within`], so that it is compiled only once.
    async fn call_all_json(
        &self,
        name: &str,
        json: &str,
        time_limit: Duration,
    ) -> Vec<(NodeId, Result<String, String>)> {
        let mut links = self.member_links();
        links.remove(&self.own);
        let others = links.iter().map(|(node, link)| (*node, Some(link)));
        let calls = others.chain([(self.own, None)]).map(async |(node, link)| {
            let response = match link {
                Some(link) => self.call_member(node, link, name, json, time_limit).await,
                None => {
                    let calls = self.node.borrow().member_calls();
                    calls.run(name, json).await
                }
            };
            (node, response)
        });
        join_all(calls).await
    }

    async fn call_member(
        &self,
        node: NodeId,
        link: &MemberLink,
        name: &str,
        json: &str,
        time_limit: Duration,
    ) -> Result<String, String> {
        let Some((_, template)) = self.membership.as_ref().filter(|_| link.is_connected) else {
            return Err("the node is unreachable".to_owned());
        };
        let address = link.address.parse::<Address>().map_err(|error| error.to_string())?;
        let idle = self.connections.borrow_mut().remove(&node);
        let mut client = idle.unwrap_or_else(|| template.for_one(node, address));
        let response = timeout(time_limit, client.call(name, json.to_owned()))
            .await
            .map_err(|_| format!("no response within {} s", time_limit.as_secs()))??;
        self.connections.borrow_mut().insert(node, client);
        Ok(response)
    }

    /// The members' addresses, beginning with this node's. Empty for a standalone node.
    pub(super) fn member_addresses(&self) -> Vec<MemberAddress> {
        let mut members = Vec::new();
        for (node, link) in self.member_links().into_iter().filter(|_| self.membership.is_some()) {
            let index = if node == self.own { 0 } else { members.len() };
            members.insert(index, MemberAddress { node: node.0, address: link.address });
        }
        members
    }

    /// Sends an operator's `request` to the cluster port of the member `node`, which may be this node.
    pub(super) async fn relay(&self, node: NodeId, request: &AdminRequest) -> Result<AdminResponse, String> {
        let (Some((_, template)), Some(link)) = (&self.membership, self.member_links().remove(&node)) else {
            return Err("the node is not a member".to_owned());
        };
        // A node that has left has no links, but still relays the end of `members leave --wait`.
        if !link.is_connected && self.node.borrow().health().is_member() {
            return Err(format!("node {} has no link to it", self.own));
        }
        let address = link.address.parse::<Address>().map_err(|error| error.to_string())?;
        match template.for_one(node, address.clone()).request_from(node, &address, request).await {
            Err(AdminError::NotUnderstood) => Ok(AdminResponse::NotUnderstood),
            result => result.map_err(|error| error.to_string()),
        }
    }

    /// The nodes, shards, health and alerts of the cluster.
    pub(super) async fn overview(&self) -> Result<types::Cluster, QueryError> {
        let responses = self.query_all(|_| "/node".to_owned()).await?;
        let links = self.member_links();
        let node = self.node.borrow();
        let cluster = self.membership.as_ref().map(|(cluster, _)| cluster);
        let health = overview::merged_health(node.health(), &responses);
        Ok(types::Cluster {
            served_by: self.own.0,
            time_ms: clock::wall().as_millis(),
            cluster: cluster.map(|cluster| cluster.name.clone()),
            architecture: Some(
                cluster.map_or("centralized", |cluster| cluster.architecture.name()).to_owned(),
            ),
            nodes: overview::nodes(&links, &health, node.metadata(), &responses),
            shards: overview::shards(&health, &responses),
            health: overview::summary(&health, &responses),
            alerts: merge::alerts(&responses),
        })
    }

    /// The first `limit` clients that match the query string `query`, sorted by the field `sort`.
    pub(super) async fn clients(
        &self,
        query: &str,
        sort: &str,
        limit: usize,
    ) -> Result<types::Clients, QueryError> {
        Ok(merge::clients(self.query_all(|_| format!("/clients?{query}")).await?, sort, limit))
    }

    /// The first `limit` sessions that match the query string `query`.
    pub(super) async fn sessions(&self, query: &str, limit: usize) -> Result<types::Sessions, QueryError> {
        let responses = self.query_all(|_| format!("/sessions?{query}")).await?;
        let is_complete = overview::is_complete(&self.node.borrow().health(), &responses);
        Ok(merge::sessions(responses, limit, is_complete))
    }

    /// The first `limit` retained messages and topic filters that match the query string `query`.
    pub(super) async fn topics(&self, query: &str, limit: usize) -> Result<types::Topics, QueryError> {
        let responses = self.query_all(|_| format!("/topics?{query}")).await?;
        let is_complete = overview::is_complete(&self.node.borrow().health(), &responses);
        Ok(merge::topics(responses, limit, is_complete))
    }

    /// The log lines of all nodes after `cursors`, which gives the sequence number of the last line
    /// read from each node, as in `1:881,3:200`.
    pub(super) async fn events(&self, cursors: &str) -> Result<types::Events, QueryError> {
        let after = parse_cursors(cursors);
        let path = |node: NodeId| format!("/events?after={}", after.get(&node).unwrap_or(&0));
        Ok(merge::events(self.query_all(path).await?))
    }

    /// The address and connection state of every member, including this node.
    fn member_links(&self) -> BTreeMap<NodeId, MemberLink> {
        let node = self.node.borrow();
        let lost = node.lost_members();
        let metadata = node.metadata().map(ClusterMetadata::members).filter(|members| !members.is_empty());
        let configured = self.membership.as_ref().map(|(cluster, _)| cluster.member_addresses());
        let configured = configured.map(|configured| match node.metadata() {
            Some(metadata) => quorate_node::peer::address_overrides(&configured, metadata),
            None => configured,
        });
        let configured = configured.into_iter().flatten().map(|(node, address)| (node, address.to_string()));
        let configured: BTreeMap<NodeId, String> = configured.collect_btree();
        let addresses: BTreeMap<NodeId, String> = match metadata {
            // A configured address overrides the cluster metadata's, as it does when dialling,
            // because an operator may have corrected it in the configuration.
            Some(members) => members
                .iter()
                .map(|(node, member)| (*node, configured.get(node).unwrap_or(&member.address).clone()))
                .collect_btree(),
            None if configured.is_empty() => BTreeMap::from([(self.own, String::new())]),
            None => configured,
        };
        let link = |(node, address): (NodeId, String)| {
            let downtime = lost.get(&node).filter(|_| node != self.own);
            (
                node,
                MemberLink { address, is_connected: downtime.is_none(), down_s: downtime.copied().flatten() },
            )
        };
        addresses.into_iter().map(link).collect_btree()
    }

    /// Queries this node and, concurrently, all connected members. `path` gives the request path
    /// for each node.
    ///
    /// # Errors
    /// If the local node rejects the request. Members that fail are omitted instead.
    pub(super) async fn query_all<T: DeserializeOwned + 'static>(
        &self,
        path: impl Fn(NodeId) -> String,
    ) -> Result<MemberResponses<T>, QueryError> {
        let own = Node::inspect_after_barrier(&self.node, &ApiRequest::parse(&path(self.own))?).await?;
        let mut responses = MemberResponses::new();
        // Decode this node's response from JSON text too, so that only one deserializer is compiled per `T`.
        responses.insert(self.own, serde_json::from_slice(own.to_string().as_bytes())?);
        for (node, body) in self.query_others(&path).await {
            if let Ok(response) = decode_response(&body) {
                responses.insert(node, response);
            }
        }
        Ok(responses)
    }

    /// The JSON responses of the other members that answer in time.
    async fn query_others(&self, path: &dyn Fn(NodeId) -> String) -> Vec<(NodeId, String)> {
        let mut responses = Vec::new();
        let Some((_, client)) = &self.membership else { return responses };
        let mut requests = JoinSet::new();
        let others =
            self.member_links().into_iter().filter(|(node, link)| link.is_connected && *node != self.own);
        for (node, link) in others {
            let Ok(address) = link.address.parse::<Address>() else { continue };
            let idle = self.connections.borrow_mut().remove(&node);
            let (mut client, path) = (idle.unwrap_or_else(|| client.for_one(node, address)), path(node));
            requests.spawn_local(async move {
                let body = timeout(RESPONSE_TIMEOUT, client.inspect(&path)).await.ok()?.ok()?;
                Some((node, client, body))
            });
        }
        while let Some(response) = requests.join_next().await {
            if let Ok(Some((node, client, body))) = response {
                self.connections.borrow_mut().insert(node, client);
                responses.push((node, body));
            }
        }
        responses
    }
}

/// Decodes a JSON response with `from_slice`, as the CLI commands do. `from_str` would compile a second
/// deserializer for each type.
fn decode_response<T: DeserializeOwned>(body: &str) -> Result<T, String> {
    serde_json::from_slice(body.as_bytes()).map_err(|error| format!("the response is malformed: {error}"))
}

/// Parses per-node event cursors, written as `NODE:NUMBER` pairs such as `1:881,3:200`.
fn parse_cursors(text: &str) -> BTreeMap<NodeId, u64> {
    let pairs = text.split(',').filter_map(|pair| pair.split_once(':'));
    pairs.filter_map(|(node, after)| Some((NodeId(node.parse().ok()?), after.parse().ok()?))).collect_btree()
}
