//! Parses `mosquitto.db`: a header, and then chunks that each have a type and a length.
//!
//! | format version | since mosquitto | change |
//! |---|---|---|
//! | 2, 3 | before 1.4 | |
//! | 4 | 1.5.6 | messages name their publisher's user |
//! | 5 | 1.6 | a fixed-size struct precedes the strings of a chunk; MQTT 5.0 |
//! | 6 | late 1.6 releases | sessions name their user |
//!
//! The format has no checksums and no end marker, so only damage to its structure is detected. An
//! invalid value in an intact chunk costs only that value or chunk, with a warning.

use super::fields::{DatabaseError, FieldReader, ParseResult, RawText};
use super::warnings::ImportWarnings;
use crate::base::ids::PacketId;
use crate::base::time::WallTime;
use crate::codec::packet::{PublishProperties, QoS, SubscriptionOptions};
use crate::message::Message;
use crate::shard::session::NEVER_S;
use crate::shard::session::Subscription;
use crate::topic::{TopicFilter, TopicName};
use bytes::Bytes;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The first bytes of a `mosquitto.db`.
pub const MAGIC: &[u8] = b"\0\xB5\0mosquitto db";

const CHUNK_CONFIG: u32 = 1;
const CHUNK_MESSAGE: u32 = 2;
const CHUNK_QUEUE_ENTRY: u32 = 3;
const CHUNK_RETAINED: u32 = 4;
const CHUNK_SUBSCRIPTION: u32 = 5;
const CHUNK_SESSION: u32 = 6;

const SUBSCRIPTION_ID_MAX: u32 = 268_435_455;

/// The contents of a `mosquitto.db`. Payloads are slices of the file.
#[derive(Debug, Default)]
pub struct Database {
    pub(super) version: u32,
    /// Whether mosquitto wrote the file at shutdown, and not as a periodic save.
    pub(super) is_final: bool,
    is_big_endian: bool,
    pub(super) messages: BTreeMap<StoredMessageId, StoredMessage>,
    pub(super) sessions: BTreeMap<ByteString, MosquittoSession>,
    pub(super) retained: Vec<StoredMessageId>,
    /// The messages that were left out, and that other chunks may refer to.
    pub(super) skipped: BTreeSet<StoredMessageId>,
    pub(super) warnings: ImportWarnings,
}

/// The lowest limits that admit the contents of a database.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequiredLimits {
    /// The size of the largest message, in bytes.
    pub message_bytes: u64,
    /// The largest number of subscriptions of one session.
    pub subscriptions: u64,
    /// The number of sessions.
    pub sessions: u64,
    /// The length of the longest client identifier, in bytes.
    pub client_id_bytes: u64,
    /// The length of the longest topic or filter, in bytes.
    pub topic_bytes: u64,
    /// The largest number of levels of a topic or filter.
    pub topic_levels: u64,
    /// The number of retained messages.
    pub retained_messages: u64,
    /// The total size of the retained messages, in bytes.
    pub retained_bytes: u64,
}

/// How a session is imported, given the new broker's users and access rules, with any warning to report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionImport {
    /// The session is imported as it is.
    Keep,
    /// The session is imported as it is, with a warning.
    Warn(&'static str),
    /// The session belongs to the first client that resumes it.
    Disown(&'static str),
    /// The session is left out.
    Skip(&'static str),
}

/// Mosquitto's ID of a stored message. IDs increase in the order in which messages were received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StoredMessageId(u64);

#[derive(Debug)]
pub(super) struct StoredMessage {
    pub(super) message: Rc<Message>,
    /// The publisher's user name. Empty if it is anonymous or unknown.
    pub(super) user: ByteString,
}

#[derive(Debug, Default)]
pub(super) struct MosquittoSession {
    /// Empty if the user is anonymous or unknown.
    pub(super) user: ByteString,
    pub(super) expiry_s: u32,
    pub(super) expires_at: Option<WallTime>,
    pub(super) subscriptions: BTreeMap<TopicFilter, Subscription>,
    pub(super) entries: Vec<QueueEntry>,
    pub(super) is_skipped: bool,
}

#[derive(Debug)]
pub(super) struct QueueEntry {
    pub(super) message: StoredMessageId,
    pub(super) packet: Option<PacketId>,
    pub(super) stage: DeliveryStage,
    pub(super) qos: QoS,
    pub(super) retain: bool,
    pub(super) subscription_ids: Vec<u32>,
}

/// The progress of a queue entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeliveryStage {
    /// The client's own QoS 2 publish. Mosquitto routes it only when PUBREL arrives.
    Inbound,
    Queued,
    /// Possibly sent, and not acknowledged.
    InFlight,
    /// The client has sent PUBREC.
    Received,
}

impl Database {
    /// Parses a whole file.
    ///
    /// # Errors
    /// If it is not a database of a known version, or is truncated or damaged.
    pub fn parse(file: Bytes) -> Result<Self, DatabaseError> {
        if !file.iter().zip(MAGIC).all(|(byte, expected)| byte == expected) {
            return Err(DatabaseError::NotADatabase);
        }
        let (size, mut rest) = (file.len(), FieldReader(file));
        // An unused checksum field follows the magic number.
        let version = rest.bytes(MAGIC.len() + 4).and_then(|_| rest.u32());
        let version = version.map_err(|_| DatabaseError::Truncated(0))?;
        if !(2..=6).contains(&version) {
            return Err(DatabaseError::UnknownVersion(version));
        }
        let mut database = Database { version, ..Database::default() };
        loop {
            let offset = size - rest.0.len();
            let (kind, body) =
                database.next_chunk(&mut rest).map_err(|_| DatabaseError::Truncated(offset))?;
            database.add(kind, &mut FieldReader(body)).map_err(|why| DatabaseError::Damaged(offset, why))?;
            if rest.0.is_empty() {
                return Ok(database);
            }
        }
    }

    /// The client identifiers of the sessions.
    pub fn client_ids(&self) -> impl Iterator<Item = &str> {
        self.sessions.keys().map(|id| &**id)
    }

    /// The lowest limits that admit the contents.
    pub fn requirements(&self) -> RequiredLimits {
        let mut needs = RequiredLimits { sessions: self.sessions.len() as u64, ..RequiredLimits::default() };
        let raise = |limit: &mut u64, value: usize| *limit = (*limit).max(value as u64);
        let mut add_topic = |topic: &str| {
            raise(&mut needs.topic_bytes, topic.len());
            raise(&mut needs.topic_levels, topic.split('/').count());
        };
        for (client_id, session) in &self.sessions {
            raise(&mut needs.client_id_bytes, client_id.len());
            raise(&mut needs.subscriptions, session.subscriptions.len());
            session.subscriptions.keys().for_each(|filter| add_topic(&filter.to_string()));
        }
        for StoredMessage { message, .. } in self.messages.values() {
            needs.message_bytes = needs.message_bytes.max(message.size());
            add_topic(message.topic.as_str());
        }
        for stored in self.retained.iter().filter_map(|id| self.messages.get(id)) {
            needs.retained_messages += 1;
            needs.retained_bytes += stored.message.size();
        }
        needs
    }

    /// Applies `verdict` to each durable session, given its client identifier and saved user name.
    pub fn review_sessions(&mut self, verdict: &dyn Fn(&str, Option<&str>) -> SessionImport) {
        for (client_id, session) in self.sessions.iter_mut().filter(|(_, session)| session.expiry_s != 0) {
            let warning = match verdict(client_id, Some(&*session.user).filter(|user| !user.is_empty())) {
                SessionImport::Keep => continue,
                SessionImport::Warn(warning) => warning,
                SessionImport::Disown(warning) => {
                    session.user = ByteString::new();
                    warning
                }
                SessionImport::Skip(warning) => {
                    session.is_skipped = true;
                    warning
                }
            };
            self.warnings.add(warning, client_id);
        }
    }

    fn has_structs(&self) -> bool {
        self.version >= 5
    }

    fn next_chunk(&self, rest: &mut FieldReader) -> ParseResult<(u32, Bytes)> {
        let kind = if self.has_structs() { rest.u32()? } else { rest.u16()?.into() };
        let length = rest.u32()?;
        Ok((kind, rest.bytes(length as usize)?))
    }

    fn add(&mut self, kind: u32, body: &mut FieldReader) -> ParseResult<()> {
        match kind {
            CHUNK_CONFIG => self.add_config(body)?,
            CHUNK_MESSAGE => self.add_message(body)?,
            CHUNK_QUEUE_ENTRY => self.add_queue_entry(body)?,
            CHUNK_RETAINED => self.retained.push(self.message_id(body)?),
            CHUNK_SUBSCRIPTION => self.add_subscription(body)?,
            CHUNK_SESSION => self.add_session(body)?,
            _ => return Err("a chunk has an unknown type"),
        }
        // Up to 8 bytes of padding or an unused `time_t` may remain. More suggests a corrupt chunk length.
        if body.0.len() <= 8 { Ok(()) } else { Err("a chunk is longer than its fields") }
    }

    fn message_id(&self, body: &mut FieldReader) -> ParseResult<StoredMessageId> {
        body.u64_le().map(|id| StoredMessageId(if self.is_big_endian { id.swap_bytes() } else { id }))
    }

    fn add_config(&mut self, body: &mut FieldReader) -> ParseResult<()> {
        let (last_id, shutdown, id_bytes);
        if self.has_structs() {
            (last_id, shutdown, id_bytes) = (body.u64_le()?, body.u8()?, body.u8()?);
        } else {
            (shutdown, id_bytes, last_id) = (body.u8()?, body.u8()?, body.u64_le()?);
        }
        self.is_final = shutdown != 0;
        // Guess the writer's byte order. A wrong guess only enlarges the backup, because it missorts the
        // message IDs, so queues share fewer messages.
        self.is_big_endian = last_id.trailing_zeros() >= 32;
        if id_bytes == 8 { Ok(()) } else { Err("message identifiers do not have 8 bytes") }
    }

    fn add_message(&mut self, body: &mut FieldReader) -> ParseResult<()> {
        let id = self.message_id(body)?;
        let (mut expires_at, mut user) = (None, RawText::default());
        let (publisher, topic, qos, retain, payload_bytes);
        if self.has_structs() {
            (expires_at, payload_bytes) = (body.time()?, body.u32()?);
            let _packet_id = body.u16()?;
            let lengths = [body.u16()?, body.u16()?, body.u16()?];
            let _port = body.u16()?;
            (qos, retain) = (body.u8()?, body.u8()? != 0);
            (publisher, user, topic) =
                (body.text(lengths[0])?, body.text(lengths[1])?, body.text(lengths[2])?);
        } else {
            publisher = body.prefixed_text()?;
            if self.version == 4 {
                user = body.prefixed_text()?;
                let _port = body.u16()?;
            }
            let _packet_ids = body.u32()?;
            (topic, qos, retain) = (body.prefixed_text()?, body.u8()?, body.u8()? != 0);
            payload_bytes = body.u32()?;
        }
        let payload = body.bytes(payload_bytes as usize)?;
        let properties = body.properties()?;
        let subject = topic.lossy();
        // A denied QoS 2 publish is stored without a topic until its PUBREL.
        if subject.is_empty() {
            return Ok(());
        }
        let topic = topic.valid().and_then(|topic| TopicName::parse(topic).ok());
        let (Some(topic), Ok(qos), false) = (topic, QoS::try_from(qos), self.messages.contains_key(&id))
        else {
            self.warnings
                .add("Messages left out because their topic, QoS or identifier is invalid", &subject);
            self.skipped.insert(id);
            return Ok(());
        };
        if properties.has_invalid {
            self.warnings.add("Messages kept without their invalid or excess MQTT 5.0 properties", &subject);
        }
        let properties = PublishProperties {
            message_expiry_s: None,
            topic_alias: None,
            subscription_ids: Vec::new(),
            ..properties.valid
        };
        let publisher = publisher.lossy();
        let message = Rc::new(Message { topic, payload, qos, retain, properties, publisher, expires_at });
        self.messages.insert(id, StoredMessage { message, user: user.lossy() });
        Ok(())
    }

    fn add_session(&mut self, body: &mut FieldReader) -> ParseResult<()> {
        let mut session = MosquittoSession { expiry_s: NEVER_S, ..MosquittoSession::default() };
        let (client_id, user);
        if self.has_structs() {
            (session.expires_at, session.expiry_s) = (body.time()?, body.u32()?);
            let (_last_packet_id, id_bytes) = (body.u16()?, body.u16()?);
            let (_port, user_bytes) = if self.version >= 6 { (body.u16()?, body.u16()?) } else { (0, 0) };
            (client_id, user) = body.padded_texts(id_bytes, user_bytes)?;
            session.user = user.valid().unwrap_or_default();
        } else {
            client_id = body.prefixed_text()?;
            let _last_packet_id = body.u16()?;
        }
        match client_id.valid() {
            Some(client_id) => drop(self.sessions.entry(client_id).or_insert(session)),
            None => {
                let cause = "Sessions left out because their identifier is invalid";
                self.warnings.add(cause, &client_id.lossy());
            }
        }
        Ok(())
    }

    fn add_queue_entry(&mut self, body: &mut FieldReader) -> ParseResult<()> {
        let (client_id, message, packet, qos, retain, direction, state);
        if self.has_structs() {
            (message, packet) = (self.message_id(body)?, body.u16()?);
            let id_bytes = body.u16()?;
            (qos, state, retain, direction) = (body.u8()?, body.u8()?, body.u8()? >> 4 != 0, body.u8()?);
            client_id = body.text(id_bytes)?;
        } else {
            (client_id, message, packet) = (body.prefixed_text()?, self.message_id(body)?, body.u16()?);
            (qos, retain, direction, state) = (body.u8()?, body.u8()? != 0, body.u8()?, body.u8()?);
            let _dup = body.u8()?;
        }
        let (packet, subscription_ids) = (PacketId::new(packet), body.properties()?.valid.subscription_ids);
        // The values of `mosquitto_msg_direction` and `mosquitto_msg_state`.
        let stage = match (direction, state) {
            (0, 0..=11) => Some(DeliveryStage::Inbound),
            (1, 0 | 11) => Some(DeliveryStage::Queued),
            (1, 6 | 9) => Some(DeliveryStage::Received),
            (1, _) => Some(DeliveryStage::InFlight),
            _ => None,
        };
        let session = client_id.valid().and_then(|client_id| self.sessions.get_mut(&client_id));
        if let (Some(session), Some(stage), Ok(qos)) = (session, stage, QoS::try_from(qos)) {
            session.entries.push(QueueEntry { message, packet, stage, qos, retain, subscription_ids });
        } else {
            let cause =
                "Queued messages left out because their session is missing, or their state is invalid";
            self.warnings.add(cause, &client_id.lossy());
        }
        Ok(())
    }

    fn add_subscription(&mut self, body: &mut FieldReader) -> ParseResult<()> {
        let (mut id, mut flags) = (0, 0);
        let (client_id, filter, qos);
        if self.has_structs() {
            id = body.u32()?;
            let (id_bytes, filter_bytes) = (body.u16()?, body.u16()?);
            (qos, flags) = (body.u8()?, body.u8()?);
            (client_id, filter) = body.padded_texts(id_bytes, filter_bytes)?;
        } else {
            (client_id, filter, qos) = (body.prefixed_text()?, body.prefixed_text()?, body.u8()?);
        }
        let filter = filter.valid().and_then(|filter| TopicFilter::parse(&filter).ok());
        let (Some(client_id), Some(filter), Ok(qos)) = (client_id.valid(), filter, QoS::try_from(qos)) else {
            let cause = "Subscriptions left out because their client identifier, filter or QoS is invalid";
            self.warnings.add(cause, &client_id.lossy());
            return Ok(());
        };
        if id > SUBSCRIPTION_ID_MAX {
            self.warnings.add("Subscriptions kept without their invalid identifier", &client_id);
            id = 0;
        }
        let (no_local, retain_as_published) = (flags & 0b0100 != 0, flags & 0b1000 != 0);
        let options = SubscriptionOptions { qos, no_local, retain_as_published, ..Default::default() };
        // With `local_cleansession`, mosquitto saves a bridge's subscriptions but not its session.
        let session = self.sessions.entry(client_id).or_default();
        session.subscriptions.insert(filter, Subscription { options, id: (id != 0).then_some(id) });
        Ok(())
    }
}
