//! Tests of the introspection API: statistics, lists and packet traces.

use super::bench::{Bench, clean, durable, publish, retain, subscribe};
use broker_core::api::Broker as _;
use broker_core::codec::packet::QoS;
use broker_core::ids::NodeId;
use broker_core::time::Duration;
use broker_core::topic::TopicFilter;
use broker_core::view::{ClientOrder, ListQuery, TraceFilter};

const QOS1: QoS = QoS::AtLeastOnce;

fn all() -> ListQuery {
    ListQuery { search: String::new(), limit: 10 }
}

/// A node on which `logger` is offline with two queued messages, `screen` subscribes and `probe`
/// publishes.
fn lab() -> Bench {
    let mut bench = Bench::new();
    bench.connect("logger", durable("logger", 600));
    bench.send("logger", subscribe("lab/#", QOS1));
    bench.lose("logger");
    bench.connect("screen", clean("screen"));
    bench.send("screen", subscribe("lab/#", QOS1));
    bench.connect("probe", clean("probe"));
    bench.disk_is_fast = false;
    bench.send("probe", publish("lab/a", "1", QOS1, 1));
    bench.pass(Duration::from_millis(3));
    bench.sync();
    bench.disk_is_fast = true;
    bench.pass(Duration::from_millis(20));
    bench.send("probe", retain("lab/b", "21.5", QOS1, 2));
    bench
}

#[test]
fn a_node_shows_numbers_latencies_and_its_shard() {
    let bench = lab();
    let view = bench.node.view().expect("a node shows something").node();
    assert_eq!((view.connections, view.clean_subscriptions), (2, 1));
    let counters = &view.counters;
    assert_eq!((counters.messages_received, counters.messages_sent, counters.connects), (2, 2, 3));
    let latency = |latency: &broker_core::view::Latency| latency.counts.iter().sum::<u64>();
    assert_eq!((latency(&view.latency.acknowledged), latency(&view.latency.delivered)), (2, 2));
    assert_eq!(view.latency.acknowledged.sum_us, 3_000, "the first waited for the disk");
    let [shard] = &view.shards[..] else { panic!("a node that stands alone has one shard") };
    let held = shard.held.as_ref().expect("it leads it");
    assert_eq!((shard.leader, held.sessions, held.away), (Some(NodeId(1)), 3, 1));
    assert_eq!((held.queued_messages, held.retained, held.messages), (2, 1, 3));
}

#[test]
fn alert_view_skips_expensive_counts() {
    let bench = lab();
    let view = bench.node.view().expect("a node shows something");
    let concerns = view.concerns();
    let held = concerns.shards[0].held.as_ref().expect("it leads it");
    assert_eq!(held.fullest.as_ref().map(|queue| &*queue.client), Some("logger"));
    assert_eq!((concerns.counters.connects, held.sessions, concerns.connections), (3, 0, 0));
    assert_eq!(view.shards()[0].leader, Some(NodeId(1)));
}

#[test]
fn delivery_latency_excludes_offline_and_retained_messages() {
    let mut bench = Bench::new();
    let delivered = |bench: &Bench| {
        let view = bench.node.view().expect("a node shows something").node();
        view.latency.delivered.counts.iter().sum::<u64>()
    };
    bench.connect("logger", durable("logger", 600));
    bench.send("logger", subscribe("lab/#", QOS1));
    bench.lose("logger");
    bench.connect("late", clean("late"));
    bench.connect("probe", clean("probe"));
    bench.send("probe", retain("lab/a", "1", QOS1, 1));
    bench.pass(Duration::from_secs(3));
    bench.send("late", subscribe("lab/#", QOS1));
    bench.connect("logger", durable("logger", 600));
    assert_eq!(delivered(&bench), 0);
    bench.pass(Duration::from_secs(10));
    bench.send("probe", publish("lab/a", "2", QOS1, 2));
    assert_eq!(delivered(&bench), 1);
}

#[test]
fn clients_sessions_and_topics_are_found() {
    let bench = lab();
    let view = bench.node.view().expect("a node shows something");
    let clients = view.clients(&all(), ClientOrder::MessagesReceived);
    let names: Vec<&str> = clients.first.iter().map(|client| &*client.client).collect();
    assert_eq!((clients.total, &names[..]), (2, &["probe", "screen"][..]));
    let wanted = ListQuery { search: "SCR".to_owned(), limit: 10 };
    assert_eq!(view.clients(&wanted, ClientOrder::Name).first[0].messages_sent, 2);
    let sessions = view.sessions(&all());
    assert_eq!((sessions.total, &*sessions.first[0].client, sessions.first[0].messages), (3, "logger", 2));
    let home = sessions.first[0].home.as_ref().expect("its shard is here");
    assert_eq!((home.connected_to, home.subscriptions), (None, 1));
    let topics = view.topics(&all());
    assert_eq!(topics.retained.first[0].text.as_deref(), Some("21.5"));
    assert_eq!((topics.subscriptions.total, topics.subscriptions.first[0].subscribers), (1, 2));
}

#[test]
fn only_selected_packets_are_traced() {
    let mut bench = lab();
    let filter = TopicFilter::parse(&"lab/+".into()).expect("valid");
    bench.node.trace(vec![TraceFilter::Topic(filter)]);
    bench.send("probe", publish("lab/c", "x", QOS1, 3));
    bench.send("probe", publish("other", "x", QOS1, 4));
    let seen = |bench: &mut Bench| {
        let traced = bench.node.take_traced().packets.into_iter();
        traced
            .map(|packet| format!("{} {:?} {}", packet.client, packet.direction, packet.packet))
            .collect::<Vec<_>>()
    };
    assert_eq!(seen(&mut bench), ["probe In PUBLISH", "screen Out PUBLISH"]);
    bench.node.trace(vec![TraceFilter::Client("probe".into())]);
    bench.send("probe", publish("other", "x", QOS1, 5));
    assert_eq!(seen(&mut bench), ["probe In PUBLISH", "probe Out PUBACK"]);
    bench.node.trace(Vec::new());
    bench.send("probe", publish("lab/c", "x", QOS1, 6));
    assert!(seen(&mut bench).is_empty());
}
