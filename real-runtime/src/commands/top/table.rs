//! Tables of nodes, clients and sessions, for the screen and for plain text.

use super::history::SampleHistory;
use super::value::Value;
use quorate_common::admin_types::cluster::{Cluster, Node, Session, WithNodeId};
use quorate_common::admin_types::node::{Client, NodeReport};

/// The title and layout of a column.
#[derive(Debug)]
pub(super) struct TableColumn {
    pub(super) title: &'static str,
    /// The width in characters; a minimum if `grows` is set.
    pub(super) width: u16,
    /// Whether the column gets a share of the spare width.
    pub(super) grows: bool,
    pub(super) is_text: bool,
    /// The API field for this column, by which the polled node sorts the list before truncating it
    /// to the row limit.
    pub(super) field: Option<&'static str>,
}

const fn text(title: &'static str, width: u16) -> TableColumn {
    TableColumn { title, width, grows: false, is_text: true, field: None }
}

/// A column for client-supplied text, which widens to take a share of the spare terminal width.
const fn name(title: &'static str, width: u16) -> TableColumn {
    TableColumn { title, width, grows: true, is_text: true, field: None }
}

const fn number(title: &'static str, width: u16) -> TableColumn {
    TableColumn { title, width, grows: false, is_text: false, field: None }
}

const fn sortable(title: &'static str, width: u16, field: &'static str) -> TableColumn {
    TableColumn { title, width, grows: false, is_text: false, field: Some(field) }
}

/// The columns of [`node`].
pub(super) const NODES: [TableColumn; 9] = [
    number("node", 4),
    text("state", 12),
    number("clients", 7),
    number("in/s", 7),
    number("out/s", 7),
    number("cpu", 5),
    number("memory", 7),
    number("disk free", 9),
    number("leads", 5),
];

/// The columns of [`client`].
pub(super) const CLIENTS: [TableColumn; 8] = [
    name("client", 14),
    name("user", 7),
    name("address", 15),
    number("node", 4),
    sortable("in/s", 6, "messages_received"),
    sortable("out/s", 6, "messages_sent"),
    sortable("unsent", 7, "bytes_waiting"),
    sortable("online", 6, "connected_s"),
];

/// The columns of [`session`].
pub(super) const SESSIONS: [TableColumn; 8] = [
    name("session", 16),
    name("user", 8),
    number("at node", 7),
    number("queued", 8),
    number("bytes", 7),
    number("filters", 7),
    number("expires", 7),
    number("shard", 5),
];

/// The table row of a node.
pub(super) fn node(history: &SampleHistory<Cluster>, node: &Node) -> Vec<Value> {
    let rate = |count: fn(&NodeReport) -> u64| {
        history.rate(node.node, count).map_or(Value::Missing, Value::PerSecond)
    };
    let report = node.report.as_deref();
    let reported = |value: fn(&NodeReport) -> Value| report.map_or(Value::Missing, value);
    // 1,000 ms of CPU time per second is 100% of one core.
    let cpu = history.rate(node.node, |report| report.cpu_ms);
    vec![
        Value::Count(u64::from(node.node)),
        Value::text(&node_state(node)),
        reported(|report| Value::Count(report.connections)),
        rate(|report| report.counters.messages_received),
        rate(|report| report.counters.messages_sent),
        cpu.map_or(Value::Missing, |busy| Value::Percent(busy / 10.0)),
        reported(|report| report.memory_bytes.map_or(Value::Missing, Value::Bytes)),
        reported(|report| report.disk_free_bytes.map_or(Value::Missing, Value::Bytes)),
        reported(|report| Value::Count(report.shards_led)),
    ]
}

/// The state of a node in one word, followed by its downtime if it is down.
fn node_state(node: &Node) -> String {
    match (&*node.state, &*node.member_state) {
        _ if node.is_broken => "broken".to_owned(),
        ("up", "serves" | "") => "up".to_owned(),
        ("up", member_state) => member_state.to_owned(),
        (state, _) => match node.down_s {
            Some(seconds) => format!("{state} {}", Value::Seconds(seconds)),
            None => state.to_owned(),
        },
    }
}

/// The table row of a client. `rates` holds its incoming and outgoing messages per second.
pub(super) fn client(client: &WithNodeId<Client>, rates: Option<(f64, f64)>) -> Vec<Value> {
    let rate = |rate: Option<f64>| rate.map_or(Value::Missing, Value::PerSecond);
    vec![
        Value::text(&client.client),
        Value::text(client.user.as_deref().unwrap_or_default()),
        Value::text(host(&client.address)),
        Value::Count(u64::from(client.node)),
        rate(rates.map(|(received, _)| received)),
        rate(rates.map(|(_, sent)| sent)),
        Value::Bytes(client.bytes_waiting),
        Value::Seconds(client.connected_s),
    ]
}

/// The address without the port, which changes with each connection.
fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// The table row of a session.
pub(super) fn session(session: &Session) -> Vec<Value> {
    vec![
        Value::text(&session.client),
        Value::text(session.home.user.as_deref().unwrap_or_default()),
        session.home.connected_to.map(u64::from).into(),
        Value::Count(session.messages),
        Value::Bytes(session.bytes),
        session.home.subscriptions.into(),
        session.home.expires_in_s.map_or(Value::Missing, Value::Seconds),
        session.home.shard.map(u64::from).into(),
    ]
}
