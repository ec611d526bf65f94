//! The default limits, and the log lines for requests beyond a limit.

use super::{retain, subscribe};
use broker_core::codec::packet::{Packet, Publish};
use std::io::Write as _;
use std::num::NonZeroU16;
use tests::{Client, Workdir, connack, dial, return_code, v3, v5};

#[test]
fn defaults_fit_home_assistant_and_camera_frames() {
    let dir = Workdir::new();
    // Setting one limit leaves the defaults of the others.
    let (node, address) = dir.serve("[limits]\noutbox_bytes_max = 2000000");
    for expiry_s in [None, Some(60)] {
        let mut connect = v5("home-assistant");
        connect.properties.session_expiry_s = expiry_s;
        let mut client = Client::connect(address, connect);
        for batch in 0..10 {
            assert_eq!(subscribe(&mut client, (0..500).map(|at| format!("zigbee2mqtt/{batch}-{at}"))), 500);
        }
    }
    let (mut camera, frame) = (Client::connect(address, v5("camera")), vec![7; 12 << 20]);
    assert!(retain(&mut camera, "frame", frame.clone()));
    assert_eq!(subscribe(&mut camera, ["frame"]), 1);
    assert!(camera.next_message().payload == frame);
    drop(camera);
    let log = node.stop().stderr;
    assert!(!log.contains("limit reached"), "{log}");
}

#[test]
fn only_accepted_clients_can_send_large_packets() {
    let dir = Workdir::new();
    let (mut node, address) = dir.serve("");
    dial(address).write_all(b"\x10\x80\x80\x80\x01").expect("the connection is open");
    node.expect_log("the packet has 2097157 bytes, but the fixed limit before CONNACK is 1048576");
    let mut stream = dial(address);
    let _client = Client::connect(stream.try_clone().expect("the socket can be cloned"), v5("c"));
    stream.write_all(b"\x30\x80\x80\x80\x08").expect("the connection is open");
    node.expect_log("the packet has 16777221 bytes, but `limits.packet_bytes_max` is 16777216");
}

#[test]
fn refusals_log_the_value_the_limit_and_the_option() {
    let dir = Workdir::new();
    let (mut node, address) = dir.serve(
        "[limits]\nsubscriptions_max = 2\ntopic_bytes_max = 60\ntopic_levels_max = 8\n\
         client_id_bytes_max = 23\nkeep_alive_max_s = 50\nretained_bytes_max = 50000\nsessions_max = 2",
    );
    let [mut first, mut second] = ["first", "second"].map(|name| Client::connect(address, v5(name)));
    assert_eq!(subscribe(&mut first, ["$share/g/a", "b", "c"]), 2);
    node.expect_log("3 subscriptions in the session, but `limits.subscriptions_max` is 2");
    assert_eq!(subscribe(&mut first, ["x".repeat(70)]), 0);
    node.expect_log("the topic has 70 bytes, but `limits.topic_bytes_max` is 60");
    assert!(!retain(&mut second, &"x/".repeat(9), "x"));
    node.expect_log("the topic has 10 levels, but `limits.topic_levels_max` is 8");
    assert!(!retain(&mut second, "list", vec![0; 60_000]));
    node.expect_log("`limits.retained_bytes_max` is 50000");
    node.expect_log("topic=\"list\" bytes=60000");
    assert!(connack(address, v5(&"x".repeat(30)))[1] >= 0x80);
    node.expect_log("the client identifier has 30 bytes, but `limits.client_id_bytes_max` is 23");
    assert!(connack(address, v5("third"))[1] >= 0x80);
    node.expect_log("3 sessions, but `limits.sessions_max` is 2");
    assert_eq!(return_code(address, v3("old")), Some(2));
    node.expect_log("the keep alive is 60 s, but `limits.keep_alive_max_s` is 50");
    let mut aliased = Publish::new("t", "x");
    aliased.properties.topic_alias = NonZeroU16::new(99);
    assert!(matches!(second.request(Packet::Publish(aliased)), Packet::Disconnect(_)));
    node.expect_log("the topic alias is 99, but `limits.topic_alias_max` is 64");
}
