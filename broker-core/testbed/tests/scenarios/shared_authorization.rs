//! A shared subscription never assigns a message to a member without read permission while another
//! member has that permission.

use super::harness::Harness;
use broker_core::Broker as _;
use broker_core::auth::{Action, Permissions};
use quorate_testbed::prelude::*;
use std::sync::Arc;

const GROUP: &str = "$share/g/lab/#";

fn restricted() -> Permissions {
    denying(Action::Subscribe, &["lab/private"])
}

fn connect(harness: &mut Harness, name: &'static str, connect: Connect, permissions: Permissions) {
    harness.bed.permissions = permissions;
    harness.connect(name, connect);
}

/// A shared subscription with two members: `guest`, and the durable `reader`, which may read
/// everything.
fn group(guest: Connect, permissions: Permissions, qos: QoS) -> Harness {
    let mut harness = Harness::new();
    connect(&mut harness, "guest", guest, permissions);
    connect(&mut harness, "reader", durable_for("reader", 600), Permissions::all());
    harness.connect("sender", clean("sender"));
    harness.send("guest", subscribe(GROUP, qos));
    harness.send("reader", subscribe(GROUP, qos));
    harness
}

fn send_four(harness: &mut Harness, topic: &'static str, qos: QoS) {
    for id in 1..=4 {
        harness.send("sender", publish(topic, "x", qos, id));
        if qos == QOS2 {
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

fn set_guest_permissions(harness: &mut Harness, permissions: Permissions) {
    let guest = harness.conn("guest");
    harness.node().set_permissions(guest, Some(Arc::new(permissions)));
    harness.wake();
}

#[test]
fn members_share_only_the_topics_that_they_may_read() {
    for qos in [QOS0, QOS1, QOS2] {
        for guest in [clean("guest"), durable_for("guest", 600)] {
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
    for qos in [QOS0, QOS1, QOS2] {
        let mut harness = group(clean("guest"), Permissions::all(), qos);
        for (permissions, expected) in [(restricted(), [0, 4]), (Permissions::all(), [2, 2])] {
            set_guest_permissions(&mut harness, permissions);
            send_four(&mut harness, "lab/private", qos);
            assert_eq!(received(&mut harness), expected, "{qos:?}");
        }
    }
}

#[test]
fn messages_wait_for_an_absent_reader_also_across_a_restart() {
    let mut harness = group(durable_for("guest", 600), restricted(), QOS1);
    harness.drop_connection("reader");
    send_four(&mut harness, "lab/private", QOS1);
    harness.power_loss(Duration::from_secs(1));
    harness.connect("sender", clean("sender"));
    send_four(&mut harness, "lab/private", QOS1);
    harness.connect("reader", durable_for("reader", 600));
    assert_eq!(received(&mut harness), [0, 8]);
}

#[test]
fn backlog_is_reassigned_if_a_member_reconnects_without_permission() {
    for qos in [QOS1, QOS2] {
        let mut harness = group(durable_for("guest", 600), Permissions::all(), qos);
        harness.drop_connection("guest");
        harness.drop_connection("reader");
        send_four(&mut harness, "lab/private", qos);
        connect(&mut harness, "guest", durable_for("guest", 600), restricted());
        connect(&mut harness, "reader", durable_for("reader", 600), Permissions::all());
        assert_eq!(received(&mut harness), [0, 4], "{qos:?}");
    }
}

#[test]
fn member_that_reconnects_with_permission_is_chosen_again() {
    let mut harness = group(durable_for("guest", 600), restricted(), QOS1);
    harness.drop_connection("guest");
    connect(&mut harness, "guest", durable_for("guest", 600), Permissions::all());
    send_four(&mut harness, "lab/private", QOS1);
    assert_eq!(received(&mut harness), [2, 2]);
}

#[test]
fn a_message_that_no_member_may_read_is_dropped_once() {
    let mut harness = group(clean("guest"), Permissions::all(), QOS1);
    harness.bed.permissions = restricted();
    harness.update_permissions(&[]);
    harness.records_events = true;
    send_four(&mut harness, "lab/private", QOS1);
    let timeline = harness.timeline();
    assert_eq!(timeline.matches("NotAuthorized").count(), 4, "{timeline}");
    assert_eq!(harness.node().shard_states()[0].counts().1, 0, "no message is left");
}
