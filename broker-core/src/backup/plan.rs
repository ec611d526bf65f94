//! Maps the records of a backup to the shards of a target cluster.
//!
//! The plan is a function of the file and the placement alone. Each shard therefore gets the same
//! sequence of items in every attempt, which lets an interrupted restore continue. Its memory grows
//! with the number of sessions, and not with the number of messages.

use super::error::BackupError;
use super::file::BackupReader;
use super::summary::Summary;
use crate::base::ids::{QueuePos, SessionId, ShardId};
use crate::base::time::WallTime;
use crate::codec::packet::QoS;
use crate::gateway::PacketIdRanges;
use crate::membership::ShardMap;
use crate::message::{Message, is_node};
use crate::shard::ShardSet;
use crate::shard::admin::record::{DeliveryBackup, Qos2Exchanges, Record, SessionBackup};
use crate::shard::admin::restore::RestoreItem;
use crate::shard::session::NEVER_S;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::rc::Rc;

/// Items, each with the shard that must apply it.
pub(super) type RestoreItems = Vec<(ShardId, RestoreItem)>;

/// The assignment of a backup's contents to the target cluster's shards, from a first pass over the file.
pub(super) struct RestorePlan {
    pub(super) summary: Summary,
    layout: RestoreLayout,
    /// The ID of the first restored session of each shard.
    pub(super) first_sessions: Vec<SessionId>,
}

struct RestoreLayout {
    placement: ShardMap,
    source: ShardMap,
    /// The sessions, by their keys in the backup.
    sessions: BTreeMap<SessionId, PlannedSession>,
    /// The number of sessions of each shard.
    homes: Vec<u64>,
    /// Whether a shared subscription's message was queued for a session that is not in the backup.
    has_orphans: bool,
}

struct PlannedSession {
    home: ShardId,
    /// The number of restored sessions that precede this one in its home shard.
    index: u64,
    consuming: ShardSet,
    exchanges: Qos2Exchanges,
}

/// Checks a backup as a restore would. `on_progress` receives the number of bytes read.
///
/// # Errors
/// If the input is not a complete, intact backup that this build can read.
pub fn verify(input: impl Read, on_progress: impl FnMut(u64)) -> Result<Summary, BackupError> {
    RestorePlan::new(BackupReader::new(input)?, ShardMap::new(1), on_progress).map(|plan| plan.summary)
}

impl RestorePlan {
    /// Reads and checks the whole backup. `on_progress` receives the number of bytes read.
    pub(super) fn new(
        mut reader: BackupReader<impl Read>,
        placement: ShardMap,
        mut on_progress: impl FnMut(u64),
    ) -> Result<RestorePlan, BackupError> {
        let source = ShardMap::new(reader.header().shards).with_key_levels(reader.header().key_levels);
        let homes = vec![0; placement.shards().into()];
        let mut layout =
            RestoreLayout { placement, source, sessions: BTreeMap::new(), homes, has_orphans: false };
        let mut client_ids = BTreeSet::new();
        while let Some(records) = reader.next_records()? {
            for record in &records {
                if matches!(record, Record::Session(session) if !client_ids.insert(session.client_id.clone()))
                {
                    return Err(reader.damaged("two sessions have the same client identifier"));
                }
                layout.add(record).map_err(|why| reader.damaged(why))?;
            }
            on_progress(reader.bytes());
        }
        Ok(RestorePlan { summary: reader.into_summary(), layout, first_sessions: Vec::new() })
    }

    /// Whether queue positions, and the packet identifiers derived from them, are preserved. That requires
    /// the target to have as many shards as the source.
    pub(super) fn keeps_positions(&self) -> bool {
        self.layout.keeps_positions()
    }

    /// Whether the backup has shared-subscription messages queued for a session that it does not contain.
    /// [`RestorePlan::activate`] must then also see the queued messages, to reassign them.
    pub(super) fn has_orphans(&self) -> bool {
        self.layout.has_orphans
    }

    /// Adds the items that store `record`, at Unix time `wall`.
    pub(super) fn store(&self, record: Record, wall: WallTime, items: &mut RestoreItems) {
        let placement = self.layout.placement;
        match record {
            Record::Session(session) => self.store_session(*session, items),
            Record::Release { session, shard, position } if self.keeps_positions() => {
                items.extend(
                    self.new_id(session).map(|session| (shard, RestoreItem::Release { session, position })),
                );
            }
            Record::Queued { message, deliveries } => {
                let renamed = |delivery: DeliveryBackup| {
                    Some(DeliveryBackup { session: self.new_id(delivery.session)?, ..delivery })
                };
                let deliveries: Vec<DeliveryBackup> = deliveries.into_iter().filter_map(renamed).collect();
                if !deliveries.is_empty() {
                    let (shard, message) =
                        (placement.topic_shard(&message.topic), with_lifetime(message, wall));
                    items.push((
                        shard,
                        RestoreItem::Queued { message, deliveries, keeps_positions: self.keeps_positions() },
                    ));
                }
            }
            Record::Retained(message) => {
                items.push((
                    placement.topic_shard(&message.topic),
                    RestoreItem::Retained(with_lifetime(message, wall)),
                ));
            }
            Record::Will(_) | Record::Inbound { .. } | Record::Release { .. } => {}
        }
    }

    /// Adds the restore items for `record` that can append to queues, at once or when a timer fires. Send
    /// them only after all shards have stored the backup, so that restored messages come first.
    pub(super) fn activate(&self, record: Record, wall: WallTime, items: &mut RestoreItems) {
        let placement = self.layout.placement;
        match record {
            Record::Session(backup) => {
                let full_interval = (backup.expiry_s != NEVER_S).then(|| u64::from(backup.expiry_s) * 1_000);
                let (expires_in_ms, will) = (backup.expires_in_ms.or(full_interval), backup.will);
                if let Some(session) =
                    self.new_id(backup.key).filter(|_| expires_in_ms.is_some() || will.is_some())
                {
                    items.push((session.shard(), RestoreItem::Timers { session, expires_in_ms, will }));
                }
            }
            Record::Will(will) => {
                items.push((placement.topic_shard(&will.message.topic), RestoreItem::Will(will)));
            }
            Record::Queued { message, deliveries } => {
                let orphans = deliveries.into_iter().filter(|delivery| self.layout.is_orphan(delivery));
                items.extend(orphans.filter_map(|delivery| delivery.group).map(|group| {
                    let message = with_lifetime(message.clone(), wall);
                    (placement.topic_shard(&message.topic), RestoreItem::Reassigned { message, group })
                }));
            }
            Record::Inbound { .. } | Record::Release { .. } | Record::Retained(_) => {}
        }
    }

    fn store_session(&self, backup: SessionBackup, items: &mut RestoreItems) {
        let (Some(planned), Some(session)) = (self.layout.sessions.get(&backup.key), self.new_id(backup.key))
        else {
            return;
        };
        for shard in planned.consuming.iter().filter(|shard| *shard != planned.home) {
            let subscriptions = backup.subscriptions.iter();
            let routes = subscriptions
                .filter(|(filter, _)| self.layout.placement.filter_shards(filter).contains(shard));
            let (client_id, read_rules) = (backup.client_id.clone(), backup.read_rules.clone());
            items.push((
                shard,
                RestoreItem::SessionState {
                    session,
                    client_id,
                    routes: routes.cloned().collect(),
                    read_rules,
                },
            ));
        }
        let session = Box::new(SessionBackup {
            key: session,
            will: None,
            exchanges: planned.exchanges.clone(),
            ..backup
        });
        items.push((planned.home, RestoreItem::Session { session, consuming: planned.consuming }));
    }

    /// The ID in the target of the session with `key`. `None` if it is not in the backup: it was
    /// clean, or it began after the backup.
    fn new_id(&self, key: SessionId) -> Option<SessionId> {
        let planned = self.layout.sessions.get(&key)?;
        Some(SessionId(self.first_sessions[usize::from(planned.home.0)].0.saturating_add(planned.index)))
    }
}

impl RestoreLayout {
    fn keeps_positions(&self) -> bool {
        self.source == self.placement || (self.source.shards(), self.placement.shards()) == (1, 1)
    }

    /// Whether another member of a shared subscription must take over `delivery`. A QoS 0 or 2 message
    /// that may have been sent must not go to another member. \[MQTT-4.8.2-5\]
    fn is_orphan(&self, delivery: &DeliveryBackup) -> bool {
        delivery.group.is_some()
            && !self.sessions.contains_key(&delivery.session)
            && (!delivery.maybe_sent || delivery.qos == QoS::AtLeastOnce)
    }

    fn add(&mut self, record: &Record) -> Result<(), &'static str> {
        match record {
            Record::Session(session) => return self.add_session(session),
            Record::Inbound { session, ids } => {
                self.sessions
                    .get_mut(session)
                    .into_iter()
                    .for_each(|planned| planned.exchanges.inbound.extend(ids));
            }
            Record::Release { shard, .. } if shard.0 >= self.source.shards() => {
                return Err("a shard does not exist");
            }
            Record::Release { session, shard, position } => self.add_release(*session, *shard, *position),
            Record::Queued { message, deliveries } => {
                let shard = self.placement.topic_shard(&message.topic);
                for delivery in deliveries {
                    self.has_orphans |= self.is_orphan(delivery);
                    self.sessions.get_mut(&delivery.session).into_iter().for_each(|planned| {
                        planned.consuming.insert(shard);
                    });
                    if delivery.maybe_sent && delivery.qos == QoS::ExactlyOnce {
                        let source = self.source.topic_shard(&message.topic);
                        self.add_release(delivery.session, source, delivery.position);
                    }
                }
            }
            Record::Will(_) | Record::Retained(_) => {}
        }
        Ok(())
    }

    fn add_session(&mut self, session: &SessionBackup) -> Result<(), &'static str> {
        if session.expiry_s == 0 || is_node(&session.client_id) || self.sessions.contains_key(&session.key) {
            return Err("a session is invalid");
        }
        let placement = self.placement;
        let can_match = |shard: &ShardId| {
            session.subscriptions.iter().any(|(filter, _)| placement.filter_shards(filter).contains(*shard))
        };
        let (home, consuming) =
            (placement.session_shard(&session.client_id), placement.all().filter(can_match).collect());
        let count = &mut self.homes[usize::from(home.0)];
        let planned = PlannedSession { home, index: *count, consuming, exchanges: session.exchanges.clone() };
        *count += 1;
        self.sessions.insert(session.key, planned);
        Ok(())
    }

    /// Records that the client may hold the packet identifier of a QoS 2 delivery from the source's
    /// `shard`. Unless a queue of the target has that identifier at the same position, the client
    /// must be sent PUBREL for it, or it would discard a later message as a duplicate.
    fn add_release(&mut self, session: SessionId, shard: ShardId, position: QueuePos) {
        let keeps_positions = self.keeps_positions();
        let Some(planned) = self.sessions.get_mut(&session) else { return };
        if keeps_positions {
            planned.consuming.insert(shard);
        } else {
            planned
                .exchanges
                .releases
                .insert(PacketIdRanges::of(self.source.shards()).shard(shard).id(position));
        }
    }
}

/// Replaces a message's Unix expiry time by its remaining lifetime at `wall`.
fn with_lifetime(message: Rc<Message>, wall: WallTime) -> Rc<Message> {
    let Some(at) = message.expires_at else { return message };
    let expires_at = Some(WallTime::default() + at.saturating_since(wall));
    Rc::new(Message { expires_at, ..Rc::unwrap_or_clone(message) })
}
