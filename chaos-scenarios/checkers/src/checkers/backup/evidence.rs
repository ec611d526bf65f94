//! Collects the packets of each durable session: at the backed-up cluster (the source) until the backup
//! ended, and then at the restored cluster (the target).

use super::salvage::BackupGuarantee;
use crate::checkers::Violation;
use crate::model::{Model, RecordIndex, SessionLifetime, SessionStart, SubscribedFilter};
use broker_core::TopicName;
use broker_core::time::{Duration, Instant};
use sim::history::{
    BackupEvent, ClientIndex, ConnAck, EventKind, MessageId, Packet, Publish, QoS, RestoreRun,
};
use sim::scenario::{FaultKind, Scenario};
use std::collections::{BTreeMap, BTreeSet};

/// A session with a shorter expiry interval may end before its client connects to the restored cluster.
const SESSION_EXPIRY_MIN_S: u32 = 3_600;

/// The time in which a cluster without faults elects its leaders and acts on a deadline.
const TIMER_MARGIN: Duration = Duration::from_secs(5);

/// The histories of a backed-up cluster and of the cluster restored from it, indexed for comparison.
pub(super) struct BackupHistories<'m, 'a> {
    pub(super) source: &'m Model<'a>,
    pub(super) target: &'a RestoreRun,
    pub(super) guarantee: BackupGuarantee,
    /// The backup has everything that was acknowledged before this record, except as `guarantee` allows.
    pub(super) began: RecordIndex,
    pub(super) ended: RecordIndex,
    restored: RecordIndex,
    pub(super) restore_duration: Duration,
    /// The sessions that the restored cluster (`target`) must have.
    pub(super) sessions: Vec<Session<'m, 'a>>,
    /// All sessions that had a shared subscription, including those that are not restored.
    members: Vec<Session<'m, 'a>>,
    /// The last client of the restored cluster. It reads the retained messages, and publishes probe messages
    /// that test the restored subscriptions.
    pub(super) reader: ClientIndex,
    /// The messages that clients sent to the restored cluster: resends, and probes of its subscriptions.
    pub(super) sent_to_target: BTreeMap<MessageId, &'a Publish>,
}

/// A session of the original cluster.
pub(super) struct Session<'m, 'a> {
    pub(super) lifetime: &'m SessionLifetime<'a>,
    pub(super) client: ClientIndex,
    pub(super) receipts: BTreeMap<MessageId, SessionDeliveries>,
    /// Whether a subscription has Retain As Published. Otherwise deliveries with RETAIN answer a SUBSCRIBE,
    /// and are ignored.
    pub(super) keeps_retain_flag: bool,
    /// The messages that the restored cluster delivered to the client's application, in order.
    pub(super) deliveries: Vec<(MessageId, &'a Publish)>,
}

/// The deliveries of one message to one session.
#[derive(Clone, Copy, Default)]
pub(super) struct SessionDeliveries {
    /// How often the original cluster delivered the message to the application before the backup ended.
    pub(super) from_source: usize,
    /// How often the restored cluster delivered the message to the application.
    pub(super) from_target: usize,
    /// Whether the restored cluster retransmitted a QoS 2 message that the original one had delivered.
    pub(super) is_retransmitted: bool,
    /// The client's last PUBACK or PUBREC before the backup ended.
    pub(super) acknowledged: Option<RecordIndex>,
    /// Whether that acknowledgement had an error code, which frees the packet identifier.
    pub(super) is_refused: bool,
    /// The first PUBREL that the original cluster sent for the message.
    pub(super) released: Option<RecordIndex>,
}

impl<'m, 'a> BackupHistories<'m, 'a> {
    /// Indexes the backup and the restore of a run. `None` if the run has no restore, or if the restore
    /// failed, which the checker `RestoreCompletes` reports.
    pub(super) fn read(source: &'m Model<'a>) -> Option<Self> {
        let events: Vec<_> = super::events(source.history).collect();
        let [(began, _), .., (ended, _), (restored, BackupEvent::Restored(target))] = events[..] else {
            return None;
        };
        if super::target_failure(source, target).is_some() {
            return None;
        }
        let sent = target.history.records.iter().filter_map(|record| match &record.kind {
            EventKind::Sent { packet: Packet::Publish(publish), .. } => Some((publish.tag()?, publish)),
            _ => None,
        });
        let mut times = super::events(&target.history).map(|(index, _)| target.history.records[index].at);
        let (restore_started, restore_ended) = (times.next()?, times.last()?);
        let (guarantee, began) = BackupGuarantee::read(source, began);
        let mut evidence = BackupHistories {
            source,
            target,
            guarantee,
            began,
            ended,
            restored,
            restore_duration: restore_ended.saturating_since(restore_started),
            sessions: Vec::new(),
            members: Vec::new(),
            reader: ClientIndex(source.scenario.clients.len() as u32),
            sent_to_target: sent.collect(),
        };
        let restored = source.lifetimes.iter().filter(|lifetime| evidence.exemption(lifetime).is_none());
        evidence.sessions = restored.map(|lifetime| evidence.session(lifetime)).collect();
        let members = source
            .lifetimes
            .iter()
            .filter(|lifetime| evidence.subs(lifetime).any(SubscribedFilter::is_shared));
        evidence.members = members.map(|lifetime| evidence.session(lifetime)).collect();
        Some(evidence)
    }

    /// The subscriptions that the session requested before the backup ended.
    pub(super) fn subs(
        &self,
        lifetime: &SessionLifetime<'_>,
    ) -> impl Iterator<Item = &'m SubscribedFilter<'a>> + use<'m, 'a> {
        let ended = self.ended;
        self.source.subs_of(lifetime.no).iter().filter(move |sub| sub.requested < ended)
    }

    /// The only subscription of `session` that matches `topic`, as its last granted request. `None` if there
    /// are several, or if the requests differ.
    pub(super) fn only_sub(
        &self,
        session: &Session<'_, '_>,
        topic: &TopicName,
    ) -> Option<&'m SubscribedFilter<'a>> {
        let matching = || self.subs(session.lifetime).filter(|sub| sub.matches(topic));
        let last = matching().filter(|sub| sub.granted().is_some()).last()?;
        matching().all(|sub| (sub.options, sub.id) == (last.options, last.id)).then_some(last)
    }

    /// By how much the restored cluster may misjudge the age of a message beyond the source's own error. A
    /// salvage reads expiry times by the nodes' wall clocks, which may be wrong.
    pub(super) fn wall_error(&self) -> Duration {
        if super::salvage_report(self.source.history).is_none() {
            return Duration::ZERO;
        }
        let nodes = &self.source.scenario.topology.nodes;
        let skew_ms = nodes.iter().map(|node| node.wall_ms.abs_diff(nodes[0].wall_ms)).max().unwrap_or(0);
        let jumps_ms = self.source.faults.windows.iter().map(|window| match window.kind {
            FaultKind::WallJump { by_ms, .. } if window.from <= self.source.at(self.ended) => {
                by_ms.unsigned_abs()
            }
            _ => 0,
        });
        Duration::from_millis(skew_ms + jumps_ms.sum::<u64>())
    }

    /// The sessions that had the shared subscription `sub`.
    pub(super) fn members_of(&self, sub: &SubscribedFilter<'_>) -> Vec<&Session<'m, 'a>> {
        let is_member =
            |it: &&Session<'_, '_>| self.subs(it.lifetime).any(|other| other.filter == sub.filter);
        self.members.iter().filter(is_member).collect()
    }

    /// Converts a time of the restored cluster's run to the clock of the original run.
    pub(super) fn source_time(&self, at: Instant) -> Instant {
        let wall_ms = |scenario: &Scenario| scenario.topology.nodes[0].wall_ms;
        at + Duration::from_millis(wall_ms(&self.target.scenario) - wall_ms(self.source.scenario))
    }

    /// Whether a restored timer of this length has surely fired when the first client connects.
    pub(super) fn has_elapsed(&self, seconds: u32) -> bool {
        let (mut started, records) = (Instant::ZERO, &self.target.history.records);
        for record in records {
            match record.kind {
                EventKind::Backup(_) | EventKind::FaultEnded { .. } | EventKind::NodeUp { .. } => {
                    started = record.at;
                }
                EventKind::Opened { .. } => {
                    return started + Duration::from_secs(seconds.into()) + TIMER_MARGIN < record.at;
                }
                _ => {}
            }
        }
        false
    }

    /// The first successful CONNACK that `client` received from the restored cluster.
    pub(super) fn connack(&self, client: ClientIndex) -> Option<&'a ConnAck> {
        self.received(client).find_map(|packet| match packet {
            Packet::ConnAck(connack) if connack.reason == 0 => Some(connack),
            _ => None,
        })
    }

    /// Counts the sessions for the running checker.
    pub(super) fn count_sessions(&self) {
        self.source
            .lifetimes
            .iter()
            .for_each(|lifetime| self.source.cases.count("sessions", self.exemption(lifetime), 1));
    }

    /// The packets that `client` received from the restored cluster.
    pub(super) fn received(&self, client: ClientIndex) -> impl Iterator<Item = &'a Packet> + use<'a> {
        self.target.history.of_client(client).filter_map(|record| match &record.kind {
            EventKind::Received { packet, .. } => Some(packet),
            _ => None,
        })
    }

    /// A violation that `client` saw at the restored cluster.
    pub(super) fn violation(&self, client: ClientIndex, message: String) -> Violation {
        let violation = Violation::at(self.source, self.restored, message).after([self.began, self.ended]);
        Violation { client: Some(client).filter(|client| *client != self.reader), ..violation }
    }

    /// The reason why the restored cluster need not have this session.
    fn exemption(&self, lifetime: &SessionLifetime<'_>) -> Option<&'static str> {
        let (source, mut conns) = (self.source, lifetime.conns.iter().map(|conn| &self.source.conns[conn]));
        let is_first_or_new = lifetime.previous.is_none()
            || (lifetime.began == SessionStart::Anew && self.guarantee.records == 0);
        if conns.any(|conn| conn.opened < self.ended && conn.expiry_s().0 < SESSION_EXPIRY_MIN_S) {
            Some("the session is clean, or expires within an hour")
        } else if source.conn_before(lifetime, self.began).is_none() {
            Some("the session began after the backup")
        } else if lifetime.may_end.is_some() || !is_first_or_new {
            Some("the session may have ended or been replaced")
        } else if self.target.scenario.clients[source.client_of(lifetime).index()].connect_at.is_none() {
            Some("several clients share the session")
        } else if !self.guarantee.covers_session(lifetime.client_id) {
            Some("the salvage reported the session's shard")
        } else {
            None
        }
    }

    fn session(&self, lifetime: &'m SessionLifetime<'a>) -> Session<'m, 'a> {
        let mut session = Session {
            lifetime,
            client: self.source.client_of(lifetime),
            receipts: BTreeMap::new(),
            keeps_retain_flag: self.subs(lifetime).any(|sub| sub.options.retain_as_published),
            deliveries: Vec::new(),
        };
        let mut unreleased = self.read_source(&mut session);
        if !self.target.clients_keep_state {
            unreleased.clear();
        }
        self.read_target(&mut session, unreleased);
        session
    }

    /// Records the session's deliveries and acknowledgements up to the end of the backup. Returns the QoS 2
    /// packet identifiers for which the client then still awaits PUBREL.
    fn read_source(&self, session: &mut Session<'_, 'a>) -> BTreeSet<u16> {
        let (mut tags, mut unreleased) = (BTreeMap::new(), BTreeSet::new());
        for index in
            self.source.indexes_of(session.lifetime).into_iter().take_while(|index| *index < self.ended)
        {
            match &self.source.record(index).kind {
                EventKind::Received { packet: Packet::Publish(publish), .. } => {
                    let is_new = publish.qos != QoS::ExactlyOnce || unreleased.insert(publish.id);
                    let tag = publish.tag().filter(|_| session.keeps_retain_flag || !publish.retain);
                    tags.insert(publish.id, tag);
                    if let Some(tag) = tag {
                        session.receipts.entry(tag).or_default().from_source += usize::from(is_new);
                    }
                }
                EventKind::Sent { packet: Packet::PubAck(ack) | Packet::PubRec(ack), .. } => {
                    if let Some(&Some(tag)) = tags.get(&ack.id) {
                        let receipt = session.receipts.entry(tag).or_default();
                        receipt.acknowledged = Some(index);
                        receipt.is_refused |= ack.is_error();
                    }
                    if ack.is_error() {
                        unreleased.remove(&ack.id);
                    }
                }
                EventKind::Received { packet: Packet::PubRel(ack), .. } if unreleased.remove(&ack.id) => {
                    if let Some(&Some(tag)) = tags.get(&ack.id) {
                        session.receipts.entry(tag).or_default().released.get_or_insert(index);
                    }
                }
                _ => {}
            }
        }
        unreleased
    }

    fn read_target(&self, session: &mut Session<'_, 'a>, mut unreleased: BTreeSet<u16>) {
        for packet in self.received(session.client) {
            match packet {
                Packet::Publish(publish) => {
                    let is_new = publish.qos != QoS::ExactlyOnce || unreleased.insert(publish.id);
                    let Some(tag) = publish.tag().filter(|_| session.keeps_retain_flag || !publish.retain)
                    else {
                        continue;
                    };
                    let receipt = session.receipts.entry(tag).or_default();
                    if is_new {
                        receipt.from_target += 1;
                        session.deliveries.push((tag, publish));
                    } else {
                        receipt.is_retransmitted |= receipt.from_source > 0;
                    }
                }
                Packet::PubRel(ack) => drop(unreleased.remove(&ack.id)),
                _ => {}
            }
        }
    }
}

impl Session<'_, '_> {
    pub(super) fn receipt(&self, tag: MessageId) -> SessionDeliveries {
        self.receipts.get(&tag).copied().unwrap_or_default()
    }

    /// Whether the restored cluster delivered or retransmitted the message.
    pub(super) fn has_received(&self, tag: MessageId) -> bool {
        self.receipts.get(&tag).is_some_and(|receipt| receipt.from_target > 0 || receipt.is_retransmitted)
    }
}
