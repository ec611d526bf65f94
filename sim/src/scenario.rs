//! A scenario: everything a run depends on, as data.
//!
//! The same scenario always gives exactly the same run. Clients, steps and faults are independent
//! items that refer to each other by name, so that a shrinker can remove them one at a time. Steps
//! and faults have ids. A `ClientNo` is a position in the list of clients, so clients keep their
//! positions. A step that waits for a removed step never happens.

mod client;
mod fault;
mod step;

pub use client::{Backoff, CleanStart, ClientSpec, Conduct, Roams, Span, Weights, WillSpec, Workload};
pub use fault::{Direction, Fault, FaultKind};
pub use sans_io_sim::world::LinkConfig;
/// The former name of [`LinkConfig`].
#[doc(hidden)]
pub use sans_io_sim::world::LinkConfig as PeerRoads;
pub use step::{Action, Milestone, Misdeed, PublishSpec, Step, StepId, When};

use crate::history::ClientNo;
use broker_core::ids::{NodeId, ShardId};
use broker_core::limits::{GroupLimits, Limits};
use broker_core::membership::{Directory, Member};
use broker_core::time::{Duration, Instant};
use broker_core::{ClusterSetup, Durability, Federation, auth};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Everything that a run depends on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Scenario {
    /// The name of the story that the scenario belongs to.
    pub name: String,
    /// The seed of every draw in the run.
    pub seed: u64,
    /// How the nodes work together.
    pub architecture: Architecture,
    /// The nodes and the network around them.
    pub topology: Topology,
    /// The access lists, in the order in which they take effect. Each authentication uses the
    /// latest list that has taken effect. If there is none, everything is allowed.
    pub acl: Vec<AccessList>,
    /// The clients. A client's position here is its [`ClientNo`].
    pub clients: Vec<ClientSpec>,
    /// What the clients do, step by step. A client may also have a [`Workload`] of its own.
    pub steps: Vec<Step>,
    /// The faults.
    pub faults: Vec<Fault>,
    /// How long the phases of the run last.
    pub phases: Phases,
}

/// How the nodes work together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Architecture {
    /// One node.
    #[default]
    Centralized,
    /// All nodes form one cluster. Every shard is replicated, and a consistent hash determines its
    /// owner.
    Ownership {
        /// The number of shards.
        shards: u16,
        /// The number of replicas of each shard. If there are fewer nodes, every node has a
        /// replica.
        replicas: u8,
    },
    /// Each node holds what its own clients need, and tells the other nodes what is published.
    Federated(Federation),
}

/// The nodes and the network around them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Topology {
    /// The nodes. [`Architecture::Centralized`] uses only the first one.
    pub nodes: Vec<NodeSpec>,
    /// The latency between clients and nodes in each direction. It is drawn for each chunk.
    pub latency_us: Span,
    /// The network between nodes.
    pub peers: LinkConfig,
}

/// One node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeSpec {
    /// The node's id.
    pub node: NodeId,
    /// The node's limits.
    pub limits: Limits,
    /// What the node waits for before it acknowledges.
    pub durability: Durability,
    /// How long a disk sync takes, in microseconds.
    pub sync_us: Span,
    /// How long a non-urgent write may wait for other writes before it is synced, in milliseconds.
    pub lazy_sync_ms: u64,
    /// How long a check of credentials takes, in microseconds.
    pub auth_us: Span,
    /// How long the node's supervisor waits before it restarts a process that ended by itself, in
    /// milliseconds.
    pub restart_ms: u64,
    /// The length of a log segment in bytes.
    pub segment_bytes: u64,
    /// The node takes a snapshot after this many bytes of log.
    pub snapshot_log_bytes: u64,
    /// How often the node reports on itself, in milliseconds. `None` means never.
    #[serde(default)]
    pub report_every_ms: Option<u64>,
    /// What the node's wall clock shows when the run begins, in milliseconds since 1970.
    pub wall_ms: u64,
    /// Whether the node is not among the founding members of the cluster.
    #[serde(default)]
    pub joins: bool,
    /// The limits for what each of the node's shard replicas holds and sends at a time.
    #[serde(default)]
    pub groups: GroupLimits,
}

impl Default for NodeSpec {
    fn default() -> Self {
        NodeSpec {
            node: NodeId(1),
            limits: Limits::default(),
            durability: Durability::Sync,
            sync_us: Span { min: 500, max: 3_000 },
            lazy_sync_ms: 50,
            auth_us: Span { min: 0, max: 200 },
            restart_ms: 100,
            segment_bytes: 32 << 10,
            snapshot_log_bytes: 32 << 10,
            report_every_ms: None,
            wall_ms: 1_800_000_000_000,
            joins: false,
            groups: GroupLimits::default(),
        }
    }
}

/// How long a run takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Phases {
    /// The length of the safety phase in milliseconds. Faults and work happen in this phase. At its
    /// end, everything heals.
    pub safety_ms: u64,
    /// The longest time after the heal until nothing may be stuck, in milliseconds. The run ends
    /// earlier if all clients are at rest.
    pub liveness_ms: u64,
    /// Whether an early end must wait until the member that [`Scenario::leaders`] names leads each
    /// shard.
    #[serde(default)]
    pub until_led: bool,
}

impl Default for Phases {
    fn default() -> Self {
        Phases { safety_ms: 5_000, liveness_ms: 10_000, until_led: false }
    }
}

impl Phases {
    /// When everything heals.
    pub fn heal_at(&self) -> Instant {
        Instant::ZERO + Duration::from_millis(self.safety_ms)
    }

    /// When the run ends at the latest.
    pub fn end_at(&self) -> Instant {
        self.heal_at() + Duration::from_millis(self.liveness_ms)
    }
}

/// An access list and the time when it takes effect, also for clients that are connected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessList {
    /// When the list takes effect.
    pub from: Instant,
    /// The rules. The first match wins.
    pub rules: Vec<AccessRule>,
    /// The answer if no rule matches.
    pub otherwise: bool,
}

/// One line of an access list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRule {
    /// The client that the rule applies to. `None` means every client.
    pub client: Option<ClientNo>,
    /// Whether the rule allows the action.
    pub allow: bool,
    /// The action that the rule applies to.
    pub action: AccessAction,
    /// The topics that the rule applies to, as a topic filter. A rule with an invalid filter is
    /// left out of the list.
    pub filter: String,
}

/// The action that an access rule applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessAction {
    /// Publishing, wills included.
    Publish,
    /// Subscribing and receiving.
    Subscribe,
}

impl Scenario {
    /// A scenario of one healthy node, without clients.
    pub fn single_node(name: &str, seed: u64) -> Self {
        let topology = Topology {
            nodes: vec![NodeSpec::default()],
            latency_us: Span { min: 100, max: 1_000 },
            peers: LinkConfig::default(),
        };
        Scenario {
            name: name.to_owned(),
            seed,
            architecture: Architecture::Centralized,
            topology,
            acl: Vec::new(),
            clients: Vec::new(),
            steps: Vec::new(),
            faults: Vec::new(),
            phases: Phases::default(),
        }
    }

    /// A scenario in which `nodes` healthy nodes form a cluster, without clients. The nodes are
    /// numbered from 1.
    pub fn cluster(name: &str, seed: u64, nodes: u32, shards: u16, replicas: u8) -> Self {
        let mut scenario = Scenario::single_node(name, seed);
        scenario.architecture = Architecture::Ownership { shards, replicas };
        let nodes = (1..=nodes).map(|node| NodeSpec { node: NodeId(node), ..NodeSpec::default() });
        scenario.topology.nodes = nodes.collect();
        scenario
    }

    /// Checks that the scenario can run: every node and client that it names exists.
    ///
    /// # Errors
    /// The reason why it cannot run, in words.
    pub fn check(&self) -> Result<(), String> {
        let nodes: Vec<NodeId> = self.topology.nodes.iter().map(|node| node.node).collect();
        if nodes.is_empty() {
            return Err("it has no node".to_owned());
        }
        let is_client = |client: ClientNo| client.index() < self.clients.len();
        for (place, client) in self.clients.iter().enumerate() {
            if client.nodes.is_empty() || !client.nodes.iter().all(|node| nodes.contains(node)) {
                return Err(format!(
                    "client {place} is to connect to {:?}, and the nodes are {nodes:?}",
                    client.nodes
                ));
            }
        }
        for step in &self.steps {
            let wish = if let Action::Connect { node, .. } = &step.action { *node } else { None };
            if !is_client(step.client) || wish.is_some_and(|node| !nodes.contains(&node)) {
                return Err(format!("step {} is about a client or a node that is not there", step.id.0));
            }
        }
        for fault in &self.faults {
            let has_client = fault.kind.client().is_none_or(is_client);
            if !has_client || fault.kind.clone().among(&nodes).as_ref() != Some(&fault.kind) {
                return Err(format!("fault {} is about a client or a node that is not there", fault.id));
            }
        }
        Ok(())
    }

    /// The faults that happen. A fault that would begin at the heal or later does not happen.
    pub fn faults_that_happen(&self) -> impl Iterator<Item = &Fault> {
        let heal_at = self.phases.heal_at();
        self.faults.iter().filter(move |fault| fault.from < heal_at)
    }

    /// Whether its nodes talk to each other.
    pub fn nodes_have_links(&self) -> bool {
        self.architecture != Architecture::Centralized && self.topology.nodes.len() > 1
    }

    /// What a node is told about its cluster. `None` if each node runs alone.
    pub fn cluster_setup(&self, node: &NodeSpec) -> Option<ClusterSetup> {
        let shape = match self.architecture {
            Architecture::Centralized => None,
            Architecture::Ownership { shards, replicas } => Some((shards, replicas)),
            // A federation replicates nothing.
            Architecture::Federated(_) => Some((1, 1)),
        };
        match shape {
            None => None,
            Some((shards, replicas)) => {
                let founders = self.topology.nodes.iter().filter(|spec| !spec.joins && !node.joins);
                let founders = founders.map(|spec| (spec.node, Member::plain(spec.node, ""))).collect();
                Some(ClusterSetup { founders, shards, replicas, groups: node.groups })
            }
        }
    }

    /// The node that should lead each group of a cluster, including the group that keeps the
    /// directory. This holds as long as the members are the founding members. Empty if the nodes
    /// elect no leaders.
    pub fn leaders(&self) -> BTreeMap<ShardId, NodeId> {
        if !self.has_leaders() {
            return BTreeMap::new();
        }
        let founder = self.topology.nodes.iter().find(|spec| !spec.joins);
        let setup = founder.and_then(|spec| self.cluster_setup(spec));
        setup.map_or_else(BTreeMap::new, |ClusterSetup { founders, shards, replicas, .. }| {
            Directory::bootstrap(shards, replicas, founders).leaders()
        })
    }

    /// Whether the nodes agree on a leader for each shard.
    pub fn has_leaders(&self) -> bool {
        matches!(self.architecture, Architecture::Ownership { .. })
    }

    /// The number of shards that hold the sessions and messages. It is 1 if a node holds everything
    /// itself.
    pub fn shards(&self) -> usize {
        match self.architecture {
            Architecture::Centralized | Architecture::Federated(_) => 1,
            Architecture::Ownership { shards, .. } => shards.into(),
        }
    }

    /// Adds a client.
    pub fn client(&mut self, spec: ClientSpec) -> ClientNo {
        let number = u32::try_from(self.clients.len()).expect("fewer than four billion clients");
        self.clients.push(spec);
        ClientNo(number)
    }

    /// Adds a step.
    pub fn step(&mut self, when: When, client: ClientNo, action: Action) -> StepId {
        let id = StepId(self.steps.iter().map(|step| step.id.0 + 1).max().unwrap_or(0));
        self.steps.push(Step { id, when, client, action });
        id
    }

    /// Adds a fault that lasts from `from_ms` to `until_ms`.
    pub fn fault(&mut self, from_ms: u64, until_ms: u64, kind: FaultKind) -> crate::history::FaultId {
        let id = crate::history::FaultId(self.faults.iter().map(|fault| fault.id.0 + 1).max().unwrap_or(0));
        let (from, until) = (Instant::from_millis(from_ms), Instant::from_millis(until_ms));
        self.faults.push(Fault { id, from, until, kind });
        id
    }

    /// The clients that connect or have steps.
    pub fn busy_clients(&self) -> impl Iterator<Item = ClientNo> + '_ {
        let numbers = (0..self.clients.len()).map(|place| ClientNo(place as u32));
        numbers.filter(|number| {
            let connects = self.clients[number.index()].connect_at.is_some();
            connects || self.steps.iter().any(|step| step.client == *number)
        })
    }

    /// The clients that belong to another user than the other clients with their identifiers.
    pub(crate) fn strangers(&self) -> BTreeSet<ClientNo> {
        let strange = |fault: &Fault| match fault.kind {
            FaultKind::Stranger { client } => Some(client),
            _ => None,
        };
        self.faults.iter().filter_map(strange).collect()
    }

    /// Whether `client` belongs to another user than the other clients with its identifier.
    pub fn is_stranger(&self, client: ClientNo) -> bool {
        self.faults.iter().any(|fault| fault.kind == FaultKind::Stranger { client })
    }

    /// What `client` may do if it authenticates at the time `at`.
    pub fn permissions(&self, client: ClientNo, at: Instant) -> auth::Permissions {
        let Some(list) = self.acl.iter().rev().find(|list| list.from <= at) else {
            return auth::Permissions::all();
        };
        let relevant = list.rules.iter().filter(|rule| rule.client.is_none_or(|whom| whom == client));
        let rules = relevant.filter_map(AccessRule::to_rule).collect();
        auth::Permissions { rules, otherwise: list.otherwise }
    }
}

impl AccessRule {
    fn to_rule(&self) -> Option<auth::Rule> {
        let filter = broker_core::TopicFilter::parse(&self.filter.as_str().into()).ok()?;
        let action = match self.action {
            AccessAction::Publish => auth::Action::Publish,
            AccessAction::Subscribe => auth::Action::Subscribe,
        };
        Some(auth::Rule { allow: self.allow, action, filter })
    }
}
