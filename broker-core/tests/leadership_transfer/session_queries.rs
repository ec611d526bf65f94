//! A delayed session query must not close the connection that sent it.

use super::{STABLE_PERIOD, elected};
use crate::nodes::SHARDS;
use broker_core::Input;
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId};
use broker_core::membership::Placement;
use broker_core::time::Duration;

const CONNECT: &[u8] = b"\x10\x11\0\x04MQTT\x04\x02\0\0\0\x05meter";
const ELECTION: Duration = Duration::from_secs(4);

#[test]
fn a_node_that_leads_again_ignores_a_session_query_of_its_earlier_term() {
    for is_reelected in [true, false] {
        let mut nodes = elected(1);
        nodes.advance(STABLE_PERIOD + Duration::from_secs(3));
        let shard = Placement::new(SHARDS).session_shard("meter");
        let leader = nodes.leaders()[&shard];
        let gateway = NodeId(leader.0 % 3 + 1);
        nodes.input(gateway, Input::ClientOpened { conn: ConnId(1), peer: String::new() });
        nodes.send(gateway, CONNECT);
        let frame = nodes.take_frame(b"meter");
        if is_reelected {
            nodes.kill(leader);
            nodes.advance(ELECTION);
            assert_eq!(nodes.connacks, [0], "the successor accepts the client");
            nodes.start(leader);
            nodes.advance(2 * STABLE_PERIOD);
            assert_eq!(nodes.leaders()[&shard], leader);
        }
        nodes.input(leader, Input::PeerFrame { peer: gateway, frame });
        nodes.settle();
        assert_eq!(nodes.connacks, [0]);
        let close = nodes.events.iter().find(|(_, event)| matches!(event, Event::Disconnected { .. }));
        assert!(close.is_none(), "{close:?}");
    }
}
