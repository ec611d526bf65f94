//! Queries all reachable members, so that any node can serve the API for the whole cluster.

use super::merge::{self, Answers};
use super::overview::{self, Known};
use crate::admin_client::OperatorClient;
use crate::config::ClusterOptions;
use crate::node::SharedNode;
use crate::node::inspect::request::{ApiRequest, Query};
use crate::peer::Secret;
use crate::transport::Net;
use crate::util::address::Address;
use crate::util::clock;
use broker_core::ids::NodeId;
use broker_core::membership::Directory;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Timeout for a member's response. A slower member is omitted from the result.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// The node ID of a standalone node.
const ALONE: NodeId = NodeId(1);

/// Serves cluster-wide API requests from this node.
pub(super) struct Cluster<N: Net> {
    node: SharedNode<N::Stream>,
    own: NodeId,
    /// The cluster configuration, and the client from which per-member clients are derived.
    membership: Option<(ClusterOptions, OperatorClient<N>)>,
    /// Pool of idle connections, at most one per member.
    connections: RefCell<BTreeMap<NodeId, OperatorClient<N>>>,
}

impl<N: Net + Clone + 'static> Cluster<N> {
    pub(super) fn new(
        node: SharedNode<N::Stream>,
        net: &N,
        cluster: Option<&ClusterOptions>,
        secret: Secret,
    ) -> Self {
        let own = cluster.map_or(ALONE, |cluster| NodeId(cluster.node));
        let membership =
            cluster.map(|cluster| (cluster.clone(), OperatorClient::new(net.clone(), cluster, secret)));
        Cluster { node, own, membership, connections: RefCell::default() }
    }

    /// The local node.
    pub(super) fn node(&self) -> &SharedNode<N::Stream> {
        &self.node
    }

    /// Handles a cluster-wide API request. `path` excludes the `/api` prefix.
    ///
    /// # Errors
    /// If the path is unknown or the query is invalid.
    pub(super) async fn answer(&self, path: &str, query: &str) -> Result<Value, String> {
        let fields = Query::parse(query);
        let limit = fields.list_query().map_err(|error| error.to_string())?.limit;
        match path {
            "/cluster" => self.picture().await,
            "/clients" => {
                let answers = self.ask(|_| format!("/clients?{query}")).await?;
                Ok(merge::clients(&answers, fields.get("sort").unwrap_or_default(), limit))
            }
            "/sessions" => {
                let answers = self.ask(|_| format!("/sessions?{query}")).await?;
                Ok(self.with_completeness(merge::sessions(&answers, limit), &answers))
            }
            "/topics" => {
                let answers = self.ask(|_| format!("/topics?{query}")).await?;
                Ok(self.with_completeness(merge::topics(&answers, limit), &answers))
            }
            "/events" => {
                let after = parse_cursors(fields.get("after").unwrap_or_default());
                let path = |node: NodeId| format!("/events?after={}", after.get(&node).unwrap_or(&0));
                Ok(merge::events(&self.ask(path).await?))
            }
            _ => Err(format!(
                "there is no /api{path}; there are /api/cluster, /api/clients, /api/sessions, /api/topics, /api/events and /api/trace"
            )),
        }
    }

    /// Adds the `is_complete` field to a merged list: whether the list covers all shards.
    fn with_completeness(&self, mut list: Value, answers: &Answers) -> Value {
        list["is_complete"] = json!(overview::is_complete(&self.node.borrow().health(), answers));
        list
    }

    async fn picture(&self) -> Result<Value, String> {
        let answers = self.ask(|_| "/node".to_owned()).await?;
        let known = self.known();
        let node = self.node.borrow();
        let directory = node.directory();
        let cluster = self.membership.as_ref().map(|(cluster, _)| cluster);
        let health = overview::merged_health(node.health(), &answers);
        Ok(json!({
            "asked": self.own.0,
            "time_ms": clock::wall().as_millis(),
            "cluster": cluster.map(|cluster| &cluster.name),
            "architecture": cluster.map_or("centralized", |cluster| cluster.architecture.name()),
            "nodes": overview::nodes(&known, &health, directory, &answers),
            "shards": overview::shards(&health, &answers),
            "health": overview::summary(&health, &answers),
            "alerts": merge::alerts(&answers),
        }))
    }

    /// The address and connection state of every member, including this node.
    fn known(&self) -> BTreeMap<NodeId, Known> {
        let node = self.node.borrow();
        let lost = node.lost_members();
        let directory = node.directory().map(Directory::members).filter(|members| !members.is_empty());
        let configured = self.membership.as_ref().map(|(cluster, _)| cluster.member_addresses());
        let configured = configured.into_iter().flatten().map(|(node, address)| (node, address.to_string()));
        let configured: BTreeMap<NodeId, String> = configured.collect();
        let addresses: BTreeMap<NodeId, String> = match directory {
            // As for peer links, the configured address wins: an operator may have corrected it
            // there.
            Some(members) => members
                .iter()
                .map(|(node, member)| (*node, configured.get(node).unwrap_or(&member.address).clone()))
                .collect(),
            None if configured.is_empty() => BTreeMap::from([(self.own, String::new())]),
            None => configured,
        };
        let known = |(node, address): (NodeId, String)| {
            let silence = lost.get(&node).filter(|_| node != self.own);
            (node, Known { address, is_connected: silence.is_none(), silent_s: silence.copied().flatten() })
        };
        addresses.into_iter().map(known).collect()
    }

    /// Queries this node and, concurrently, all connected members. `path` gives the request path
    /// for each node.
    ///
    /// # Errors
    /// If the local node rejects the request. Members that fail are omitted instead.
    pub(super) async fn ask(&self, path: impl Fn(NodeId) -> String) -> Result<Answers, String> {
        let own = ApiRequest::parse(&path(self.own))
            .and_then(|request| self.node.borrow_mut().inspect(&request))
            .map_err(|error| error.to_string())?;
        let mut answers = Answers::from([(self.own, own)]);
        let Some((_, client)) = &self.membership else { return Ok(answers) };
        let mut asked = JoinSet::new();
        let others = self.known().into_iter().filter(|(node, known)| known.is_connected && *node != self.own);
        for (node, known) in others {
            let Ok(address) = known.address.parse::<Address>() else { continue };
            let free = self.connections.borrow_mut().remove(&node);
            let (mut client, path) = (free.unwrap_or_else(|| client.for_one(node, address)), path(node));
            asked.spawn_local(async move {
                let seen = timeout(ANSWER_MAX, client.inspect(&path)).await.ok()?.ok()??;
                Some((node, client, serde_json::from_str(&seen).ok()?))
            });
        }
        while let Some(answer) = asked.join_next().await {
            if let Ok(Some((node, client, seen))) = answer {
                self.connections.borrow_mut().insert(node, client);
                answers.insert(node, seen);
            }
        }
        Ok(answers)
    }
}

/// Parses per-node event cursors, written as `NODE:NUMBER` pairs such as `1:881,3:200`.
fn parse_cursors(text: &str) -> BTreeMap<NodeId, u64> {
    let pairs = text.split(',').filter_map(|pair| pair.split_once(':'));
    pairs.filter_map(|(node, after)| Some((NodeId(node.parse().ok()?), after.parse().ok()?))).collect()
}
