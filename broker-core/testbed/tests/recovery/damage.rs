//! Well-formed bytes with impossible contents cause an error, and never a panic.

use super::{ELECTIONS, cluster, commits_everywhere, reporters};
use crate::support::{connect, publish_to, started, stopped};
use broker_core::wal::Recovered;
use bytes::Bytes;
use quorate_testbed::prelude::*;

/// 2^64 - 1 in postcard's encoding.
const LARGEST_NUMBER: [u8; 10] = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01];

#[test]
fn an_undecodable_entry_from_a_peer_is_refused_before_it_is_stored() {
    let mut bed = started(3, 1);
    // An append of term 9 to shard 0, which follows entry 1 and commits entry 2.
    let entry = [5, 0xff, 0xff];
    let append = [&[2, 0, 9, 1, 1, 2, 1, 9, 0, 3][..], &entry].concat();
    let frame = [&[5, 0, 0, u8::try_from(append.len()).unwrap()][..], &append].concat();
    bed.inject_frame(2, 1, frame);
    assert_eq!(reporters(&bed, |event| *event == Event::PeerFrameRefused { peer: NodeId(2) }), [1].into());

    bed.restart_node(1);
    bed.advance(ELECTIONS);
    let client = connect(&mut bed, 1);
    assert!(commits_everywhere(&mut bed, client, 1));
}

/// The disk of node 1, with a snapshot that holds retained messages.
fn disk_with_snapshot() -> Recovered {
    let mut bed = cluster(1);
    bed.config.snapshot_log_bytes = 1;
    let client = connect(&mut bed, 2);
    assert!(commits_everywhere(&mut bed, client, 1));
    bed.restart_node(1);
    bed.write(client, &[publish_to(ShardId(0), true)]);
    bed.advance(ELECTIONS);
    // The testbed wakes a node, and so encodes a slice of its snapshot, only ten times a second.
    while bed.log(1).snapshot.is_none() {
        assert!(bed.now.as_millis() < 60_000, "no snapshot was taken");
        bed.advance(Duration::from_secs(1));
    }
    Recovered { records: Vec::new(), ..bed.log(1).clone() }
}

/// Whether node 1 starts successfully on this disk. If it does, it runs until it has started an
/// election.
fn opens(disk: &Recovered) -> bool {
    let mut bed = stopped(3, 1);
    *bed.log(1) = disk.clone();
    let opened = bed.try_start(1, 2).is_ok();
    bed.advance(Duration::from_millis(2_200));
    opened
}

#[test]
fn a_huge_number_anywhere_in_a_snapshot_never_causes_a_panic_at_startup() {
    let disk = disk_with_snapshot();
    let snapshot = disk.snapshot.as_ref().expect("a snapshot was taken");
    assert!(opens(&disk));
    let mut refused = 0;
    // Corrupt the first two chunks: the node's own state, and the state of its first shard.
    for (number, chunk) in snapshot.chunks.iter().enumerate().take(2) {
        let starts = (0..chunk.len()).filter(|at| *at == 0 || chunk[at - 1] < 0x80);
        for start in starts {
            let end = (start..chunk.len()).find(|at| chunk[*at] < 0x80).map_or(chunk.len(), |last| last + 1);
            let mut damaged = snapshot.clone();
            damaged.chunks[number] = Bytes::from([&chunk[..start], &LARGEST_NUMBER, &chunk[end..]].concat());
            refused += usize::from(!opens(&Recovered { snapshot: Some(damaged), records: Vec::new() }));
        }
    }
    assert!(refused > 100, "only {refused} snapshots were refused");

    let mut last = snapshot.clone();
    last.upto.0 = u64::MAX;
    assert!(!opens(&Recovered { snapshot: Some(last), records: Vec::new() }));
}
