//! The keys that describe the nodes, their architecture and their network.

use super::diagnostic::{Diagnostic, excerpt, suggestion};
use super::fields::{EnumCodec, TableVisitor, TomlCodec, TomlItem};
use super::limits::{NODES_MAX, SEGMENT_BYTES_MAX};
use super::numbers::{BYTES, COUNT, MICROS, MILLIS, POSITIVE, RangeCodec};
use super::values::{BoolCodec, ListCodec, OptionalCodec, TextCodec, are_distinct};
use broker_core::ids::NodeId;
use broker_core::limits::{GroupLimits, Limits};
use broker_core::{Availability, Durability, Federation, ForwardPolicy, RoutingPolicy, SHARDS_MAX};
use chaos_checkers::architectures;
use sim::scenario::{Architecture, FaultKind, NodeSpec, Scenario, Topology};

const DURABILITIES: [(&str, Durability); 2] = [("sync", Durability::Sync), ("async", Durability::Async)];
const FORWARDING: [(&str, ForwardPolicy); 2] =
    [("durable", ForwardPolicy::Durable), ("memory", ForwardPolicy::Memory)];
const AVAILABILITIES: [(&str, Availability); 2] =
    [("serve", Availability::Serve), ("refuse", Availability::Refuse)];
const ROUTING: [(&str, RoutingPolicy); 4] = [
    ("flooding", RoutingPolicy::Flooding),
    ("routes", RoutingPolicy::Routes),
    ("tree", RoutingPolicy::Tree),
    ("bridges", RoutingPolicy::Bridges),
];

/// The default of `shards`. Each shard is a Raft group, so fewer shards simulate faster.
const SHARDS: u16 = 4;
/// The largest node number.
const NODE_ID_MAX: i128 = 1_000;
/// The largest offset of a wall clock: ten years.
const CLOCK_OFFSET_MS_MAX: i128 = 3_650 * 86_400_000;
/// The largest size in the settings of a node.
const SIZE_MAX: i128 = 1 << 40;

/// The named architecture that is most similar to `kind`.
pub(super) fn named_architecture(kind: Architecture) -> &'static architectures::Architecture {
    let name = match kind {
        Architecture::Centralized => "centralized",
        Architecture::Ownership { .. } => "ownership",
        Architecture::Federated(Federation { policy, forward, partition_policy }) => {
            match (policy, forward) {
                (RoutingPolicy::Custom(extension), _) => extension.name(),
                (RoutingPolicy::Tree, _) => "tree",
                (RoutingPolicy::Routes, _) if partition_policy.register == Availability::Refuse => {
                    "routes-refusing"
                }
                (RoutingPolicy::Routes, _) => "routes",
                (RoutingPolicy::Flooding | RoutingPolicy::Bridges, ForwardPolicy::Memory) => {
                    "flooding-memory"
                }
                (RoutingPolicy::Flooding | RoutingPolicy::Bridges, ForwardPolicy::Durable) => "flooding",
            }
        }
    };
    architectures::find(name).expect("these architectures exist")
}

/// Visits `nodes` and the architecture, and returns both.
pub(super) fn visit_cluster(
    fields: &mut TableVisitor<'_>,
    scenario: &mut Scenario,
) -> (Vec<NodeId>, &'static architectures::Architecture) {
    let mut nodes: Vec<NodeId> = scenario.topology.nodes.iter().map(|spec| spec.node).collect();
    fields.optional("nodes", &mut nodes, vec![NodeId(1)], &NodeNumbers);
    if fields.is_reading() {
        let specs = nodes.iter().map(|node| NodeSpec { node: *node, ..NodeSpec::default() });
        scenario.topology.nodes = specs.collect();
    }

    let mut name = named_architecture(scenario.architecture).name;
    let default = if nodes.len() == 1 { "centralized" } else { "ownership" };
    fields.optional("architecture", &mut name, default, &ArchitectureName);
    let architecture = architectures::find(name).expect("the codec accepts only known names");
    let mut preset = architecture.kind;
    if let Architecture::Ownership { shards, .. } = &mut preset {
        *shards = SHARDS.min(*shards);
    }
    if fields.is_reading() {
        scenario.architecture = preset;
    }
    match (&mut scenario.architecture, preset) {
        (
            Architecture::Ownership { shards, replicas },
            Architecture::Ownership { shards: s, replicas: r },
        ) => {
            fields.optional("shards", shards, s, &POSITIVE.at_most(SHARDS_MAX.into()));
            fields.optional("replicas", replicas, r, &POSITIVE.at_most(NODES_MAX as i128));
        }
        (Architecture::Federated(federation), Architecture::Federated(preset)) => {
            fields.table("federation", |fields| visit_federation(fields, federation, preset));
        }
        _ => {}
    }
    let is_federated = matches!(preset, Architecture::Federated(_));
    let has_shards = scenario.has_leaders();
    for (key, applies) in [("shards", has_shards), ("replicas", has_shards), ("federation", is_federated)] {
        fields.allow(key);
        fields.ensure(applies || !fields.contains(key), key, || {
            format!("the architecture \"{name}\" has no `{key}`; remove the key, or set `nodes` and `architecture`")
        });
    }
    (nodes, architecture)
}

fn visit_federation(fields: &mut TableVisitor<'_>, federation: &mut Federation, preset: Federation) {
    if !matches!(preset.policy, RoutingPolicy::Custom(_)) {
        fields.optional("routing", &mut federation.policy, preset.policy, &EnumCodec(&ROUTING));
    }
    fields.optional("forward", &mut federation.forward, preset.forward, &EnumCodec(&FORWARDING));
    let (policy, availability) = (&mut federation.partition_policy, EnumCodec(&AVAILABILITIES));
    fields.optional("connect", &mut policy.register, preset.partition_policy.register, &availability);
    fields.optional("publish", &mut policy.publish, preset.partition_policy.publish, &availability);
    fields.optional("subscribe", &mut policy.subscribe, preset.partition_policy.subscribe, &availability);
    fields.optional(
        "unsubscribe",
        &mut policy.unsubscribe,
        preset.partition_policy.unsubscribe,
        &availability,
    );
}

pub(super) fn visit_network(fields: &mut TableVisitor<'_>, topology: &mut Topology) {
    let default = Scenario::single_node("", 0).topology;
    fields.section("network", |fields| {
        let Topology { latency_us, peers, .. } = topology;
        fields.optional("client_latency", latency_us, default.latency_us, &RangeCodec(MICROS));
        fields.optional("peer_latency", &mut peers.latency_us, default.peers.latency_us, &RangeCodec(MICROS));
        let bandwidth = BYTES.at_least(1).at_most(1 << 30);
        fields.optional("peer_bytes_per_ms", &mut peers.bytes_per_ms, default.peers.bytes_per_ms, &bandwidth);
    });
}

/// Visits `[node]`, which applies to all nodes, and the `[node.N]` tables, which override it.
pub(super) fn visit_nodes(fields: &mut TableVisitor<'_>, scenario: &mut Scenario) {
    let Scenario { topology, faults, .. } = scenario;
    fields.section("node", |fields| {
        let mut common = topology.nodes.first().cloned().unwrap_or_default();
        visit_settings(fields, &mut common, &NodeSpec::default());
        for spec in &mut topology.nodes {
            let is_added = faults.iter().any(|fault| {
                matches!(fault.kind, FaultKind::Join { node } | FaultKind::Replace { new: node, .. } if node == spec.node)
            });
            fields.section(&spec.node.0.to_string(), |fields| {
                fields.optional("joins", &mut spec.joins, is_added, &BoolCodec);
                visit_settings(fields, spec, &common);
            });
        }
    });
    fields.ensure(topology.nodes.iter().any(|spec| !spec.joins), "nodes", || {
        "every node joins later, so no node founds the cluster; raise `nodes`".to_owned()
    });
}

fn visit_settings(fields: &mut TableVisitor<'_>, spec: &mut NodeSpec, default: &NodeSpec) {
    let size = BYTES.at_least(1).at_most(SIZE_MAX);
    let segment = size.at_most(SEGMENT_BYTES_MAX);
    fields.optional("durability", &mut spec.durability, default.durability, &EnumCodec(&DURABILITIES));
    fields.optional("sync_time", &mut spec.sync_us, default.sync_us, &RangeCodec(MICROS));
    fields.optional("sync_delay_max", &mut spec.lazy_sync_ms, default.lazy_sync_ms, &MILLIS);
    fields.optional("auth_time", &mut spec.auth_us, default.auth_us, &RangeCodec(MICROS));
    fields.optional("restart_delay", &mut spec.restart_ms, default.restart_ms, &MILLIS.at_least(1));
    fields.optional("segment_bytes", &mut spec.segment_bytes, default.segment_bytes, &segment);
    fields.optional("snapshot_log_bytes", &mut spec.snapshot_log_bytes, default.snapshot_log_bytes, &size);
    let period = OptionalCodec(MILLIS.at_least(1));
    fields.optional("report_every", &mut spec.report_every_ms, default.report_every_ms, &period);

    let epoch_ms = NodeSpec::default().wall_ms;
    let offset_of = |spec: &NodeSpec| spec.wall_ms.wrapping_sub(epoch_ms).cast_signed();
    let (mut offset_ms, offset) = (offset_of(spec), MILLIS.at_least(-CLOCK_OFFSET_MS_MAX));
    fields.optional("clock_offset", &mut offset_ms, offset_of(default), &offset.at_most(CLOCK_OFFSET_MS_MAX));
    spec.wall_ms = epoch_ms.wrapping_add_signed(offset_ms);

    fields.table("limits", |fields| visit_limits(fields, &mut spec.limits, &default.limits));
    fields.table("raft", |fields| visit_raft(fields, &mut spec.groups, &default.groups));
}

/// The keys are those of `[limits]` in the broker's configuration.
fn visit_limits(fields: &mut TableVisitor<'_>, limits: &mut Limits, default: &Limits) {
    macro_rules! visit {
        ($codec:expr => $($key:ident),*) => {
            $(fields.optional(stringify!($key), &mut limits.$key, default.$key, &$codec);)*
        };
    }
    visit!(BYTES.at_least(1).at_most(SIZE_MAX) => packet_bytes_max, queue_bytes_max, outbox_bytes_max);
    visit!(BYTES.at_most(SIZE_MAX) => retained_bytes_max);
    visit!(POSITIVE => receive_max, inflight_max, queue_messages_max, subscriptions_max, topic_levels_max);
    visit!(POSITIVE => topic_bytes_max, connections_max, sessions_max, connect_timeout_ms, client_id_bytes_max);
    visit!(COUNT => retained_messages_max, topic_alias_max, topic_alias_out_max);
    visit!(COUNT => session_expiry_max_s, keep_alive_max_s);
}

fn visit_raft(fields: &mut TableVisitor<'_>, raft: &mut GroupLimits, default: &GroupLimits) {
    let (count, size) = (COUNT.at_most(SIZE_MAX), BYTES.at_most(SIZE_MAX));
    let chunk = size.at_least(1);
    fields.optional("kept_entries_max", &mut raft.kept_entries_max, default.kept_entries_max, &count);
    fields.optional("kept_bytes_max", &mut raft.kept_bytes_max, default.kept_bytes_max, &size);
    fields.optional("chunk_bytes_max", &mut raft.piece_bytes_max, default.piece_bytes_max, &chunk);
    fields.optional("append_bytes_max", &mut raft.append_bytes_max, default.append_bytes_max, &size);
    let uncommitted = &mut raft.uncommitted_bytes_max;
    fields.optional("uncommitted_bytes_max", uncommitted, default.uncommitted_bytes_max, &chunk);
    fields.ensure(*uncommitted >= raft.append_bytes_max, "uncommitted_bytes_max", || {
        "`uncommitted_bytes_max` is below `append_bytes_max`; raise it".to_owned()
    });
}

/// The number of nodes, which are then numbered from 1, or a list of node numbers.
struct NodeNumbers;

impl TomlCodec<Vec<NodeId>> for NodeNumbers {
    fn decode(&self, item: &TomlItem<'_>) -> Result<Vec<NodeId>, Diagnostic> {
        if !item.get_ref().is_array() {
            let count: u32 = POSITIVE.at_most(NODES_MAX as i128).decode(item)?;
            return Ok((1..=count).map(NodeId).collect());
        }
        let nodes: Vec<NodeId> = ListCodec(POSITIVE.at_most(NODE_ID_MAX)).decode(item)?;
        if !(1..=NODES_MAX).contains(&nodes.len()) || !are_distinct(&nodes) {
            return Err(Diagnostic::new(item.span().start, format!("list 1 to {NODES_MAX} different nodes")));
        }
        Ok(nodes)
    }

    fn encode(&self, nodes: &Vec<NodeId>) -> String {
        let is_sequential = nodes.iter().zip(1..).all(|(node, number)| node.0 == number);
        if is_sequential { nodes.len().to_string() } else { ListCodec(COUNT).encode(nodes) }
    }
}

struct ArchitectureName;

impl TomlCodec<&'static str> for ArchitectureName {
    fn decode(&self, item: &TomlItem<'_>) -> Result<&'static str, Diagnostic> {
        let name = TextCodec::Any.decode(item)?;
        architectures::find(&name).map(|architecture| architecture.name).ok_or_else(|| {
            let names: Vec<&str> = architectures::all().iter().map(|known| known.name).collect();
            let advice = suggestion(&name, &names);
            Diagnostic::new(item.span().start, format!("unknown value \"{}\"; {advice}", excerpt(&name)))
        })
    }

    fn encode(&self, name: &&'static str) -> String {
        format!("\"{name}\"")
    }
}
