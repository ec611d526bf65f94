//! The default limits, and the log lines for requests beyond a limit.

use super::{Device, Site, anonymous};
use crate::support::{Client, dial};
use broker_core::codec::packet::{Packet, Publish};
use std::io::Write as _;
use std::num::NonZeroU16;

#[test]
fn defaults_fit_home_assistant_and_camera_frames() {
    let site = Site::new();
    // Setting one limit leaves the defaults of the others.
    let (node, address) = site.serve("[limits]\noutbox_bytes_max = 2000000");
    for expiry_s in [None, Some(60)] {
        let mut connect = anonymous("home-assistant");
        connect.properties.session_expiry_s = expiry_s;
        let mut client = Device::connect(address, connect);
        for batch in 0..10 {
            assert_eq!(client.subscribe((0..500).map(|at| format!("zigbee2mqtt/{batch}-{at}"))), 500);
        }
    }
    let (mut camera, frame) = (Device::connect(address, anonymous("camera")), vec![7; 12 << 20]);
    assert!(camera.retain("frame", frame.clone()));
    assert_eq!(camera.subscribe(["frame"]), 1);
    assert!(camera.message() == frame);
    drop(camera);
    node.terminate();
    let log = node.end().stderr;
    assert!(!log.contains("limit reached"), "{log}");
}

#[test]
fn only_accepted_clients_can_send_large_packets() {
    let site = Site::new();
    let (mut node, address) = site.serve("");
    dial(address).write_all(b"\x10\x80\x80\x80\x01").expect("open");
    node.log_line("the packet has 2097157 bytes, but the fixed limit before CONNACK is 1048576");
    Device::connect(address, anonymous("c")).stream.write_all(b"\x30\x80\x80\x80\x08").expect("open");
    node.log_line("the packet has 16777221 bytes, but `limits.packet_bytes_max` is 16777216");
}

#[test]
fn refusals_log_the_value_the_limit_and_the_option() {
    let site = Site::new();
    let (mut node, address) = site.serve(
        "[limits]\nsubscriptions_max = 2\ntopic_bytes_max = 60\ntopic_levels_max = 8\n\
         client_id_bytes_max = 23\nkeep_alive_max_s = 50\nretained_bytes_max = 50000\nsessions_max = 2",
    );
    let [mut first, mut second] = ["first", "second"].map(|name| Device::connect(address, anonymous(name)));
    assert_eq!(first.subscribe(["$share/g/a", "b", "c"]), 2);
    node.log_line("3 subscriptions in the session, but `limits.subscriptions_max` is 2");
    assert_eq!(first.subscribe(["x".repeat(70)]), 0);
    node.log_line("the topic has 70 bytes, but `limits.topic_bytes_max` is 60");
    assert!(!second.retain(&"x/".repeat(9), "x"));
    node.log_line("the topic has 10 levels, but `limits.topic_levels_max` is 8");
    assert!(!second.retain("list", vec![0; 60_000]));
    node.log_line("`limits.retained_bytes_max` is 50000");
    node.log_line("topic=\"list\" bytes=60000");
    assert!(Device::try_connect(address, anonymous(&"x".repeat(30))).is_err());
    node.log_line("the client identifier has 30 bytes, but `limits.client_id_bytes_max` is 23");
    assert!(Device::try_connect(address, anonymous("third")).is_err());
    node.log_line("3 sessions, but `limits.sessions_max` is 2");
    assert_eq!(Client::return_code(address, "old", None), Some(2));
    node.log_line("the keep alive is 60 s, but `limits.keep_alive_max_s` is 50");
    let mut aliased = Publish::new("t", "x");
    aliased.properties.topic_alias = NonZeroU16::new(99);
    assert!(matches!(second.request(&Packet::Publish(aliased)), Packet::Disconnect(_)));
    node.log_line("the topic alias is 99, but `limits.topic_alias_max` is 64");
}
