//! The reported state of a bridge.

use super::{config, connack, start, suback};
use broker_core::TopicName;
use broker_core::internal::bridge::{BridgeConfig, BridgeState};
use quorate_testbed::bridge::RemoteBrokerEnd;
use quorate_testbed::prelude::*;

fn grant(bed: &mut Testbed, remote: RemoteBrokerEnd, reason: ReasonCode) {
    bed.advance(Duration::from_secs(1));
    bed.remote_send(remote, &suback(1, reason));
}

#[test]
fn the_local_status_topic_follows_the_connection_through_a_failover() {
    let local_status_topic = TopicName::parse("out/state".into()).ok();
    let (mut bed, _) = start(THREE, BridgeConfig { local_status_topic, ..config() });
    let mut lamps = 0;
    let mut status = |bed: &mut Testbed, node| {
        lamps += 1;
        bed.advance(Duration::from_secs(1));
        let lamp = bed.connect_at(node, durable(&format!("lamp{lamps}")));
        bed.send(lamp, subscribe("out/state", QOS2));
        bed.drain_payloads(lamp).concat()
    };
    assert_eq!(status(&mut bed, 1), "0");
    let first = bed.accept(connack(false));
    let other = first.node % 3 + 1;
    grant(&mut bed, first, ReasonCode::GrantedQoS2);
    assert_eq!(status(&mut bed, other), "1");
    assert_eq!(super::publishes(&mut bed, first), [], "the bridge does not forward its own state");
    bed.kill(first.node);
    let second = bed.accept(connack(true));
    assert_eq!(status(&mut bed, other), "0");
    grant(&mut bed, second, ReasonCode::GrantedQoS2);
    assert_eq!(status(&mut bed, other), "1");
    bed.remote_close(second);
    assert_eq!(status(&mut bed, other), "0");
}

#[test]
fn each_weaker_guarantee_is_a_warning() {
    let (mut bed, client) = start(SINGLE, BridgeConfig { addresses: vec!["only".to_owned()], ..config() });
    let remote = bed.accept(connack(false));
    grant(&mut bed, remote, ReasonCode::GrantedQoS2);
    assert_eq!(bed.bridge_statuses()[0].warnings, [""; 0]);
    bed.remote_close(remote);

    let mut weak = connack(false);
    weak.properties.qos_max = Some(QOS1);
    weak.properties.session_expiry_s = Some(60);
    weak.properties.retain_available = Some(false);
    let remote = bed.accept(weak);
    grant(&mut bed, remote, ReasonCode::Success);
    bed.publish(client, retained("out/a", "x"));
    let warnings = bed.bridge_statuses().remove(0).warnings;
    let expected =
        ["supports only QoS 1", "for only 60 s", "retains no", "grants only QoS 0", "lost the session"];
    assert_eq!(warnings.len(), expected.len(), "{warnings:?}");
    assert!(warnings.iter().zip(expected).all(|(warning, part)| warning.contains(part)), "{warnings:?}");

    bed.remote_close(remote);
    bed.accept(connack(true));
    bed.advance(Duration::from_secs(1));
    assert_eq!(bed.bridge_statuses()[0].warnings, warnings[3..], "these warnings survive a reconnect");
}

#[test]
fn an_unanswered_subscription_is_reported_and_repeated() {
    let (mut bed, _) = start(SINGLE, BridgeConfig { keep_alive_s: 10, ..config() });
    let (remote, mut requests) = (bed.accept(connack(false)), 0);
    for _ in 0..20 {
        bed.advance(Duration::from_secs(1));
        while let Some(packet) = bed.remote_next(remote) {
            match packet {
                Packet::PingReq => bed.remote_send(remote, &Packet::PingResp),
                _ => requests += 1,
            }
        }
    }
    let status = bed.bridge_statuses().remove(0);
    assert_eq!((requests, status.state), (2, BridgeState::Degraded));
    assert!(status.error.is_some_and(|error| error.contains("does not answer the subscription")));
    grant(&mut bed, remote, ReasonCode::GrantedQoS2);
    let status = bed.bridge_statuses().remove(0);
    assert_eq!((status.state, status.error), (BridgeState::Connected, None));
}
