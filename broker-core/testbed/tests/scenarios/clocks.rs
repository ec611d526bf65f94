//! Timeouts and expiry depend on elapsed time, despite wall-clock steps, downtime and suspension.

use super::harness::Harness;
use quorate_testbed::prelude::*;

const MONTH_S: i64 = 30 * 86_400;

/// Reconnects with a session expiry of `expires` seconds, and returns whether the session was
/// present.
fn session_is_present(harness: &mut Harness, expires: u32) -> bool {
    harness.timeline();
    harness.connect("again", durable_for("s", expires));
    let found = harness.timeline().contains("present=true");
    harness.drop_connection("again");
    found
}

#[test]
fn session_expiry_ignores_clock_steps() {
    for steps in [&[MONTH_S][..], &[-MONTH_S], &[MONTH_S, -5, 7, -MONTH_S]] {
        let mut harness = Harness::new();
        harness.step_clock(2 * MONTH_S);
        harness.power_loss(Duration::ZERO);
        assert!(!session_is_present(&mut harness, 60));
        for by_s in steps {
            harness.step_clock(*by_s);
            harness.advance(Duration::from_secs(5));
        }
        harness.power_loss(Duration::from_secs(30));
        assert!(session_is_present(&mut harness, 60), "{steps:?}");
        harness.advance(Duration::from_secs(5));
        harness.power_loss(Duration::from_secs(70));
        assert!(!session_is_present(&mut harness, 60), "{steps:?}");
    }
}

#[test]
fn snapshot_preserves_clock_offset() {
    let mut harness = Harness::new();
    harness.connect_subscriber("s", durable_for("s", 60), "t", QOS1);
    harness.step_clock(MONTH_S);
    // Write enough to trigger several snapshots.
    for id in 1..=200 {
        harness.send("s", publish("t", "more than the log may have without a snapshot", QOS1, id));
    }
    harness.power_loss(Duration::from_secs(2));
    assert!(session_is_present(&mut harness, 60));
}

#[test]
fn downtime_counts_as_zero_if_clock_went_backwards() {
    let mut harness = Harness::new();
    assert!(!session_is_present(&mut harness, 60));
    // Simulate a host without a clock battery: after the power loss its clock is in the past, and
    // is corrected later.
    harness.step_clock(-200);
    harness.power_loss(Duration::from_secs(100));
    assert!(session_is_present(&mut harness, 60));
    harness.step_clock(200);
    harness.advance(Duration::from_secs(5));
    harness.power_loss(Duration::from_secs(30));
    assert!(session_is_present(&mut harness, 60));
}

#[test]
fn suspension_does_not_count_towards_client_timeouts() {
    let mut harness = Harness::with_limits(Limits { connect_timeout_ms: 5_000, ..Limits::default() });
    harness.connect("c", Connect { keep_alive_s: 10, ..clean("c") });
    harness.open("slow", clean("slow").version);
    harness.advance(Duration::from_secs(3));
    harness.suspend(Duration::from_secs(3_600));
    assert!(harness.is_open("c") && harness.is_open("slow"));
    // The node's timer fires every four seconds, so that much of the suspension is
    // indistinguishable from idle time and counts towards the timeouts.
    harness.advance(Duration::from_millis(500));
    assert!(harness.is_open("slow"));
    harness.advance(Duration::from_secs(10));
    assert!(harness.is_open("c") && !harness.is_open("slow"), "the timeout has passed");
    harness.send("c", Packet::PingReq);
    harness.advance(Duration::from_secs(16));
    assert!(!harness.is_open("c"));
}
