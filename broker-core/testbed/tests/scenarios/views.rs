//! Tests of the introspection API: statistics, lists and packet traces.

use super::harness::Harness;
use broker_core::Broker as _;
use broker_core::view::{ClientOrder, ListQuery, TraceFilter};
use quorate_testbed::prelude::*;

fn all() -> ListQuery {
    ListQuery { search: String::new(), limit: 10 }
}

/// A node on which `logger` is offline with two queued messages, `screen` subscribes and `probe`
/// publishes.
fn populated() -> Harness {
    let mut harness = Harness::new();
    harness.connect_subscriber("logger", durable_for("logger", 600), "lab/#", QOS1);
    harness.drop_connection("logger");
    harness.connect_subscriber("screen", clean("screen"), "lab/#", QOS1);
    harness.connect("probe", clean("probe"));
    harness.stall_disk();
    harness.send("probe", publish("lab/a", "1", QOS1, 1));
    harness.advance(Duration::from_millis(3));
    harness.resume_disk();
    harness.advance(Duration::from_millis(20));
    harness.send("probe", retain("lab/b", "21.5", QOS1, 2));
    harness
}

#[test]
fn node_view_reports_counters_latencies_and_its_shard() {
    let harness = populated();
    let view = harness.bed.node(1).view().expect("a node has a view").node();
    assert_eq!((view.connections, view.clean_subscriptions), (2, 1));
    let counters = &view.counters;
    assert_eq!((counters.messages_received, counters.messages_sent, counters.connects), (2, 2, 3));
    let latency = |latency: &broker_core::view::LatencyHistogram| latency.counts.iter().sum::<u64>();
    assert_eq!((latency(&view.latency.acknowledged), latency(&view.latency.delivered)), (2, 2));
    assert_eq!(view.latency.acknowledged.sum_us, 3_000, "the first publish waited for the disk");
    let [shard] = &view.shards[..] else { panic!("a standalone node has one shard") };
    let held = shard.held.as_ref().expect("the node leads its shard");
    assert_eq!((shard.leader, held.sessions, held.away), (Some(NodeId(1)), 3, 1));
    assert_eq!((held.queued_messages, held.retained, held.messages), (2, 1, 3));
}

#[test]
fn alert_view_skips_expensive_counts() {
    let harness = populated();
    let view = harness.bed.node(1).view().expect("a node has a view");
    let concerns = view.concerns();
    let held = concerns.shards[0].held.as_ref().expect("the node leads its shard");
    assert_eq!(held.fullest.as_ref().map(|queue| &*queue.client), Some("logger"));
    assert_eq!((concerns.counters.connects, held.sessions, concerns.connections), (3, 0, 0));
    assert_eq!(view.shards()[0].leader, Some(NodeId(1)));
}

#[test]
fn delivery_latency_excludes_offline_and_retained_messages() {
    let mut harness = Harness::new();
    let delivered = |harness: &Harness| {
        let view = harness.bed.node(1).view().expect("a node has a view").node();
        view.latency.delivered.counts.iter().sum::<u64>()
    };
    harness.connect_subscriber("logger", durable_for("logger", 600), "lab/#", QOS1);
    harness.drop_connection("logger");
    harness.connect("late", clean("late"));
    harness.connect("probe", clean("probe"));
    harness.send("probe", retain("lab/a", "1", QOS1, 1));
    harness.advance(Duration::from_secs(3));
    harness.send("late", subscribe("lab/#", QOS1));
    harness.connect("logger", durable_for("logger", 600));
    assert_eq!(delivered(&harness), 0);
    harness.advance(Duration::from_secs(10));
    harness.send("probe", publish("lab/a", "2", QOS1, 2));
    assert_eq!(delivered(&harness), 1);
}

#[test]
fn clients_sessions_and_topics_are_found() {
    let harness = populated();
    let view = harness.bed.node(1).view().expect("a node has a view");
    let clients = view.clients(&all(), ClientOrder::MessagesReceived);
    let names: Vec<&str> = clients.first.iter().map(|client| &*client.client).collect();
    assert_eq!((clients.total, &names[..]), (2, &["probe", "screen"][..]));
    let wanted = ListQuery { search: "SCR".to_owned(), limit: 10 };
    assert_eq!(view.clients(&wanted, ClientOrder::Name).first[0].messages_sent, 2);
    let sessions = view.sessions(&all());
    assert_eq!((sessions.total, &*sessions.first[0].client, sessions.first[0].messages), (3, "logger", 2));
    let home = sessions.first[0].home.as_ref().expect("the node leads the home shard");
    assert_eq!((home.connected_to, home.subscriptions), (None, 1));
    let topics = view.topics(&all());
    assert_eq!(topics.retained.first[0].text.as_deref(), Some("21.5"));
    assert_eq!((topics.subscriptions.total, topics.subscriptions.first[0].subscribers), (1, 2));
}

#[test]
fn only_selected_packets_are_traced() {
    let mut harness = populated();
    let filter = topic_filter("lab/+");
    harness.node().trace(vec![TraceFilter::Topic(filter)]);
    harness.send("probe", publish("lab/c", "x", QOS1, 3));
    harness.send("probe", publish("other", "x", QOS1, 4));
    let traced_lines = |harness: &mut Harness| {
        let traced = harness.node().take_traced().packets.into_iter();
        traced
            .map(|packet| format!("{} {:?} {}", packet.client, packet.direction, packet.packet))
            .collect::<Vec<_>>()
    };
    assert_eq!(traced_lines(&mut harness), ["probe In PUBLISH", "screen Out PUBLISH"]);
    harness.node().trace(vec![TraceFilter::Client("probe".into())]);
    harness.send("probe", publish("other", "x", QOS1, 5));
    assert_eq!(traced_lines(&mut harness), ["probe In PUBLISH", "probe Out PUBACK"]);
    harness.node().trace(Vec::new());
    harness.send("probe", publish("lab/c", "x", QOS1, 6));
    assert!(traced_lines(&mut harness).is_empty());
}
