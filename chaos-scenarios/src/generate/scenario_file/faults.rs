//! The `[[fault]]` tables.

use super::archive;
use super::fields::{EnumCodec, TableVisitor};
use super::limits::{FAULTS_MAX, LIST_MAX, NODES_MAX};
use super::numbers::{BYTES, COUNT, MILLIS, NANOS, PERCENT, POSITIVE, RangeCodec};
use super::values::{
    BoolCodec, ClientRef, ListCodec, NodeRef, OptionalCodec, PairCodec, TextCodec, are_distinct,
};
use broker_core::extension;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::Instant;
use broker_core::{FeatureLevel, SHARDS_MAX};
use sim::history::{ClientIndex, FaultId, QoS, Version};
use sim::scenario::{
    AlertFault, BridgeCommand, BrokerOption, BuggifyPoint, ClientSpec, Direction, Fault, FaultKind,
    OperatorCommand, RandomRange, Scenario, Threshold,
};
use std::collections::BTreeSet;

/// The default length of a fault that is not instantaneous (the key `for`).
const LENGTH_NS: u64 = 1_000_000_000;
/// The largest jump of a wall clock: ten years.
const JUMP_MS_MAX: i128 = 3_650 * 86_400_000;

const DIRECTIONS: [(&str, Direction); 3] =
    [("both", Direction::Both), ("to-broker", Direction::ToBroker), ("to-client", Direction::ToClient)];

const BRIDGE_COMMANDS: [(&str, BridgeCommand); 5] = [
    ("remove", BridgeCommand::Remove),
    ("narrow", BridgeCommand::Narrow),
    ("limit-packets", BridgeCommand::LimitPackets),
    ("resend", BridgeCommand::Resend),
    ("discard", BridgeCommand::Discard),
];

const BROKER_OPTIONS: [(&str, BrokerOption); 11] = [
    ("drop-newest", BrokerOption::DropNewest),
    ("drop-oldest", BrokerOption::DropOldest),
    ("refuse-when-full", BrokerOption::RefuseWhenFull),
    ("upgrade-qos0", BrokerOption::UpgradeQos0),
    ("refuse-control-characters", BrokerOption::RefuseControlCharacters),
    ("wide-subscriptions", BrokerOption::WideSubscriptions),
    ("client-id-prefixes", BrokerOption::ClientIdPrefixes),
    ("user-name-as-client-id", BrokerOption::UserNameAsClientId),
    ("shard-key", BrokerOption::ShardKey),
    ("latency-budget", BrokerOption::LatencyBudget),
    ("link-costs", BrokerOption::LinkCosts),
];

/// The ranges from which each seed draws the start and the length of a fault, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct FaultTiming {
    pub(super) start: RandomRange,
    /// `None` if the fault ends at a fixed time.
    pub(super) length: Option<RandomRange>,
    /// The number of consecutive faults that share these times: one for each listed node or client.
    pub(super) faults: usize,
}

/// The parts of a scenario that a fault can refer to.
#[derive(Clone, Copy)]
pub(super) struct FaultTargets<'a> {
    pub(super) nodes: NodeRef<'a>,
    pub(super) clients: ClientRef<'a>,
    pub(super) shards: usize,
    /// The element of a list in `node` that is being read.
    listed_node: Option<NodeId>,
    /// The client that is being read, if `client` names a table with a `count`.
    member: Option<ClientIndex>,
}

impl<'a> FaultTargets<'a> {
    pub(super) fn new(nodes: NodeRef<'a>, clients: ClientRef<'a>, shards: usize) -> Self {
        FaultTargets { nodes, clients, shards, listed_node: None, member: None }
    }

    /// The targets of each fault that one table stands for. There is at least one.
    fn expand(self, fields: &mut TableVisitor<'_>, groups: &[(String, Vec<ClientIndex>)]) -> Vec<Self> {
        let mut expanded = Vec::new();
        if let Some(nodes) = fields.peek(
            "node",
            |value| value.as_array().is_some_and(|it| !it.is_empty()),
            &ListCodec(self.nodes),
        ) {
            fields.ensure(are_distinct(&nodes), "node", || repeated_node("node"));
            expanded.extend(nodes.into_iter().map(|node| FaultTargets { listed_node: Some(node), ..self }));
        } else if let Some(name) = fields.peek("client", |value| value.is_str(), &TextCodec::Any) {
            let members = groups.iter().filter(|(group, _)| *group == name).flat_map(|(_, members)| members);
            expanded.extend(members.map(|client| FaultTargets { member: Some(*client), ..self }));
        }
        if expanded.is_empty() { vec![self] } else { expanded }
    }
}

/// Every kind of fault with its keyword. The fields are placeholders.
pub(crate) fn kinds() -> Vec<(&'static str, FaultKind)> {
    FaultKind::placeholders().into_iter().map(|kind| (kind.keyword(), kind)).collect()
}

/// The keys and values of a fault as a scenario file has them. A client is named by its identifier, after its
/// number in reports.
pub(crate) fn parameters(scenario: &Scenario, kind: &FaultKind) -> Vec<(String, String)> {
    let nodes: Vec<NodeId> = scenario.topology.nodes.iter().map(|spec| spec.node).collect();
    let clients = (0..).map(ClientIndex).zip(&scenario.clients);
    let names: Vec<String> = clients.map(|(number, spec)| format!("{number} {}", spec.client_id)).collect();
    let targets = FaultTargets::new(NodeRef(&nodes), ClientRef(&names), scenario.shards());
    TableVisitor::all_entries(|fields| visit_kind(fields, &mut kind.clone(), targets))
}

/// The values of the key `option` of the fault `configure`.
pub(crate) fn broker_options() -> Vec<&'static str> {
    BROKER_OPTIONS.iter().map(|(name, _)| *name).collect()
}

/// Visits all faults, and returns the timing of each table. `groups` are the client tables with a `count`.
pub(super) fn visit(
    fields: &mut TableVisitor<'_>,
    scenario: &mut Scenario,
    targets: FaultTargets<'_>,
    groups: &[(String, Vec<ClientIndex>)],
) -> Vec<FaultTiming> {
    let (kinds, end) = (kinds(), scenario.phases.heal_at().as_nanos());
    let (has_leaders, has_links) = (scenario.has_leaders(), scenario.nodes_have_links());
    let (mut ids, mut next_id) = (BTreeSet::new(), FaultId(0));
    let (mut faults, mut timings, mut lost_disks) = (Vec::new(), Vec::new(), Vec::new());
    let blank = Fault { id: next_id, from: Instant::ZERO, until: Instant::ZERO, kind: kinds[0].1.clone() };
    fields.array("fault", (&mut scenario.faults, &blank), FAULTS_MAX, |fields, fault| {
        fields.optional("id", &mut fault.id, next_id, &COUNT.at_most(i32::MAX.into()));
        next_id = fault.id;
        fields.variant("kind", &mut fault.kind, &kinds);
        fields.ensure(has_leaders || !fault.kind.changes_membership(), "kind", || {
            "this fault needs a replicated cluster; set `nodes` to 3 or more, and use the architecture \
             \"ownership\""
                .to_owned()
        });
        let mut expanded = Vec::new();
        for targets in targets.expand(fields, groups) {
            visit_kind(fields, &mut fault.kind, targets);
            expanded.push(fault.kind.clone());
        }
        let timing = FaultTiming { faults: expanded.len(), ..visit_timing(fields, fault, end) };
        fields.ensure(faults.len() + expanded.len() <= FAULTS_MAX, "kind", || {
            format!("counting each node and client, there are more than {FAULTS_MAX} faults; remove some")
        });
        if matches!(fault.kind, FaultKind::Configure { .. }) {
            // A file that `chaos` has written states zero times.
            let times = [
                ("at", timing.start.max),
                ("for", timing.length.map_or(0, |length| length.max)),
                ("until", fault.until.as_nanos()),
            ];
            if let Some((key, _)) = times.into_iter().find(|(key, time)| *time > 0 && fields.contains(key)) {
                let message =
                    format!("`{key}` has no effect, because the option is set for the whole run; remove it");
                fields.warn(fields.diagnostic(key, message));
            }
        } else if timing.start.min >= end {
            let message = "this fault does not begin before the end of `duration`, so it never happens";
            fields.warn(fields.diagnostic("at", message.to_owned()));
        }
        if fault.kind.is_between_nodes() && !has_links {
            let message = "this fault has no effect without links between nodes; raise `nodes`";
            fields.warn(fields.diagnostic("kind", message.to_owned()));
        }
        for kind in expanded {
            fields.ensure(ids.insert(next_id), "id", || {
                format!("an earlier fault has the id {}; give this fault another `id`", next_id.0)
            });
            if let FaultKind::Wipe { node } | FaultKind::PermanentFailure { node } = kind
                && (matches!(kind, FaultKind::Wipe { .. }) || targets.nodes.0.len() < 3)
            {
                let message = format!(
                    "node {node} loses its data, which violates invariants unless a `replace` fault replaces \
                     the node"
                );
                lost_disks.push((node, fields.diagnostic("kind", message)));
            }
            if let Some(message) = conflict(&kind, &faults, &scenario.clients) {
                fields.warn(fields.diagnostic("kind", message.to_owned()));
            }
            faults.push(Fault { id: next_id, kind, ..*fault });
            next_id = FaultId(next_id.0.saturating_add(1));
        }
        timings.push(timing);
    });
    scenario.faults = faults;
    for (node, warning) in lost_disks {
        if !is_removed(scenario, node) {
            fields.warn(warning);
        }
    }
    timings
}

/// Explains how `kind` contradicts an `earlier` fault or its client's settings, if it does.
fn conflict(kind: &FaultKind, earlier: &[Fault], clients: &[ClientSpec]) -> Option<&'static str> {
    use BrokerOption::{ClientIdPrefixes, DropNewest, DropOldest, RefuseWhenFull, UserNameAsClientId};
    let rivals: &[BrokerOption] = match *kind {
        FaultKind::Mqtt31 { client } if clients.get(client.index())?.version == Version::V5 => {
            return Some("this fault has no effect on an MQTT 5.0 client; set its `version` to \"3.1.1\"");
        }
        FaultKind::Configure { option: DropNewest } => &[DropOldest, RefuseWhenFull],
        FaultKind::Configure { option: DropOldest } => &[DropNewest, RefuseWhenFull],
        FaultKind::Configure { option: RefuseWhenFull } => &[DropNewest, DropOldest],
        FaultKind::Configure { option: ClientIdPrefixes } => &[UserNameAsClientId],
        FaultKind::Configure { option: UserNameAsClientId } => &[ClientIdPrefixes],
        _ => return None,
    };
    let is_set = earlier
        .iter()
        .any(|it| matches!(it.kind, FaultKind::Configure { option } if rivals.contains(&option)));
    is_set.then_some("a real node cannot combine this option with that of an earlier fault; remove one")
}

/// The largest value that a change of the settings may store.
const SETTING_BYTES_MAX: i128 = 64 << 10;

/// Whether the operator removes `node` from the cluster.
pub(super) fn is_removed(scenario: &Scenario, node: NodeId) -> bool {
    scenario.faults.iter().any(|fault| {
        matches!(fault.kind, FaultKind::Replace { old, .. } | FaultKind::Leave { node: old } if old == node)
    })
}

fn visit_timing(fields: &mut TableVisitor<'_>, fault: &mut Fault, end_ns: u64) -> FaultTiming {
    let mut start = RandomRange::exactly(fault.from.as_nanos());
    fields.optional(
        "at",
        &mut start,
        RandomRange { min: end_ns / 4, max: end_ns / 4 * 3 },
        &RangeCodec(NANOS),
    );
    let has_fixed_end = fields.contains("until") || fault.until < fault.from;
    fields.visit("until", &mut fault.until, has_fixed_end, &NANOS);
    if has_fixed_end {
        fields.allow("for");
        fields.ensure(!fields.contains("for"), "for", || {
            "the fault has both `for` and `until`; remove one".to_owned()
        });
        if fault.until.as_nanos() < start.max {
            fields.warn(fields.diagnostic("until", "this fault can end before it begins".to_owned()));
        }
        return FaultTiming { start, length: None, faults: 1 };
    }
    let mut length = RandomRange::exactly(fault.until.as_nanos() - fault.from.as_nanos());
    let default = RandomRange::exactly(if fault.kind.is_instantaneous() { 0 } else { LENGTH_NS });
    fields.optional("for", &mut length, default, &RangeCodec(NANOS));
    FaultTiming { start, length: Some(length), faults: 1 }
}

pub(super) fn visit_kind(fields: &mut TableVisitor<'_>, kind: &mut FaultKind, targets: FaultTargets<'_>) {
    let FaultTargets { nodes, clients, .. } = targets;
    let repetitions = POSITIVE.at_most(LIST_MAX as i128);
    match kind {
        FaultKind::Kill { node }
        | FaultKind::PowerLoss { node }
        | FaultKind::Stop { node }
        | FaultKind::Pause { node }
        | FaultKind::PermanentFailure { node }
        | FaultKind::FailSync { node }
        | FaultKind::FailWrite { node }
        | FaultKind::DiskFull { node }
        | FaultKind::Wipe { node }
        | FaultKind::RestoreCopy { node }
        | FaultKind::Isolate { node }
        | FaultKind::Clog { node }
        | FaultKind::Join { node }
        | FaultKind::Leave { node }
        | FaultKind::Drain { node } => visit_node(fields, node, targets),
        FaultKind::CrashLeader { shard, otherwise, power } => {
            visit_leader(fields, shard, otherwise, targets);
            fields.optional("power_loss", power, false, &BoolCodec);
        }
        FaultKind::IsolateLeader { shard, otherwise } => visit_leader(fields, shard, otherwise, targets),
        FaultKind::CrashAtDiskOp { node, ops, power } => {
            visit_node(fields, node, targets);
            fields.optional("disk_op", ops, 1, &POSITIVE);
            fields.optional("power_loss", power, false, &BoolCodec);
        }
        FaultKind::CrashInRecovery { node, ops, times } => {
            visit_node(fields, node, targets);
            fields.optional("disk_op", ops, 1, &POSITIVE);
            fields.optional("times", times, 1, &repetitions);
        }
        FaultKind::SlowSync { node, extra_ms } => {
            visit_node(fields, node, targets);
            fields.optional("delay", extra_ms, 100, &MILLIS);
        }
        FaultKind::SmallDisk { node, bytes } => {
            visit_node(fields, node, targets);
            fields.required("capacity", bytes, &BYTES.at_most(1 << 40));
        }
        FaultKind::MemoryPressure { node, exhausted } => {
            visit_node(fields, node, targets);
            fields.optional("exhausted", exhausted, false, &BoolCodec);
        }
        FaultKind::RateLimit { node, publishes_per_s, bytes_per_s } => {
            visit_node(fields, node, targets);
            fields.optional("publishes_per_second", publishes_per_s, 0, &COUNT);
            fields.optional("bytes_per_second", bytes_per_s, 0, &BYTES);
        }
        FaultKind::BitRot { node, bits } | FaultKind::SegmentRot { node, bits } => {
            visit_node(fields, node, targets);
            fields.optional("bits", bits, 1, &repetitions);
        }
        FaultKind::WallJump { node, by_ms } => {
            visit_node(fields, node, targets);
            fields.required("by", by_ms, &MILLIS.at_least(-JUMP_MS_MAX).at_most(JUMP_MS_MAX));
        }
        FaultKind::ClockRate { node, ppm } => {
            visit_node(fields, node, targets);
            fields.required("ppm", ppm, &COUNT.at_least(-499_999).at_most(1_000_000));
        }
        FaultKind::Partition { groups } => {
            fields.required("groups", groups, &ListCodec(ListCodec(nodes)));
            fields.ensure(are_distinct(groups.iter().flatten()), "groups", || repeated_node("groups"));
        }
        FaultKind::Bridge { bridge, half } => {
            visit_node(fields, bridge, targets);
            fields.required("half", half, &ListCodec(nodes));
        }
        FaultKind::MajoritiesRing { order } => {
            fields.optional("order", order, nodes.0.to_vec(), &ListCodec(nodes));
            fields.ensure(are_distinct(order.iter()), "order", || repeated_node("order"));
        }
        FaultKind::PeerBlock { from, to } => visit_direction(fields, from, to, nodes),
        FaultKind::PeerLatency { from, to, extra_ms } => {
            visit_direction(fields, from, to, nodes);
            fields.optional("delay", extra_ms, 100, &MILLIS);
        }
        FaultKind::PeerBandwidth { from, to, bytes_per_ms } => {
            visit_direction(fields, from, to, nodes);
            fields.optional("bytes_per_ms", bytes_per_ms, 100, &BYTES.at_least(1).at_most(1 << 30));
        }
        FaultKind::PacketLoss { from, to, percent } => {
            visit_direction(fields, from, to, nodes);
            fields.optional("percent", percent, 10, &PERCENT);
        }
        FaultKind::PeerReset { a, b } => visit_link(fields, a, b, nodes),
        FaultKind::Flap { a, b, period_ms } => {
            visit_link(fields, a, b, nodes);
            fields.optional("period", period_ms, 200, &MILLIS.at_least(2));
        }
        FaultKind::Reset { client }
        | FaultKind::HalfOpen { client }
        | FaultKind::ClientCrash { client }
        | FaultKind::ClientStall { client }
        | FaultKind::NoAck { client }
        | FaultKind::EnhancedAuth { client }
        | FaultKind::Mqtt31 { client }
        | FaultKind::Stranger { client } => visit_client(fields, client, targets),
        FaultKind::Latency { client, extra_ms } | FaultKind::LateAck { client, extra_ms } => {
            visit_client(fields, client, targets);
            fields.optional("delay", extra_ms, 100, &MILLIS);
        }
        FaultKind::Stall { client, direction } => {
            visit_client(fields, client, targets);
            fields.optional("direction", direction, Direction::Both, &EnumCodec(&DIRECTIONS));
        }
        FaultKind::SlowReader { client, bytes_per_10ms } => {
            visit_client(fields, client, targets);
            fields.optional("bytes_per_10ms", bytes_per_10ms, 100, &BYTES.at_least(1));
        }
        FaultKind::Fragment { client, bytes_max } => {
            visit_client(fields, client, targets);
            fields.optional("bytes_max", bytes_max, 1, &BYTES.at_least(1));
        }
        FaultKind::Replace { old, new, lost } => {
            fields.required("node", old, &nodes);
            fields.required("with", new, &nodes);
            fields
                .ensure(old != new, "with", || "a node cannot replace itself; name another node".to_owned());
            fields.optional("lost", lost, false, &BoolCodec);
        }
        FaultKind::Buggify { point, node, one_in } => {
            let points: Vec<_> = BuggifyPoint::ALL.iter().map(|point| (point.name(), *point)).collect();
            fields.required("point", point, &EnumCodec(&points));
            fields.optional("node", node, None, &OptionalCodec(nodes));
            fields.optional("one_in", one_in, 1, &POSITIVE);
        }
        FaultKind::AnnotateMessages { defaults } => fields.optional("defaults", defaults, false, &BoolCodec),
        FaultKind::Configure { option } => {
            let policies = extension::all().iter().filter(|it| it.placement_policy().is_some());
            let mut options = BROKER_OPTIONS.to_vec();
            options.extend(policies.map(|it| (it.name(), BrokerOption::Placement(*it))));
            // `EnumCodec` writes the first name of a variant, and all placement policies share one variant.
            options.sort_by_key(|(_, known)| *known != *option);
            fields.required("option", option, &EnumCodec(&options));
        }
        FaultKind::LowThreshold { threshold, value } => {
            let names: Vec<_> = Threshold::ALL.iter().map(|known| (known.name(), *known)).collect();
            fields.required("threshold", threshold, &EnumCodec(&names));
            fields.required("value", value, &POSITIVE.at_least(threshold.minimum().into()));
        }
        FaultKind::SetReplicas { replicas } => {
            fields.required("replicas", replicas, &POSITIVE.at_most(NODES_MAX as i128));
        }
        FaultKind::Backup { nodes, shards, replicas } => {
            visit_restore_target(fields, nodes, shards, replicas);
        }
        FaultKind::Salvage { nodes, shards, replicas, directories, power, damaged_bytes } => {
            visit_restore_target(fields, nodes, shards, replicas);
            fields.optional("directories", directories, 1, &POSITIVE.at_most(NODES_MAX as i128));
            fields.optional("power_loss", power, false, &BoolCodec);
            fields.optional("damaged_bytes", damaged_bytes, 0, &COUNT.at_most(u16::MAX.into()));
        }
        FaultKind::ChangeSettings { node, count, bytes } => {
            visit_node(fields, node, targets);
            fields.optional("count", count, 1, &POSITIVE.at_most(u8::MAX.into()));
            fields.optional("bytes", bytes, 100, &POSITIVE.at_most(SETTING_BYTES_MAX));
        }
        FaultKind::Admin { node, command } => {
            visit_node(fields, node, targets);
            visit_command(fields, command, clients);
        }
        FaultKind::Archive { node, command } => {
            visit_node(fields, node, targets);
            archive::visit_command(fields, command);
        }
        FaultKind::ArchiveStore { node, fault } => {
            visit_node(fields, node, targets);
            archive::visit_store_fault(fields, fault);
        }
        FaultKind::Alert { node, fault } => {
            visit_node(fields, node, targets);
            visit_alert_fault(fields, fault);
        }
        FaultKind::BridgedSites { remote_nodes, client, both_dial } => {
            fields.optional("remote_nodes", remote_nodes, 1, &POSITIVE.at_most(NODES_MAX as i128));
            visit_client(fields, client, targets);
            fields.optional("both_dial", both_dial, false, &BoolCodec);
        }
        FaultKind::BridgeRules { outgoing, incoming, remote_prefix, qos } => {
            fields.optional("out", outgoing, Vec::new(), &ListCodec(TextCodec::Filter));
            fields.optional("in", incoming, Vec::new(), &ListCodec(TextCodec::Filter));
            fields.optional("remote_prefix", remote_prefix, String::new(), &TextCodec::Topic);
            fields.ensure(remote_prefix.is_empty() || remote_prefix.ends_with('/'), "remote_prefix", || {
                "the prefix must consist of whole topic levels; end it with \"/\"".to_owned()
            });
            fields.optional("qos", qos, QoS::ExactlyOnce, &COUNT);
        }
        FaultKind::AdministerBridges { command } => {
            fields.required("command", command, &EnumCodec(&BRIDGE_COMMANDS));
        }
        FaultKind::Upgrade { node, orderly } => {
            visit_node(fields, node, targets);
            fields.optional("graceful", orderly, true, &BoolCodec);
        }
        FaultKind::UpgradeFrom { node, orderly, level } => {
            visit_node(fields, node, targets);
            fields.required("level", level, &POSITIVE.at_most(FeatureLevel::NEWEST.number().into()));
            fields.optional("graceful", orderly, true, &BoolCodec);
            if let Some(message) = kind.level_warning() {
                fields.warn(fields.diagnostic("level", message));
            }
        }
    }
}

fn visit_restore_target(fields: &mut TableVisitor<'_>, nodes: &mut u8, shards: &mut u16, replicas: &mut u8) {
    fields.optional("target_nodes", nodes, 3, &POSITIVE.at_most(NODES_MAX as i128));
    fields.optional("target_shards", shards, 4, &POSITIVE.at_most(SHARDS_MAX.into()));
    fields.optional("target_replicas", replicas, 3, &POSITIVE.at_most(NODES_MAX as i128));
}

fn visit_command(fields: &mut TableVisitor<'_>, command: &mut OperatorCommand, clients: ClientRef<'_>) {
    let client = ClientIndex(0);
    let commands = [
        ("publish", OperatorCommand::Publish { topic: String::new(), qos: QoS::AtLeastOnce, retain: false }),
        ("delete-retained", OperatorCommand::DeleteRetained(String::new())),
        ("delete-session", OperatorCommand::DeleteSession(client)),
        ("delete-sessions-of", OperatorCommand::DeleteSessionsOf(client)),
        ("kick", OperatorCommand::Kick(client)),
        ("ban", OperatorCommand::Ban(client)),
        ("redirect", OperatorCommand::Redirect(client)),
        ("list", OperatorCommand::List),
        ("set-address", OperatorCommand::SetAddress),
        ("balance", OperatorCommand::Balance),
        ("skip", OperatorCommand::Skip(client)),
    ];
    fields.variant("command", command, &commands);
    match command {
        OperatorCommand::Publish { topic, qos, retain } => {
            fields.required("topic", topic, &TextCodec::Topic);
            fields.optional("qos", qos, QoS::AtLeastOnce, &COUNT);
            fields.optional("retain", retain, false, &BoolCodec);
        }
        OperatorCommand::DeleteRetained(topic) => fields.required("topic", topic, &TextCodec::Topic),
        other => other.client_mut().into_iter().for_each(|it| fields.required("client", it, &clients)),
    }
}

fn visit_alert_fault(fields: &mut TableVisitor<'_>, fault: &mut AlertFault) {
    let faults = [
        ("condition", AlertFault::Cause { subject: None, is_permanent: false }),
        ("destination-down", AlertFault::DestinationDown),
        ("destination-slow", AlertFault::DestinationSlow { extra_ms: 0 }),
        ("lost-reply", AlertFault::LostReply),
    ];
    fields.variant("fault", fault, &faults);
    match fault {
        AlertFault::Cause { subject, is_permanent } => {
            fields.optional("shared", subject, None, &OptionalCodec(COUNT.at_most(u8::MAX.into())));
            fields.optional("permanent", is_permanent, false, &BoolCodec);
        }
        AlertFault::DestinationSlow { extra_ms } => fields.optional("delay", extra_ms, 1_000, &MILLIS),
        _ => {}
    }
}

/// Visits `node`, which is optional if the scenario has only one.
fn visit_node(fields: &mut TableVisitor<'_>, node: &mut NodeId, targets: FaultTargets<'_>) {
    match (targets.listed_node, targets.nodes.0) {
        (Some(listed), _) => {
            fields.allow("node");
            *node = listed;
        }
        (None, [only]) => fields.optional("node", node, *only, &targets.nodes),
        (None, _) => fields.required("node", node, &targets.nodes),
    }
}

fn visit_client(fields: &mut TableVisitor<'_>, client: &mut ClientIndex, targets: FaultTargets<'_>) {
    let Some(member) = targets.member else { return fields.required("client", client, &targets.clients) };
    fields.allow("client");
    *client = member;
}

fn visit_leader(
    fields: &mut TableVisitor<'_>,
    shard: &mut ShardId,
    fallback: &mut NodeId,
    targets: FaultTargets<'_>,
) {
    fields.optional("shard", shard, ShardId(0), &COUNT);
    // Generated scenarios may name a shard that does not exist, so this is only a warning.
    if usize::from(shard.0) >= targets.shards {
        let message = format!(
            "there is no shard {}, so this fault hits `fallback_node`; use a shard from 0 to {}",
            shard.0,
            targets.shards - 1
        );
        fields.warn(fields.diagnostic("shard", message));
    }
    let first = targets.nodes.0.first().copied().unwrap_or(NodeId(1));
    fields.optional("fallback_node", fallback, first, &targets.nodes);
}

fn visit_direction(fields: &mut TableVisitor<'_>, from: &mut NodeId, to: &mut NodeId, nodes: NodeRef<'_>) {
    fields.required("from", from, &nodes);
    fields.required("to", to, &nodes);
    fields.ensure(from != to, "to", || "`from` and `to` are the same node; name two nodes".to_owned());
}

fn visit_link(fields: &mut TableVisitor<'_>, a: &mut NodeId, b: &mut NodeId, nodes: NodeRef<'_>) {
    let mut ends = (*a, *b);
    fields.required("between", &mut ends, &PairCodec(nodes));
    fields.ensure(ends.0 != ends.1, "between", || repeated_node("between"));
    (*a, *b) = ends;
}

fn repeated_node(key: &str) -> String {
    format!("`{key}` repeats a node; list each node once")
}
