//! The lifetimes of sessions. A lifetime lasts from the creation of a session until the next session with the
//! same client identifier.
//!
//! A lifetime begins with a CONNACK without Session Present. Sometimes Session Present is set, but the
//! session may have been replaced before: by a CONNECT with Clean Start whose answer never came. The new
//! lifetime is then *uncertain*. The checkers demand nothing of the old lifetime any more, but its
//! subscriptions and messages may still show.

use super::connections::Conn;
use super::fault_timeline::{FaultTimeline, LATE_DETACH};
use super::{LifetimeId, RecordIndex};
use broker_core::ids::ConnId;
use broker_core::time::Duration;
use sim::history::{ClientIndex, EventKind, History};
use std::collections::BTreeMap;

/// A lifetime of a session.
#[derive(Debug)]
pub struct SessionLifetime<'a> {
    /// This lifetime's index in `Model::lifetimes`.
    pub no: LifetimeId,
    /// The MQTT client identifier.
    pub client_id: &'a str,
    /// The session's accepted connections, in order.
    pub conns: Vec<ConnId>,
    /// Whether the session was certainly new, or may continue the previous one.
    pub began: SessionStart,
    /// The previous lifetime with the same client identifier.
    pub previous: Option<LifetimeId>,
    /// The first record at which the lifetime may have ended, if there is one.
    pub may_end: Option<RecordIndex>,
    /// Whether the session's client is connected and idle at the end of the run. If so, all messages for the
    /// session must have arrived.
    pub at_rest: bool,
}

/// Whether a session lifetime certainly began with a new session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionStart {
    /// The session is new: its first CONNACK had Session Present unset.
    Anew,
    /// The session may be new: CONNACK had Session Present set, but an earlier unanswered CONNECT may have
    /// replaced the previous session.
    Perhaps,
}

/// The required value of Session Present in a CONNACK.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpectedSessionPresent {
    /// A session exists and must be resumed.
    Held {
        /// The connection that had the session last.
        by: ConnId,
    },
    /// There is no session to resume, for this reason.
    Gone(NoSessionReason),
    /// Session Present may be set or not.
    Either,
}

/// Why there is no session to resume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoSessionReason {
    /// The client asked for a clean start.
    CleanStart,
    /// No client had connected with this identifier.
    NeverWas,
    /// The session ended with its connection.
    EndedWithConnection,
    /// The session's expiry interval had passed.
    Expired,
    /// The operator had deleted the session.
    Deleted,
}

/// Connections by MQTT client identifier, in the order in which CONNECT was sent.
pub(super) type ConnsByClientId<'a> = BTreeMap<&'a str, Vec<ConnId>>;

pub(super) fn by_client_id<'a>(conns: &BTreeMap<ConnId, Conn<'a>>) -> ConnsByClientId<'a> {
    let mut found: BTreeMap<&'a str, Vec<(RecordIndex, ConnId)>> = BTreeMap::new();
    for conn in conns.values() {
        if let (Some(client_id), Some((index, _, _))) = (conn.client_id(), conn.connect) {
            found.entry(client_id).or_default().push((index, conn.id));
        }
    }
    let sorted = found.into_iter().map(|(client_id, mut list)| {
        list.sort_unstable();
        (client_id, list.into_iter().map(|(_, conn)| conn).collect())
    });
    sorted.collect()
}

pub(super) fn read<'a>(
    history: &History,
    faults: &FaultTimeline<'a>,
    conns: &BTreeMap<ConnId, Conn<'a>>,
    by_client_id: &ConnsByClientId<'a>,
) -> Vec<SessionLifetime<'a>> {
    let restless = restless(history, faults);
    let mut lifetimes = Vec::new();
    for (client_id, list) in by_client_id {
        let list: &[&Conn<'a>] = &list.iter().map(|id| &conns[id]).collect::<Vec<_>>();
        let first_lifetime = lifetimes.len();
        for conn in in_order_of_acceptance(list) {
            let last = lifetimes.get(first_lifetime..).and_then(<[SessionLifetime<'a>]>::last);
            let previous = last.and_then(|lifetime| lifetime.conns.last()).map(|before| &conns[before]);
            let began = match previous {
                Some(previous) if conn.resumed() => {
                    may_have_changed(faults, list, previous, conn).then_some(SessionStart::Perhaps)
                }
                None if conn.resumed() => Some(SessionStart::Perhaps),
                _ => Some(SessionStart::Anew),
            };
            match began {
                None => lifetimes.last_mut().expect("the resumed session has a lifetime").conns.push(conn.id),
                Some(began) => {
                    let previous = last.map(|lifetime| lifetime.no);
                    let no = LifetimeId(lifetimes.len());
                    let conns = vec![conn.id];
                    lifetimes.push(SessionLifetime {
                        no,
                        client_id,
                        conns,
                        began,
                        previous,
                        may_end: None,
                        at_rest: false,
                    });
                }
            }
        }
        let count = lifetimes.len();
        for (position, lifetime) in lifetimes.iter_mut().enumerate().skip(first_lifetime) {
            lifetime.may_end = may_end(faults, conns, list, lifetime);
            let last = &conns[lifetime.conns.last().expect("a lifetime has a connection")];
            let whole = lifetime.may_end.is_none() && position + 1 == count;
            lifetime.at_rest = whole && is_at_rest(faults, last, &restless);
        }
    }
    lifetimes
}

/// What must be true of Session Present in the CONNACK of `conn`.
pub(super) fn expectation(
    history: &History,
    faults: &FaultTimeline<'_>,
    conns: &BTreeMap<ConnId, Conn<'_>>,
    list: &[ConnId],
    conn: &Conn<'_>,
) -> ExpectedSessionPresent {
    let Some((connect_index, connect_at, connect)) = conn.connect else {
        return ExpectedSessionPresent::Either;
    };
    let (Some(connack_index), Some((_, connack_at, _))) = (conn.accepted(), conn.connack) else {
        return ExpectedSessionPresent::Either;
    };
    if connect.clean_start {
        return ExpectedSessionPresent::Gone(NoSessionReason::CleanStart);
    }
    let others: Vec<&Conn<'_>> =
        list.iter().map(|id| &conns[id]).filter(|other| other.id != conn.id).collect();
    let before = |other: &&&Conn<'_>| other.connect.is_some_and(|(index, _, _)| index < connack_index);
    if !others.iter().any(|other| before(&other)) {
        return ExpectedSessionPresent::Gone(NoSessionReason::NeverWas);
    }
    let accepted = others.iter().filter(|other| other.accepted().is_some_and(|index| index < connect_index));
    let Some(last) = accepted.max_by_key(|other| other.accepted()) else {
        return ExpectedSessionPresent::Either;
    };
    let unclear: Vec<&&Conn<'_>> = others
        .iter()
        .filter(|other| other.id != last.id && may_act_between(faults, other, last, conn))
        .collect();
    let (shortest_s, longest_s) = last.expiry_s();
    let skew = faults.clock_skew_between(last.alive_at, connack_at);
    if unclear.iter().any(|other| may_reset(other) && !other.is_abandoned_before(last, faults)) {
        return ExpectedSessionPresent::Either;
    }
    if unclear.is_empty() && faults.certain_deletion(last, connect_index).is_some() {
        return ExpectedSessionPresent::Gone(NoSessionReason::Deleted);
    }
    let held_at = last.pinged_at(history).map_or(last.alive_at, |at| at.max(last.alive_at));
    let mut away = connack_at.saturating_since(held_at) + skew;
    if let Some((_, attached_at, _)) = last.connack
        && faults.has_single_session_store()
    {
        away = away.min(faults.longest_absence(attached_at, connack_at));
    }
    // If the client has not seen the last connection end, the broker may have closed it for its
    // silence, and the session may have ended with it. If the broker reported a takeover instead,
    // the session still existed at that time.
    let takeover = unclear.is_empty() && last.taken_over_after(connect_index);
    if shortest_s > 0
        && faults.possible_deletion(last, connack_at).is_none()
        && (takeover || shortest_s == u32::MAX || away < Duration::from_secs(shortest_s.into()))
    {
        return ExpectedSessionPresent::Held { by: last.id };
    }
    // At the latest, this takeover closes the last connection, and so ends its session. [MQTT-3.1.4-3]
    if longest_s == 0 && unclear.is_empty() && faults.has_single_session_store() {
        return ExpectedSessionPresent::Gone(NoSessionReason::EndedWithConnection);
    }
    let detached_at = last.detached_at(faults, connack_at);
    let Some(settled_at) = detached_at.or_else(|| last.settled_at(faults)).filter(|at| *at < connect_at)
    else {
        return ExpectedSessionPresent::Either;
    };
    if !unclear.is_empty() {
        return ExpectedSessionPresent::Either;
    }
    let late = if detached_at.is_some() { Duration::ZERO } else { LATE_DETACH };
    let margin = faults.clock_slack_between(last.alive_at, connack_at) + late + Duration::from_secs(1);
    match longest_s {
        0 => ExpectedSessionPresent::Gone(NoSessionReason::EndedWithConnection),
        u32::MAX => ExpectedSessionPresent::Either,
        _ if connect_at.saturating_since(settled_at) > Duration::from_secs(longest_s.into()) + margin => {
            ExpectedSessionPresent::Gone(NoSessionReason::Expired)
        }
        _ => ExpectedSessionPresent::Either,
    }
}

fn in_order_of_acceptance<'c, 'a>(list: &[&'c Conn<'a>]) -> Vec<&'c Conn<'a>> {
    let mut accepted: Vec<&Conn<'a>> =
        list.iter().copied().filter(|conn| conn.accepted().is_some()).collect();
    accepted.sort_by_key(|conn| conn.accepted());
    accepted
}

/// Whether `conn` may discard the existing session, or make it end with the connection. A connection without
/// a CONNACK may still have taken over the session, so its DISCONNECT counts too if it sets a new expiry
/// interval.
fn may_reset(conn: &Conn<'_>) -> bool {
    let shortened =
        conn.connack.is_none() && conn.left.is_some_and(|(_, left)| left.session_expiry_s.is_some());
    conn.connect.is_some_and(|(_, _, connect)| connect.clean_start) || conn.expiry_s().0 == 0 || shortened
}

/// Whether the broker may have processed `other` after `last` and before `conn`.
fn may_act_between(faults: &FaultTimeline<'_>, other: &Conn<'_>, last: &Conn<'_>, conn: &Conn<'_>) -> bool {
    let (Some((sent, _, _)), Some(last_connect)) = (other.connect, last.connect) else { return false };
    let (_, last_connect_at, _) = last_connect;
    if conn.accepted().is_some_and(|accepted| sent > accepted) {
        return false;
    }
    match other.accepted() {
        // `other` was surely accepted before `last` even sent its CONNECT.
        Some(accepted) if accepted < last_connect.0 => false,
        Some(_) => true,
        None if !other.unanswered() || other.is_unheard(faults) => false,
        None => other.settled_at(faults).is_none_or(|settled_at| settled_at >= last_connect_at),
    }
}

/// Whether `conn` may have resumed another session than the one that `previous` had.
fn may_have_changed(
    faults: &FaultTimeline<'_>,
    list: &[&Conn<'_>],
    previous: &Conn<'_>,
    conn: &Conn<'_>,
) -> bool {
    let clean = conn.connect.is_some_and(|(_, _, connect)| connect.clean_start);
    if previous.expiry_s().0 == 0 || clean {
        return true;
    }
    let between: Vec<&Conn<'_>> = list
        .iter()
        .copied()
        .filter(|other| other.id != previous.id && other.id != conn.id)
        .filter(|other| may_act_between(faults, other, previous, conn))
        .collect();
    let expirable = previous.expiry_s().0 != u32::MAX
        && conn.connack.is_some_and(|(_, at, _)| {
            at.saturating_since(previous.alive_at) + faults.clock_skew_between(previous.alive_at, at)
                >= Duration::from_secs(previous.expiry_s().0.into())
        });
    // If the CONNECT and CONNACK of two connections overlap, the broker may have processed the two
    // in either order.
    let crossed =
        conn.connect.is_some_and(|(sent, _, _)| previous.accepted().is_some_and(|index| sent < index));
    let is_deleted = conn.connack.is_some_and(|(_, at, _)| faults.possible_deletion(previous, at).is_some());
    between.iter().any(|other| may_reset(other) && !other.is_abandoned_before(previous, faults))
        || (expirable && !between.is_empty())
        || (is_deleted && (crossed || !between.is_empty()))
        || (crossed && may_reset(conn))
}

/// The first record at which `lifetime` may have ended.
fn may_end(
    faults: &FaultTimeline<'_>,
    conns: &BTreeMap<ConnId, Conn<'_>>,
    list: &[&Conn<'_>],
    lifetime: &SessionLifetime<'_>,
) -> Option<RecordIndex> {
    let last = &conns[lifetime.conns.last().expect("a lifetime has a connection")];
    let accepted = last.accepted().expect("an accepted connection");
    // The broker attaches `last` at any time between its CONNECT and its CONNACK.
    let (requested, ..) = last.connect.expect("an accepted connection has a CONNECT");
    let mut ends: Vec<RecordIndex> = Vec::new();
    // Another connection with this client identifier may end the session, by a clean start or a short expiry.
    let resetting = list
        .iter()
        .filter(|other| other.id != last.id && may_reset(other) && !other.is_abandoned_before(last, faults));
    for other in resetting {
        let (sent, sent_at, _) = other.connect.expect("only connections with a CONNECT are listed");
        if sent > accepted {
            ends.push(sent);
        } else if other.unanswered()
            && other.settled_at(faults).is_none_or(|settled_at| settled_at >= last.opened_at)
            && sent_at <= faults.last_at
        {
            ends.push(sent.max(requested));
        }
    }
    ends.extend(faults.possible_deletion(last, faults.last_at).map(|it| it.submitted.max(requested)));
    let (shortest_s, _) = last.expiry_s();
    let gone = last.closed.map(|(index, at, _)| (index, at));
    if shortest_s == 0 {
        let left = last.left.map(|(index, _)| index);
        let crash = faults.downs.iter().find(|down| down.index > accepted && down.node == last.node);
        let crash = crash.map(|down| down.index);
        let taken = list.iter().filter_map(|conn| conn.connect).map(|(index, _, _)| index);
        let taken = taken.filter(|index| *index > accepted).min();
        ends.extend([gone.map(|(index, _)| index), left, crash, taken].into_iter().flatten());
    } else if let Some((index, _)) = gone
        && shortest_s != u32::MAX
    {
        let expires_at = last.alive_at + Duration::from_secs(shortest_s.into());
        if expires_at <= faults.last_at + faults.clock_skew_between(last.alive_at, faults.last_at) {
            ends.push(index);
        }
    }
    ends.into_iter().min()
}

fn is_at_rest(faults: &FaultTimeline<'_>, last: &Conn<'_>, restless: &[ClientIndex]) -> bool {
    let healed = faults.end.is_some() && faults.healed.is_some();
    let dead_link = faults.half_open(last.client, last.opened_at, faults.last_at);
    let crashed = faults.downs.iter().any(|down| down.index > last.opened && down.node == last.node);
    let quiet = !last.hears_until_the_end(faults);
    healed && last.closed.is_none() && !restless.contains(&last.client) && !dead_link && !crashed && quiet
}

fn restless(history: &History, faults: &FaultTimeline<'_>) -> Vec<ClientIndex> {
    match faults.end.map(|index| &history.records[index].kind) {
        Some(EventKind::End { restless }) => restless.clone(),
        _ => Vec::new(),
    }
}
