//! The subscriptions of each session lifetime, with the records of their request, acknowledgement and
//! removal.

use super::session_lifetimes::SessionStart;
use super::{LifetimeId, Model, RecordIndex};
use broker_core::ids::ConnId;
use broker_core::{TopicFilter, TopicName};
use sim::history::{AckReasons, EventKind, Packet, QoS, Subscription, Unsubscribe};
use std::collections::BTreeMap;

/// One filter of one SUBSCRIBE.
#[derive(Clone, Debug)]
pub struct SubscribedFilter<'a> {
    /// The filter, parsed.
    pub filter: TopicFilter,
    /// The filter and its options as requested.
    pub options: &'a Subscription,
    /// The Subscription Identifier.
    pub id: Option<u32>,
    /// The connection on which the SUBSCRIBE was sent.
    pub conn: ConnId,
    /// The record of the SUBSCRIBE.
    pub requested: RecordIndex,
    /// The record and the result of the SUBACK. `None` if no SUBACK was processed: the subscription may or
    /// may not exist.
    pub answered: Option<(RecordIndex, SubAckResult)>,
    /// The record of the first UNSUBSCRIBE after the request.
    pub unsubscribing: Option<RecordIndex>,
    /// The record of the UNSUBACK that ends the subscription.
    pub unsubscribed: Option<RecordIndex>,
    /// Whether the subscription was copied from the client's previous session, because the history does not
    /// show whether that session survived. It can then explain deliveries, but no delivery is required.
    pub carried: bool,
}

/// The result for one filter in a SUBACK.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubAckResult {
    /// Granted up to this quality of service.
    Granted(QoS),
    /// Refused with this reason code.
    Refused(u8),
    /// Refused with a reason code that may mean a timeout in the cluster. The cluster may have created the
    /// subscription and rolled it back later, so the subscription may have been active for a while.
    Undone(u8),
}

impl SubAckResult {
    fn new(reason: u8, in_cluster: bool) -> Self {
        match reason {
            0 => SubAckResult::Granted(QoS::AtMostOnce),
            1 => SubAckResult::Granted(QoS::AtLeastOnce),
            2 => SubAckResult::Granted(QoS::ExactlyOnce),
            // MQTT 3.1.1 has only 0x80 for all failures, so that code may mean a timeout too.
            0x80 | 0x83 if in_cluster => SubAckResult::Undone(reason),
            _ => SubAckResult::Refused(reason),
        }
    }
}

impl SubscribedFilter<'_> {
    /// Whether the filter matches `topic`.
    pub fn matches(&self, topic: &TopicName) -> bool {
        self.filter.matches(topic)
    }

    /// Whether this is a shared subscription.
    pub fn is_shared(&self) -> bool {
        self.filter.share().is_some()
    }

    /// The granted QoS, and the record of the SUBACK.
    pub fn granted(&self) -> Option<(RecordIndex, QoS)> {
        match self.answered {
            Some((index, SubAckResult::Granted(qos))) => Some((index, qos)),
            _ => None,
        }
    }

    /// Whether the subscription may have been active at any time between the history records `from` and
    /// `until`.
    pub fn perhaps(&self, from: RecordIndex, until: RecordIndex) -> bool {
        let refused = matches!(self.answered, Some((_, SubAckResult::Refused(_))));
        self.requested < until && !refused && self.unsubscribed.is_none_or(|ended| from < ended)
    }
}

impl<'a> Model<'a> {
    /// The subscriptions of a session lifetime.
    pub fn subs_of(&self, lifetime: LifetimeId) -> &[SubscribedFilter<'a>] {
        &self.subs[lifetime.0]
    }

    /// The lowest QoS that the session `lifetime` was certainly granted for the filter of `sub`, between the
    /// history records `from` (a message's first transmission) and `until` (its acknowledgement). `None` if
    /// the subscription may have been inactive then, or if the client unsubscribed later.
    pub fn surely(
        &self,
        lifetime: LifetimeId,
        sub: &SubscribedFilter<'a>,
        from: RecordIndex,
        until: RecordIndex,
    ) -> Option<QoS> {
        self.granted_between(lifetime, sub, from, until).filter(|_| sub.unsubscribing.is_none())
    }

    /// Like [`Model::surely`], but the client may unsubscribe after `until`.
    pub(crate) fn granted_between(
        &self,
        lifetime: LifetimeId,
        sub: &SubscribedFilter<'a>,
        from: RecordIndex,
        until: RecordIndex,
    ) -> Option<QoS> {
        let (since, granted) = sub.granted()?;
        if sub.carried || since >= from || sub.unsubscribing.is_some_and(|index| index < until) {
            return None;
        }
        let later = self
            .subs_of(lifetime)
            .iter()
            .filter(|other| other.requested > sub.requested && other.requested < until);
        let replacing = later.filter(|other| other.options.filter == sub.options.filter);
        let least = replacing.map(|other| match other.answered {
            Some((_, SubAckResult::Granted(qos))) => qos,
            // A failed replacement must not interrupt the flow either. [MQTT-3.8.4-4]
            Some((_, SubAckResult::Refused(_))) => granted,
            Some((_, SubAckResult::Undone(_))) | None => other.options.qos,
        });
        Some(least.fold(granted, QoS::min))
    }

    /// The record of the first SUBACK that replaced `sub` with another subscription to its filter.
    pub(super) fn replaced(&self, lifetime: LifetimeId, sub: &SubscribedFilter<'a>) -> Option<RecordIndex> {
        let later = self.subs_of(lifetime).iter().filter(|other| other.requested > sub.requested);
        later.filter(|other| other.filter == sub.filter).find_map(|other| Some(other.granted()?.0))
    }
}

pub(super) fn read<'a>(model: &Model<'a>) -> Vec<Vec<SubscribedFilter<'a>>> {
    let mut all: Vec<Vec<SubscribedFilter<'a>>> = Vec::new();
    for lifetime in &model.lifetimes {
        let mut subs: Vec<SubscribedFilter<'a>> = match (lifetime.began, lifetime.previous) {
            (SessionStart::Perhaps, Some(previous)) => all[previous.0].iter().map(carried).collect(),
            _ => Vec::new(),
        };
        read_lifetime(model, &model.indexes_of(lifetime), &mut subs);
        all.push(subs);
    }
    all
}

fn carried<'a>(sub: &SubscribedFilter<'a>) -> SubscribedFilter<'a> {
    SubscribedFilter { carried: true, ..sub.clone() }
}

fn read_lifetime<'a>(model: &Model<'a>, indexes: &[RecordIndex], subs: &mut Vec<SubscribedFilter<'a>>) {
    // For each pending SUBSCRIBE, the index in `subs` of each of its filters; `None` if the filter is
    // invalid.
    let mut subscribing: BTreeMap<(ConnId, u16), Vec<Option<usize>>> = BTreeMap::new();
    let mut unsubscribing: BTreeMap<(ConnId, u16), (&'a Unsubscribe, usize)> = BTreeMap::new();
    for &index in indexes {
        match &model.record(index).kind {
            EventKind::Sent { conn, packet: Packet::Subscribe(subscribe), .. } => {
                let mut asked = Vec::with_capacity(subscribe.filters.len());
                for options in &subscribe.filters {
                    let sub = requested(*conn, index, subscribe.subscription_id, options);
                    asked.push(sub.is_some().then_some(subs.len()));
                    subs.extend(sub);
                }
                subscribing.insert((*conn, subscribe.id), asked);
            }
            EventKind::Received { conn, packet: Packet::SubAck(granted), .. } => {
                let asked = subscribing.remove(&(*conn, granted.id)).unwrap_or_default();
                answer(subs, &asked, index, granted, model.faults.is_cluster());
            }
            EventKind::Sent { conn, packet: Packet::Unsubscribe(unsubscribe), .. } => {
                for sub in subs.iter_mut().filter(|sub| unsubscribe.filters.contains(&sub.options.filter)) {
                    sub.unsubscribing.get_or_insert(index);
                }
                unsubscribing.insert((*conn, unsubscribe.id), (unsubscribe, subs.len()));
            }
            EventKind::Received { conn, packet: Packet::UnsubAck(granted), .. } => {
                if let Some((unsubscribe, known)) = unsubscribing.remove(&(*conn, granted.id)) {
                    end(&mut subs[..known], unsubscribe, index, granted);
                }
            }
            _ => {}
        }
    }
}

/// The subscription that one filter of a SUBSCRIBE asks for. A filter that cannot be parsed matches
/// nothing, so the model leaves it out.
fn requested(
    conn: ConnId,
    index: RecordIndex,
    id: Option<u32>,
    options: &Subscription,
) -> Option<SubscribedFilter<'_>> {
    let filter = TopicFilter::parse(&options.filter).ok()?;
    Some(SubscribedFilter {
        filter,
        options,
        id,
        conn,
        requested: index,
        answered: None,
        unsubscribing: None,
        unsubscribed: None,
        carried: false,
    })
}

fn answer(
    subs: &mut [SubscribedFilter<'_>],
    asked: &[Option<usize>],
    index: RecordIndex,
    granted: &AckReasons,
    in_cluster: bool,
) {
    // With a wrong number of reason codes, the granted filters are unknown. `AckIdMatches` reports that.
    if asked.len() == granted.reasons.len() {
        for (sub, reason) in asked.iter().zip(&granted.reasons) {
            if let Some(sub) = sub {
                subs[*sub].answered = Some((index, SubAckResult::new(*reason, in_cluster)));
            }
        }
    }
}

fn end(
    subs: &mut [SubscribedFilter<'_>],
    unsubscribe: &Unsubscribe,
    index: RecordIndex,
    granted: &AckReasons,
) {
    for (nth, filter) in unsubscribe.filters.iter().enumerate() {
        let refused = granted.reasons.get(nth).is_some_and(|reason| *reason >= 0x80);
        if !refused {
            for sub in subs.iter_mut().filter(|sub| sub.options.filter == *filter) {
                sub.unsubscribed.get_or_insert(index);
            }
        }
    }
}
