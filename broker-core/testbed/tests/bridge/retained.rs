//! The retained messages of both brokers after an outage.

use super::{answer, config, connack, outgoing_only, publishes, queued, rule, start, suback};
use broker_core::codec::packet::RetainHandling;
use broker_core::internal::annotation::{ARRIVAL_PROPERTY, MessageOptions};
use broker_core::internal::bridge::{BridgeConfig, BridgeProtocol, Rule};
use quorate_testbed::bridge::RemoteBrokerEnd;
use quorate_testbed::prelude::*;

/// Acknowledges packets for six seconds. Returns the payloads, and "SUBSCRIBE" for each subscription.
fn serve(bed: &mut Testbed, remote: RemoteBrokerEnd) -> Vec<String> {
    let mut received = Vec::new();
    for _ in 0..20 {
        for packet in bed.remote_receive(remote) {
            if let Packet::Publish(publish) = packet {
                assert!(publish.retain && publish.properties.subscription_ids.is_empty());
                assert!(publish.properties.user.iter().all(|(name, _)| *name != ARRIVAL_PROPERTY));
                received.push(payload(&publish));
                if publish.id.is_some() {
                    bed.remote_send(remote, &Packet::PubAck(answer(&publish, ReasonCode::Success)));
                }
            } else {
                assert!(matches!(packet, Packet::Subscribe(_)), "{packet:?}");
                received.push("SUBSCRIBE".to_owned());
                bed.remote_send(remote, &suback(1, ReasonCode::GrantedQoS2));
            }
        }
    }
    received
}

#[test]
fn the_latest_update_arrives_last_whatever_its_qos() {
    for shape in [SINGLE, THREE] {
        for (updates, expected) in [
            ([("old", QOS1), ("new", QOS0)], &["new", "old", "new"][..]),
            ([("old", QOS1), ("", QOS0)], &["", "old", ""]),
            ([("", QOS1), ("new", QOS0)], &["new", "", "new"]),
            ([("old", QOS0), ("new", QOS1)], &["old", "new"]),
            ([("old", QOS0), ("", QOS1)], &["old", ""]),
        ] {
            let (mut bed, client) = start(shape, outgoing_only());
            for (text, qos) in updates {
                bed.publish_with(client, retained("out/a", text), qos);
            }
            bed.advance(Duration::from_secs(1));
            let remote = bed.accept(connack(true));
            assert_eq!(serve(&mut bed, remote), expected, "{shape:?}");
        }
    }
}

#[test]
fn a_two_way_rule_fetches_retained_messages_only_after_the_backlog() {
    for shape in [SINGLE, THREE] {
        for (protocol, clean_start) in [(BridgeProtocol::V311, false), (BridgeProtocol::V5, true)] {
            let incoming = vec![rule("out/#", "site/", "")];
            let (mut bed, client) =
                start(shape, BridgeConfig { protocol, incoming, clean_start, ..config() });
            (0..50).for_each(|_| bed.publish(client, retained("out/a", "old")));
            bed.send(client, Packet::Publish(retained("out/a", "new")));
            bed.advance(Duration::from_secs(1));
            let remote = bed.accept(connack(!clean_start));
            let received = serve(&mut bed, remote);
            assert_eq!(received[received.len() - 3..], ["old", "new", "SUBSCRIBE"], "{shape:?}");
        }
    }
}

#[test]
fn a_first_subscription_precedes_the_messages_that_it_would_echo() {
    let (mut bed, client) =
        start(SINGLE, BridgeConfig { incoming: vec![rule("out/#", "site/", "")], ..config() });
    bed.send(client, Packet::Publish(retained("out/a", "buffered")));
    bed.publish(client, retained("out/a", "queued"));
    let remote = bed.accept(connack(false));
    assert_eq!(serve(&mut bed, remote), ["SUBSCRIBE", "buffered", "queued"]);
}

#[test]
fn a_broker_that_lost_its_session_gets_the_retained_messages_again() {
    for shape in [SINGLE, THREE] {
        let (mut bed, client) = start(shape, outgoing_only());
        bed.publish(client, retained("out/a", "state"));
        for (is_present, copies) in [(false, 1), (true, 0), (false, 1), (true, 0)] {
            let remote = bed.accept(connack(is_present));
            assert_eq!(serve(&mut bed, remote), vec!["state"; copies], "{shape:?}");
            bed.remote_close(remote);
        }
    }
}

#[test]
fn retained_messages_are_fetched_again_unless_that_could_echo_or_repeat_qos2() {
    for (filter, qos, expected) in [
        ("in/#", QOS1, RetainHandling::Always),
        ("in/#", QOS2, RetainHandling::IfNew),
        ("out/#", QOS1, RetainHandling::IfNew),
    ] {
        let incoming = vec![Rule::new(filter, qos, "", "").expect("a valid rule")];
        let (mut bed, _) = start(SINGLE, BridgeConfig { incoming, ..config() });
        let remote = bed.accept(connack(true));
        let [Packet::Subscribe(request)] = &bed.remote_receive(remote)[..] else {
            panic!("expected SUBSCRIBE")
        };
        assert_eq!(request.filters[0].options.retain_handling, expected);
    }
}

#[test]
fn a_close_in_mqtt_3_names_the_unacknowledged_topic() {
    let (mut bed, client) = start(SINGLE, BridgeConfig { protocol: BridgeProtocol::V311, ..config() });
    bed.publish(client, retained("out/a", "unsupported"));
    let remote = bed.accept(connack(true));
    assert_eq!(publishes(&mut bed, remote).len(), 1);
    bed.remote_close(remote);
    let error = bed.bridge_statuses().remove(0).error.expect("an error");
    assert!(error.contains("out/a") && error.contains("`retain`"), "{error}");
}

#[test]
fn a_correction_omits_a_forged_arrival_time() {
    let (mut bed, client) = start(SINGLE, outgoing_only());
    bed.node_mut(1).annotate_messages(MessageOptions::default());
    bed.publish(client, retained("out/a", "old"));
    let mut forged = retained("out/a", "new");
    forged.properties.user.push((ARRIVAL_PROPERTY.into(), "1".into()));
    bed.send(client, Packet::Publish(forged));
    bed.advance(Duration::from_secs(1));
    let remote = bed.accept(connack(true));
    assert_eq!(serve(&mut bed, remote), ["new", "old", "new"]);
}

/// Forwards the retained message "old", and ends the bridge's connection.
fn begin_outage(bed: &mut Testbed, client: ConnId, expiry_s: Option<u32>) {
    let mut old = retained("out/a", "old");
    old.properties.message_expiry_s = expiry_s;
    bed.publish(client, old);
    let remote = bed.accept(connack(true));
    assert_eq!(serve(bed, remote), ["old"]);
    bed.remote_close(remote);
    bed.advance(Duration::from_secs(1));
}

fn retained_for(payload: &str, expiry_s: u32) -> Publish {
    Publish { retain: true, ..expiring("out/a", payload, expiry_s) }
}

#[test]
fn updates_that_expire_during_an_outage_delete_a_value_with_a_longer_lifetime() {
    for shape in [SINGLE, THREE] {
        for (old_expiry_s, qos, first, expected) in [
            (None, QOS1, "new", &[""][..]),
            (None, QOS1, "", &[""]),
            (None, QOS0, "new", &[""]),
            (None, QOS0, "", &[""]),
            (Some(3_600), QOS1, "new", &[""]),
            (Some(20), QOS1, "new", &[]),
            (Some(20), QOS0, "new", &[]),
        ] {
            let (mut bed, client) = start(shape, outgoing_only());
            begin_outage(&mut bed, client, old_expiry_s);
            for update in [first, "newer"].map(|text| retained_for(text, 20)) {
                bed.publish_with(client, update, qos);
                bed.advance(Duration::from_secs(1));
            }
            bed.advance(Duration::from_secs(30));
            let remote = bed.accept(connack(true));
            assert_eq!(serve(&mut bed, remote), expected, "{shape:?} {old_expiry_s:?} {qos:?} {first:?}");
            assert_eq!(queued(&bed), 0);
        }
    }
}

#[test]
fn the_deletion_for_an_expired_update_survives_a_restart() {
    for shape in [SINGLE, THREE] {
        let (mut bed, client) = start(shape, outgoing_only());
        begin_outage(&mut bed, client, None);
        bed.publish(client, retained_for("new", 20));
        bed.restart();
        bed.advance(Duration::from_secs(30));
        let remote = bed.accept(connack(true));
        assert_eq!(serve(&mut bed, remote), [""], "{shape:?}");
    }
}

#[test]
fn an_update_that_outlasts_the_outage_keeps_its_own_expiry() {
    for shape in [SINGLE, THREE] {
        let (mut bed, client) = start(shape, outgoing_only());
        begin_outage(&mut bed, client, None);
        bed.publish(client, retained_for("new", 600));
        bed.advance(Duration::from_secs(30));
        let remote = bed.accept(connack(true));
        let [sent] = &publishes(&mut bed, remote)[..] else { panic!("expected one message") };
        assert_eq!(payload(sent), "new");
        assert!(matches!(sent.properties.message_expiry_s, Some(400..=571)), "{sent:?}");
    }
}

#[test]
fn an_expired_update_is_dropped_without_retained_messages() {
    let (mut bed, client) = start(SINGLE, outgoing_only());
    begin_outage(&mut bed, client, None);
    bed.publish(client, retained_for("new", 20));
    bed.advance(Duration::from_secs(30));
    let mut accepted = connack(true);
    accepted.properties.retain_available = Some(false);
    let remote = bed.accept(accepted);
    assert_eq!(serve(&mut bed, remote), [""; 0]);
    assert_eq!(queued(&bed), 0);
}
