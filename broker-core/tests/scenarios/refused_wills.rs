//! A will takes effect only if its CONNECT is accepted, however slow the disk is.

use super::bench::{Bench, clean, durable, subscribe};
use broker_core::codec::packet::{Connect, QoS, Will, WillProperties};
use broker_core::time::Duration;
use broker_core::topic::TopicName;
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
fn stalled() -> Bench {
    let mut bench = Bench::new();
    bench.connect("watcher", clean("watcher"));
    bench.send("watcher", subscribe("will", QoS::AtLeastOnce));
    bench.disk_is_fast = false;
    bench
}

/// Lets the disk catch up. Returns the timeline.
fn recover(bench: &mut Bench) -> String {
    bench.disk_is_fast = true;
    bench.sync();
    bench.pass(Duration::from_secs(1));
    bench.check();
    bench.timeline()
}

#[test]
fn a_connect_that_is_never_accepted_leaves_no_will() {
    let endings: [fn(&mut Bench); 3] =
        [|bench| bench.pass(TIMEOUT), |bench| bench.lose("it"), |bench| bench.review(&["it"])];
    for end in endings {
        for connect in [clean("it"), durable("it", 600)] {
            let mut bench = stalled();
            bench.connect("it", with_will(connect, "first"));
            end(&mut bench);
            let timeline = recover(&mut bench);
            assert!(!bench.is_open("it") && !timeline.contains("PUBLISH will"), "{timeline}");
            assert!(!timeline.contains("it < CONNACK"), "a crash could still publish the will: {timeline}");
        }
    }
}

#[test]
fn a_retry_does_not_publish_the_will_of_an_earlier_attempt() {
    for pause in [Duration::ZERO, TIMEOUT] {
        let mut bench = stalled();
        bench.connect("first", with_will(clean("it"), "first"));
        bench.pass(pause);
        bench.connect("second", with_will(clean("it"), "second"));
        bench.pass(pause);
        bench.connect("third", with_will(clean("it"), "third"));
        let timeline = recover(&mut bench);
        assert!(bench.is_open("third") && !timeline.contains("PUBLISH will"), "{timeline}");
        assert_eq!(timeline.contains("second < CONNACK 0x88"), pause == TIMEOUT, "{timeline}");
        bench.lose("third");
        assert!(bench.timeline().contains("watcher < PUBLISH will=third"));
    }
}

#[test]
fn a_client_that_cannot_take_connack_leaves_no_will() {
    let mut bench = stalled();
    let mut connect = with_will(clean("it"), "first");
    connect.properties.packet_bytes_max = 4.try_into().ok();
    bench.connect("it", connect);
    let timeline = recover(&mut bench);
    assert!(!bench.is_open("it") && !timeline.contains("PUBLISH will"), "{timeline}");
}
