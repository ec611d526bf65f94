//! Finds behaviour that the standard allows, but that loses messages or burdens the broker.

use crate::checks::{Check, Results};
use crate::history::{self, Conn, Event, Record, Timeouts};
use crate::outcomes::remedies;
use crate::schedule::{FaultKind, Side};
use broker_core::codec::{Packet, QoS};
use sim::history::ClosedBy;
use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

/// Shorter delays between connection attempts count as none.
const DELAY_MIN: Duration = Duration::from_millis(50);
/// A constant delay of at least this length needs no backoff.
const DELAY_LONG: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct AdviceCollector {
    connections: HashMap<Conn, ObservedConnection>,
    /// The topic filters of each session in which the client has sent more than CONNECT.
    filters: HashMap<String, HashSet<String>>,
    /// The indexes of the connection losses that no new connection has followed.
    losses: VecDeque<usize>,
    /// The delays after the failed attempts since the last accepted connection.
    delays: Vec<Duration>,
    /// The index of the last connection loss, if that connection was never accepted.
    failed_attempt: Option<usize>,
    /// The time at which an accepted connection ended, until the next attempt.
    disconnected_at: Option<Duration>,
    /// The delay before that attempt.
    first_delay: Duration,
    /// The topic filters from before the program's last restart, by session.
    filters_before_restart: HashMap<String, HashSet<String>>,
    /// The index of a redirect that no new connection has followed.
    redirect: Option<usize>,
    /// The listener of the last connection.
    listener: usize,
    messages: AtRiskCounts,
    subscriptions: AtRiskCounts,
}

#[derive(Default)]
struct ObservedConnection {
    session: String,
    level: u8,
    /// Whether the session lasts until the next connection.
    is_resumable: bool,
    is_accepted: bool,
    has_subscribed: bool,
    /// Whether the broker allows only QoS 0, so that the client has no choice.
    is_qos_0_only: bool,
    /// Whether the client has sent DISCONNECT, or has replaced the connection.
    is_abandoned: bool,
    keep_alive: Duration,
    /// The index of the fault since which the proxy drops all packets.
    silenced: Option<usize>,
    /// The index of a CONNACK without the session, until the client subscribes again.
    lost_session: Option<usize>,
}

/// Counts the messages or subscriptions that a broken connection can affect.
#[derive(Default)]
struct AtRiskCounts {
    all: u64,
    with_qos_0: u64,
    without_session: u64,
    first_at_risk: Option<usize>,
}

impl AtRiskCounts {
    fn count(&mut self, index: usize, qos: QoS, is_resumable: bool) {
        self.all += 1;
        match qos {
            QoS::AtMostOnce => self.with_qos_0 += 1,
            _ if !is_resumable => self.without_session += 1,
            _ => return,
        }
        self.first_at_risk.get_or_insert(index);
    }

    fn describe(&self, noun: &str) -> Option<String> {
        let AtRiskCounts { all, with_qos_0, without_session, first_at_risk } = self;
        let reasons = [(with_qos_0, "with QoS 0"), (without_session, "without a persistent session")];
        let reasons =
            reasons.iter().filter(|(count, _)| **count > 0).map(|(count, why)| format!("{count} {why}"));
        let (at_risk, reasons) = (with_qos_0 + without_session, reasons.collect::<Vec<_>>().join(", "));
        first_at_risk
            .map(|_| format!("{at_risk} of {all} {noun} are at risk when a connection breaks: {reasons}"))
    }
}

impl AdviceCollector {
    /// Whether a longer run could decide a case.
    pub(crate) fn is_undecided(&self, history: &[Record], now: Duration, timing: Timeouts) -> bool {
        let mut lost_sessions = self.connections.values().filter_map(|it| it.lost_session);
        !self.losses.is_empty() || lost_sessions.any(|connack| now < history[connack].at + timing.timeout)
    }

    /// Judges the last record of `history`. Call it once for each record, in order.
    pub(crate) fn observe(&mut self, history: &[Record], timing: Timeouts, results: &mut Results) {
        let index = history.len() - 1;
        let record = &history[index];
        self.check_subscriptions(history, record.at, timing, results);
        match &record.event {
            Event::Opened { listener } => self.on_open(history, *listener, results),
            Event::Sent { by: Side::Client, packet, level, .. } => {
                self.on_sent(record.conn, index, packet, *level, results);
            }
            Event::Forwarded { .. } => self.on_forwarded(history),
            Event::Fault(fault) if fault.kind == FaultKind::Redirect => self.redirect = Some(index),
            Event::Fault(fault) if matches!(fault.kind, FaultKind::HalfOpen | FaultKind::Ignore) => {
                self.connections.entry(record.conn).or_default().silenced = Some(index);
            }
            Event::Fault(fault) if fault.kind == FaultKind::DownAtStart => self.losses.push_back(index),
            Event::Closed(by) => self.on_close(history, *by, timing, results),
            Event::Exited { is_success, status } => {
                // A successful program may just have finished its work.
                if let Some(loss) = std::mem::take(&mut self.losses).pop_back().filter(|_| !is_success) {
                    let (when, change) = match history[loss].event {
                        Event::Fault(_) => {
                            ("because the broker was down at its start", remedies::FIRST_ATTEMPT)
                        }
                        _ => ("after a broken connection", Check::Reconnect.entry().change),
                    };
                    let message = format!("the program ended with {status} {when}");
                    results.fail_with(Check::Reconnect, &[loss, index], message, change);
                }
            }
            Event::Restarted => self.filters_before_restart.clone_from(&self.filters),
            Event::End => self.on_end(history, timing, results),
            _ => {}
        }
    }

    /// Reports the subscriptions that are overdue at `now`.
    fn check_subscriptions(
        &mut self,
        history: &[Record],
        now: Duration,
        timing: Timeouts,
        results: &mut Results,
    ) {
        for connection in self.connections.values_mut() {
            if let Some(connack) =
                connection.lost_session.take_if(|it| now >= history[*it].at + timing.timeout)
            {
                let message = format!(
                    "the client did not subscribe within {:?} after its session was lost",
                    timing.timeout
                );
                results.fail(Check::Resubscribe, &[connack, history.len() - 1], message);
            }
        }
    }

    fn on_open(&mut self, history: &[Record], listener: usize, results: &mut Results) {
        let index = history.len() - 1;
        let is_redirected = std::mem::replace(&mut self.listener, listener) != listener;
        match self.redirect.take() {
            Some(_) if is_redirected => results.pass(Check::FollowRedirect),
            Some(redirect) => {
                let message = "after a redirect, the client connected to the same address".to_owned();
                results.fail(Check::FollowRedirect, &[redirect, index], message);
            }
            None => {}
        }
        if let Some(at) = self.disconnected_at.take() {
            self.first_delay = history[index].at - at;
        }
        // A client may follow a redirect at once.
        let Some(failure) = self.failed_attempt.take().filter(|_| !is_redirected) else { return };
        self.delays.push(history[index].at - history[failure].at);
        let [a, b, c] = self.delays[..] else { return };
        let (shortest, longest) = (a.min(b).min(c), a.max(b).max(c));
        // The delay may have reached its limit with the first failed attempt.
        let has_grown = self.first_delay >= DELAY_MIN && shortest >= self.first_delay * 3 / 2;
        if longest < DELAY_MIN || !has_grown && longest < DELAY_LONG && longest < shortest * 11 / 10 {
            let [a, b, c] = [a, b, c].map(|delay| delay.as_millis());
            let message = format!("the delays after three failed attempts were {a}, {b} and {c} ms");
            let change = if longest < DELAY_MIN {
                "this is a busy loop: wait before each attempt, and double the delay up to a limit"
            } else {
                "a constant delay suits a few clients; for many, double it up to a limit, with jitter"
            };
            results.fail_with(Check::BackOff, &[failure, index], message, change);
        } else {
            results.pass(Check::BackOff);
        }
    }

    fn on_sent(&mut self, conn: Conn, index: usize, packet: &Packet, level: u8, results: &mut Results) {
        if let Packet::Connect(connect) = packet {
            // The proxy may accept a new connection before it notices the end of the old one, so only
            // CONNECT counts.
            if self.losses.pop_front().is_some() {
                results.pass(Check::Reconnect);
            }
            let session = history::session_key(conn, connect);
            self.connections.values_mut().for_each(|it| it.is_abandoned |= it.session == session);
            let is_resumable = history::is_persistent(connect, level) && !connect.client_id.is_empty();
            // An MQTT 5 client may begin with a clean start, and resume its session afterwards.
            let is_resumable = is_resumable && !(connect.clean_start && self.filters.contains_key(&session));
            let keep_alive = Duration::from_secs(connect.keep_alive_s.into());
            self.connections.insert(
                conn,
                ObservedConnection { session, level, is_resumable, keep_alive, ..Default::default() },
            );
            return;
        }
        let Some(connection) = self.connections.get_mut(&conn) else { return };
        let filters = self.filters.entry(connection.session.clone()).or_default();
        match packet {
            Packet::Publish(publish) if !publish.dup && !connection.is_qos_0_only => {
                self.messages.count(index, publish.qos, connection.is_resumable);
            }
            Packet::Subscribe(subscribe) => {
                if connection.lost_session.take().is_some() {
                    results.pass(Check::Resubscribe);
                }
                for item in subscribe.filters.iter().filter(|item| filters.insert(item.filter.to_string())) {
                    self.subscriptions.count(index, item.options.qos, connection.is_resumable);
                    let earlier = &self.filters_before_restart;
                    if connection.is_resumable
                        && !earlier.contains_key(&connection.session)
                        && earlier.values().any(|it| it.contains(&item.filter.to_string()))
                    {
                        let message =
                            "after a restart, the client subscribed under another identifier".to_owned();
                        let change = "use a fixed client identifier, so that the session is resumed";
                        results.fail_with(Check::ProtectMessages, &[index], message, change);
                    }
                }
                connection.has_subscribed = true;
            }
            Packet::Unsubscribe(unsubscribe) => {
                unsubscribe.filters.iter().for_each(|filter| _ = filters.remove(&**filter));
            }
            Packet::Disconnect(_) => connection.is_abandoned = true,
            _ => {}
        }
    }

    fn on_forwarded(&mut self, history: &[Record]) {
        let record = &history[history.len() - 1];
        let Some((_, Packet::ConnAck(connack))) = record.forwarded_to_client(history) else { return };
        let Some(connection) = self.connections.get_mut(&record.conn).filter(|_| !connack.reason.is_error())
        else {
            return;
        };
        connection.is_accepted = true;
        connection.is_qos_0_only = connack.properties.qos_max == Some(QoS::AtMostOnce);
        connection.keep_alive = history::keep_alive(connection.keep_alive, connack);
        self.delays.clear();
        let had_subscriptions = self.filters.get(&connection.session).is_some_and(|it| !it.is_empty());
        // MQTT 3.1 has no Session Present.
        if had_subscriptions && !connection.has_subscribed && !connack.session_present && connection.level > 3
        {
            connection.lost_session = Some(history.len() - 1);
        }
    }

    fn on_close(&mut self, history: &[Record], by: ClosedBy, timing: Timeouts, results: &mut Results) {
        let index = history.len() - 1;
        let Some(connection) = self.connections.remove(&history[index].conn) else { return };
        if connection.is_accepted {
            self.disconnected_at = Some(history[index].at);
        }
        if let Some(fault) = connection.silenced.filter(|_| connection.is_accepted) {
            let seconds = connection.keep_alive.as_secs();
            let detection_time = timing.detection_time(connection.keep_alive);
            if by == ClosedBy::Client || connection.is_abandoned {
                results.pass(Check::NoticeDeadConnection);
            } else if by == ClosedBy::Network && (detection_time.is_some() || seconds == 0) {
                let waited = (history[index].at - history[fault].at).as_secs();
                let message = format!(
                    "a dead connection was still open after {waited} s, with a keep-alive of {seconds} s"
                );
                results.fail(Check::NoticeDeadConnection, &[fault, index], message);
            }
        }
        if !connection.is_abandoned && (by != ClosedBy::Client || connection.silenced.is_some()) {
            self.losses.push_back(index);
            self.failed_attempt = (!connection.is_accepted).then_some(index);
        }
    }

    fn on_end(&mut self, history: &[Record], timing: Timeouts, results: &mut Results) {
        let index = history.len() - 1;
        if let Some(loss) =
            self.losses.front().filter(|it| history[index].at >= history[**it].at + timing.timeout)
        {
            let message = format!("the client did not reconnect within {:?}", timing.timeout);
            results.fail(Check::Reconnect, &[*loss, index], message);
        }
        let risks = [self.messages.describe("messages"), self.subscriptions.describe("subscriptions")];
        let risks: Vec<String> = risks.into_iter().flatten().collect();
        match self.messages.first_at_risk.or(self.subscriptions.first_at_risk) {
            Some(first) => {
                let has_qos_0 = self.messages.with_qos_0 + self.subscriptions.with_qos_0 > 0;
                let mut change = remedies::keep_session(history, has_qos_0);
                if !has_qos_0 && self.subscriptions.first_at_risk.is_none() {
                    change += ", unless the program itself repeats each unacknowledged message";
                }
                results.fail_with(Check::ProtectMessages, &[first], risks.join("; "), &change);
            }
            None if self.messages.all + self.subscriptions.all > 0 => results.pass(Check::ProtectMessages),
            None => {}
        }
    }
}
