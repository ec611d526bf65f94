//! How a node handles torn writes, bit rot, a full disk and I/O errors. The node must detect and
//! report each of them.

use crate::support::random_scenario::random_scenario;
use crate::support::simulation::{count, ends_quiescent, simulate};
use broker_core::event::Event;
use broker_core::ids::NodeId;
use sim::RunOutcome;
use sim::history::{DownReason, EventKind, Packet};
use sim::scenario::FaultKind;

const NODE: NodeId = NodeId(1);

/// Runs the clients of a random scenario under one disk fault.
fn run_with_fault(seed: u64, from_ms: u64, until_ms: u64, kind: FaultKind) -> RunOutcome {
    run_with_faults(seed, vec![(from_ms, until_ms, kind)])
}

/// Runs the clients of a random scenario under disk faults. Each fault has a start, an end and a
/// kind.
fn run_with_faults(seed: u64, faults: Vec<(u64, u64, FaultKind)>) -> RunOutcome {
    let mut scenario = random_scenario(seed);
    scenario.faults.clear();
    for (from_ms, until_ms, kind) in faults {
        scenario.fault(from_ms, until_ms, kind);
    }
    simulate(&scenario)
}

#[test]
fn a_node_recovers_from_torn_tails_after_power_losses() {
    let mut torn = 0;
    for seed in 0..40 {
        // A record can be torn only while it is being written. A slow disk keeps many records in that state.
        let slow = (1_500, 2_000, FaultKind::SlowSync { node: NODE, extra_ms: 50 });
        let outcome = run_with_faults(seed, vec![slow, (2_000, 2_300, FaultKind::PowerLoss { node: NODE })]);
        torn += count(&outcome, |kind| matches!(kind, EventKind::LogRead { torn_tail: true, .. }));
        assert!(ends_quiescent(&outcome), "seed {seed}");
    }
    assert!(torn > 0, "forty power losses under load must tear at least one record");
}

#[test]
fn bit_rot_is_detected_or_harmless() {
    let (mut refused, mut recovered) = (0, 0);
    for seed in 0..40 {
        let outcome = run_with_fault(seed, 3_000, 3_200, FaultKind::BitRot { node: NODE, bits: 3 });
        // A node detects a damaged WAL at startup, and a damaged file of queued messages when it reads the
        // file.
        let is_detection = |kind: &EventKind| {
            matches!(
                kind,
                EventKind::NodeRefused { .. } | EventKind::Broker { event: Event::SegmentDamaged { .. }, .. }
            )
        };
        match count(&outcome, is_detection) {
            0 => {
                recovered += 1;
                assert!(ends_quiescent(&outcome), "seed {seed}");
            }
            _ => refused += 1,
        }
    }
    assert!(refused > 0 && recovered > 0, "refused {refused}, recovered {recovered}");
}

#[test]
fn a_failed_sync_or_write_restarts_the_node_once() {
    for seed in 0..20 {
        for kind in [FaultKind::FailSync { node: NODE }, FaultKind::FailWrite { node: NODE }] {
            let name = kind.name();
            let outcome = run_with_fault(seed, 1_000, 4_000, kind);
            let failed =
                |kind: &EventKind| matches!(kind, EventKind::NodeDown { why: DownReason::DiskFailed(_), .. });
            assert_eq!(count(&outcome, failed), 1, "seed {seed}: {name}");
            assert!(ends_quiescent(&outcome), "seed {seed}: {name}");
        }
    }
}

#[test]
fn a_full_disk_is_reported_once_and_does_not_stop_the_node() {
    let (mut refused, mut acknowledged_later) = (0, 0);
    for seed in 0..40 {
        let outcome = run_with_fault(seed, 1_000, 4_000, FaultKind::DiskFull { node: NODE });
        let event = |wanted: Event| {
            count(&outcome, |kind| matches!(kind, EventKind::Broker { event, .. } if *event == wanted))
        };
        assert_eq!(count(&outcome, |kind| matches!(kind, EventKind::NodeDown { .. })), 0, "seed {seed}");
        let episodes = event(Event::DiskFull);
        assert_eq!(event(Event::DiskSpaceRecovered), episodes, "seed {seed}");
        assert!(episodes <= 1, "seed {seed}: {episodes}");
        assert!(ends_quiescent(&outcome), "seed {seed}");
        refused += episodes;
        let is_again =
            |kind: &EventKind| matches!(kind, EventKind::Broker { event: Event::DiskSpaceRecovered, .. });
        let again = outcome.history.records.iter().position(|record| is_again(&record.kind));
        let rest = again.map_or(&[][..], |again| &outcome.history.records[again..]);
        let accepted = |kind: &EventKind| matches!(kind, EventKind::Received { packet: Packet::PubAck(ack), .. } if ack.reason < 0x80);
        acknowledged_later += usize::from(rest.iter().any(|record| accepted(&record.kind)));
    }
    assert!(refused > 20, "{refused} of 40 runs ran out of space");
    assert!(acknowledged_later > refused * 3 / 4, "{acknowledged_later} of {refused} runs resumed");
}

#[test]
fn a_node_survives_a_crash_in_each_early_disk_call_of_recovery() {
    for ops in 1..=12 {
        let kind = FaultKind::CrashInRecovery { node: NODE, ops, times: 2 };
        let outcome = run_with_fault(u64::from(ops), 2_000, 4_000, kind);
        let downs =
            count(&outcome, |kind| matches!(kind, EventKind::NodeDown { why: DownReason::PowerLost, .. }));
        assert!((1..=3).contains(&downs), "{ops}: {downs}");
        assert!(ends_quiescent(&outcome), "{ops}");
    }
}
