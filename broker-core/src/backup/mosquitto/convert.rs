//! Converts the sessions and messages of a parsed `mosquitto.db` to the records of a backup.

use super::database::{
    Database, DeliveryStage, MosquittoSession, QueueEntry, StoredMessage, StoredMessageId,
};
use super::warnings::ImportWarnings;
use crate::backup::file::BackupWriter;
use crate::backup::summary::{BackupHeader, Summary};
use crate::base::collect::CollectBTree as _;
use crate::base::ids::{QueuePos, SessionId, is_archive};
use crate::base::time::WallTime;
use crate::codec::packet::{QoS, SubscriptionOptions};
use crate::message::{BRIDGE_ID_PREFIX, Message};
use crate::shard::SessionOwner;
use crate::shard::admin::record::{DeliveryBackup, Qos2Exchanges, Record, SessionBackup};
use crate::shard::session::NEVER_S;
use crate::shard::session::Subscription;
use crate::topic::{SubscriptionTrie, TopicFilter, TopicName};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Seek, Write};
use std::rc::Rc;

/// The approximate size of a block of records.
const BLOCK_BYTES: u64 = 128 << 10;

/// Decides whether a client identifier and user name may publish a topic.
type PublishAuthorizer<'a> = &'a mut dyn FnMut(&str, Option<&str>, &TopicName) -> bool;

/// The inputs of a conversion, apart from the database.
pub struct ConversionOptions<'a> {
    /// A random number that identifies the backup.
    pub id: u64,
    /// The current Unix time.
    pub now: WallTime,
    /// The outgoing bridges, by the client identifiers of their sessions in mosquitto.
    pub bridges: &'a BTreeMap<String, BridgeSession>,
    /// Whether sessions belong to their saved users. This must be false if anonymous clients could
    /// connect: mosquitto 2.0.11 saves their sessions with the user of the preceding session.
    pub keeps_owners: bool,
    /// Whether a client may publish to a topic. Mosquitto does not deliver a retained message whose publisher
    /// has lost that permission.
    pub may_publish: PublishAuthorizer<'a>,
}

/// The session that holds a bridge's outgoing queue.
#[derive(Clone, Debug)]
pub struct BridgeSession {
    /// Its client identifier in Quorate.
    pub client_id: String,
    /// The local filters that the bridge forwards.
    pub filters: BTreeMap<TopicFilter, QoS>,
}

/// Writes `database` as a backup. The summary's warnings list the data that was left out.
///
/// # Errors
/// If `out` cannot be written.
pub fn write_backup(
    database: &Database,
    options: ConversionOptions<'_>,
    out: impl Write + Seek,
) -> io::Result<Summary> {
    let source = format!("mosquitto.db, format version {}", database.version);
    let header = BackupHeader { id: options.id, created_at: options.now, shards: 1, key_levels: 0, source };
    let mut conversion = DatabaseConversion::new(database, options);
    conversion.run();
    let warnings = conversion.warnings();
    let mut writer = BackupWriter::new(out, header, Vec::new())?;
    let (mut block, mut bytes) = (Vec::new(), 0);
    for record in conversion.into_records() {
        bytes += record.bytes();
        block.push(record);
        if bytes >= BLOCK_BYTES {
            writer.write_records(std::mem::take(&mut block))?;
            bytes = 0;
        }
    }
    writer.write_records(block)?;
    writer.finish(warnings)
}

/// Sorts the entries of all queues so that each queue keeps its order, and queues share a message.
///
/// Most entries are in the order of their message identifiers. A retained message or a late PUBREL
/// puts an older message behind a newer one, and such an entry sorts after that newer message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct QueueOrder {
    newest: StoredMessageId,
    behind: u64,
    message: StoredMessageId,
}

struct ImportedSession {
    backup: SessionBackup,
    queue_length: u64,
    last: Option<QueueOrder>,
}

struct DatabaseConversion<'a, 'o> {
    database: &'a Database,
    options: ConversionOptions<'o>,
    sessions: Vec<ImportedSession>,
    queued: BTreeMap<QueueOrder, (Rc<Message>, Vec<DeliveryBackup>)>,
    retained: BTreeMap<TopicName, Rc<Message>>,
    warnings: ImportWarnings,
}

impl<'a, 'o> DatabaseConversion<'a, 'o> {
    fn new(database: &'a Database, options: ConversionOptions<'o>) -> Self {
        let ((queued, retained), warnings) = (Default::default(), database.warnings.clone());
        DatabaseConversion { database, options, sessions: Vec::new(), queued, retained, warnings }
    }

    fn run(&mut self) {
        let database = self.database;
        for (client_id, session) in database.sessions.iter().filter(|(_, session)| !session.is_skipped) {
            self.add_session(client_id, session);
        }
        database.retained.iter().for_each(|id| self.add_retained(*id));
        self.route_inbound();
        let entries = database.sessions.values().flat_map(|session| &session.entries);
        let used: BTreeSet<_> = entries.map(|entry| &entry.message).chain(&database.retained).collect_btree();
        for (id, StoredMessage { message, .. }) in &database.messages {
            if !used.contains(id) && !is_statistic(message) {
                let cause =
                    "Messages left out because their session was not saved, or the file's end is missing";
                self.warn(cause, message.topic.as_str());
            }
        }
    }

    fn warn(&mut self, warning: &'static str, subject: &str) {
        self.warnings.add(warning, subject);
    }

    /// Looks up a message that `holder` refers to. `None` if it is missing or has expired.
    fn message(&mut self, id: StoredMessageId, holder: &str) -> Option<Rc<Message>> {
        let Some(StoredMessage { message, .. }) = self.database.messages.get(&id) else {
            if !self.database.skipped.contains(&id) {
                self.warn("References to messages that are missing from the file", holder);
            }
            return None;
        };
        if message.expires_at.is_some_and(|at| at <= self.options.now) {
            self.warn("Expired messages left out", message.topic.as_str());
            return None;
        }
        // Rename a bridge publisher to its new client identifier, so that No Local still prevents echoes.
        Some(match self.options.bridges.get(&*message.publisher) {
            Some(bridge) => {
                Rc::new(Message { publisher: bridge.client_id.as_str().into(), ..Message::clone(message) })
            }
            None => message.clone(),
        })
    }

    fn add_session(&mut self, client_id: &str, session: &MosquittoSession) {
        let (bridge, now) = (self.options.bridges.get(client_id), self.options.now);
        let mut backup = SessionBackup {
            key: SessionId(self.sessions.len() as u64),
            client_id: bridge.map_or(client_id, |bridge| &bridge.client_id).into(),
            owner: None,
            expiry_s: NEVER_S,
            expires_in_ms: None,
            will: None,
            subscriptions: Vec::new(),
            read_rules: None,
            exchanges: exchanges(session),
        };
        if let Some(bridge) = bridge {
            backup.subscriptions.extend(bridge.filters.iter().map(|(filter, &qos)| {
                let options = SubscriptionOptions {
                    qos,
                    no_local: true,
                    retain_as_published: true,
                    ..Default::default()
                };
                (filter.clone(), Subscription { options, id: None })
            }));
        } else if client_id.is_empty() || client_id.starts_with(BRIDGE_ID_PREFIX) || is_archive(client_id) {
            return self.warn("Sessions left out because their client identifier is reserved", client_id);
        } else if session.expiry_s == 0 || session.expires_at.is_some_and(|at| at <= now) {
            return self
                .warn("Sessions left out because they have expired, or their bridge is gone", client_id);
        } else {
            let has_owner = self.options.keeps_owners && !session.user.is_empty();
            backup.owner = has_owner.then(|| SessionOwner::User(session.user.clone()));
            backup.expires_in_ms = session.expires_at.map(|at| at.as_millis() - now.as_millis());
            // Mosquitto's `persistent_client_expiration` also gives an expiry time to sessions that asked
            // never to expire. Such a session gets the longest finite interval.
            backup.expiry_s = session.expiry_s.min(NEVER_S - u32::from(session.expires_at.is_some()));
            backup.subscriptions.extend(session.subscriptions.clone());
        }
        let index = self.sessions.len();
        self.sessions.push(ImportedSession { backup, queue_length: 0, last: None });
        for entry in session
            .entries
            .iter()
            .filter(|entry| matches!(entry.stage, DeliveryStage::Queued | DeliveryStage::InFlight))
        {
            let Some(message) = self.message(entry.message, client_id) else { continue };
            if bridge
                .is_some_and(|bridge| !bridge.filters.keys().any(|filter| filter.matches(&message.topic)))
            {
                self.warn("Messages left out because their bridge does not forward their topic", client_id);
            } else if entry.qos == QoS::AtMostOnce && bridge.is_some() {
                // A bridge acknowledges queued QoS 0 to its own session. Its rule limits the forwarded QoS.
                let entry = QueueEntry { qos: QoS::AtLeastOnce, subscription_ids: Vec::new(), ..*entry };
                self.enqueue(index, &entry, message);
            } else {
                if entry.qos == QoS::ExactlyOnce && entry.stage != DeliveryStage::Queued {
                    self.warn("QoS 2 messages that were in flight, and can arrive twice", client_id);
                }
                self.enqueue(index, entry, message);
            }
        }
    }

    fn enqueue(&mut self, session: usize, entry: &QueueEntry, message: Rc<Message>) {
        let session = &mut self.sessions[session];
        let order = match session.last.filter(|last| last.newest >= entry.message) {
            Some(last) => QueueOrder { behind: last.behind + 1, message: entry.message, ..last },
            None => QueueOrder { newest: entry.message, behind: 0, message: entry.message },
        };
        self.queued.entry(order).or_insert((message, Vec::new())).1.push(DeliveryBackup {
            session: session.backup.key,
            position: QueuePos(session.queue_length),
            // The import assigns a new packet identifier, which the client cannot have seen.
            maybe_sent: false,
            qos: entry.qos,
            retain: entry.retain,
            subscription_ids: entry.subscription_ids.clone(),
            group: None,
        });
        session.queue_length += 1;
        session.last = Some(order);
    }

    fn add_retained(&mut self, id: StoredMessageId) {
        let Some(message) = self.message(id, "the retained messages") else { return };
        let stored = &self.database.messages[&id];
        let (publisher, user) =
            (&*stored.message.publisher, Some(&*stored.user).filter(|user| !user.is_empty()));
        let is_checked = self.database.version >= 4
            && !publisher.is_empty()
            && !self.options.bridges.contains_key(publisher);
        if is_checked && !(self.options.may_publish)(publisher, user, &message.topic) {
            let cause =
                "Retained messages left out because their publisher has lost access (`check_retain_source`)";
            self.warn(cause, message.topic.as_str());
        } else if message.payload.is_empty() {
            self.retained.remove(&message.topic);
        } else if !is_statistic(&message) {
            let message = Message { retain: true, ..Rc::unwrap_or_clone(message) };
            self.retained.insert(message.topic.clone(), Rc::new(message));
        }
    }

    /// Routes the QoS 2 publishes that await PUBREL, because Quorate routes a message before PUBREC.
    fn route_inbound(&mut self) {
        let mut routes = SubscriptionTrie::new();
        for (index, session) in self.sessions.iter().enumerate() {
            for (filter, subscription) in &session.backup.subscriptions {
                routes.insert(filter, index, *subscription);
            }
        }
        for (client_id, session) in &self.database.sessions {
            for inbound in session.entries.iter().filter(|entry| entry.stage == DeliveryStage::Inbound) {
                let Some(message) = self.message(inbound.message, client_id) else { continue };
                let mut entries = BTreeMap::new();
                routes.for_each_match(&message.topic, |index, subscription| {
                    if subscription.excludes(&self.sessions[*index].backup.client_id, &message) {
                        return;
                    }
                    let entry = entries.entry(*index).or_insert(QueueEntry {
                        qos: QoS::AtMostOnce,
                        retain: false,
                        subscription_ids: Vec::new(),
                        ..*inbound
                    });
                    entry.qos = entry.qos.max(subscription.options.qos);
                    entry.retain |= message.retain && subscription.options.retain_as_published;
                    entry.subscription_ids.extend(subscription.id);
                });
                for (index, entry) in entries.iter().filter(|(_, entry)| entry.qos > QoS::AtMostOnce) {
                    self.enqueue(*index, entry, message.clone());
                }
                if message.retain {
                    self.add_retained(inbound.message);
                }
            }
        }
    }

    fn warnings(&self) -> Vec<String> {
        let stale = "Mosquitto was still running when it saved the database, so later messages are missing. \
                     Stop it with SIGTERM, and import again.";
        let counted = self.warnings.sentences();
        (!self.database.is_final).then(|| stale.to_owned()).into_iter().chain(counted).collect()
    }

    fn into_records(self) -> impl Iterator<Item = Record> {
        let sessions = self.sessions.into_iter().map(|session| Record::Session(Box::new(session.backup)));
        let queued =
            self.queued.into_values().map(|(message, deliveries)| Record::Queued { message, deliveries });
        sessions.chain(queued).chain(self.retained.into_values().map(Record::Retained))
    }
}

/// The packet identifiers of a session's open QoS 2 exchanges.
fn exchanges(session: &MosquittoSession) -> Qos2Exchanges {
    let mut exchanges = Qos2Exchanges::default();
    for entry in session.entries.iter().filter(|entry| entry.qos == QoS::ExactlyOnce) {
        match entry.stage {
            DeliveryStage::Inbound => exchanges.inbound.extend(entry.packet),
            DeliveryStage::InFlight | DeliveryStage::Received => exchanges.releases.extend(entry.packet),
            DeliveryStage::Queued => {}
        }
    }
    exchanges
}

fn is_statistic(message: &Message) -> bool {
    message.topic.levels().next() == Some("$SYS")
}
