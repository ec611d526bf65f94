use crate::checkers::client::takeover::{FENCING, ONE_CONNECTION};
use crate::checkers::history_builder::{HistoryBuilder, QOS1};
use broker_core::ids::ConnId;
use sim::history::{Ack, ClientIndex, ClosedBy, Disconnect, Packet};

const TAKEN_OVER: u8 = 0x8e;

/// Alice takes over her own session.
fn alice_twice() -> (HistoryBuilder, ClientIndex, ConnId) {
    let mut builder = HistoryBuilder::new();
    let alice = builder.durable("alice");
    let old = builder.conn(alice);
    builder.join(alice);
    (builder, alice, old)
}

fn dismissed(builder: &mut HistoryBuilder, client: ClientIndex, conn: ConnId, reason: u8) {
    let disconnect = Disconnect { reason, session_expiry_s: None };
    builder.got_on(client, conn, Packet::Disconnect(disconnect));
    builder.closes_conn(client, conn, ClosedBy::Broker);
}

#[test]
fn the_older_connection_is_closed_with_its_reason() {
    let (mut builder, alice, old) = alice_twice();
    dismissed(&mut builder, alice, old, TAKEN_OVER);
    builder.ends();
    builder.is_fine();
}

#[test]
fn an_older_connection_that_stays_is_found() {
    let (mut builder, _, _) = alice_twice();
    builder.ends();
    builder.violation(ONE_CONNECTION);
}

#[test]
fn another_reason_or_none_is_found() {
    let (mut builder, alice, old) = alice_twice();
    dismissed(&mut builder, alice, old, 0);
    builder.violation(ONE_CONNECTION);

    let (mut builder, alice, old) = alice_twice();
    builder.closes_conn(alice, old, ClosedBy::Broker);
    builder.violation(ONE_CONNECTION);
}

#[test]
fn an_acknowledgement_after_the_takeover_is_found() {
    let (mut builder, alice, old) = alice_twice();
    let publish = sim::history::Publish { qos: QOS1, id: 3, topic: "t".into(), ..Default::default() };
    builder.push(sim::history::EventKind::Sent {
        client: alice,
        conn: old,
        packet: Packet::Publish(publish),
    });
    builder.holds(&[FENCING]);
    builder.got_on(alice, old, Packet::PubAck(Ack::ok(3)));
    builder.violation(FENCING);
}

#[test]
fn a_delivery_after_the_takeover_is_found() {
    let (mut builder, alice, old) = alice_twice();
    let bob = builder.durable("bob");
    builder.subscribes(alice, "t", QOS1);
    let message = builder.says(bob, "t", QOS1);
    let publish = builder.copy(message, 1);
    builder.push(sim::history::EventKind::Ignored {
        client: alice,
        conn: old,
        packet: Packet::Publish(publish),
    });
    assert_eq!(builder.violation(FENCING).message, Some(message));
}

#[test]
fn a_client_that_misbehaves_may_be_closed_for_that_first() {
    let mut builder = HistoryBuilder::new();
    let alice = builder.durable("alice");
    let old = builder.conn(alice);
    builder.sends(alice, Packet::Garbage { bytes: 3 });
    builder.join(alice);
    dismissed(&mut builder, alice, old, 0x81);
    builder.holds(&[ONE_CONNECTION]);
}
