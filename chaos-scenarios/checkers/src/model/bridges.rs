//! The guarantees of `docs/guide/bridges.md`, applied to a run with bridged sites: where a message must
//! arrive, under which topic, and when a bridge may give it up or repeat it.

use super::{FaultWindow, Model, Publication, RecordIndex};
use broker_core::auth::Action;
use broker_core::event::Event;
use broker_core::time::{Duration, Instant};
use broker_core::{TopicFilter, TopicName};
use bytestring::ByteString;
use sim::history::{
    BridgeEvent, ClientIndex, DeadLetterAction, EventKind, MessageId, Packet, Publish, QoS, Version,
};
use sim::scenario::{BridgeCommand, FaultKind};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// An upper bound on the size of a forwarded PUBLISH, without its topic, payload and the client's properties.
const PACKET_OVERHEAD_BYTES: usize = 60;

/// How long after a disturbance of the nodes QoS 0 messages may still be lost.
const RECOVERY_TIME: Duration = Duration::from_secs(2);

/// The bridges of a run. Each connects the first site with another one.
pub(crate) struct BridgeHistory<'m, 'a> {
    model: &'m Model<'a>,
    /// The site of each client.
    sites: Vec<usize>,
    /// The clients whose protocol, permissions and network faults the bridges have.
    links: Vec<ClientIndex>,
    outgoing: Vec<TopicFilter>,
    incoming: Vec<TopicFilter>,
    remote_prefix: &'a str,
    /// The highest QoS with which a message is forwarded.
    pub(crate) qos: QoS,
    /// Whether all bridges use MQTT 5.0.
    pub(crate) is_v5: bool,
    /// Whether every site sends its messages through a bridge of its own.
    pub(crate) both_dial: bool,
    /// Whether the bridges also report their state to the remote broker.
    pub(crate) has_remote_state: bool,
    /// The record by which every bridge has connected, and has therefore subscribed.
    subscribed: RecordIndex,
    /// The same for the filter that [`BridgeCommand::Narrow`] removes.
    resubscribed: RecordIndex,
    /// The dead letters that the operator has found.
    pub(crate) letters: Vec<ObservedDeadLetter<'a>>,
    /// The retained messages of each site at the end. Empty unless the bridges have settled.
    pub(crate) retained: BTreeMap<usize, &'a BTreeMap<ByteString, String>>,
    /// The established connections, in order.
    pub(crate) connections: Vec<Connection<'a>>,
}

/// A dead letter.
pub(crate) struct ObservedDeadLetter<'a> {
    pub(crate) index: RecordIndex,
    pub(crate) topic: &'a str,
    pub(crate) tag: Option<MessageId>,
    pub(crate) reason: &'a str,
    pub(crate) fate: DeadLetterAction,
}

/// An established connection of a bridge.
pub(crate) struct Connection<'a> {
    pub(crate) bridge: &'a str,
    /// The site that runs the bridge.
    pub(crate) site: usize,
    pub(crate) connected: RecordIndex,
    /// The record in which the bridge first reported a failure of the connection.
    pub(crate) failed: Option<RecordIndex>,
}

impl<'m, 'a> BridgeHistory<'m, 'a> {
    /// `None` if the run has no bridge.
    pub(crate) fn of(model: &'m Model<'a>) -> Option<Self> {
        let scenario = Some(model.scenario).filter(|scenario| scenario.bridge_count() > 0)?;
        let parse = |filters: &[String]| -> Vec<TopicFilter> {
            filters.iter().filter_map(|filter| TopicFilter::parse(&filter.as_str().into()).ok()).collect()
        };
        let all = parse(&["#".to_owned()]);
        let mut bridges = BridgeHistory {
            model,
            sites: scenario.clients.iter().map(|client| scenario.site_of(client.nodes[0])).collect(),
            links: Vec::new(),
            outgoing: all.clone(),
            incoming: all,
            remote_prefix: "",
            qos: QoS::ExactlyOnce,
            is_v5: true,
            both_dial: true,
            has_remote_state: false,
            subscribed: 0,
            resubscribed: 0,
            letters: Vec::new(),
            retained: BTreeMap::new(),
            connections: Vec::new(),
        };
        for fault in &scenario.faults {
            match &fault.kind {
                FaultKind::BridgedSites { client, both_dial, .. } => {
                    bridges.links.push(*client);
                    bridges.is_v5 &= scenario.clients[client.index()].version == Version::V5;
                    bridges.both_dial &= *both_dial;
                }
                FaultKind::BridgeRules { outgoing, incoming, remote_prefix, qos }
                    if !bridges.has_remote_state =>
                {
                    (bridges.outgoing, bridges.incoming) = (parse(outgoing), parse(incoming));
                    (bridges.remote_prefix, bridges.qos, bridges.has_remote_state) =
                        (remote_prefix, *qos, true);
                }
                _ => {}
            }
        }
        bridges.read_history();
        bridges.subscribed = bridges.all_connected_after(Instant::ZERO);
        let widened_at = bridges.windows(BridgeCommand::Narrow).map(|window| window.until).max();
        bridges.resubscribed = bridges.all_connected_after(widened_at.unwrap_or_default());
        Some(bridges)
    }

    fn read_history(&mut self) {
        for (index, record) in self.model.history.records.iter().enumerate() {
            match &record.kind {
                EventKind::Bridge(BridgeEvent::DeadLetter { topic, tag, reason, fate }) => {
                    self.letters.push(ObservedDeadLetter { index, topic, tag: *tag, reason, fate: *fate });
                }
                EventKind::Bridge(BridgeEvent::Retained { site, messages }) => {
                    self.retained.insert(*site, messages);
                }
                EventKind::Broker { node, event: Event::BridgeConnected { bridge, .. } } => {
                    let site = self.model.scenario.site_of(*node);
                    self.connections.push(Connection { bridge, site, connected: index, failed: None });
                }
                EventKind::Broker { event: Event::BridgeFailed { bridge, .. }, .. } => {
                    if let Some(last) = self.connections.iter_mut().rfind(|it| it.bridge == bridge) {
                        last.failed.get_or_insert(index);
                    }
                }
                _ => {}
            }
        }
    }

    /// The record by which every bridge has connected after `at`.
    fn all_connected_after(&self, at: Instant) -> RecordIndex {
        let (mut names, count) = (BTreeSet::new(), self.model.scenario.bridge_count());
        let mut later = self.connections.iter().filter(|it| self.model.at(it.connected) > at);
        later
            .find(|it| names.insert(it.bridge) && names.len() == count)
            .map_or(RecordIndex::MAX, |it| it.connected)
    }

    fn windows(&self, command: BridgeCommand) -> impl Iterator<Item = &FaultWindow<'a>> {
        let windows = self.model.faults.windows.iter();
        windows.filter(move |window| *window.kind == FaultKind::AdministerBridges { command })
    }

    /// The site of `client`. The operator, who is none of the scenario's clients, is at the first site.
    pub(crate) fn site(&self, client: ClientIndex) -> usize {
        self.sites.get(client.index()).copied().unwrap_or(0)
    }

    /// Whether `client` is at another site than the publisher of `message`.
    pub(crate) fn crosses(&self, message: &Publication<'_>, client: ClientIndex) -> bool {
        self.site(message.tag.publisher) != self.site(client)
    }

    /// Whether `client_id` belongs to the local or remote session of a bridge.
    pub(crate) fn is_session(&self, client_id: &str) -> bool {
        client_id.starts_with("$bridge/")
            || (client_id.starts_with("site") && !self.model.by_client_id.contains_key(client_id))
    }

    /// The topic at the site `to` of a message on `topic` at the site `from`. `None` if it is not forwarded.
    pub(crate) fn map(&self, topic: &str, from: usize, to: usize) -> Option<TopicName> {
        let parse = |topic: &str| TopicName::parse(topic.into()).ok();
        if from == to {
            return parse(topic);
        }
        let at_first = parse(if from == 0 { topic } else { topic.strip_prefix(self.remote_prefix)? })?;
        let selects = |filters: &[TopicFilter]| filters.iter().any(|filter| filter.matches(&at_first));
        if (from != 0 && !selects(&self.incoming)) || (to != 0 && !selects(&self.outgoing)) {
            return None;
        }
        parse(&format!("{}{at_first}", if to == 0 { "" } else { self.remote_prefix }))
    }

    /// The topic under which `client` may receive `message`.
    pub(crate) fn topic_at(&self, message: &Publication<'_>, client: ClientIndex) -> Option<TopicName> {
        self.map(message.topic.as_str(), self.site(message.tag.publisher), self.site(client))
    }

    /// Whether the operator has temporarily removed the only filter that forwards `topic` from `site`.
    pub(crate) fn is_narrowed(&self, topic: &TopicName, site: usize) -> bool {
        site == 0
            && self.windows(BridgeCommand::Narrow).next().is_some()
            && self.outgoing.iter().position(|filter| filter.matches(topic))
                == self.outgoing.len().checked_sub(1)
    }

    /// Whether the bridges' durable subscriptions surely existed from the publish of `message` on.
    pub(crate) fn must_queue(&self, message: &Publication<'_>) -> bool {
        let is_narrowed = self.is_narrowed(&message.topic, self.site(message.tag.publisher));
        self.qos != QoS::AtMostOnce
            && message.first().index >= if is_narrowed { self.resubscribed } else { self.subscribed }
    }

    /// Whether a node outside the site `home` has refused a bridge's publish for lack of memory, within these
    /// records.
    pub(crate) fn was_refused(&self, home: usize, indexes: Range<RecordIndex>) -> bool {
        self.model.history.records.get(indexes).unwrap_or_default().iter().any(|record| {
            matches!(&record.kind, EventKind::Broker { node, event: Event::LimitReached { limit, client_id: Some(id) } }
                if *limit == "memory_max_mib" && self.is_session(id) && self.model.scenario.site_of(*node) != home)
        })
    }

    /// Whether the operator has resent `message` as a dead letter.
    pub(crate) fn was_resent(&self, message: &Publication<'_>) -> bool {
        self.letters.iter().any(|it| it.tag == Some(message.tag) && it.fate == DeadLetterAction::Resent)
    }

    /// Whether the QoS 2 `message` may arrive more than once at another site.
    pub(crate) fn may_repeat(&self, message: &Publication<'_>) -> bool {
        // A bridge subscribes at its own site with MQTT 5.0, whatever the protocol of the remote broker.
        let may_be_fetched = !self.is_v5 && self.site(message.tag.publisher) != 0;
        let may_be_copied = message.retain && (may_be_fetched || !self.must_queue(message));
        self.qos != QoS::ExactlyOnce || may_be_copied || self.was_resent(message)
    }

    /// Whether `message` is a dead letter that the operator has not resent, or cannot resend.
    pub(crate) fn is_given_up(&self, message: &Publication<'_>) -> bool {
        let is_gone = self.model.may_have_expired(message, self.model.faults.last_at);
        self.letters.iter().any(|it| it.tag == Some(message.tag) && it.fate != DeadLetterAction::Resent)
            || (is_gone && self.may_be_rejected(message))
    }

    /// The first PUBLISH of `message`. `None` for a will.
    pub(crate) fn original(&self, message: &Publication<'_>) -> Option<&'a Publish> {
        match &self.model.record(message.first().index).kind {
            EventKind::Sent { packet: Packet::Publish(publish), .. } => Some(publish),
            _ => None,
        }
    }

    /// Whether the access rules of another site denied the topic of `message` to a bridge, since its publish.
    pub(crate) fn may_be_forbidden(&self, message: &Publication<'_>) -> bool {
        self.may_forbid(
            message.topic.as_str(),
            self.site(message.tag.publisher),
            (self.model.at(message.first().index), self.model.faults.last_at),
        )
    }

    fn may_forbid(&self, topic: &str, site: usize, period: (Instant, Instant)) -> bool {
        let (model, target) = (self.model, self.map(topic, site, usize::from(site == 0)));
        target.is_some_and(|topic| {
            self.links
                .iter()
                .any(|link| model.allowed_on(*link, Action::Publish, &topic, period) != Some(true))
        })
    }

    /// Whether a bridge had a reason to dead-letter `message`.
    pub(crate) fn may_be_rejected(&self, message: &Publication<'_>) -> bool {
        self.original(message).is_none_or(|publish| {
            self.may_reject(publish, self.site(message.tag.publisher), self.model.at(message.first().index))
        })
    }

    /// Whether `publish`, sent at `site`, was too large, forbidden or unmatched at some time after `since`.
    pub(crate) fn may_reject(&self, publish: &Publish, site: usize, since: Instant) -> bool {
        self.may_be_undeliverable(publish, site, |window| window.until >= since)
            || self.may_forbid(&publish.topic, site, (since, self.model.faults.last_at))
    }

    /// Whether a bridge may have rejected `message`, although it reached another site at `delivered_at`. The
    /// delivery shows that the message satisfies the settings that have applied ever since its publish.
    pub(crate) fn may_be_rejected_before(&self, message: &Publication<'_>, delivered_at: Instant) -> bool {
        let (site, sent_at) = (self.site(message.tag.publisher), self.model.at(message.first().index));
        let changes = |window: &FaultWindow<'_>| {
            [window.from, window.until].iter().any(|at| (sent_at..=delivered_at).contains(at))
        };
        self.original(message).is_none_or(|publish| self.may_be_undeliverable(publish, site, changes))
            || self.may_forbid(message.topic.as_str(), site, (sent_at, delivered_at))
    }

    /// Whether `publish`, sent at `site`, may be too large or unmatched under the selected operator commands.
    fn may_be_undeliverable(
        &self,
        publish: &Publish,
        site: usize,
        is_selected: impl Fn(&FaultWindow<'_>) -> bool,
    ) -> bool {
        let scenario = self.model.scenario;
        let applied = |command| self.windows(command).any(&is_selected);
        let remote = scenario.topology.nodes.iter().filter(|spec| scenario.site_of(spec.node) != site);
        let limits = remote
            .map(|spec| spec.limits.packet_bytes_max)
            .chain(applied(BridgeCommand::LimitPackets).then_some(BridgeCommand::PACKET_BYTES_MAX));
        let properties = publish.user_properties.iter().map(|(name, value)| 5 + name.len() + value.len());
        let others = [publish.content_type.as_ref(), publish.response_topic.as_ref()].into_iter().flatten();
        let properties = properties
            .chain(others.map(|text| 3 + text.len()))
            .chain(publish.correlation.as_ref().map(|data| 3 + data.len()))
            .chain(publish.payload_is_utf8.map(|_| 2));
        let texts = self.remote_prefix.len() + publish.topic.len() + properties.sum::<usize>();
        let bytes = PACKET_OVERHEAD_BYTES + texts + publish.payload.len();
        let is_narrowed = TopicName::parse(publish.topic.clone()).is_ok_and(|it| self.is_narrowed(&it, site));
        limits.min().is_some_and(|limit| bytes > limit as usize)
            || (is_narrowed && applied(BridgeCommand::Narrow))
    }

    /// The time from which only the network between the sites has faults. `None` if a disk may stay full.
    pub(crate) fn undisturbed_from(&self) -> Option<Instant> {
        let mut latest = Instant::ZERO;
        for window in &self.model.faults.windows {
            match window.kind {
                FaultKind::SmallDisk { .. } => return None,
                kind if kind.client().is_some_and(|client| self.links.contains(&client)) => {}
                _ => latest = latest.max(window.until),
            }
        }
        let event = self.model.history.records.iter().rfind(|record| {
            matches!(
                record.kind,
                EventKind::NodeUp { .. }
                    | EventKind::NodeDown { .. }
                    | EventKind::Broker { event: Event::Leading { .. }, .. }
            )
        });
        Some(latest.max(event.map_or(Instant::ZERO, |record| record.at)) + RECOVERY_TIME)
    }
}
