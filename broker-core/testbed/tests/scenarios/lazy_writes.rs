//! WAL writes that are not urgent (lazy writes) must not delay clients. In these tests the disk completes
//! writes only up to the last urgent one.

use super::harness::Harness;
use broker_core::Durability;
use quorate_testbed::prelude::*;

/// The packet identifier of the message at this index of the session's queue in the shard.
fn id(position: u32) -> u16 {
    u16::try_from(32_768 + position % 32_767).expect("the packet identifier fits in a u16")
}

/// Reconnects a client to a backlog of `messages` and acknowledges each one immediately. Returns
/// how many it received before delivery stopped with no urgent write pending, and the number of
/// syncs.
fn catch_up(messages: u32, inflight_max: u16, durability: Durability) -> (u32, u32) {
    let mut harness = Harness::with(Limits { inflight_max, ..Limits::default() }, durability);
    harness.connect_subscriber("sub", durable_for("s", 600), "t", QOS1);
    harness.drop_connection("sub");
    harness.connect("pub", clean("p"));
    for _ in 0..messages {
        harness.send("pub", publish("t", "x", QOS1, 1));
    }
    harness.connect("sub", durable_for("s", 600));
    harness.stall_disk();
    let (mut received, mut syncs) = (0, 0);
    loop {
        let timeline = harness.timeline();
        let arrived = timeline.lines().filter(|line| line.starts_with("sub < PUBLISH")).count();
        let arrived = u32::try_from(arrived).expect("the count fits in a u32");
        if arrived > 0 {
            let acks = (received..received + arrived).map(|position| Packet::PubAck(ack(id(position))));
            harness.send_all("sub", &acks.collect::<Vec<Packet>>());
            received += arrived;
        } else if harness.sync_if_urgent() {
            syncs += 1;
        } else {
            return (received, syncs);
        }
    }
}

#[test]
fn backlog_drains_without_waiting_for_lazy_writes() {
    assert_eq!(catch_up(5_000, 256, Durability::Async), (5_000, 0));
    let (received, syncs) = catch_up(5_000, 256, Durability::Sync);
    assert_eq!(received, 5_000);
    assert!(syncs <= 5_000 / 256, "{syncs} syncs: fewer than one for each window");
    let (received, syncs) = catch_up(200, 1, Durability::Sync);
    assert_eq!(received, 200);
    assert!(syncs <= 200 / 8, "{syncs} syncs");
}

#[test]
fn progress_write_is_lazy_when_queue_is_drained() {
    let mut harness = Harness::new();
    harness.connect_subscriber("sub", durable_for("s", 600), "t", QOS1);
    harness.connect("pub", clean("p"));
    for _ in 0..250 {
        harness.send("pub", publish("t", "x", QOS1, 1));
    }
    harness.stall_disk();
    let acks: Vec<Packet> = (0..250).map(|position| Packet::PubAck(ack(id(position)))).collect();
    harness.send_all("sub", &acks);
    assert!(!harness.sync_if_urgent(), "the queue is drained");
}

#[test]
fn puback_does_not_wait_for_earlier_lazy_write() {
    let mut harness = Harness::new();
    harness.connect_subscriber("sub", durable_for("s", 600), "t", QOS1);
    harness.connect("pub", clean("p"));
    harness.send("pub", publish("t", "first", QOS1, 1));
    harness.stall_disk();
    harness.send("pub", publish("t", "second", QOS1, 2));
    harness.send("sub", Packet::PubAck(ack(id(0))));
    harness.advance(Duration::from_millis(100));
    // This message has no subscriber and needs no log entry. Its PUBACK must still follow the
    // second one, and it is queued behind the lazily written delivery progress.
    harness.send("pub", publish("no/subscriber", "third", QOS1, 3));
    harness.timeline();
    while harness.sync_if_urgent() {}
    let timeline = harness.timeline();
    assert!(timeline.contains("PUBACK id=2") && timeline.contains("PUBACK id=3"), "{timeline}");
}

/// Returns how many syncs a resumed client waits for a message that is queued behind `oversized`
/// messages above its Maximum Packet Size. If `were_sent`, its previous connection received them all.
fn syncs_behind(oversized: u32, were_sent: bool) -> u32 {
    let mut harness = Harness::new();
    harness.connect("pub", clean("p"));
    harness.connect_subscriber("sub", durable_for("s", 600), "t", QOS1);
    if !were_sent {
        harness.drop_connection("sub");
    }
    for _ in 0..oversized {
        let payload = "a payload that is longer than the 64 bytes which the subscriber accepts";
        harness.send("pub", publish("t", payload, QOS1, 1));
    }
    harness.send("pub", publish("t", "small", QOS1, 1));
    if were_sent {
        if oversized > 2 {
            // Acknowledge one message, so that the queue has a gap between the oversized messages.
            harness.send("sub", Packet::PubAck(ack(id(1))));
        }
        harness.drop_connection("sub");
    }
    harness.timeline();
    harness.stall_disk();
    harness.connect("sub", with_packet_size_max(64, durable_for("s", 600)));
    let mut syncs = 0;
    while !harness.timeline().contains("sub < PUBLISH t=small") {
        assert!(harness.sync_if_urgent(), "delivery stalled after {syncs} syncs");
        syncs += 1;
    }
    syncs
}

#[test]
fn consecutive_undeliverable_messages_are_dropped_in_one_commit() {
    for were_sent in [false, true] {
        assert_eq!(syncs_behind(6, were_sent), syncs_behind(1, were_sent), "{were_sent}");
    }
}
