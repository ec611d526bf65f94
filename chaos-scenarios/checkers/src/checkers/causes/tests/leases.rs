//! Tests the outages that justify a close for an expired lease.

use super::{CLOSE_JUSTIFIED, cluster, holds};
use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::membership::META;
use sim::history::{DownReason, EventKind, Packet};
use sim::scenario::FaultKind;

#[test]
fn a_lease_expires_only_in_a_long_outage_of_its_own_node() {
    let cases = [(1, 8_000, 0, true), (1, 1_000, 0, false), (1, 8_000, 6_000, false), (2, 8_000, 0, false)];
    for (isolated, lasts_ms, after_ms, is_justified) in cases {
        let mut run = cluster();
        let client = run.durable("client");
        run.fault(FaultKind::Isolate { node: NodeId(isolated) }, lasts_ms);
        run.wait_ms(after_ms);
        run.gets_disconnect(client, 0x89);
        assert_eq!(holds(&run, CLOSE_JUSTIFIED), is_justified, "{isolated} {lasts_ms} {after_ms}");
    }
}

#[test]
fn an_expired_lease_closes_idle_connections_too() {
    for is_answered in [false, true] {
        let mut run = cluster();
        let client = run.durable("client");
        // Enough sessions to have one in each shard.
        let idle: Vec<_> = (0..40).map(|number| run.durable(&format!("idle{number}"))).collect();
        run.fault(FaultKind::Isolate { node: NodeId(1) }, 8_000);
        run.gets_disconnect(client, 0x89);
        for other in idle {
            run.sends(other, Packet::PingReq);
            if is_answered {
                run.got(other, Packet::PingResp);
            }
        }
        assert_eq!(holds(&run, CLOSE_JUSTIFIED), !is_answered);
    }
}

#[test]
fn a_small_disk_is_an_outage_only_once_it_is_full() {
    for is_full in [false, true] {
        let mut run = cluster();
        let client = run.durable("client");
        run.fault(FaultKind::SmallDisk { node: NodeId(1), bytes: 1 << 20 }, 1_000);
        if is_full {
            run.emits(Event::DiskFull);
        }
        run.wait_ms(10_000);
        run.gets_disconnect(client, 0x89);
        assert_eq!(holds(&run, CLOSE_JUSTIFIED), is_full);
    }
}

#[test]
fn an_outage_counts_from_a_leader_change_only_until_the_next_renewal() {
    let cases = [
        (ShardId(0), 1_500, 5_000, true),
        (ShardId(0), 1_500, 3_000, false),
        (ShardId(0), 3_000, 5_000, false),
        (META, 1_500, 5_000, false),
    ];
    for (shard, gap_ms, lasts_ms, is_justified) in cases {
        let mut run = cluster();
        let client = run.durable("client");
        run.push(EventKind::Broker { node: NodeId(2), event: Event::Leading { shard, term: 2 } });
        run.wait_ms(gap_ms);
        run.fault(FaultKind::Isolate { node: NodeId(1) }, lasts_ms);
        run.gets_disconnect(client, 0x89);
        assert_eq!(holds(&run, CLOSE_JUSTIFIED), is_justified, "{shard:?} {gap_ms} {lasts_ms}");
    }
}

#[test]
fn a_lease_cannot_expire_just_after_a_restart() {
    let mut run = cluster();
    run.goes_down(DownReason::Killed, &[]);
    run.wait_ms(9_000);
    run.starts();
    let client = run.durable("client");
    run.wait_ms(1_000);
    run.gets_disconnect(client, 0x89);
    assert!(!holds(&run, CLOSE_JUSTIFIED));
}
