//! A scenario: the complete input of a run, as data.
//!
//! The same scenario always gives exactly the same run. Clients, steps and faults are independent
//! items that refer to each other by id, so that a shrinker can remove them one at a time. A
//! `ClientIndex` is an index into the list of clients, so clients keep their positions. A step that
//! waits for a removed step never runs.

mod admin;
mod alerts;
mod archive;
mod client;
mod derived;
mod fault;
mod options;
mod sites;
mod step;

pub use admin::{BridgeCommand, OperatorCommand};
pub use alerts::{ALERT_DEADLINE_S, ALERT_SECOND, AlertDestination, AlertFault, AlertSubject};
pub use archive::{ArchiveCommand, STATE_BYTES_MAX, StoreFault, VALUE_DEADLINE, WATCHED_STATE};
pub use broker_core::internal::markers::{BuggifyPoint, Threshold};
pub use client::{
    Backoff, CleanStart, ClientBehaviour, ClientSpec, FailoverPolicy, OpWeights, RandomRange, WillSpec,
    Workload,
};
pub use fault::{Direction, Fault, FaultKind};
pub use options::BrokerOption;
pub use sans_io_sim::world::LinkConfig;
pub(crate) use sites::BridgedSites;
pub use step::{Action, ProtocolViolation, PublishSpec, ScriptStep, StepId, StepProgress, Trigger};

use crate::history::ClientIndex;
use broker_core::ids::{NodeId, ShardId};
use broker_core::limits::{GroupLimits, Limits};
use broker_core::membership::{ClusterMetadata, Member};
use broker_core::time::{Duration, Instant};
use broker_core::{ClusterSetup, Durability, Federation, auth};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The complete input of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Scenario {
    /// The name of the scenario, which all its seeds share.
    pub name: String,
    /// The seed of all random streams of the run.
    pub seed: u64,
    /// The broker architecture.
    pub architecture: Architecture,
    /// The nodes and the network around them.
    pub topology: Topology,
    /// The access lists, in the order in which they take effect. Each authentication uses the
    /// latest list that has taken effect. If there is none, everything is allowed.
    pub acl: Vec<AccessList>,
    /// The clients. A client's position here is its [`ClientIndex`].
    pub clients: Vec<ClientSpec>,
    /// The scripted operations of the clients. A client may also have a random [`Workload`].
    pub steps: Vec<ScriptStep>,
    /// The faults.
    pub faults: Vec<Fault>,
    /// How long the phases of the run last.
    pub phases: PhaseDurations,
}

/// The broker architecture.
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
    /// Each node holds the state of its own clients, and forwards publishes to the other nodes.
    Federated(Federation),
}

/// The nodes and the network around them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Topology {
    /// The nodes. [`Architecture::Centralized`] uses only the first one.
    pub nodes: Vec<NodeSpec>,
    /// The one-way latency between clients and nodes. It is drawn anew for each chunk of bytes sent.
    pub latency_us: RandomRange,
    /// The network between nodes.
    pub peers: LinkConfig,
}

/// The configuration of one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeSpec {
    /// The node's id.
    pub node: NodeId,
    /// The node's limits.
    pub limits: Limits,
    /// The durability that a write must reach before the node acknowledges it.
    pub durability: Durability,
    /// How long a disk sync takes, in microseconds.
    pub sync_us: RandomRange,
    /// How long a non-urgent write may wait for other writes before it is synced, in milliseconds.
    pub lazy_sync_ms: u64,
    /// How long a check of credentials takes, in microseconds.
    pub auth_us: RandomRange,
    /// How long the node's supervisor waits before it restarts a process that ended by itself, in
    /// milliseconds.
    pub restart_ms: u64,
    /// The length of a log segment in bytes.
    pub segment_bytes: u64,
    /// The node takes a snapshot after this many bytes of log.
    pub snapshot_log_bytes: u64,
    /// The interval of the node's `$SYS` reports, in milliseconds. `None` disables them.
    #[serde(default)]
    pub report_every_ms: Option<u64>,
    /// The node's wall-clock time at the start of the run, in milliseconds since 1970.
    pub wall_ms: u64,
    /// Whether the node joins later, and is not a founding member of the cluster.
    #[serde(default)]
    pub joins: bool,
    /// The limits on the data that each of the node's shard replicas holds and has in flight.
    #[serde(default)]
    pub groups: GroupLimits,
}

impl Default for NodeSpec {
    fn default() -> Self {
        NodeSpec {
            node: NodeId(1),
            limits: Limits::default(),
            durability: Durability::Sync,
            sync_us: RandomRange { min: 500, max: 3_000 },
            lazy_sync_ms: 50,
            auth_us: RandomRange { min: 0, max: 200 },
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

/// The durations of a run's safety phase (with faults) and liveness phase (after all faults have ended).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PhaseDurations {
    /// The length of the safety phase in milliseconds. Faults and workloads run in this phase. At
    /// its end, all faults heal.
    pub safety_ms: u64,
    /// The maximum length of the liveness phase in milliseconds: pending work must complete within this time
    /// after all faults have ended. The run ends earlier if all clients are quiescent.
    pub liveness_ms: u64,
    /// Whether the run may end early only once each shard has its preferred leader ([`Scenario::leaders`]).
    #[serde(default)]
    pub until_led: bool,
}

impl Default for PhaseDurations {
    fn default() -> Self {
        PhaseDurations { safety_ms: 5_000, liveness_ms: 10_000, until_led: false }
    }
}

impl PhaseDurations {
    /// The time at which all faults heal.
    pub fn heal_at(&self) -> Instant {
        Instant::ZERO + Duration::from_millis(self.safety_ms)
    }

    /// When the run ends at the latest.
    pub fn end_at(&self) -> Instant {
        self.heal_at() + Duration::from_millis(self.liveness_ms)
    }
}

/// An access control list, and the time when it takes effect. It also applies to clients that are
/// already connected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessList {
    /// When the list takes effect.
    pub from: Instant,
    /// The rules. The first match wins.
    pub rules: Vec<AccessRule>,
    /// Whether to allow an action that no rule matches.
    pub otherwise: bool,
}

/// One rule of an access list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRule {
    /// The client that the rule applies to. `None` means every client.
    pub client: Option<ClientIndex>,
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
            latency_us: RandomRange { min: 100, max: 1_000 },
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
            phases: PhaseDurations::default(),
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
    /// A message that names the missing node or client.
    pub fn check(&self) -> Result<(), String> {
        let nodes: Vec<NodeId> = self.topology.nodes.iter().map(|node| node.node).collect();
        if nodes.is_empty() {
            return Err("the scenario has no node".to_owned());
        }
        let is_client = |client: ClientIndex| client.index() < self.clients.len();
        for (index, client) in self.clients.iter().enumerate() {
            if client.nodes.is_empty() || !client.nodes.iter().all(|node| nodes.contains(node)) {
                return Err(format!(
                    "client {index} connects to {:?}, but the nodes are {nodes:?}",
                    client.nodes
                ));
            }
        }
        for step in &self.steps {
            let requested = if let Action::Connect { node, .. } = &step.action { *node } else { None };
            if !is_client(step.client) || requested.is_some_and(|node| !nodes.contains(&node)) {
                return Err(format!("step {} names a client or a node that does not exist", step.id.0));
            }
        }
        for fault in &self.faults {
            let has_client = fault.kind.client().is_none_or(is_client);
            if !has_client || fault.kind.clone().among(&nodes).as_ref() != Some(&fault.kind) {
                return Err(format!("fault {} names a client or a node that does not exist", fault.id));
            }
            if matches!(fault.kind, FaultKind::Admin { node, .. } if self.site_of(node) > 0) {
                return Err(format!(
                    "fault {} is an admin command, which needs a node of the first site",
                    fault.id
                ));
            }
        }
        Ok(())
    }

    /// The faults that are injected: those that begin before the safety phase ends.
    pub fn faults_that_happen(&self) -> impl Iterator<Item = &Fault> {
        let heal_at = self.phases.heal_at();
        self.faults.iter().filter(move |fault| fault.from < heal_at)
    }

    /// Whether the nodes have peer links.
    pub fn nodes_have_links(&self) -> bool {
        self.architecture != Architecture::Centralized && self.topology.nodes.len() > 1
    }

    /// The cluster configuration of `node`. `None` if each node runs standalone.
    pub fn cluster_setup(&self, node: &NodeSpec) -> Option<ClusterSetup> {
        let shape = match self.architecture {
            Architecture::Centralized => None,
            Architecture::Ownership { shards, replicas } => Some((shards, replicas)),
            // A federation replicates nothing.
            Architecture::Federated(_) => Some((1, 1)),
        };
        let site = self.sites().map(|sites| sites.nodes[sites.of(node.node)]);
        match shape.filter(|_| site.is_none_or(|nodes| nodes.len() > 1)) {
            None => None,
            Some((shards, replicas)) => {
                let founders =
                    site.unwrap_or(&self.topology.nodes).iter().filter(|spec| !spec.joins && !node.joins);
                let founders = founders.map(|spec| (spec.node, Member::plain(spec.node, ""))).collect();
                Some(ClusterSetup { founders, shards, replicas, groups: node.groups })
            }
        }
    }

    /// The preferred leader of each Raft group, including the meta group. The result holds only until the
    /// membership first changes. Empty if the nodes elect no leaders.
    pub fn leaders(&self) -> BTreeMap<ShardId, NodeId> {
        if !self.has_leaders() {
            return BTreeMap::new();
        }
        let founder = self.topology.nodes.iter().find(|spec| !spec.joins);
        let setup = founder.and_then(|spec| self.cluster_setup(spec));
        setup.map_or_else(BTreeMap::new, |ClusterSetup { founders, shards, replicas, .. }| {
            let policy = self.founding_key().placement_policy();
            ClusterMetadata::bootstrap_with(policy, shards, replicas, founders).leaders_with(policy)
        })
    }

    /// Whether the nodes elect a leader for each shard.
    pub fn has_leaders(&self) -> bool {
        matches!(self.architecture, Architecture::Ownership { .. })
    }

    /// The number of shards that hold the sessions and messages. It is 1 if the architecture is not
    /// sharded.
    pub fn shards(&self) -> usize {
        match self.architecture {
            Architecture::Centralized | Architecture::Federated(_) => 1,
            Architecture::Ownership { shards, .. } => shards.into(),
        }
    }

    /// Adds a client.
    pub fn client(&mut self, spec: ClientSpec) -> ClientIndex {
        let number = u32::try_from(self.clients.len()).expect("fewer than four billion clients");
        self.clients.push(spec);
        ClientIndex(number)
    }

    /// Adds a step.
    pub fn step(&mut self, when: Trigger, client: ClientIndex, action: Action) -> StepId {
        let id = StepId(self.steps.iter().map(|step| step.id.0 + 1).max().unwrap_or(0));
        self.steps.push(ScriptStep { id, when, client, action });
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
    pub fn busy_clients(&self) -> impl Iterator<Item = ClientIndex> + '_ {
        let numbers = (0..self.clients.len()).map(|index| ClientIndex(index as u32));
        numbers.filter(|number| {
            let connects = self.clients[number.index()].connect_at.is_some();
            connects
                || self
                    .sites()
                    .is_some_and(|sites| sites.bridges.iter().any(|bridge| bridge.client == *number))
                || self.steps.iter().any(|step| step.client == *number)
        })
    }

    /// The clients that log in as a different user than the other clients with their identifiers.
    pub(crate) fn other_user_clients(&self) -> BTreeSet<ClientIndex> {
        let other_user = |fault: &Fault| match fault.kind {
            FaultKind::Stranger { client } => Some(client),
            _ => None,
        };
        self.faults.iter().filter_map(other_user).collect()
    }

    /// Whether `client` logs in as a different user than the other clients with its identifier.
    pub fn is_stranger(&self, client: ClientIndex) -> bool {
        self.faults.iter().any(|fault| fault.kind == FaultKind::Stranger { client })
    }

    /// The permissions of `client` if it authenticates at the time `at`.
    pub fn permissions(&self, client: ClientIndex, at: Instant) -> auth::Permissions {
        let Some(list) = self.acl.iter().rev().find(|list| list.from <= at) else {
            return auth::Permissions::all();
        };
        let relevant = list.rules.iter().filter(|rule| rule.client.is_none_or(|target| target == client));
        let rules = relevant.filter_map(AccessRule::to_rule).collect();
        auth::Permissions { rules, otherwise: list.otherwise }
    }
}

impl AccessRule {
    /// A rule that denies `action` on the topics of `filter`, to one client or to all.
    pub fn deny(client: Option<ClientIndex>, action: AccessAction, filter: &str) -> Self {
        AccessRule { client, allow: false, action, filter: filter.to_owned() }
    }

    fn to_rule(&self) -> Option<auth::AclEntry> {
        let filter = broker_core::TopicFilter::parse(&self.filter.as_str().into()).ok()?;
        let action = match self.action {
            AccessAction::Publish => auth::Action::Publish,
            AccessAction::Subscribe => auth::Action::Subscribe,
        };
        Some(auth::AclEntry { allow: self.allow, action, filter })
    }
}
