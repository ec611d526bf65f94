//! Regression tests for vulnerabilities of other brokers. Those that involve configuration and
//! password files are tested in `real-runtime`.

use super::harness::Harness;
use bytes::Bytes;
use quorate_testbed::prelude::*;

/// CVE-2017-7651: unauthenticated clients exhausted memory with CONNECT packets of 256 MB.
#[test]
fn a_huge_connect_is_refused_by_its_header() {
    let mut harness = Harness::new();
    harness.open("huge", Version::V5);
    harness.send_bytes("huge", Bytes::from_static(b"\x10\xFF\xFF\xFF\x7F\0\x04MQTT"));
    assert!(!harness.is_open("huge"));
}

/// CVE-2018-12543: a topic that starts with `$` but is not under `$SYS` crashed the broker.
#[test]
fn dollar_topic_outside_sys_is_ordinary() {
    let mut harness = Harness::new();
    harness.connect_subscriber("it", clean("it"), "$x/#", QOS1);
    for topic in ["$", "$x", "$x/y", "$SYSTEM"] {
        harness.send("it", publish(topic, "x", QOS1, 1));
    }
    let timeline = harness.timeline();
    assert!(harness.is_open("it") && timeline.contains("it < PUBLISH $x/y=x"), "{timeline}");
}

/// CVE-2021-28166: a client that sent CONNACK crashed the broker.
#[test]
fn a_packet_that_only_servers_send_closes_the_client() {
    let mut harness = Harness::new();
    harness.connect("it", clean("it"));
    harness.connect("other", clean("other"));
    harness.send_bytes("it", Bytes::from_static(b"\x20\x03\0\0\0"));
    assert!(!harness.is_open("it") && harness.is_open("other"));
}

/// CVE-2023-0809: a first packet other than CONNECT made the broker allocate its declared length.
#[test]
fn a_first_packet_that_is_not_connect_is_refused_by_its_header() {
    let mut harness = Harness::new();
    harness.open("it", Version::V5);
    harness.send_bytes("it", Bytes::from_static(b"\x30\xFF\xFF\x3F"));
    assert!(!harness.is_open("it"));
}

/// CVE-2023-3592: a will with invalid properties leaked memory.
#[test]
fn a_will_with_a_property_of_connect_is_refused() {
    let mut harness = Harness::new();
    harness.open("it", Version::V5);
    // Session Expiry Interval (0x11) among the properties of the will.
    let connect = b"\x10\x1A\0\x04MQTT\x05\x06\0\0\0\0\x01c\x05\x11\0\0\0\x01\0\x01t\0\x01x";
    harness.send_bytes("it", Bytes::from_static(connect));
    assert!(!harness.is_open("it"), "{}", harness.timeline());
}

/// CVE-2023-28366: each retransmission of a QoS 2 message without PUBREL was stored again.
#[test]
fn retransmitted_qos_2_message_is_stored_once() {
    let mut harness = Harness::new();
    harness.connect_subscriber("away", durable_for("away", 600), "t", QOS2);
    harness.drop_connection("away");
    harness.connect("it", clean("it"));
    for _ in 0..50 {
        harness.send("it", publish("t", "x", QOS2, 1));
    }
    harness.send("it", Packet::PubRel(ack(1)));
    harness.timeline();
    harness.connect("away", durable_for("away", 600));
    harness.advance(Duration::from_millis(200));
    let timeline = harness.timeline();
    assert_eq!(timeline.matches("away < PUBLISH t=x").count(), 1, "{timeline}");
}
