//! Checks that each negative acknowledgement from the broker has a cause that matches its reason code.

use super::conditions::FaultIndex;
use super::connections::refuses_in_partition;
use super::exchanges::{self, ConnectionExchanges, QUOTA_EXCEEDED, RequestExchange};
use super::full_queues;
use super::occupancy;
use super::period::Period;
use crate::checkers::Violation;
use crate::model::{Conn, Model, RecordIndex, SessionLifetime, SubscribedFilter, garbled_at};
use broker_core::TopicName;
use broker_core::time::Instant;
use sim::history::{EventKind, Packet, Publish, QoS, Subscription};
use sim::scenario::BrokerOption;
use std::collections::BTreeMap;

const NO_MATCHING_SUBSCRIBERS: u8 = 0x10;
const NO_SUBSCRIPTION_EXISTED: u8 = 0x11;
const UNSPECIFIED_ERROR: u8 = 0x80;
const IMPLEMENTATION_SPECIFIC_ERROR: u8 = 0x83;
const NOT_AUTHORIZED: u8 = 0x87;
const TOPIC_FILTER_INVALID: u8 = 0x8F;
const TOPIC_NAME_INVALID: u8 = 0x90;
const IDENTIFIER_NOT_FOUND: u8 = 0x92;

const UNKNOWN_REASON: &str = "no cause is known for that reason code";
const NO_PARTITION: &str = "no partition policy refused requests at that time";
const WITHIN_TOPIC_LIMITS: &str = "the topic is within the length and depth limits";
const ALLOWED: &str = "the access rules allowed the request at that time";

/// The first negative acknowledgement that has no cause.
pub(super) fn first_unjustified(cx: &FaultIndex<'_, '_>) -> Option<Violation> {
    let model = cx.model;
    let mut judge = ResponseChecker { cx, subscribers: BTreeMap::new() };
    let conns = model.conns.values().filter(|conn| needs_judging(model, conn));
    conns.into_iter().find_map(|conn| {
        let exchanges = ConnectionExchanges::of(model, conn);
        let garbled_at = garbled_at(model, conn);
        let found = exchanges.list.iter().find_map(|exchange| {
            let (index, _) =
                exchange.response.filter(|it| garbled_at.is_none_or(|at| model.at(it.0) < at))?;
            let what = judge.contradiction(conn, exchange)?;
            Some(
                Violation::at(model, index, what)
                    .about(exchange.publish().and_then(Publish::tag))
                    .after([exchange.sent]),
            )
        });
        found.or_else(|| unjustified_pubrel(model, conn, &exchanges).filter(|_| garbled_at.is_none()))
    })
}

/// Whether the connection received a SUBACK, or another response that is not a plain success.
fn needs_judging(model: &Model<'_>, conn: &Conn<'_>) -> bool {
    model.received_on(conn).any(|(_, packet)| match packet {
        Packet::SubAck(_) | Packet::UnsubAck(_) => true,
        Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubRel(ack) | Packet::PubComp(ack) => {
            ack.reason != 0
        }
        _ => false,
    })
}

/// The first PUBREL with an error reason code that has no cause. The only valid cause is a PUBREC that the
/// client sent without having received a PUBLISH.
fn unjustified_pubrel(
    model: &Model<'_>,
    conn: &Conn<'_>,
    exchanges: &ConnectionExchanges<'_>,
) -> Option<Violation> {
    model.received_on(conn).find_map(|(index, packet)| {
        let Packet::PubRel(ack) = packet else {
            return None;
        };
        let why = match ack.reason {
            0 => return None,
            IDENTIFIER_NOT_FOUND if exchanges.unsolicited.contains(&ack.id) => return None,
            IDENTIFIER_NOT_FOUND => "the client sent no unsolicited PUBREC with that identifier",
            _ => UNKNOWN_REASON,
        };
        Some(Violation::at(
            model,
            index,
            format!("PUBREL {} has reason 0x{:02X}, but {why}", ack.id, ack.reason),
        ))
    })
}

struct ResponseChecker<'c, 'm, 'a> {
    cx: &'c FaultIndex<'m, 'a>,
    /// The subscriptions that match each topic, each with the time until which its session surely
    /// existed.
    subscribers: BTreeMap<&'a str, Vec<(&'m SessionLifetime<'a>, &'m SubscribedFilter<'a>, Instant)>>,
}

impl<'m, 'a> ResponseChecker<'_, 'm, 'a> {
    /// Describes why the reason code in the broker's response to `exchange` is unjustified. `None` if it is
    /// justified.
    fn contradiction(&mut self, conn: &Conn<'a>, exchange: &RequestExchange<'a>) -> Option<String> {
        let (index, response) = exchange.response?;
        let indexes = (exchange.sent, index);
        match (exchange.request, response) {
            (Packet::Publish(publish), Packet::PubAck(ack) | Packet::PubRec(ack)) => {
                let why = self.of_publish(conn, publish, ack.reason, indexes)?;
                Some(format!(
                    "a publish to '{}' was answered with 0x{:02X}, but {why}",
                    publish.topic, ack.reason
                ))
            }
            (Packet::PubRel(_), Packet::PubComp(ack)) => {
                let why = match ack.reason {
                    0 => return None,
                    IDENTIFIER_NOT_FOUND if !self.is_unreleased(conn, ack.id, indexes) => return None,
                    IDENTIFIER_NOT_FOUND => {
                        "the session had accepted that publish, and no other PUBREL released it"
                    }
                    _ => UNKNOWN_REASON,
                };
                Some(format!("PUBREL {} was answered with 0x{:02X}, but {why}", ack.id, ack.reason))
            }
            (Packet::Subscribe(subscribe), Packet::SubAck(granted)) => {
                subscribe.filters.iter().zip(&granted.reasons).find_map(|(options, code)| {
                    let why = self.of_subscription(conn, options, *code, indexes)?;
                    Some(format!(
                        "the subscription to '{}' was answered with 0x{code:02X}, but {why}",
                        options.filter
                    ))
                })
            }
            (Packet::Unsubscribe(unsubscribe), Packet::UnsubAck(granted)) => {
                unsubscribe.filters.iter().zip(&granted.reasons).enumerate().find_map(
                    |(nth, (filter, code))| {
                        let is_repeated = unsubscribe.filters[..nth].contains(filter);
                        let why = match *code {
                            0 => None,
                            NO_SUBSCRIPTION_EXISTED => (!is_repeated
                                && self.is_subscribed(conn, filter, exchange.sent))
                            .then_some("the session was subscribed to that filter"),
                            IMPLEMENTATION_SPECIFIC_ERROR => {
                                (!refuses_in_partition(self.cx, self.period(indexes))).then_some(NO_PARTITION)
                            }
                            _ => Some(UNKNOWN_REASON),
                        }?;
                        Some(format!("UNSUBSCRIBE from '{filter}' was answered with 0x{code:02X}, but {why}"))
                    },
                )
            }
            _ => None,
        }
    }

    fn period(&self, (sent, answered): (RecordIndex, RecordIndex)) -> Period {
        Period::new(self.cx.model.at(sent), self.cx.model.at(answered))
    }

    fn of_publish(
        &mut self,
        conn: &Conn<'a>,
        publish: &'a Publish,
        code: u8,
        indexes: (RecordIndex, RecordIndex),
    ) -> Option<String> {
        let (cx, period) = (self.cx, self.period(indexes));
        self.cx.model.cases.count("negative answers to a PUBLISH", None, (code != 0).into());
        let (is_justified, why) = match code {
            0 => return None,
            NO_MATCHING_SUBSCRIBERS => {
                let (lifetime, sub) = self.sure_subscriber(conn, publish, indexes, |_, _| true)?;
                return Some(format!("'{}' was subscribed to '{}'", lifetime.client_id, sub.options.filter));
            }
            IMPLEMENTATION_SPECIFIC_ERROR => (refuses_in_partition(cx, period), NO_PARTITION),
            NOT_AUTHORIZED => (cx.denies_publish(conn.client, &publish.topic, period), ALLOWED),
            TOPIC_NAME_INVALID => (cx.refuses_topic(conn, &publish.topic), WITHIN_TOPIC_LIMITS),
            QUOTA_EXCEEDED => {
                let is_retained = publish.retain && !publish.payload.is_empty();
                let is_full = cx.lacks_disk_space_for(conn.node, period)
                    || ((publish.retain || !publish.dup) && cx.is_out_of_memory(conn.node, period))
                    || (full_queues::may_refuse(cx, publish, period)
                        && !self.is_taken(conn, publish, indexes))
                    || full_queues::follows_refusal(cx, conn, publish, indexes.0)
                    || (is_retained && occupancy::retained_store_is_full(cx, &publish.topic, indexes));
                (is_full, "no lack of disk space, memory or retained capacity justifies that")
            }
            _ => (false, UNKNOWN_REASON),
        };
        (!is_justified).then(|| why.to_owned())
    }

    fn of_subscription(
        &self,
        conn: &Conn<'a>,
        options: &Subscription,
        code: u8,
        indexes: (RecordIndex, RecordIndex),
    ) -> Option<String> {
        let (cx, period, requested) = (self.cx, self.period(indexes), options.qos as u8);
        self.cx.model.cases.judged("results of a SUBSCRIBE");
        if code < UNSPECIFIED_ERROR {
            return (code != requested)
                .then(|| format!("the client asked for QoS {requested}, which the broker supports"));
        }
        let may_be_wide = cx.model.scenario.has_option_at(conn.node, BrokerOption::WideSubscriptions);
        let filter =
            exchanges::parse_filter(&options.filter).filter(|it| !may_be_wide || it.share().is_some());
        let is_denied =
            filter.is_some_and(|filter| cx.denies(conn.client, period, |rules| rules.allows_filter(&filter)));
        let is_full = cx.may_refuse_for_space(conn.node, period)
            || (!conn.resumed() && cx.is_short_of_memory(conn.node, period))
            || occupancy::subscriptions_are_full(cx, conn, &options.filter, indexes);
        let causes = [
            (NOT_AUTHORIZED, is_denied, ALLOWED),
            (TOPIC_FILTER_INVALID, cx.exceeds_topic_limits(&options.filter), WITHIN_TOPIC_LIMITS),
            (QUOTA_EXCEEDED, is_full, "no subscription limit or lack of disk space or memory justifies that"),
            (IMPLEMENTATION_SPECIFIC_ERROR, refuses_in_partition(cx, period), NO_PARTITION),
        ];
        // MQTT 3.1.1 has one code for all causes.
        if !conn.is_v5() {
            let why = "no access rule, limit or fault explains the refusal";
            return (!causes.iter().any(|(_, holds, _)| *holds)).then(|| why.to_owned());
        }
        match causes.iter().find(|(known, ..)| *known == code) {
            Some((_, holds, why)) => (!holds).then(|| (*why).to_owned()),
            None => Some(UNKNOWN_REASON.to_owned()),
        }
    }

    /// Whether a session surely keeps its state from one connection to the next, up to `index`.
    fn keeps_state(&self, index: RecordIndex) -> bool {
        let (model, faults) = (self.cx.model, &self.cx.model.faults);
        faults.forgetful().is_none()
            && !(self.cx.is_federated() && faults.disturbed(Instant::ZERO, model.at(index)))
    }

    /// Whether the session of `conn` surely had `filter` when it got the UNSUBSCRIBE sent at `index`.
    fn is_subscribed(&self, conn: &Conn<'a>, filter: &str, index: RecordIndex) -> bool {
        let model = self.cx.model;
        let subs = model.lifetime_of.get(&conn.id).into_iter().flat_map(|lifetime| model.subs_of(*lifetime));
        subs.into_iter().any(|sub| {
            let is_in_force =
                |(granted, _)| sub.conn == conn.id || (granted < index && self.keeps_state(index));
            sub.options.filter == filter
                && !sub.carried
                && sub.unsubscribing == Some(index)
                && sub.granted().is_some_and(is_in_force)
        })
    }

    /// Whether the session of `conn` certainly had the QoS 2 packet identifier `id` in use when the PUBREL
    /// arrived. That holds if the PUBREL follows a successful PUBREC, and is the only PUBREL since the
    /// PUBLISH.
    fn is_unreleased(&self, conn: &Conn<'a>, id: u16, (sent, answered): (RecordIndex, RecordIndex)) -> bool {
        let model = self.cx.model;
        let lifetime = model.lifetime_of.get(&conn.id);
        let mut is_accepted = false;
        for index in (0..answered).rev().filter(|index| *index != sent) {
            let (EventKind::Sent { conn: on, packet, .. } | EventKind::Received { conn: on, packet, .. }) =
                &model.record(index).kind
            else {
                continue;
            };
            let is_sent = matches!(model.record(index).kind, EventKind::Sent { .. });
            let is_related = |other: &Conn<'_>| other.client_id() == conn.client_id();
            match packet {
                Packet::PubRel(ack) if is_sent && ack.id == id && is_related(&model.conns[on]) => {
                    return false;
                }
                // If an earlier PUBCOMP had the same packet identifier, it is unknown which PUBREL the
                // checked PUBCOMP answers.
                Packet::PubComp(ack) if !is_sent && ack.id == id && *on == conn.id => return false,
                Packet::PubRec(ack)
                    if !is_sent && ack.id == id && index < sent && is_related(&model.conns[on]) =>
                {
                    // A PUBREC from another connection counts only in MQTT 5, because MQTT 3.1.1 also
                    // acknowledges a publish that the access rules deny.
                    let is_same_state = *on == conn.id
                        || (model.lifetime_of.get(on) == lifetime
                            && model.conns[on].is_v5()
                            && self.keeps_state(answered));
                    if ack.is_error() || !is_same_state {
                        return false;
                    }
                    is_accepted = true;
                }
                Packet::Publish(publish)
                    if is_sent
                        && publish.id == id
                        && publish.qos == QoS::ExactlyOnce
                        && !publish.dup
                        && is_related(&model.conns[on]) =>
                {
                    return is_accepted;
                }
                _ => {}
            }
        }
        false
    }

    /// Whether a queue with space or a connected subscriber surely wanted `publish`.
    fn is_taken(
        &mut self,
        conn: &Conn<'a>,
        publish: &'a Publish,
        indexes: (RecordIndex, RecordIndex),
    ) -> bool {
        let (cx, period) = (self.cx, self.period(indexes));
        let Ok(topic) = TopicName::parse(publish.topic.clone()) else { return false };
        let takes = |lifetime: &SessionLifetime<'a>, sub: &SubscribedFilter<'a>| {
            full_queues::is_surely_taken(cx, lifetime, sub, &topic, period)
        };
        self.sure_subscriber(conn, publish, indexes, takes).is_some()
    }

    /// A subscription that matches `publish` and `is_wanted`, and was certainly active from the PUBLISH until its
    /// acknowledgement.
    fn sure_subscriber(
        &mut self,
        conn: &Conn<'a>,
        publish: &'a Publish,
        (sent, answered): (RecordIndex, RecordIndex),
        is_wanted: impl Fn(&SessionLifetime<'a>, &SubscribedFilter<'a>) -> bool,
    ) -> Option<(&'m SessionLifetime<'a>, &'m SubscribedFilter<'a>)> {
        let model = self.cx.model;
        let subscribers =
            self.subscribers.entry(&publish.topic).or_insert_with(|| subscribers(self.cx, &publish.topic));
        // The response to a resend may repeat the response to the original.
        let first =
            publish.tag().and_then(|tag| model.published.get(&tag)).map(|message| message.first().index);
        let sent = first.or((!publish.dup).then_some(sent))?;
        let found = subscribers.iter().find(|(lifetime, sub, exists_until)| {
            let may_be_no_local = || {
                let mut subs = model.subs_of(lifetime.no).iter();
                Some(lifetime.client_id) == conn.client_id()
                    && subs.any(|other| other.options.no_local && other.filter == sub.filter)
            };
            sub.granted().is_some_and(|(granted, _)| granted < sent)
                && sub.unsubscribing.is_none_or(|index| index > answered)
                && *exists_until > model.at(answered)
                && !may_be_no_local()
                && model.scenario.site_of(model.conns[&sub.conn].node) == model.scenario.site_of(conn.node)
                && is_wanted(lifetime, sub)
        });
        found.map(|(lifetime, sub, _)| (*lifetime, *sub))
    }
}

/// The subscriptions that match `topic`, each with the time until which its session surely existed.
fn subscribers<'m, 'a>(
    cx: &FaultIndex<'m, 'a>,
    topic: &str,
) -> Vec<(&'m SessionLifetime<'a>, &'m SubscribedFilter<'a>, Instant)> {
    let model = cx.model;
    let is_judged = !cx.is_federated() && model.faults.forgetful().is_none();
    let Some(topic) = TopicName::parse(topic.into()).ok().filter(|_| is_judged) else { return Vec::new() };
    let mut found = Vec::new();
    for (lifetime, subs, _) in model.sessions() {
        let alive_at =
            lifetime.conns.iter().map(|conn| model.conns[conn].alive_at).max().unwrap_or(Instant::ZERO);
        let exists_until = if lifetime.at_rest { model.faults.last_at } else { alive_at };
        let last = model.last_conn(lifetime);
        let deletion = model.faults.possible_deletion(last, exists_until);
        let exists_until = deletion.map_or(exists_until, |deletion| deletion.submitted_at);
        // A shared subscription skips a member that may not read the topic, or that is offline with QoS 0.
        let is_eligible = |sub: &SubscribedFilter<'_>| {
            let mut requests = subs.iter().filter(|other| other.filter == sub.filter);
            model.scenario.acl.is_empty() && requests.all(|other| other.options.qos != QoS::AtMostOnce)
        };
        let counts = |sub: &&SubscribedFilter<'_>| !sub.carried && (!sub.is_shared() || is_eligible(sub));
        found.extend(
            subs.iter()
                .filter(counts)
                .filter(|sub| sub.matches(&topic))
                .map(|sub| (lifetime, sub, exists_until)),
        );
    }
    found
}
