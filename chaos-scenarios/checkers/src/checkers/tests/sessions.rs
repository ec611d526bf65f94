use crate::checkers::Checker;
use crate::checkers::client::sessions::{
    CLEAN_START_DISCARDS, DISCARD_AT_EXPIRY, KEEP_UNTIL_EXPIRY, SESSION_PRESENT_ACCURATE, SESSION_RESUMED,
};
use crate::checkers::client::subscriptions::UNSUBSCRIBE_STOPS;
use crate::checkers::history_builder::{HistoryBuilder, QOS1, QOS2};
use broker_core::event::DropReason;
use sim::history::{Ack, ClientIndex, ClosedBy, Connect, Disconnect, DownReason, Packet};

/// The checkers that judge the Session Present flag.
const SESSION_PRESENT_CHECKERS: [Checker; 4] =
    [SESSION_RESUMED, SESSION_PRESENT_ACCURATE, KEEP_UNTIL_EXPIRY, DISCARD_AT_EXPIRY];

fn clean(builder: &HistoryBuilder, client: ClientIndex) -> Connect {
    Connect { clean_start: true, ..builder.connect_of(client) }
}

fn short(builder: &HistoryBuilder, client: ClientIndex) -> Connect {
    Connect { session_expiry_s: 2, ..builder.connect_of(client) }
}

#[test]
fn a_message_of_a_discarded_session_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS1);
    builder.closes(bob, ClosedBy::Network);
    builder.join_clean(bob);
    builder.holds(&[CLEAN_START_DISCARDS, SESSION_PRESENT_ACCURATE]);
    let message = builder.says(alice, "t", QOS1);
    builder.takes(bob, message, 1);
    assert_eq!(builder.violation(CLEAN_START_DISCARDS).message, Some(message));
    builder.holds(&[DISCARD_AT_EXPIRY, UNSUBSCRIBE_STOPS]);
}

#[test]
fn a_pubrel_of_a_discarded_session_is_found() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
    let message = builder.says(alice, "t", QOS2);
    builder.hears(bob, message, 1);
    builder.sends(bob, Packet::PubRec(Ack::ok(1)));
    builder.closes(bob, ClosedBy::Network);
    builder.join_clean(bob);
    builder.holds(&[CLEAN_START_DISCARDS]);
    builder.got(bob, Packet::PubRel(Ack::ok(1)));
    builder.violation(CLEAN_START_DISCARDS);
}

#[test]
fn a_pubrel_is_owed_for_each_message_that_is_withheld_and_for_no_other() {
    let (mut builder, alice, bob) = HistoryBuilder::with_subscriber("t", QOS2);
    builder.closes(bob, ClosedBy::Network);
    let message = builder.says(alice, "t", QOS2);
    let connect = builder.connect_of(bob);
    builder.join_as(bob, connect, true);
    builder.drops(bob, message, DropReason::NotAuthorized);
    builder.got(bob, Packet::PubRel(Ack::ok(1)));
    builder.holds(&[CLEAN_START_DISCARDS]);
    builder.got(bob, Packet::PubRel(Ack::ok(2)));
    builder.violation(CLEAN_START_DISCARDS);
}

#[test]
fn a_session_that_is_not_resumed_is_found() {
    let mut builder = HistoryBuilder::new();
    let bob = builder.durable("bob");
    builder.goes_down(DownReason::PowerLost, &[bob]);
    builder.starts();
    let connect = builder.connect_of(bob);
    builder.join_as(bob, connect, false);
    assert_eq!(builder.violation(SESSION_RESUMED).client, Some(bob));
    assert_eq!(builder.violation(KEEP_UNTIL_EXPIRY).client, Some(bob));
}

#[test]
fn a_session_that_a_takeover_forgets_is_found() {
    let mut builder = HistoryBuilder::new();
    let bob = builder.durable("bob");
    let connect = builder.connect_of(bob);
    builder.join_as(bob, connect, false);
    assert_eq!(builder.violation(SESSION_RESUMED).client, Some(bob));
    builder.holds(&[KEEP_UNTIL_EXPIRY]);
}

#[test]
fn a_session_may_be_gone_after_an_unanswered_clean_start() {
    let mut builder = HistoryBuilder::new();
    let bob = builder.durable("bob");
    builder.closes(bob, ClosedBy::Network);
    let connect = clean(&builder, bob);
    builder.call(bob, connect);
    builder.closes(bob, ClosedBy::Network);
    let connect = builder.connect_of(bob);
    builder.join_as(bob, connect, false);
    builder.holds(&SESSION_PRESENT_CHECKERS);
}

#[test]
fn session_present_for_nobody_is_found() {
    let mut builder = HistoryBuilder::new();
    let bob = builder.durable("bob");
    builder.closes(bob, ClosedBy::Network);
    let connect = clean(&builder, bob);
    builder.join_as(bob, connect, true);
    assert_eq!(builder.violation(SESSION_PRESENT_ACCURATE).client, Some(bob));

    let mut builder = HistoryBuilder::new();
    let bob = builder.scenario.client(sim::scenario::ClientSpec::durable("bob", sim::history::Version::V5));
    let connect = builder.connect_of(bob);
    builder.join_as(bob, connect, true);
    assert_eq!(builder.violation(SESSION_PRESENT_ACCURATE).client, Some(bob));
}

#[test]
fn a_session_that_was_to_end_with_its_connection_is_not_present() {
    let mut builder = HistoryBuilder::new();
    let bob = builder.clean("bob");
    builder.closes(bob, ClosedBy::Network);
    builder.wait_ms(2_000);
    let connect = Connect { clean_start: false, ..builder.connect_of(bob) };
    builder.join_as(bob, connect, true);
    assert_eq!(builder.violation(SESSION_PRESENT_ACCURATE).client, Some(bob));
}

#[test]
fn an_expired_session_is_not_present_and_one_that_has_time_left_is() {
    for (away_ms, present, broken) in [
        (20_000, true, Some(DISCARD_AT_EXPIRY)),
        (20_000, false, None),
        (500, false, Some(KEEP_UNTIL_EXPIRY)),
        (500, true, None),
        (3_000, true, None),
        (5_000, true, Some(DISCARD_AT_EXPIRY)),
    ] {
        let mut builder = HistoryBuilder::new();
        let bob =
            builder.scenario.client(sim::scenario::ClientSpec::durable("bob", sim::history::Version::V5));
        let connect = short(&builder, bob);
        builder.join_as(bob, connect.clone(), false);
        builder.closes(bob, ClosedBy::Network);
        builder.wait_ms(away_ms);
        builder.join_as(bob, connect, present);
        match broken {
            Some(checker) => assert_eq!(builder.violation(checker).client, Some(bob)),
            None => builder.holds(&SESSION_PRESENT_CHECKERS),
        }
    }
}

#[test]
fn a_session_is_kept_from_the_last_ping_that_was_answered() {
    for answers in [1, 2] {
        let mut builder = HistoryBuilder::new();
        let bob =
            builder.scenario.client(sim::scenario::ClientSpec::durable("bob", sim::history::Version::V5));
        let connect = short(&builder, bob);
        builder.join_as(bob, connect.clone(), false);
        builder.sends(bob, Packet::PingReq);
        builder.wait_ms(20_000);
        builder.sends(bob, Packet::PingReq);
        for _ in 0..answers {
            builder.got(bob, Packet::PingResp);
        }
        builder.closes(bob, ClosedBy::Network);
        builder.join_as(bob, connect, false);
        assert_eq!(builder.violates(KEEP_UNTIL_EXPIRY), answers == 2);
    }
}

#[test]
fn a_message_of_an_expired_session_is_found() {
    let mut builder = HistoryBuilder::new();
    let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
    builder.closes(bob, ClosedBy::Network);
    let connect = short(&builder, bob);
    builder.join_as(bob, connect.clone(), true);
    builder.subscribes(bob, "t", QOS1);
    builder.closes(bob, ClosedBy::Network);
    builder.wait_ms(20_000);
    builder.join_as(bob, connect, false);
    let message = builder.says(alice, "t", QOS1);
    builder.takes(bob, message, 1);
    assert_eq!(builder.violation(DISCARD_AT_EXPIRY).message, Some(message));
    builder.holds(&[CLEAN_START_DISCARDS, UNSUBSCRIBE_STOPS]);
}

#[test]
fn the_expiry_of_a_goodbye_that_was_heard_counts_and_no_other() {
    // Each case holds the expiry in CONNECT, the expiry in DISCONNECT, whether the session is
    // present five seconds later, and the invariant that this breaks.
    let cases = [
        (3_600, 0, true, Some(SESSION_PRESENT_ACCURATE)),
        (3_600, 2, true, Some(DISCARD_AT_EXPIRY)),
        (3_600, 2, false, None),
        (2, 3_600, false, Some(KEEP_UNTIL_EXPIRY)),
        (2, 3_600, true, None),
    ];
    for (first_s, then_s, session_present, broken) in cases {
        let mut builder = HistoryBuilder::new();
        builder.starts();
        let alice = builder.durable("alice");
        builder.leaves(alice, 0);
        builder.wait_ms(1_000);
        let connect = Connect { session_expiry_s: first_s, ..builder.connect_of(alice) };
        builder.join_as(alice, connect, true);
        builder.sends(alice, Packet::Disconnect(Disconnect { reason: 0, session_expiry_s: Some(then_s) }));
        builder.closes(alice, ClosedBy::Client);
        builder.wait_ms(5_000);
        builder.join_as(alice, builder.connect_of(alice), session_present);
        match broken {
            Some(checker) => drop(builder.violation(checker)),
            None => builder.holds(&SESSION_PRESENT_CHECKERS),
        }
    }
}
