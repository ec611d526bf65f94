//! Translates the publishes and sessions of a history into the ledger's readings and consumers.

use crate::checkers::Violation;
use crate::checkers::timing::expected_wills::{WILL_DELIVERY, WillPublishWindow, expected_wills};
use crate::model::bridges::BridgeHistory;
use crate::model::{
    Conn, FaultWindow, Model, NodeOutage, Publication, RecordIndex, SessionLifetime, SubAckResult,
    SubscribedFilter,
};
use broker_core::TopicName;
use broker_core::auth::Action;
use broker_core::limits::Limits;
use broker_core::time::{Duration, Instant};
use quorate_ledger::{
    DeliveryLedger, FinalSessionState, LossExemption, QueueLimits, Reading, SubscriberLog, Subscription,
};
use sim::history::{ClientIndex, EventKind, MessageId, Packet, Publish, QoS};
use sim::scenario::{BuggifyPoint, FaultKind, Threshold};
use std::collections::{BTreeMap, BTreeSet};

const DELIVERIES: &str = "deliveries";

/// The time within which a cluster detects a failed member: a second of silence, and the next tick.
const DETECTION: Duration = Duration::from_millis(1_200);

/// Another fault within this time of a crash may delay its detection, or the election that records it.
const DETECTION_SHADOW: Duration = Duration::from_secs(4);

/// An upper bound on the bytes that a message needs beside its topic, payload and user properties.
const MESSAGE_OVERHEAD_BYTES: usize = 160;
const USER_PROPERTY_OVERHEAD_BYTES: usize = 64;

/// The ledger of a run. Its readings begin with `model.published`, and its consumers are `model.lives`.
pub(crate) fn ledger(model: &Model<'_>, bridges: Option<&BridgeHistory<'_, '_>>) -> DeliveryLedger {
    let translator = LedgerBuilder { model, bridges, wills: expected_wills(model) };
    let indexes: BTreeMap<MessageId, usize> = model.published.keys().copied().zip(0..).collect();
    let mut published: Vec<Reading> =
        model.published.values().map(|message| translator.reading(message)).collect();
    let queue_limits = queue_limits(model);
    if queue_limits.is_some() {
        published.extend(translator.other_transmissions());
    }
    let topics: BTreeSet<&str> = published.iter().flat_map(|it| &it.topics).map(|(_, it)| &it[..]).collect();
    let consumers =
        model.lifetimes.iter().map(|lifetime| translator.consumer(lifetime, &indexes, &topics)).collect();
    DeliveryLedger { published, consumers, queue_limits }
}

pub(super) fn first_loss(
    model: &Model<'_>,
    bridges: Option<&BridgeHistory<'_, '_>>,
    end: RecordIndex,
) -> Option<Violation> {
    let readings = ledger(model, bridges);
    let balance = readings.balance();
    model.cases.count(DELIVERIES, None, balance.owed);
    for (exception, count) in &balance.excepted {
        model.cases.count(DELIVERIES, Some(exception.text()), *count);
    }
    let loss = balance.losses.first()?;
    let messages: Vec<&Publication<'_>> = model.published.values().collect();
    let (message, lifetime) = (messages[loss.reading], &model.lifetimes[loss.consumer]);
    let what =
        format!("{}; that is {}, one of {} lost", readings.describe(loss), message.tag, balance.losses.len());
    let seen = message.acknowledged.unwrap_or(message.first().index);
    let violation = Violation::at(model, seen, what).about(message.tag).after([message.first().index, end]);
    Some(Violation {
        client: Some(model.client_of(lifetime)),
        conn: lifetime.conns.last().copied(),
        ..violation
    })
}

/// The lowest queue limits of any node, unless disk space alone bounds the queues and is ample.
pub(super) fn queue_limits(model: &Model<'_>) -> Option<QueueLimits> {
    let limits = || model.scenario.topology.nodes.iter().map(|node| &node.limits);
    let messages = limits().map(|limits| limits.queue_messages_max).min()?;
    let bytes = limits().map(|limits| limits.queue_bytes_max).min()?;
    let is_short =
        |it: &FaultWindow<'_>| matches!(it.kind, FaultKind::SmallDisk { .. } | FaultKind::DiskFull { .. });
    // An archive takes precedence on a short disk, whatever the limits are.
    let gives_way = model.scenario.has_archive() && model.faults.windows.iter().any(is_short);
    let default = Limits::default();
    if (messages, bytes) == (default.queue_messages_max, default.queue_bytes_max) && !gives_way {
        return None;
    }
    // The limit of a queue falls with the free space, on disk or in the memory for the queues' index.
    let has_small_index = model.scenario.threshold(Threshold::BacklogMemoryBytes).is_some();
    let bytes = if has_small_index || model.faults.windows.iter().any(is_short) { 0 } else { bytes };
    Some(QueueLimits { messages: messages.into(), bytes })
}

/// Whether the retained messages of the run can exceed the limits of any node.
pub(super) fn may_exceed_retained_limits(model: &Model<'_>) -> bool {
    let topic_bytes = model.writes.keys().map(|topic| topic.len() as u64).max().unwrap_or(0);
    let bytes = model.payload_bytes_max + topic_bytes + MESSAGE_OVERHEAD_BYTES as u64;
    let (count, default) = (model.writes.len() as u64, Limits::default());
    model.scenario.topology.nodes.iter().any(|node| {
        let Limits { retained_messages_max, retained_bytes_max, .. } = node.limits;
        // A node's `$SYS` reports are retained too, and so are the states and dead letters of bridges.
        let has_reports = (node.report_every_ms.is_some() || model.scenario.bridge_count() > 0)
            && (retained_messages_max < default.retained_messages_max
                || retained_bytes_max < default.retained_bytes_max);
        has_reports || count > retained_messages_max.into() || count * bytes > retained_bytes_max
    })
}

fn since_start(at: Instant) -> Duration {
    at.saturating_since(Instant::ZERO)
}

struct LedgerBuilder<'m, 'a> {
    model: &'m Model<'a>,
    bridges: Option<&'m BridgeHistory<'m, 'a>>,
    wills: BTreeMap<MessageId, WillPublishWindow>,
}

impl LedgerBuilder<'_, '_> {
    fn site(&self, client: ClientIndex) -> usize {
        self.bridges.map_or(0, |bridges| bridges.site(client))
    }

    fn reading(&self, message: &Publication<'_>) -> Reading {
        let (model, sent_at) = (self.model, self.model.at(message.first().index));
        let is_allowed = message.sent.iter().all(|sending| {
            model.may(&model.conns[&sending.conn], Action::Publish, &message.topic) == Some(true)
        });
        let exceptions = [
            (!is_allowed, LossExemption::Forbidden),
            (model.may_have_expired(message, model.faults.last_at), LossExemption::Expired),
            (
                message.retain
                    && !model.is_delivered_unretained(message)
                    && may_exceed_retained_limits(model),
                LossExemption::RetainedFull,
            ),
        ];
        let bytes = match &model.record(message.first().index).kind {
            EventKind::Sent { packet: Packet::Publish(publish), .. } => size(publish),
            EventKind::Sent { packet: Packet::Connect(connect), .. } => {
                connect.will_message().as_ref().map_or(0, size)
            }
            _ => unreachable!("a message is sent in a PUBLISH or a CONNECT"),
        };
        let queues_qos0 = model.queues_qos0(message);
        let will_at = self
            .wills
            .get(&message.tag)
            .filter(|it| it.latest + WILL_DELIVERY <= model.faults.last_at)
            .map(|it| it.earliest);
        Reading {
            publisher: message.client_id.unwrap_or_default().to_owned(),
            topics: self.topics(message, queues_qos0),
            qos: message.qos as u8,
            queues_qos0,
            bytes,
            sent_at: since_start(will_at.unwrap_or(sent_at)),
            is_acknowledged: will_at.is_some()
                || (message.acknowledged.is_some() && message.refused.is_none()),
            exception: exceptions.into_iter().find(|(applies, _)| *applies).map(|(_, exception)| exception),
        }
    }

    /// The sites at which `message` is due. A bridge need not forward a message that the remote broker
    /// rejects, or one for which its queue may be full. It forwards the queued QoS 0 of its own site with
    /// QoS 1, but the remote broker's arrives at most once.
    fn topics(&self, message: &Publication<'_>, queues_qos0: bool) -> Vec<(usize, String)> {
        let home = self.site(message.tag.publisher);
        let mut topics = vec![(home, message.topic.to_string())];
        if let Some(bridges) = self.bridges
            && (message.qos != QoS::AtMostOnce || (queues_qos0 && home == 0))
            && bridges.must_queue(message)
            && !bridges.may_be_rejected(message)
            && queue_limits(self.model).is_none()
        {
            let others = (0..=self.model.scenario.bridge_count()).filter(|site| *site != home);
            let map = |site| Some((site, bridges.map(message.topic.as_str(), home, site)?.to_string()));
            topics.extend(others.filter_map(map));
        }
        topics
    }

    /// The retransmissions and the publishes without a tag. Nothing is owed for them, but they take room.
    fn other_transmissions(&self) -> impl Iterator<Item = Reading> {
        self.model.history.records.iter().enumerate().filter_map(|(index, record)| {
            let EventKind::Sent { client, packet: Packet::Publish(publish), .. } = &record.kind else {
                return None;
            };
            let message = publish.tag().and_then(|tag| self.model.published.get(&tag));
            message.is_none_or(|message| message.first().index != index).then(|| Reading {
                topics: vec![(self.site(*client), publish.topic.to_string())],
                bytes: size(publish),
                ..Reading::default()
            })
        })
    }

    fn consumer(
        &self,
        lifetime: &SessionLifetime<'_>,
        indexes: &BTreeMap<MessageId, usize>,
        topics: &BTreeSet<&str>,
    ) -> SubscriberLog {
        let model = self.model;
        let conns = || lifetime.conns.iter().map(|conn| &model.conns[conn]);
        let restricted = topics.iter().take_while(|_| !model.scenario.acl.is_empty());
        let tags = model.deliveries_of(lifetime.no).iter().filter_map(|delivery| delivery.tag);
        let successor =
            model.lifetimes.get(lifetime.no.0 + 1).filter(|next| next.previous == Some(lifetime.no));
        // An unanswered CONNECT may have resumed the session, and have been sent messages.
        let next = successor.and_then(|next| next.conns.first());
        let attempts = model.by_client_id[lifetime.client_id].iter().take_while(|conn| Some(*conn) != next);
        let attempts = || attempts.clone().map(|conn| &model.conns[conn]).chain(conns());
        // A group skips a message while none of its members may read it, including the absent ones.
        let is_member = model.subs_of(lifetime.no).iter().any(|sub| sub.is_shared());
        let is_forbidden = |topic: &&&str| {
            TopicName::parse((**topic).into()).is_ok_and(|topic| {
                attempts().any(|conn| model.may(conn, Action::Subscribe, &topic) != Some(true))
                    || (is_member && !model.may_always_read(lifetime.client_id, &topic))
            })
        };
        let current = lifetime.conns.last().filter(|_| lifetime.at_rest);
        let broken =
            attempts().filter(|it| Some(&it.id) != current && (it.accepted().is_some() || it.unanswered()));
        SubscriberLog {
            name: lifetime.client_id.to_owned(),
            site: self.site(model.client_of(lifetime)),
            is_durable: model.is_durable(lifetime),
            fate: self.fate(lifetime, successor.is_some()),
            subscriptions: model
                .subs_of(lifetime.no)
                .iter()
                .filter_map(|sub| self.subscription(sub))
                .collect(),
            received: tags.filter_map(|tag| indexes.get(&tag).copied()).collect(),
            last_break: broken.filter_map(|conn| self.detected_at(conn)).max(),
            forbidden: restricted.filter(is_forbidden).map(|topic| (*topic).to_owned()).collect(),
            packet_bytes_max: attempts().filter_map(|it| it.connect?.2.packet_bytes_max).min().map(u64::from),
        }
    }

    fn fate(&self, lifetime: &SessionLifetime<'_>, is_replaced: bool) -> FinalSessionState {
        let last = self.model.last_conn(lifetime);
        let is_half_open =
            self.model.faults.half_open(last.client, last.opened_at, self.model.faults.last_at);
        if lifetime.at_rest {
            FinalSessionState::Connected
        } else if is_replaced || (last.expiry_s().1 == 0 && last.closed.is_some() && !is_half_open) {
            FinalSessionState::Ended
        } else {
            FinalSessionState::Pending
        }
    }

    fn subscription(&self, sub: &SubscribedFilter<'_>) -> Option<Subscription> {
        if matches!(sub.answered, Some((_, SubAckResult::Refused(_)))) {
            return None;
        }
        // A publish at the very instant of the SUBACK may precede it.
        let granted_at = |index| since_start(self.model.at(index)) + Duration::from_nanos(1);
        Some(Subscription {
            filter: sub.options.filter.to_string(),
            qos: sub.granted().map_or(sub.options.qos, |(_, qos)| qos) as u8,
            granted_at: sub.granted().filter(|_| !sub.carried).map(|(index, _)| granted_at(index)),
            is_withdrawn: sub.unsubscribing.is_some(),
            no_local: sub.options.no_local,
        })
    }

    /// The time by which the broker could detect the end of `conn`. `None` if the connection never reached a
    /// running node.
    fn detected_at(&self, conn: &Conn<'_>) -> Option<Duration> {
        let (model, faults) = (self.model, &self.model.faults);
        let downs = || faults.downs.iter().filter(|down| down.node == conn.node);
        let until = conn.closed.map_or(faults.last_at, |(_, at, _)| at) + DETECTION_SHADOW;
        let last_down = downs().rfind(|down| down.index < conn.opened);
        let has_returned = |down: &NodeOutage<'_>| {
            let mut ups = faults.ups.iter().filter(|(index, node)| *node == conn.node && *index > down.index);
            ups.next().is_some_and(|(index, _)| model.at(*index) <= until)
        };
        if conn.connack.is_none() && last_down.is_some_and(|down| !has_returned(down)) {
            return None;
        }
        let crash = downs().find(|down| conn.accepted().is_some_and(|accepted| down.index > accepted));
        let detected_at = crash
            .filter(|crash| self.is_isolated_failure(crash))
            .map(|crash| crash.at + DETECTION + faults.healthy_delay());
        let bounds = [detected_at, conn.detached_at(faults, Instant::ZERO), conn.settled_at(faults)];
        Some(bounds.into_iter().flatten().min().map_or(Duration::MAX, since_start))
    }

    /// Whether nothing but the silence of the crashed member decides when the cluster detects its failure.
    fn is_isolated_failure(&self, crash: &NodeOutage<'_>) -> bool {
        let faults = &self.model.faults;
        let is_near = |from: Instant, until: Instant| {
            from <= crash.at + DETECTION_SHADOW && crash.at <= until + DETECTION_SHADOW
        };
        let is_harmless = |window: &FaultWindow<'_>| match window.kind {
            FaultKind::Buggify { point, .. } => {
                !matches!(point, BuggifyPoint::RefuseProposal | BuggifyPoint::RefuseInternalProposal)
            }
            FaultKind::BridgedSites { .. } | FaultKind::BridgeRules { .. } => true,
            kind => kind.client().is_some(),
        };
        let windows = faults.windows.iter().filter(|it| is_near(it.from, it.until) && !is_harmless(it));
        (faults.has_single_session_store() || !faults.is_cluster())
            && windows.count() <= 1
            && faults.downs.iter().filter(|down| is_near(down.at, down.at)).count() == 1
    }
}

/// An upper bound on the size of `publish`, as a packet and in a queue.
fn size(publish: &Publish) -> u64 {
    let properties = publish.user_properties.iter();
    let properties = properties.map(|(name, value)| name.len() + value.len() + USER_PROPERTY_OVERHEAD_BYTES);
    (publish.topic.len() + publish.payload.len() + properties.sum::<usize>() + MESSAGE_OVERHEAD_BYTES) as u64
}
