//! A shared subscription never assigns a message to a member without read permission while another
//! member has that permission.

use super::harness::{Harness, ack, clean, durable, publish, subscribe};
use broker_core::TopicFilter;
use broker_core::auth::{Action, Permissions, Rule};
use broker_core::codec::packet::{Connect, Packet, QoS};
use broker_core::time::Duration;
use std::sync::Arc;

const GROUP: &str = "$share/g/lab/#";

/// Permissions that allow everything except reading `lab/private`.
fn restricted() -> Arc<Permissions> {
    let filter = TopicFilter::parse(&"lab/private".into()).expect("valid");
    let rules = vec![Rule { allow: false, action: Action::Subscribe, filter }];
    Arc::new(Permissions { rules, otherwise: true })
}

fn all() -> Arc<Permissions> {
    Arc::new(Permissions::all())
}

fn connect(harness: &mut Harness, name: &'static str, connect: Connect, permissions: Arc<Permissions>) {
    harness.permissions = permissions;
    harness.connect(name, connect);
}

/// A shared subscription with two members: `guest`, and the durable `reader`, which may read
/// everything.
fn group(guest: Connect, permissions: Arc<Permissions>, qos: QoS) -> Harness {
    let mut harness = Harness::new();
    connect(&mut harness, "guest", guest, permissions);
    connect(&mut harness, "reader", durable("reader", 600), all());
    harness.connect("sender", clean("sender"));
    harness.send("guest", subscribe(GROUP, qos));
    harness.send("reader", subscribe(GROUP, qos));
    harness
}

fn send_four(harness: &mut Harness, topic: &'static str, qos: QoS) {
    for id in 1..=4 {
        harness.send("sender", publish(topic, "x", qos, if qos == QoS::AtMostOnce { 0 } else { id }));
        if qos == QoS::ExactlyOnce {
            harness.send("sender", Packet::PubRel(ack(id)));
        }
    }
}

/// How many messages `guest` and `reader` have received since the last call.
fn received(harness: &mut Harness) -> [usize; 2] {
    harness.check();
    let timeline = harness.timeline();
    ["guest < PUBLISH", "reader < PUBLISH"].map(|line| timeline.matches(line).count())
}

fn set_guest_permissions(harness: &mut Harness, permissions: Arc<Permissions>) {
    use broker_core::Broker;
    let guest = harness.node.connected().into_iter().find(|client| client.client_id == "guest");
    harness.node.set_permissions(guest.expect("it is connected").conn, Some(permissions));
    harness.suspend(Duration::ZERO);
}

#[test]
fn members_share_only_the_topics_that_they_may_read() {
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce] {
        for guest in [clean("guest"), durable("guest", 600)] {
            let mut harness = group(guest, restricted(), qos);
            send_four(&mut harness, "lab/private", qos);
            assert_eq!(received(&mut harness), [0, 4], "{qos:?}");
            send_four(&mut harness, "lab/public", qos);
            assert_eq!(received(&mut harness), [2, 2], "{qos:?}");
        }
    }
}

#[test]
fn read_permission_can_be_revoked_and_granted_again() {
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce] {
        let mut harness = group(clean("guest"), all(), qos);
        for (permissions, expected) in [(restricted(), [0, 4]), (all(), [2, 2])] {
            set_guest_permissions(&mut harness, permissions);
            send_four(&mut harness, "lab/private", qos);
            assert_eq!(received(&mut harness), expected, "{qos:?}");
        }
    }
}

#[test]
fn messages_wait_for_an_absent_reader_also_across_a_restart() {
    let mut harness = group(durable("guest", 600), restricted(), QoS::AtLeastOnce);
    harness.lose("reader");
    send_four(&mut harness, "lab/private", QoS::AtLeastOnce);
    harness.power_loss(Duration::from_secs(1));
    harness.connect("sender", clean("sender"));
    send_four(&mut harness, "lab/private", QoS::AtLeastOnce);
    harness.connect("reader", durable("reader", 600));
    assert_eq!(received(&mut harness), [0, 8]);
}

#[test]
fn backlog_is_reassigned_if_a_member_reconnects_without_permission() {
    for qos in [QoS::AtLeastOnce, QoS::ExactlyOnce] {
        let mut harness = group(durable("guest", 600), all(), qos);
        harness.lose("guest");
        harness.lose("reader");
        send_four(&mut harness, "lab/private", qos);
        connect(&mut harness, "guest", durable("guest", 600), restricted());
        connect(&mut harness, "reader", durable("reader", 600), all());
        assert_eq!(received(&mut harness), [0, 4], "{qos:?}");
    }
}

#[test]
fn member_that_reconnects_with_permission_is_chosen_again() {
    let mut harness = group(durable("guest", 600), restricted(), QoS::AtLeastOnce);
    harness.lose("guest");
    connect(&mut harness, "guest", durable("guest", 600), all());
    send_four(&mut harness, "lab/private", QoS::AtLeastOnce);
    assert_eq!(received(&mut harness), [2, 2]);
}

#[test]
fn a_message_that_no_member_may_read_is_dropped_once() {
    let mut harness = group(clean("guest"), all(), QoS::AtLeastOnce);
    harness.permissions = restricted();
    harness.update_permissions(&[]);
    harness.records_events = true;
    send_four(&mut harness, "lab/private", QoS::AtLeastOnce);
    let timeline = harness.timeline();
    assert_eq!(timeline.matches("NotAuthorized").count(), 4, "{timeline}");
    assert_eq!(harness.node.shard_states()[0].counts().1, 0, "no message is left");
}
