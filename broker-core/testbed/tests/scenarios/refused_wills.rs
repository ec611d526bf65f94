//! A will message takes effect only if its CONNECT is accepted, however slow the disk is.

use super::harness::Harness;
use quorate_testbed::prelude::*;

/// Longer than the connect timeout.
const TIMEOUT: Duration = Duration::from_secs(11);

/// A node whose disk has stalled, with a subscriber to the wills.
fn stalled() -> Harness {
    let mut harness = Harness::new();
    harness.connect_subscriber("watcher", clean("watcher"), "will", QOS1);
    harness.stall_disk();
    harness
}

/// Lets the disk catch up. Returns the timeline.
fn recover(harness: &mut Harness) -> String {
    harness.resume_disk();
    harness.advance(Duration::from_secs(1));
    harness.check();
    harness.timeline()
}

#[test]
fn a_connect_that_is_never_accepted_leaves_no_will() {
    let endings: [fn(&mut Harness); 3] = [
        |harness| harness.advance(TIMEOUT),
        |harness| harness.drop_connection("it"),
        |harness| harness.update_permissions(&["it"]),
    ];
    for end in endings {
        for connect in [clean("it"), durable_for("it", 600)] {
            let mut harness = stalled();
            harness.connect("it", with_will(will("will", "first", 0), connect));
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
        harness.connect("first", with_will(will("will", "first", 0), clean("it")));
        harness.advance(pause);
        harness.connect("second", with_will(will("will", "second", 0), clean("it")));
        harness.advance(pause);
        harness.connect("third", with_will(will("will", "third", 0), clean("it")));
        let timeline = recover(&mut harness);
        assert!(harness.is_open("third") && !timeline.contains("PUBLISH will"), "{timeline}");
        assert_eq!(timeline.contains("second < CONNACK 0x88"), pause == TIMEOUT, "{timeline}");
        harness.drop_connection("third");
        assert!(harness.timeline().contains("watcher < PUBLISH will=third"));
    }
}

#[test]
fn oversized_connack_discards_the_will() {
    let mut harness = stalled();
    harness.connect("it", with_packet_size_max(4, with_will(will("will", "first", 0), clean("it"))));
    let timeline = recover(&mut harness);
    assert!(!harness.is_open("it") && !timeline.contains("PUBLISH will"), "{timeline}");
}
