//! Checks when sessions are created, resumed and discarded (checkers 18, 19, 20, 22 and 23).

use super::subscriptions::{UnsolicitedReason, unsolicited};
use crate::checkers::cases::is_judged;
use crate::checkers::delivery::first_missing;
use crate::checkers::{Checker, Verdict, Violation, if_durable};
use crate::model::{
    Conn, ExpectedSessionPresent, Model, NoSessionReason, RecordIndex, SessionLifetime, SessionStart,
};
use broker_core::event::{DropReason, Event};
use sim::history::{EventKind, Packet};
use std::collections::BTreeSet;
use std::ops::Range;

/// Exemptions:
/// - Sessions that a CONNECT without a CONNACK may have replaced.
/// - Deliveries that a subscription of the new session may explain.
/// - A PUBREL that the client caused with a PUBREC, and one PUBREL for each message recorded as
///   `NotAuthorized` or `PacketTooLarge` for the client, or that the operator has skipped.
pub(in crate::checkers) const CLEAN_START_DISCARDS: Checker = Checker {
    number: 18,
    name: "CleanStartDiscards",
    statement: "a clean start discards the session, with its subscriptions, messages and exchanges",
    clause: "MQTT-3.1.2-4",
    check: |model| Verdict::first(leftover(model, true).or_else(|| stray_pubrel(model))),
};

/// Exemptions:
/// - Runs that may lose acknowledged data, such as a crash with `async` durability.
/// - Another connection may have ended the session in between: it had Clean Start or no session expiry, or it
///   got no CONNACK and changed the expiry in its DISCONNECT.
/// - The session may have expired. Its expiry counts from the last answered request, allowing for clock
///   error. If a DISCONNECT that changed the interval may have been lost, the shorter interval applies. A
///   takeover (0x8E) proves that the session had not expired.
/// - The operator may have deleted the session.
/// - No earlier connection had its CONNACK before this CONNECT.
pub(in crate::checkers) const SESSION_RESUMED: Checker = Checker {
    number: 19,
    name: "SessionResumed",
    statement: "a session that exists is resumed",
    clause: "MQTT-3.1.2-5",
    check: |model| if_durable(model, || not_resumed(model, |_, _| true)),
};

/// Exemptions:
/// - An earlier CONNECT with the same client identifier may have created a session, even if it was refused or
///   unanswered.
/// - Outside the simulator and in a federation, a session with expiry 0 may be resumed until the broker has
///   surely noticed the end of its connection. That takes the normal network and disk delay, or lasts until
///   the nodes have recovered from any fault. A half-open connection may never be noticed.
pub(in crate::checkers) const SESSION_PRESENT_ACCURATE: Checker = Checker {
    number: 20,
    name: "SessionPresentAccurate",
    statement: "Session Present is not set when there is no session",
    clause: "MQTT-3.2.2-2, MQTT-3.2.2-3",
    check: |model| Verdict::first(wrongly_resumed(model, |gone| gone != NoSessionReason::Expired)),
};

/// Exemptions:
/// - The exemptions of `SessionResumed` (checker 19) for the session, and of `NoAcknowledgedLoss` (checker 1)
///   for its messages.
/// - Messages of shared subscriptions, which `NoAcknowledgedLoss` covers.
pub(in crate::checkers) const KEEP_UNTIL_EXPIRY: Checker = Checker {
    number: 22,
    name: "KeepUntilExpiry",
    statement: "a disconnected session keeps its queued messages until it expires",
    clause: "MQTT-4.1.0-1, MQTT-3.1.2-23",
    check: |model| if_durable(model, || not_resumed(model, was_away).or_else(|| lost_while_away(model))),
};

/// Exemptions:
/// - A session may outlive its expiry by 1 s plus the clock error. If a DISCONNECT that changed the interval
///   may have been lost, the longer interval applies.
/// - After a fault, the expiry counts from 10 s after the nodes have recovered, because the broker can only
///   estimate the time of a crash from its last log entry.
/// - A session whose disconnect the broker may not have noticed, or that another CONNECT may have resumed in
///   between.
/// - For deliveries, the exemptions of `CleanStartDiscards` (checker 18).
pub(in crate::checkers) const DISCARD_AT_EXPIRY: Checker = Checker {
    number: 23,
    name: "DiscardAtExpiry",
    statement: "an expired session is not resumed, and its subscriptions and messages are discarded",
    clause: "MQTT-4.1.0-2",
    check: |model| {
        Verdict::first(
            wrongly_resumed(model, |gone| gone == NoSessionReason::Expired)
                .or_else(|| leftover(model, false)),
        )
    },
};

/// Finds a delivery that matches only a subscription of an earlier session with the same client identifier.
/// Searches the sessions that began with Clean Start if `clean` is true, and the other new sessions if not.
fn leftover(model: &Model<'_>, clean: bool) -> Option<Violation> {
    let lifetimes = model.lifetimes.iter().filter(|lifetime| lifetime.began == SessionStart::Anew);
    lifetimes.filter(|lifetime| began_clean(model, lifetime) == clean).find_map(|lifetime| {
        model.cases.count("sessions that replace an earlier one", None, lifetime.previous.is_some().into());
        let found = unsolicited(model, lifetime)?;
        let of_before = matches!(found.1, UnsolicitedReason::OfEarlierLifetime(_));
        of_before.then_some(found.0)
    })
}

fn began_clean(model: &Model<'_>, lifetime: &SessionLifetime<'_>) -> bool {
    let first = &model.conns[lifetime.conns.first().expect("a lifetime has a connection")];
    first.connect.is_some_and(|(_, _, connect)| connect.clean_start)
}

/// A PUBREL for a QoS 2 exchange that did not begin in the session that receives it. One case is allowed: the
/// broker drops a message that it may have sent on a lost connection, and is not allowed to resend. It
/// records the reason and still sends PUBREL, even to a client that never saw the message.
fn stray_pubrel(model: &Model<'_>) -> Option<Violation> {
    for lifetime in model.lifetimes.iter().filter(|lifetime| lifetime.began == SessionStart::Anew) {
        let mut begun: BTreeSet<u16> = BTreeSet::new();
        let mut strays = 0;
        for index in model.indexes_of(lifetime) {
            match &model.record(index).kind {
                EventKind::Received { packet: Packet::Publish(publish), .. } => {
                    begun.insert(publish.id);
                }
                // A client may cause a PUBREL itself, by answering a message that was never sent to
                // it.
                EventKind::Sent { packet: Packet::PubRec(ack), .. } => {
                    begun.insert(ack.id);
                }
                EventKind::Received { packet: Packet::PubRel(ack), .. } if !begun.contains(&ack.id) => {
                    strays += 1;
                    let first = &model.conns[lifetime.conns.first().expect("a lifetime has a connection")];
                    if strays <= withheld(model, lifetime.client_id, first.opened..index) {
                        // An unanswered PUBREL is resent on the next connection.
                        begun.insert(ack.id);
                        continue;
                    }
                    let what = format!(
                        "PUBREL {} arrived, but no PUBLISH of this session had that identifier",
                        ack.id
                    );
                    return Some(Violation::at(model, index, what).after(first.accepted()));
                }
                _ => {}
            }
        }
    }
    None
}

/// The number of messages that the broker recorded as withheld from a client between two records, because
/// they are forbidden, too large or skipped.
fn withheld(model: &Model<'_>, client: &str, between: Range<RecordIndex>) -> usize {
    let records = &model.history.records[between.clone()];
    let withheld = records.iter().filter(|record| match &record.kind {
        EventKind::Broker { event: Event::Locked { client_id: whose, .. }, .. } => whose == client,
        EventKind::Broker { event: Event::Dropped { client_id: Some(whose), reason, .. }, .. } => {
            whose == client && matches!(reason, DropReason::NotAuthorized | DropReason::PacketTooLarge)
        }
        _ => false,
    });
    let skips = model.faults.admin.skips.iter();
    withheld.count() + skips.filter(|it| it.client_id == client && between.contains(&it.index)).count()
}

const CONNACKS: &str = "Session Present flags";

/// The accepted connections, each with the required value of its Session Present flag.
fn expectations<'m, 'a>(
    model: &'m Model<'a>,
) -> impl Iterator<Item = (&'m Conn<'a>, ExpectedSessionPresent)> {
    model.conns.values().filter(|conn| conn.accepted().is_some()).map(|conn| {
        let expectation = model.expectation(conn);
        if expectation == ExpectedSessionPresent::Either {
            model.cases.exempt(CONNACKS, "the session may or may not exist");
        }
        (conn, expectation)
    })
}

fn not_resumed(model: &Model<'_>, concerned: impl Fn(&Conn<'_>, &Conn<'_>) -> bool) -> Option<Violation> {
    expectations(model).find_map(|(conn, expectation)| match expectation {
        ExpectedSessionPresent::Held { by }
            if concerned(&model.conns[&by], conn) && is_judged!(model, CONNACKS) && !conn.resumed() =>
        {
            let holder = &model.conns[&by];
            let client_id = conn.client_id().unwrap_or_default();
            let what = format!("the session of '{client_id}' should still exist, but was not resumed");
            let closed = holder.closed.map(|(index, _, _)| index);
            Some(Violation::at(model, conn.accepted()?, what).after(holder.accepted()).after(closed))
        }
        _ => None,
    })
}

/// Whether `holder` was closed before `conn` was opened, so that the session was offline and not taken over.
fn was_away(holder: &Conn<'_>, conn: &Conn<'_>) -> bool {
    holder.closed.is_some_and(|(index, _, _)| index < conn.opened)
}

fn wrongly_resumed(model: &Model<'_>, concerned: impl Fn(NoSessionReason) -> bool) -> Option<Violation> {
    expectations(model).find_map(|(conn, expectation)| match expectation {
        ExpectedSessionPresent::Gone(gone)
            if concerned(gone) && is_judged!(model, CONNACKS) && conn.resumed() =>
        {
            let why = match gone {
                NoSessionReason::CleanStart => "the client requested a clean start",
                NoSessionReason::NeverWas => "no client had connected with that identifier",
                NoSessionReason::EndedWithConnection => "the session should have ended with its connection",
                NoSessionReason::Expired => "its expiry interval had passed",
                NoSessionReason::Deleted => "the operator had deleted the session",
            };
            let client_id = conn.client_id().unwrap_or_default();
            let what = format!("Session Present is set for '{client_id}', although {why}");
            let earlier = model.conns_of(client_id);
            let closed = earlier.filter(|other| other.id < conn.id).filter_map(|other| other.closed);
            let closed = closed.map(|(index, _, _)| index).max();
            Some(Violation::at(model, conn.accepted()?, what).after(closed))
        }
        _ => None,
    })
}

/// A message that was published while the session was offline, and was never delivered to it.
fn lost_while_away(model: &Model<'_>) -> Option<Violation> {
    let away = first_missing(model, |expected| {
        let conn = model.conn_before(model.lifetime(expected.lifetime), expected.sent);
        expected.group.is_none() && conn.is_some_and(|conn| !conn.open_at(expected.sent))
    })?;
    let lifetime = model.lifetime(away.lifetime);
    let what = format!(
        "{} was sent while '{}' was offline, was acknowledged, and was never delivered to it",
        away.tag, lifetime.client_id
    );
    let back = model.last_conn(lifetime).accepted();
    Some(Violation::at(model, away.acknowledged, what).about(away.tag).after([away.sent]).after(back))
}
