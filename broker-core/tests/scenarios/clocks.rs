//! Timeouts and expiry depend on elapsed time, despite wall-clock steps, downtime and suspension.

use super::bench::{Bench, clean, durable, publish, subscribe};
use broker_core::codec::packet::{Connect, Packet, QoS};
use broker_core::limits::Limits;
use broker_core::time::Duration;

const QOS1: QoS = QoS::AtLeastOnce;
const MONTH_S: i64 = 30 * 86_400;

/// Reconnects with a session expiry of `expires` seconds, and returns whether the session was
/// present.
fn session_is_present(bench: &mut Bench, expires: u32) -> bool {
    bench.timeline();
    bench.connect("again", durable("s", expires));
    let found = bench.timeline().contains("present=true");
    bench.lose("again");
    found
}

#[test]
fn session_expiry_ignores_clock_steps() {
    for steps in [&[MONTH_S][..], &[-MONTH_S], &[MONTH_S, -5, 7, -MONTH_S]] {
        let mut bench = Bench::new();
        bench.set_clock(2 * MONTH_S);
        bench.power_loss(Duration::ZERO);
        assert!(!session_is_present(&mut bench, 60));
        for by_s in steps {
            bench.set_clock(*by_s);
            bench.pass(Duration::from_secs(5));
        }
        bench.power_loss(Duration::from_secs(30));
        assert!(session_is_present(&mut bench, 60), "{steps:?}");
        bench.pass(Duration::from_secs(5));
        bench.power_loss(Duration::from_secs(70));
        assert!(!session_is_present(&mut bench, 60), "{steps:?}");
    }
}

#[test]
fn snapshot_preserves_clock_offset() {
    let mut bench = Bench::new();
    bench.connect("s", durable("s", 60));
    bench.send("s", subscribe("t", QOS1));
    bench.set_clock(MONTH_S);
    // Write enough to trigger several snapshots.
    for id in 1..=200 {
        bench.send("s", publish("t", "more than the log may have without a snapshot", QOS1, id));
    }
    bench.power_loss(Duration::from_secs(2));
    assert!(session_is_present(&mut bench, 60));
}

#[test]
fn downtime_counts_as_zero_if_clock_went_backwards() {
    let mut bench = Bench::new();
    assert!(!session_is_present(&mut bench, 60));
    // Simulate a host without a clock battery: after the power loss its clock is in the past, and
    // is corrected later.
    bench.set_clock(-200);
    bench.power_loss(Duration::from_secs(100));
    assert!(session_is_present(&mut bench, 60));
    bench.set_clock(200);
    bench.pass(Duration::from_secs(5));
    bench.power_loss(Duration::from_secs(30));
    assert!(session_is_present(&mut bench, 60));
}

#[test]
fn suspension_does_not_count_towards_client_timeouts() {
    let mut bench = Bench::with_limits(Limits { connect_timeout_ms: 5_000, ..Limits::default() });
    bench.connect("c", Connect { keep_alive_s: 10, ..clean("c") });
    bench.open("slow", clean("slow").version);
    bench.pass(Duration::from_secs(3));
    bench.suspend(Duration::from_secs(3_600));
    assert!(bench.is_open("c") && bench.is_open("slow"));
    // The node's timer fires every four seconds, so that much of the suspension is
    // indistinguishable from idle time and counts towards the timeouts.
    bench.pass(Duration::from_millis(500));
    assert!(bench.is_open("slow"));
    bench.pass(Duration::from_secs(10));
    assert!(bench.is_open("c") && !bench.is_open("slow"), "it was silent for long enough");
    bench.send("c", Packet::PingReq);
    bench.pass(Duration::from_secs(16));
    assert!(!bench.is_open("c"));
}
