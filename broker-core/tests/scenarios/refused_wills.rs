//! A will takes effect only if its CONNECT is accepted, however slow the disk is.

use super::harness::{Harness, clean, durable, subscribe};
use broker_core::TopicName;
use broker_core::codec::packet::{Connect, QoS, Will, WillProperties};
use broker_core::time::Duration;
use bytes::Bytes;

/// Longer than the connect timeout.
const TIMEOUT: Duration = Duration::from_secs(11);

fn with_will(connect: Connect, payload: &'static str) -> Connect {
    let topic = TopicName::parse("will".into()).expect("valid");
    let (payload, properties) = (Bytes::from_static(payload.as_bytes()), WillProperties::default());
    Connect {
        will: Some(Will { qos: QoS::AtLeastOnce, retain: false, topic, payload, properties }),
        ..connect
    }
}

/// A node whose disk has stalled, with a subscriber to the wills.
fn stalled() -> Harness {
    let mut harness = Harness::new();
    harness.connect("watcher", clean("watcher"));
    harness.send("watcher", subscribe("will", QoS::AtLeastOnce));
    harness.disk_is_fast = false;
    harness
}

/// Lets the disk catch up. Returns the timeline.
fn recover(harness: &mut Harness) -> String {
    harness.disk_is_fast = true;
    harness.sync();
    harness.pass(Duration::from_secs(1));
    harness.check();
    harness.timeline()
}

#[test]
fn a_connect_that_is_never_accepted_leaves_no_will() {
    let endings: [fn(&mut Harness); 3] = [
        |harness| harness.pass(TIMEOUT),
        |harness| harness.lose("it"),
        |harness| harness.update_permissions(&["it"]),
    ];
    for end in endings {
        for connect in [clean("it"), durable("it", 600)] {
            let mut harness = stalled();
            harness.connect("it", with_will(connect, "first"));
            end(&mut harness);
            let timeline = recover(&mut harness);
            assert!(!harness.is_open("it") && !timeline.contains("PUBLISH will"), "{timeline}");
            assert!(!timeline.contains("it < CONNACK"), "a crash could still publish the will: {timeline}");
        }
    }
}

#[test]
fn a_retry_does_not_publish_the_will_of_an_earlier_attempt() {
    for pause in [Duration::ZERO, TIMEOUT] {
        let mut harness = stalled();
        harness.connect("first", with_will(clean("it"), "first"));
        harness.pass(pause);
        harness.connect("second", with_will(clean("it"), "second"));
        harness.pass(pause);
        harness.connect("third", with_will(clean("it"), "third"));
        let timeline = recover(&mut harness);
        assert!(harness.is_open("third") && !timeline.contains("PUBLISH will"), "{timeline}");
        assert_eq!(timeline.contains("second < CONNACK 0x88"), pause == TIMEOUT, "{timeline}");
        harness.lose("third");
        assert!(harness.timeline().contains("watcher < PUBLISH will=third"));
    }
}

#[test]
fn oversized_connack_discards_the_will() {
    let mut harness = stalled();
    let mut connect = with_will(clean("it"), "first");
    connect.properties.packet_bytes_max = 4.try_into().ok();
    harness.connect("it", connect);
    let timeline = recover(&mut harness);
    assert!(!harness.is_open("it") && !timeline.contains("PUBLISH will"), "{timeline}");
}
