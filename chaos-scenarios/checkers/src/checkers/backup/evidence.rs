//! Collects the packets of each durable session: at the backed-up cluster (the source) until the backup
//! ended, and then at the restored cluster (the target).

use crate::checkers::Violation;
use crate::model::{Model, RecordIndex, SessionLifetime};
use sim::history::{BackupEvent, ClientNo, Packet, Publish, Qos, RestoreRun, Tag, Version, What};
use std::collections::{BTreeMap, BTreeSet};

/// A session with a shorter expiry interval may end before its client connects to the restored cluster.
const SESSION_EXPIRY_MIN_S: u32 = 3_600;

/// The histories of a backed-up cluster and of the cluster restored from it, indexed for comparison.
pub(super) struct Evidence<'m, 'a> {
    pub(super) source: &'m Model<'a>,
    pub(super) target: &'a RestoreRun,
    pub(super) began: RecordIndex,
    pub(super) ended: RecordIndex,
    restored: RecordIndex,
    /// The sessions that the restored cluster (`target`) must have.
    pub(super) sessions: Vec<Session<'m, 'a>>,
    /// The last client of the restored cluster. It reads the retained messages, and publishes probe messages
    /// that test the restored subscriptions.
    pub(super) reader: ClientNo,
    /// The messages that clients sent to the restored cluster: resends, and probes of its subscriptions.
    pub(super) sent_to_target: BTreeMap<Tag, &'a Publish>,
}

/// A durable session that existed before the backup began.
pub(super) struct Session<'m, 'a> {
    pub(super) life: &'m SessionLifetime<'a>,
    pub(super) client: ClientNo,
    pub(super) receipts: BTreeMap<Tag, Receipt>,
    /// The messages that the restored cluster delivered to the client's application, in order.
    pub(super) deliveries: Vec<(Tag, &'a Publish)>,
}

/// The deliveries of one message to one session.
#[derive(Clone, Copy, Default)]
pub(super) struct Receipt {
    /// How often the original cluster delivered the message to the application before the backup ended.
    pub(super) from_source: usize,
    /// How often the restored cluster delivered the message to the application.
    pub(super) from_target: usize,
    /// Whether the restored cluster retransmitted a QoS 2 message that the original one had delivered.
    pub(super) is_retransmitted: bool,
    /// The client's last PUBACK or PUBREC before the backup ended.
    pub(super) acknowledged: Option<RecordIndex>,
    /// The first PUBREL that the original cluster sent for the message.
    pub(super) released: Option<RecordIndex>,
}

impl<'m, 'a> Evidence<'m, 'a> {
    /// Indexes the backup and the restore of a run. `None` if the run has no restore or has access rules, or
    /// if the restore failed, which the checker `RestoreCompletes` reports.
    pub(super) fn read(source: &'m Model<'a>) -> Option<Self> {
        let events: Vec<_> = super::events(source.history).collect();
        let [(began, _), .., (ended, _), (restored, BackupEvent::Restored(target))] = events[..] else {
            return None;
        };
        if super::target_failure(&target.history).is_some() || !source.scenario.acl.is_empty() {
            return None;
        }
        let sent = target.history.records.iter().filter_map(|record| match &record.what {
            What::Sent { packet: Packet::Publish(publish), .. } => Some((publish.tag()?, publish)),
            _ => None,
        });
        let mut evidence = Evidence {
            source,
            target,
            began,
            ended,
            restored,
            sessions: Vec::new(),
            reader: ClientNo(source.scenario.clients.len() as u32),
            sent_to_target: sent.collect(),
        };
        evidence.sessions = source.lives.iter().filter_map(|life| evidence.session(life)).collect();
        Some(evidence)
    }

    /// The packets that `client` received from the restored cluster.
    pub(super) fn received(&self, client: ClientNo) -> impl Iterator<Item = &'a Packet> + use<'a> {
        self.target.history.of_client(client).filter_map(|record| match &record.what {
            What::Received { packet, .. } => Some(packet),
            _ => None,
        })
    }

    /// A violation that `client` saw at the restored cluster.
    pub(super) fn violation(&self, client: ClientNo, message: String) -> Violation {
        let violation = Violation::at(self.source, self.restored, message).after([self.began, self.ended]);
        Violation { client: Some(client).filter(|client| *client != self.reader), ..violation }
    }

    fn session(&self, life: &'m SessionLifetime<'a>) -> Option<Session<'m, 'a>> {
        let client = self.source.client_of(life);
        let spec = &self.target.scenario.clients[client.index()];
        let subs = self.source.subs_of(life.no);
        let is_judged = spec.connect_at.is_some()
            && (spec.version == Version::V311 || spec.session_expiry_s >= SESSION_EXPIRY_MIN_S)
            && life.previous.is_none()
            && life.may_end.is_none()
            && self.source.conn_before(life, self.began).is_some()
            && !subs.iter().any(|sub| sub.is_shared() || sub.options.retain_as_published);
        is_judged.then(|| {
            let mut session = Session { life, client, receipts: BTreeMap::new(), deliveries: Vec::new() };
            let mut unreleased = self.read_source(&mut session);
            if !self.target.clients_keep_state {
                unreleased.clear();
            }
            self.read_target(&mut session, unreleased);
            session
        })
    }

    /// Records the session's deliveries and acknowledgements up to the end of the backup. Returns the QoS 2
    /// packet identifiers for which the client then still awaits PUBREL.
    fn read_source(&self, session: &mut Session<'_, 'a>) -> BTreeSet<u16> {
        let (mut tags, mut unreleased) = (BTreeMap::new(), BTreeSet::new());
        let records = self.source.history.records[..self.ended].iter().enumerate();
        for (index, record) in records.filter(|(_, record)| record.what.client() == Some(session.client)) {
            match &record.what {
                What::Received { packet: Packet::Publish(publish), .. } => {
                    let is_new = publish.qos != Qos::ExactlyOnce || unreleased.insert(publish.id);
                    let tag = publish.tag().filter(|_| !publish.retain);
                    tags.insert(publish.id, tag);
                    if let Some(tag) = tag {
                        session.receipts.entry(tag).or_default().from_source += usize::from(is_new);
                    }
                }
                What::Sent { packet: Packet::PubAck(ack) | Packet::PubRec(ack), .. } => {
                    if let Some(&Some(tag)) = tags.get(&ack.id) {
                        session.receipts.entry(tag).or_default().acknowledged = Some(index);
                    }
                    if ack.is_error() {
                        unreleased.remove(&ack.id);
                    }
                }
                What::Received { packet: Packet::PubRel(ack), .. } if unreleased.remove(&ack.id) => {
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
                    let is_new = publish.qos != Qos::ExactlyOnce || unreleased.insert(publish.id);
                    let Some(tag) = publish.tag().filter(|_| !publish.retain) else { continue };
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
    pub(super) fn receipt(&self, tag: Tag) -> Receipt {
        self.receipts.get(&tag).copied().unwrap_or_default()
    }
}
