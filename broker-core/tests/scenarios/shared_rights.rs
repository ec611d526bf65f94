//! A shared subscription never assigns a message to a member without read permission while another
//! member has that permission.

use super::bench::{Bench, ack, clean, durable, publish, subscribe};
use broker_core::auth::{Action, Permissions, Rule};
use broker_core::codec::packet::{Connect, Packet, QoS};
use broker_core::time::Duration;
use broker_core::topic::TopicFilter;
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

fn connect(bench: &mut Bench, name: &'static str, connect: Connect, permissions: Arc<Permissions>) {
    bench.permissions = permissions;
    bench.connect(name, connect);
}

/// A shared subscription with two members: `guest`, and the durable `reader`, which may read
/// everything.
fn group(guest: Connect, permissions: Arc<Permissions>, qos: QoS) -> Bench {
    let mut bench = Bench::new();
    connect(&mut bench, "guest", guest, permissions);
    connect(&mut bench, "reader", durable("reader", 600), all());
    bench.connect("sender", clean("sender"));
    bench.send("guest", subscribe(GROUP, qos));
    bench.send("reader", subscribe(GROUP, qos));
    bench
}

fn send_four(bench: &mut Bench, topic: &'static str, qos: QoS) {
    for id in 1..=4 {
        bench.send("sender", publish(topic, "x", qos, if qos == QoS::AtMostOnce { 0 } else { id }));
        if qos == QoS::ExactlyOnce {
            bench.send("sender", Packet::PubRel(ack(id)));
        }
    }
}

/// How many messages `guest` and `reader` have received since the last call.
fn received(bench: &mut Bench) -> [usize; 2] {
    bench.check();
    let timeline = bench.timeline();
    ["guest < PUBLISH", "reader < PUBLISH"].map(|line| timeline.matches(line).count())
}

fn set_rights_of_guest(bench: &mut Bench, permissions: Arc<Permissions>) {
    use broker_core::api::Broker;
    let guest = bench.node.connected().into_iter().find(|client| client.client_id == "guest");
    bench.node.set_permissions(guest.expect("it is connected").conn, Some(permissions));
    bench.suspend(Duration::ZERO);
}

#[test]
fn members_share_only_the_topics_that_they_may_read() {
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce] {
        for guest in [clean("guest"), durable("guest", 600)] {
            let mut bench = group(guest, restricted(), qos);
            send_four(&mut bench, "lab/private", qos);
            assert_eq!(received(&mut bench), [0, 4], "{qos:?}");
            send_four(&mut bench, "lab/public", qos);
            assert_eq!(received(&mut bench), [2, 2], "{qos:?}");
        }
    }
}

#[test]
fn a_right_can_be_withdrawn_and_granted_again() {
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce] {
        let mut bench = group(clean("guest"), all(), qos);
        for (permissions, expected) in [(restricted(), [0, 4]), (all(), [2, 2])] {
            set_rights_of_guest(&mut bench, permissions);
            send_four(&mut bench, "lab/private", qos);
            assert_eq!(received(&mut bench), expected, "{qos:?}");
        }
    }
}

#[test]
fn messages_wait_for_an_absent_reader_also_across_a_restart() {
    let mut bench = group(durable("guest", 600), restricted(), QoS::AtLeastOnce);
    bench.lose("reader");
    send_four(&mut bench, "lab/private", QoS::AtLeastOnce);
    bench.power_loss(Duration::from_secs(1));
    bench.connect("sender", clean("sender"));
    send_four(&mut bench, "lab/private", QoS::AtLeastOnce);
    bench.connect("reader", durable("reader", 600));
    assert_eq!(received(&mut bench), [0, 8]);
}

#[test]
fn a_member_that_returns_without_the_right_gives_its_backlog_back() {
    for qos in [QoS::AtLeastOnce, QoS::ExactlyOnce] {
        let mut bench = group(durable("guest", 600), all(), qos);
        bench.lose("guest");
        bench.lose("reader");
        send_four(&mut bench, "lab/private", qos);
        connect(&mut bench, "guest", durable("guest", 600), restricted());
        connect(&mut bench, "reader", durable("reader", 600), all());
        assert_eq!(received(&mut bench), [0, 4], "{qos:?}");
    }
}

#[test]
fn a_member_that_returns_with_the_right_is_chosen_again() {
    let mut bench = group(durable("guest", 600), restricted(), QoS::AtLeastOnce);
    bench.lose("guest");
    connect(&mut bench, "guest", durable("guest", 600), all());
    send_four(&mut bench, "lab/private", QoS::AtLeastOnce);
    assert_eq!(received(&mut bench), [2, 2]);
}

#[test]
fn a_message_that_no_member_may_read_is_dropped_once() {
    let mut bench = group(clean("guest"), all(), QoS::AtLeastOnce);
    bench.permissions = restricted();
    bench.review(&[]);
    bench.tells_events = true;
    send_four(&mut bench, "lab/private", QoS::AtLeastOnce);
    let timeline = bench.timeline();
    assert_eq!(timeline.matches("NotAuthorized").count(), 4, "{timeline}");
    assert_eq!(bench.node.machines()[0].counts().1, 0, "no message is left");
}
