//! Timeouts of a federated node whose peer is linked but does not respond.

use crate::nodes::Nodes;
use broker_core::ids::{ConnId, NodeId};
use broker_core::time::Duration;
use broker_core::{Federation, Input, RoutingPolicy};

#[test]
fn each_pending_connect_times_out_without_further_input() {
    let (node, peer) = (NodeId(1), NodeId(2));
    let mut nodes = Nodes::stopped(2, 0);
    nodes.federation = Some(Federation { policy: RoutingPolicy::Routes, ..Federation::default() });
    nodes.start(node);
    nodes.start(peer);
    nodes.advance(Duration::from_secs(5));
    nodes.blocked.insert((node, peer));

    for client in [b'a', b'b'] {
        let conn = ConnId(client.into());
        let connect = [&b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01"[..], &[client]].concat();
        nodes.input(node, Input::ClientOpened { conn, peer: String::new() });
        nodes.input(node, Input::ClientBytes { conn, bytes: connect.into() });
        nodes.run_timers(node, Duration::from_millis(700));
    }
    assert!(nodes.connacks.is_empty());
    nodes.run_timers(node, Duration::from_millis(700));
    assert_eq!(nodes.connacks, [0], "the first CONNECT waits for 2 s");
    nodes.run_timers(node, Duration::from_millis(700));
    assert_eq!(nodes.connacks, [0, 0], "the second CONNECT waits for 2 s");
}
