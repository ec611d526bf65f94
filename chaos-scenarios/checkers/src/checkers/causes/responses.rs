//! Checks that each negative acknowledgement from the broker has a cause that matches its reason code.

use super::conditions::Conditions;
use super::connections::refuses_in_partition;
use super::exchanges::{self, Exchange, Exchanges, QUOTA_EXCEEDED};
use super::full_queues;
use super::occupancy;
use super::period::Period;
use crate::checkers::Violation;
use crate::model::{Conn, Model, RecordIndex, SessionLifetime, Sub, garbled_at};
use broker_core::time::Instant;
use broker_core::{FeatureLevel, TopicName};
use sim::history::{Packet, Publish, Qos, Subscription, What};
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
pub(super) fn first_unjustified(cx: &Conditions<'_, '_>) -> Option<Violation> {
    let model = cx.model;
    let mut judge = Judge { cx, subscribers: BTreeMap::new() };
    let conns = model.conns.values().filter(|conn| needs_judging(model, conn));
    conns.into_iter().find_map(|conn| {
        let exchanges = Exchanges::of(model, conn);
        let garbled_at = garbled_at(model, conn);
        let found = exchanges.list.iter().find_map(|exchange| {
            let (place, _) =
                exchange.response.filter(|it| garbled_at.is_none_or(|at| model.at(it.0) < at))?;
            let what = judge.contradiction(conn, exchange)?;
            Some(
                Violation::at(model, place, what)
                    .about(exchange.publish().and_then(Publish::tag))
                    .after([exchange.sent]),
            )
        });
        found.or_else(|| unjustified_pubrel(model, conn, &exchanges).filter(|_| garbled_at.is_none()))
    })
}

/// Whether the connection received a SUBACK, or another response that is not a plain success.
fn needs_judging(model: &Model<'_>, conn: &Conn<'_>) -> bool {
    conn.places.iter().any(|place| match &model.record(*place).what {
        What::Received { packet: Packet::SubAck(_) | Packet::UnsubAck(_), .. } => true,
        What::Received {
            packet: Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubRel(ack) | Packet::PubComp(ack),
            ..
        } => ack.reason != 0,
        _ => false,
    })
}

/// The first PUBREL with an error reason code that has no cause. The only valid cause is a PUBREC that the
/// client sent without having received a PUBLISH.
fn unjustified_pubrel(model: &Model<'_>, conn: &Conn<'_>, exchanges: &Exchanges<'_>) -> Option<Violation> {
    conn.places.iter().find_map(|&place| {
        let What::Received { packet: Packet::PubRel(ack), .. } = &model.record(place).what else {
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
            place,
            format!("PUBREL {} has reason 0x{:02X}, but {why}", ack.id, ack.reason),
        ))
    })
}

struct Judge<'c, 'm, 'a> {
    cx: &'c Conditions<'m, 'a>,
    /// The subscriptions that match each topic, each with the time until which its session surely
    /// existed.
    subscribers: BTreeMap<&'a str, Vec<(&'m SessionLifetime<'a>, &'m Sub<'a>, Instant)>>,
}

impl<'m, 'a> Judge<'_, 'm, 'a> {
    /// Describes why the reason code in the broker's response to `exchange` is unjustified. `None` if it is
    /// justified.
    fn contradiction(&mut self, conn: &Conn<'a>, exchange: &Exchange<'a>) -> Option<String> {
        let (place, response) = exchange.response?;
        let places = (exchange.sent, place);
        match (exchange.request, response) {
            (Packet::Publish(publish), Packet::PubAck(ack) | Packet::PubRec(ack)) => {
                let why = self.of_publish(conn, publish, ack.reason, places)?;
                Some(format!(
                    "a publish to '{}' was answered with 0x{:02X}, but {why}",
                    publish.topic, ack.reason
                ))
            }
            (Packet::PubRel(_), Packet::PubComp(ack)) => {
                let why = match ack.reason {
                    0 => return None,
                    IDENTIFIER_NOT_FOUND if !self.is_unreleased(conn, ack.id, places) => return None,
                    IDENTIFIER_NOT_FOUND => {
                        "the session had accepted that publish, and no other PUBREL released it"
                    }
                    _ => UNKNOWN_REASON,
                };
                Some(format!("PUBREL {} was answered with 0x{:02X}, but {why}", ack.id, ack.reason))
            }
            (Packet::Subscribe(subscribe), Packet::SubAck(granted)) => {
                subscribe.filters.iter().zip(&granted.reasons).find_map(|(options, code)| {
                    let why = self.of_subscription(conn, options, *code, places)?;
                    Some(format!(
                        "the subscription to '{}' was answered with 0x{code:02X}, but {why}",
                        options.filter
                    ))
                })
            }
            (Packet::Unsubscribe(unsubscribe), Packet::UnsubAck(granted)) => {
                unsubscribe.filters.iter().zip(&granted.reasons).enumerate().find_map(
                    |(index, (filter, code))| {
                        let is_repeated = unsubscribe.filters[..index].contains(filter);
                        let why = match *code {
                            0 => None,
                            NO_SUBSCRIPTION_EXISTED => (!is_repeated
                                && self.is_subscribed(conn, filter, exchange.sent))
                            .then_some("the session was subscribed to that filter"),
                            IMPLEMENTATION_SPECIFIC_ERROR => {
                                (!refuses_in_partition(self.cx, self.period(places))).then_some(NO_PARTITION)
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
        places: (RecordIndex, RecordIndex),
    ) -> Option<String> {
        let (cx, period) = (self.cx, self.period(places));
        self.cx.model.cases.count("negative answers to a PUBLISH", None, (code != 0).into());
        let (is_justified, why) = match code {
            0 => return None,
            NO_MATCHING_SUBSCRIBERS => {
                let (life, sub) = self.sure_subscriber(conn, publish, places, |_, _| true)?;
                return Some(format!("'{}' was subscribed to '{}'", life.client_id, sub.options.filter));
            }
            IMPLEMENTATION_SPECIFIC_ERROR => (refuses_in_partition(cx, period), NO_PARTITION),
            NOT_AUTHORIZED => (cx.denies_publish(conn.client, &publish.topic, period), ALLOWED),
            TOPIC_NAME_INVALID => (cx.refuses_topic(conn, &publish.topic), WITHIN_TOPIC_LIMITS),
            QUOTA_EXCEEDED => {
                let is_retained = publish.retain && !publish.payload.is_empty();
                let is_full = cx.lacks_disk_space_for(conn.node, period)
                    || ((publish.retain || !publish.dup) && cx.is_out_of_memory(conn.node, period))
                    || (full_queues::may_refuse(cx, publish, period)
                        && !self.is_taken(conn, publish, places))
                    || full_queues::follows_refusal(cx, conn, publish, places.0)
                    || (is_retained && occupancy::retained_store_is_full(cx, &publish.topic, places));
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
        places: (RecordIndex, RecordIndex),
    ) -> Option<String> {
        let (cx, period, requested) = (self.cx, self.period(places), options.qos as u8);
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
            || occupancy::subscriptions_are_full(cx, conn, &options.filter, places);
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

    /// Whether a session surely keeps its state from one connection to the next, up to `place`.
    fn keeps_state(&self, place: RecordIndex) -> bool {
        let (model, ground) = (self.cx.model, &self.cx.model.ground);
        ground.forgetful().is_none()
            && !(self.cx.is_federated() && ground.disturbed(Instant::ZERO, model.at(place)))
    }

    /// Whether the session of `conn` surely had `filter` when it got the UNSUBSCRIBE sent at `place`.
    fn is_subscribed(&self, conn: &Conn<'a>, filter: &str, place: RecordIndex) -> bool {
        let model = self.cx.model;
        let subs = model.life_of.get(&conn.id).into_iter().flat_map(|life| model.subs_of(*life));
        subs.into_iter().any(|sub| {
            let is_in_force =
                |(granted, _)| sub.conn == conn.id || (granted < place && self.keeps_state(place));
            sub.options.filter == filter
                && !sub.carried
                && sub.unsubscribing == Some(place)
                && sub.granted().is_some_and(is_in_force)
        })
    }

    /// Whether the session of `conn` certainly had the QoS 2 packet identifier `id` in use when the PUBREL
    /// arrived. That holds if the PUBREL follows a successful PUBREC, and is the only PUBREL since the
    /// PUBLISH.
    fn is_unreleased(&self, conn: &Conn<'a>, id: u16, (sent, answered): (RecordIndex, RecordIndex)) -> bool {
        let model = self.cx.model;
        let life = model.life_of.get(&conn.id);
        let mut nodes = model.scenario.topology.nodes.iter();
        let had_level_1 =
            nodes.any(|spec| model.ground.program(spec.node, Instant::ZERO) < FeatureLevel::OWNED_SESSIONS);
        let is_at_level_1 =
            |conn: &Conn<'_>, place| model.reported_level(conn.node, place) == Some(FeatureLevel::FIRST);
        let mut is_accepted = false;
        for place in (0..answered).rev().filter(|place| *place != sent) {
            let (What::Sent { conn: on, packet, .. } | What::Received { conn: on, packet, .. }) =
                &model.record(place).what
            else {
                continue;
            };
            let is_sent = matches!(model.record(place).what, What::Sent { .. });
            let is_related = |other: &Conn<'_>| other.client_id() == conn.client_id();
            match packet {
                Packet::PubRel(ack) if is_sent && ack.id == id && is_related(&model.conns[on]) => {
                    return false;
                }
                // If an earlier PUBCOMP had the same packet identifier, it is unknown which PUBREL the
                // checked PUBCOMP answers.
                Packet::PubComp(ack) if !is_sent && ack.id == id && *on == conn.id => return false,
                Packet::PubRec(ack)
                    if !is_sent && ack.id == id && place < sent && is_related(&model.conns[on]) =>
                {
                    // A PUBREC from another connection counts only in MQTT 5, because MQTT 3.1.1 also
                    // acknowledges a publish that the access rules deny.
                    let is_same_state = *on == conn.id
                        || (model.life_of.get(on) == life
                            && model.conns[on].is_v5()
                            && self.keeps_state(answered));
                    if ack.is_error() || !is_same_state {
                        return false;
                    }
                    is_accepted = true;
                }
                // At feature level 1, the broker's only way to check whether it knows the packet identifier
                // of a refused retransmission is to release that identifier. A later PUBREL may then not find
                // it.
                Packet::Publish(publish)
                    if is_sent
                        && publish.id == id
                        && publish.dup
                        && is_related(&model.conns[on])
                        && (had_level_1 || is_at_level_1(&model.conns[on], place)) =>
                {
                    return false;
                }
                Packet::Publish(publish)
                    if is_sent
                        && publish.id == id
                        && publish.qos == Qos::ExactlyOnce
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
        places: (RecordIndex, RecordIndex),
    ) -> bool {
        let (cx, period) = (self.cx, self.period(places));
        let Ok(topic) = TopicName::parse(publish.topic.clone()) else { return false };
        let takes = |life: &SessionLifetime<'a>, sub: &Sub<'a>| {
            full_queues::is_surely_taken(cx, life, sub, &topic, period)
        };
        self.sure_subscriber(conn, publish, places, takes).is_some()
    }

    /// A subscription that matches `publish` and `is_wanted`, and was certainly active from the PUBLISH until its
    /// acknowledgement.
    fn sure_subscriber(
        &mut self,
        conn: &Conn<'a>,
        publish: &'a Publish,
        (sent, answered): (RecordIndex, RecordIndex),
        is_wanted: impl Fn(&SessionLifetime<'a>, &Sub<'a>) -> bool,
    ) -> Option<(&'m SessionLifetime<'a>, &'m Sub<'a>)> {
        let model = self.cx.model;
        let subscribers =
            self.subscribers.entry(&publish.topic).or_insert_with(|| subscribers(self.cx, &publish.topic));
        // The response to a resend may repeat the response to the original.
        let first =
            publish.tag().and_then(|tag| model.published.get(&tag)).map(|message| message.first().place);
        let sent = first.or((!publish.dup).then_some(sent))?;
        let found = subscribers.iter().find(|(life, sub, exists_until)| {
            let may_be_no_local = || {
                let mut subs = model.subs_of(life.no).iter();
                Some(life.client_id) == conn.client_id()
                    && subs.any(|other| other.options.no_local && other.filter == sub.filter)
            };
            sub.granted().is_some_and(|(granted, _)| granted < sent)
                && sub.unsubscribing.is_none_or(|place| place > answered)
                && *exists_until > model.at(answered)
                && !may_be_no_local()
                && model.scenario.site_of(model.conns[&sub.conn].node) == model.scenario.site_of(conn.node)
                && is_wanted(life, sub)
        });
        found.map(|(life, sub, _)| (*life, *sub))
    }
}

/// The subscriptions that match `topic`, each with the time until which its session surely existed.
fn subscribers<'m, 'a>(
    cx: &Conditions<'m, 'a>,
    topic: &str,
) -> Vec<(&'m SessionLifetime<'a>, &'m Sub<'a>, Instant)> {
    let model = cx.model;
    let is_judged = !cx.is_federated() && model.ground.forgetful().is_none();
    let Some(topic) = TopicName::parse(topic.into()).ok().filter(|_| is_judged) else { return Vec::new() };
    let mut found = Vec::new();
    for (life, subs, _) in model.sessions() {
        let alive_at =
            life.conns.iter().map(|conn| model.conns[conn].alive_at).max().unwrap_or(Instant::ZERO);
        let exists_until = if life.at_rest { model.ground.last_at } else { alive_at };
        let last = &model.conns[life.conns.last().expect("a lifetime has a connection")];
        let deletion = model.ground.possible_deletion(last, exists_until);
        let exists_until = deletion.map_or(exists_until, |deletion| deletion.submitted_at);
        // A shared subscription skips a member that may not read the topic, or that is offline with QoS 0.
        let is_eligible = |sub: &Sub<'_>| {
            let mut requests = subs.iter().filter(|other| other.filter == sub.filter);
            model.scenario.acl.is_empty() && requests.all(|other| other.options.qos != Qos::AtMostOnce)
        };
        let counts = |sub: &&Sub<'_>| !sub.carried && (!sub.is_shared() || is_eligible(sub));
        found.extend(
            subs.iter().filter(counts).filter(|sub| sub.matches(&topic)).map(|sub| (life, sub, exists_until)),
        );
    }
    found
}
