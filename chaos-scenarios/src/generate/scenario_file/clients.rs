//! The `[[client]]` tables.

use super::diagnostic::excerpt;
use super::fields::{EnumCodec, TableVisitor};
use super::group;
use super::limits::{CLIENTS_MAX, FILE_BYTES_MAX, PAYLOAD_BYTES_MAX};
use super::numbers::{BYTES, COUNT, MILLIS, NANOS, PERCENT, POSITIVE, RangeCodec, SECONDS};
use super::values::{BoolCodec, ListCodec, NONE, NodeRef, OptionalCodec, SubscriptionCodec, TextCodec};
use broker_core::RoutingPolicy;
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use sim::history::{ClientIndex, QoS, Version};
use sim::scenario::{
    Architecture, CleanStart, ClientBehaviour, ClientSpec, FailoverPolicy, OpWeights, RandomRange, Scenario,
    WillSpec, Workload,
};

const VERSIONS: [(&str, Version); 2] = [("5.0", Version::V5), ("3.1.1", Version::V311)];
const ROAMING: [(&str, FailoverPolicy); 3] =
    [("stay", FailoverPolicy::Stay), ("next", FailoverPolicy::Next), ("random", FailoverPolicy::Random)];
const CLEAN_STARTS: [(&str, CleanStart); 4] = [
    ("never", CleanStart::Never),
    ("first", CleanStart::First),
    ("always", CleanStart::Always),
    ("sometimes", CleanStart::Sometimes { percent: 50 }),
];

/// In a cluster, a CONNECT may have to wait for an election.
const CLUSTER_RESPONSE_TIMEOUT_MS: u64 = 3_000;

/// The names by which other tables refer to clients.
#[derive(Default)]
pub(super) struct ClientNames {
    /// The name of each client.
    pub(super) clients: Vec<String>,
    /// The name of each table that has a `count`, with its clients.
    pub(super) groups: Vec<(String, Vec<ClientIndex>)>,
}

impl ClientNames {
    fn contains(&self, name: &str) -> bool {
        self.clients.iter().chain(self.groups.iter().map(|(group, _)| group)).any(|known| known == name)
    }
}

/// Visits all clients, and returns their names.
pub(super) fn visit(fields: &mut TableVisitor<'_>, scenario: &mut Scenario, nodes: &[NodeId]) -> ClientNames {
    let (architecture, end) = (scenario.architecture, scenario.phases.heal_at());
    let (mut names, mut clients, mut text_bytes) = (ClientNames::default(), Vec::<ClientSpec>::new(), 0);
    let blank = ClientSpec::durable("", Version::V5);
    fields.array("client", (&mut scenario.clients, &blank), CLIENTS_MAX, |fields, client| {
        let mut name = unique_name(&client.client_id, &names.clients);
        fields.required("name", &mut name, &TextCodec::Name);
        let mut count = 1_u32;
        fields.optional("count", &mut count, 1, &POSITIVE.at_most(CLIENTS_MAX as i128));
        fields.optional("client_id", &mut client.client_id, name.clone(), &TextCodec::Any);
        let default_nodes = |clients: &[ClientSpec], client_id: &str| {
            let first_with_id = clients.iter().position(|other| other.client_id == client_id);
            default_nodes(architecture, nodes, first_with_id.unwrap_or(clients.len()))
        };
        fields.optional(
            "nodes",
            &mut client.nodes,
            default_nodes(&clients, &client.client_id),
            &ListCodec(NodeRef(nodes)),
        );
        fields.ensure(!client.nodes.is_empty(), "nodes", || "`nodes` is empty; list at least one".to_owned());
        visit_connection(fields, client);
        visit_workload(fields, client, end);
        visit_will(fields, &mut client.will);
        visit_behavior(fields, &mut client.conduct, architecture);

        let fits = clients.len() + count as usize <= CLIENTS_MAX;
        fields.ensure(fits, "count", || format!("there are more than {CLIENTS_MAX} clients; lower `count`"));
        check_name(fields, &name, &names);
        if !fields.contains("count") {
            names.clients.push(name);
            return clients.push(client.clone());
        }
        text_bytes += u64::from(count) * group::check_placeholders(fields, client, &name);
        fields.ensure(text_bytes <= FILE_BYTES_MAX, "count", || {
            format!("the clients' topics take more than {} MiB; lower `count`", FILE_BYTES_MAX >> 20)
        });
        let mut members = Vec::new();
        for number in (0..count).take_while(|_| fits && text_bytes <= FILE_BYTES_MAX) {
            let (mut member, member_name) = (group::member(client, number), format!("{name}-{number}"));
            if !fields.contains("nodes") {
                member.nodes = default_nodes(&clients, &member.client_id);
            }
            check_name(fields, &member_name, &names);
            members.push(ClientIndex(clients.len() as u32));
            names.clients.push(member_name);
            clients.push(member);
        }
        names.groups.push((name, members));
    });
    scenario.clients = clients;
    names
}

fn check_name(fields: &mut TableVisitor<'_>, name: &str, taken: &ClientNames) {
    fields.ensure(name != NONE && !taken.contains(name), "name", || {
        format!("the client name \"{}\" is taken; rename this client, and set `client_id`", excerpt(name))
    });
}

/// The name under which a client is written: its identifier, if that is a valid and unused name.
fn unique_name(client_id: &str, taken: &[String]) -> String {
    let is_valid = !client_id.is_empty() && client_id != NONE && !client_id.contains(char::is_control);
    let mut name = if is_valid { client_id.to_owned() } else { "client".to_owned() };
    while taken.contains(&name) {
        name = format!("{name}-{}", taken.len());
    }
    name
}

/// Spreads clients over the nodes. A client stays at one node if its session cannot move.
fn default_nodes(architecture: Architecture, nodes: &[NodeId], position: usize) -> Vec<NodeId> {
    let (first, count) = match architecture {
        Architecture::Centralized => (0, 1),
        Architecture::Federated(federation) if federation.policy != RoutingPolicy::Routes => (position, 1),
        Architecture::Federated(_) | Architecture::Ownership { .. } => (position, nodes.len()),
    };
    nodes.iter().copied().cycle().skip(first).take(count).collect()
}

fn visit_connection(fields: &mut TableVisitor<'_>, client: &mut ClientSpec) {
    let failover = if client.nodes.len() > 1 { FailoverPolicy::Next } else { FailoverPolicy::Stay };
    fields.optional("roam", &mut client.failover, failover, &EnumCodec(&ROAMING));
    fields.optional("version", &mut client.version, Version::V5, &EnumCodec(&VERSIONS));
    fields.optional("connect_at", &mut client.connect_at, Some(Instant::ZERO), &OptionalCodec(NANOS));
    fields.optional("clean_start", &mut client.clean_start, CleanStart::Never, &EnumCodec(&CLEAN_STARTS));
    if let CleanStart::Sometimes { percent } = &mut client.clean_start {
        fields.optional("clean_start_percent", percent, 50, &PERCENT);
    }
    fields.optional("session_expiry", &mut client.session_expiry_s, 3_600, &SECONDS);
    fields.optional("keep_alive", &mut client.keep_alive_s, 0, &SECONDS);
    fields.optional("receive_max", &mut client.receive_max, None, &OptionalCodec(POSITIVE));
    fields.optional(
        "packet_bytes_max",
        &mut client.packet_bytes_max,
        None,
        &OptionalCodec(BYTES.at_least(1)),
    );
    fields.optional("topic_alias_max", &mut client.topic_alias_max, 0, &COUNT);
    fields.optional("use_aliases", &mut client.uses_aliases, false, &BoolCodec);
}

fn visit_workload(fields: &mut TableVisitor<'_>, client: &mut ClientSpec, end: Instant) {
    const ACTIVITIES: [&str; 3] = ["publish", "subscribe", "weights"];
    const SETTINGS: [&str; 9] = [
        "qos",
        "every",
        "from",
        "until",
        "payload",
        "initial_subscriptions",
        "subscription_ids",
        "expiry_percent",
        "expiry",
    ];
    let start = client.connect_at.unwrap_or(Instant::ZERO);
    if fields.is_reading() {
        let mut workload = Workload::default();
        visit_workload_keys(fields, &mut workload, start, end);
        client.workload = ACTIVITIES.iter().any(|key| fields.contains(key)).then_some(workload);
        for key in SETTINGS {
            fields.ensure(client.workload.is_some() || !fields.contains(key), key, || {
                format!("`{key}` has no effect; add `publish` or `subscribe` to this client")
            });
        }
    } else if let Some(workload) = &mut client.workload {
        visit_workload_keys(fields, workload, start, end);
    }
}

fn visit_workload_keys(fields: &mut TableVisitor<'_>, workload: &mut Workload, start: Instant, end: Instant) {
    let has_topics = !workload.topics.is_empty();
    let has_subscriptions = !workload.subscriptions.is_empty();
    // Write an empty `publish` for a workload without topics and subscriptions, or reading would omit it.
    fields.visit(
        "publish",
        &mut workload.topics,
        has_topics || !has_subscriptions,
        &ListCodec(TextCodec::Topic),
    );
    let mut qos = main_qos(workload);
    fields.optional("qos", &mut qos, QoS::AtLeastOnce, &COUNT);
    fields.optional("subscribe", &mut workload.subscriptions, Vec::new(), &ListCodec(SubscriptionCodec(qos)));

    let default_weights = if workload.topics.is_empty() { OpWeights::default() } else { publishes_only(qos) };
    if fields.is_reading() || workload.weights != default_weights {
        fields.table("weights", |fields| visit_weights(fields, &mut workload.weights));
    }
    if fields.is_reading() && !fields.contains("weights") {
        workload.weights = default_weights;
    }

    fields.optional("every", &mut workload.pause_ms, RandomRange { min: 20, max: 100 }, &RangeCodec(MILLIS));
    fields.optional("from", &mut workload.from, start, &NANOS);
    let until = if workload.weights == OpWeights::default() { workload.from } else { end };
    fields.optional("until", &mut workload.until, until, &NANOS);
    let payload = RangeCodec(BYTES.at_most(PAYLOAD_BYTES_MAX));
    fields.optional("payload", &mut workload.payload_bytes, RandomRange { min: 0, max: 200 }, &payload);
    let all = u16::try_from(workload.subscriptions.len()).unwrap_or(u16::MAX);
    fields.optional("initial_subscriptions", &mut workload.initial, all, &COUNT);
    fields.optional("subscription_ids", &mut workload.subscription_ids, false, &BoolCodec);
    fields.optional("expiry", &mut workload.expiry_s, RandomRange::default(), &RangeCodec(SECONDS));
    let percent = if workload.expiry_s == RandomRange::default() { 0 } else { 100 };
    fields.optional("expiry_percent", &mut workload.expiry_percent, percent, &PERCENT);
}

/// The value of `qos` with which a workload needs the fewest other keys.
fn main_qos(workload: &Workload) -> QoS {
    let levels = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
    let published = levels.into_iter().find(|qos| workload.weights == publishes_only(*qos));
    published.or(workload.subscriptions.first().map(|first| first.qos)).unwrap_or(QoS::AtLeastOnce)
}

fn publishes_only(qos: QoS) -> OpWeights {
    let weight = |level: QoS| u16::from(qos == level);
    OpWeights {
        publish_qos0: weight(QoS::AtMostOnce),
        publish_qos1: weight(QoS::AtLeastOnce),
        publish_qos2: weight(QoS::ExactlyOnce),
        ..OpWeights::default()
    }
}

fn visit_weights(fields: &mut TableVisitor<'_>, weights: &mut OpWeights) {
    // One explicit zero distinguishes a table of zeros from an omitted table.
    let is_written = weights.publish_qos0 > 0 || *weights == OpWeights::default();
    fields.visit("publish_qos0", &mut weights.publish_qos0, is_written, &COUNT);
    for (key, weight) in [
        ("publish_qos1", &mut weights.publish_qos1),
        ("publish_qos2", &mut weights.publish_qos2),
        ("retain", &mut weights.retain),
        ("clear_retained", &mut weights.clear),
        ("subscribe", &mut weights.subscribe),
        ("unsubscribe", &mut weights.unsubscribe),
        ("disconnect", &mut weights.disconnect),
        ("disconnect_with_will", &mut weights.disconnect_with_will),
        ("drop", &mut weights.drop),
        ("takeover", &mut weights.takeover),
        ("forget_session", &mut weights.forget),
        ("ping", &mut weights.ping),
        ("violate_protocol", &mut weights.violation),
    ] {
        fields.optional(key, weight, 0, &COUNT);
    }
}

fn visit_will(fields: &mut TableVisitor<'_>, will: &mut Option<WillSpec>) {
    if fields.contains("will") {
        let (topic, qos) = (String::new(), QoS::AtLeastOnce);
        *will = Some(WillSpec { topic, qos, retain: false, delay_s: 0, expiry_s: None });
    }
    fields.table("will", |fields| {
        let Some(will) = will else { return };
        fields.required("topic", &mut will.topic, &TextCodec::Topic);
        fields.optional("qos", &mut will.qos, QoS::AtLeastOnce, &COUNT);
        fields.optional("retain", &mut will.retain, false, &BoolCodec);
        fields.optional("delay", &mut will.delay_s, 0, &SECONDS);
        fields.optional("expiry", &mut will.expiry_s, None, &OptionalCodec(SECONDS));
    });
}

fn visit_behavior(fields: &mut TableVisitor<'_>, conduct: &mut ClientBehaviour, architecture: Architecture) {
    let mut default = ClientBehaviour::default();
    if architecture != Architecture::Centralized {
        default.patience_ms = CLUSTER_RESPONSE_TIMEOUT_MS;
    }
    let pause = MILLIS.at_least(1);
    fields.optional("ack_delay", &mut conduct.ack_ms, default.ack_ms, &RangeCodec(MILLIS));
    fields.optional("ack_in_order", &mut conduct.answers_in_order, default.answers_in_order, &BoolCodec);
    fields.optional("double_pubrel_percent", &mut conduct.double_pubrel_percent, 0, &PERCENT);
    fields.optional("refuse_percent", &mut conduct.refuse_percent, 0, &PERCENT);
    fields.optional("backoff", &mut conduct.backoff.first_ms, default.backoff.first_ms, &pause);
    fields.optional("backoff_max", &mut conduct.backoff.max_ms, default.backoff.max_ms, &pause);
    fields.optional("response_timeout", &mut conduct.patience_ms, default.patience_ms, &MILLIS);
    fields.optional("rising_packet_ids", &mut conduct.rising_ids, default.rising_ids, &BoolCodec);
    fields.optional("resubscribe", &mut conduct.resubscribes, default.resubscribes, &BoolCodec);
    fields.optional("inflight_max", &mut conduct.inflight_max, default.inflight_max, &POSITIVE);
}
