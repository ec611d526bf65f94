//! Tests of the detailed trace, and of the device records that the gateway keeps.

use super::harness::Harness;
use broker_core::Broker as _;
use broker_core::auth::{AclEntry, Action};
use broker_core::internal::activity::{DeviceRecord, Diagnostics, TABLE_BYTES_MAX};
use broker_core::view::TraceFilter;
use broker_core::view::TracedPacket;
use insta::assert_snapshot;
use quorate_testbed::prelude::*;

fn diagnostics(harness: &mut Harness) -> Diagnostics<'_> {
    Diagnostics::of(harness.node()).expect("a node has diagnostics")
}

fn record(harness: &mut Harness, client: &str) -> DeviceRecord {
    diagnostics(harness).activity().expect("enabled").devices.get(client).expect(client).clone()
}

#[test]
fn trace_explains_denials_and_closes() {
    let mut harness = Harness::with_limits(Limits { packet_bytes_max: 200, ..Limits::default() });
    let permissions = &mut harness.bed.permissions;
    *permissions = denying(Action::Publish, &["secret/#"]);
    permissions.otherwise = false;
    let rule = AclEntry { allow: true, action: Action::Subscribe, filter: topic_filter("lab/#") };
    permissions.rules.append([rule].into());
    harness.node().trace(vec![TraceFilter::Client("esp".into()), TraceFilter::Topic(topic_filter("other"))]);
    harness.connect("esp", with_will(will("secret/will", "x", 0), clean("esp")));
    harness.connect("esp", v3(clean("esp")));
    harness.send("esp", publish("secret/a", "1", QOS1, 1));
    harness.send("esp", subscribe("#", QOS1));
    harness.send("esp", unsubscribe("lab/#"));
    harness.connect("untraced", clean("untraced"));
    harness.send("untraced", Packet::Publish(message("other", "2")));
    harness.send("untraced", Packet::Publish(message("secret/b", "3")));
    harness.connect("twin", clean("esp"));
    harness.send("twin", publish("lab/a", &"x".repeat(300), QOS1, 1));
    harness.connect("esp", clean("esp"));
    harness.send("esp", disconnect());
    let line = |packet: TracedPacket| {
        let topic = packet.message.map_or(String::new(), |message| format!(" {}", message.topic));
        let detail = packet.detail.map_or(String::new(), |detail| format!(": {detail}"));
        format!(
            "{} {:?} {}{topic} {:?}{detail}\n",
            packet.client, packet.direction, packet.packet, packet.reason
        )
    };
    assert_snapshot!(harness.node().take_traced().packets.into_iter().map(line).collect::<String>());
}

#[test]
fn records_count_drops_and_keep_the_cause_of_a_timeout() {
    let mut harness = Harness::with_limits(Limits { queue_messages_max: 2, ..Limits::default() });
    diagnostics(&mut harness).record_activity(1, TABLE_BYTES_MAX);
    harness.connect_subscriber("logger", durable_for("logger", 600), "lab/#", QOS1);
    harness.drop_connection("logger");
    harness.connect_subscriber("viewer", clean("viewer"), "lab/#", QOS0);
    harness.connect("probe", Connect { keep_alive_s: 10, ..clean("probe") });
    (1..=5).for_each(|number| harness.send("probe", publish("lab/a", "1", QOS1, number)));
    harness.advance(Duration::from_secs(5));
    harness.send("probe", Packet::PingReq);
    harness.advance(Duration::from_secs(20));

    let (probe, logger) = (record(&mut harness, "probe"), record(&mut harness, "logger"));
    assert_eq!((probe.counts().published, logger.counts().dropped), (5, 3));
    assert_eq!(probe.last_publish.as_ref().map(|last| (probe.last_seen_ms - last.time_ms) / 1_000), Some(5));
    assert!(
        probe.last_disconnect.as_ref().is_some_and(|close| close.why.contains("keep alive")),
        "{probe:?}"
    );
    let usage = probe.history().connections[0].usage;
    assert!(usage.publishes == 5 && usage.active_ms / 1_000 == 5 && usage.idle_ms >= 15_000, "{usage:?}");
    assert!(logger.last_drop.is_some() && logger.history().connections[0].usage.may_receive, "{logger:?}");
}

#[test]
fn a_publish_beyond_a_limit_counts_as_denied() {
    let mut harness = Harness::with_limits(Limits { retained_messages_max: 1, ..Limits::default() });
    diagnostics(&mut harness).record_activity(1, TABLE_BYTES_MAX);
    harness.connect("probe", clean("probe"));
    harness.send("probe", retain("a", "1", QOS1, 1));
    harness.send("probe", retain("b", "1", QOS1, 2));
    assert_eq!(record(&mut harness, "probe").counts().denied, 1);
}
