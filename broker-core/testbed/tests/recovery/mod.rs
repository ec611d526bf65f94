//! Tests of members that start on lost, rolled-back or corrupt data directories.

mod damage;
mod identity;
mod levels;
mod replacement;
mod rollback;

use crate::support::{SHARDS, pubacks, publish_to, started};
use quorate_testbed::prelude::*;
use std::collections::BTreeSet;

const SEEDS: u64 = 8;

/// Long enough for the grace period before a new cluster is founded, and for several elections.
const ELECTIONS: Duration = Duration::from_secs(8);

/// A running cluster of three nodes with a leader in every group.
fn cluster(seed: u64) -> Testbed {
    let mut bed = started(3, 100 * seed);
    bed.advance(ELECTIONS);
    bed
}

/// Publishes `rounds` messages to every shard through `client`. Returns whether all
/// of them were acknowledged.
fn commits_everywhere(bed: &mut Testbed, client: ConnId, rounds: usize) -> bool {
    let before = pubacks(bed, client);
    for shard in (0..SHARDS).cycle().take(rounds * usize::from(SHARDS)) {
        bed.send(client, publish_to(ShardId(shard), true));
    }
    bed.advance(Duration::from_secs(1));
    pubacks(bed, client) - before == rounds * usize::from(SHARDS)
}

/// The nodes that have reported a matching event.
fn reporters(bed: &Testbed, matches: impl Fn(&Event) -> bool) -> BTreeSet<u32> {
    bed.events.iter().filter(|reported| matches(&reported.event)).map(|reported| reported.node).collect()
}
