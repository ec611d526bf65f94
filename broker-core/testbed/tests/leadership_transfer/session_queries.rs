//! A delayed session query must not close the connection that sent it.

use super::{ELECTION, STABLE_PERIOD, balanced};
use crate::support::{SHARDS, connacks, is_disconnect, leaders};
use broker_core::membership::Placement;
use quorate_testbed::prelude::*;

#[test]
fn a_node_that_leads_again_ignores_a_session_query_of_its_earlier_term() {
    for is_reelected in [true, false] {
        let mut bed = balanced(1);
        let shard = Placement::new(SHARDS).session_shard("meter");
        let leader = leaders(&bed)[&shard];
        let gateway = leader % 3 + 1;
        let client = bed.open(gateway, Version::V3);
        bed.write(client, &[Packet::Connect(Box::new(v3(clean("meter"))))]);
        let frame = bed.take_frame(b"meter");
        if is_reelected {
            bed.kill(leader);
            bed.advance(ELECTION);
            assert_eq!(connacks(&bed, client), [ReasonCode::Success], "the successor accepts the client");
            bed.start(leader);
            bed.advance(2 * STABLE_PERIOD);
            assert_eq!(leaders(&bed)[&shard], leader);
        }
        bed.inject_frame(gateway, leader, frame);
        bed.settle();
        assert_eq!(connacks(&bed, client), [ReasonCode::Success]);
        assert!(!bed.has_event(is_disconnect), "{:?}", bed.events);
    }
}
