//! The sessions whose home is a shard, with their owners and indexes.

use crate::base::ids::{SessionEpoch, SessionId};
use crate::base::incremental::{ITEM_WORK, StepBudget};
use crate::base::lazy_box::LazyBox;
use crate::base::shared_map::SharedMap;
use crate::base::time::WallTime;
use crate::shard::deadlines::Deadlines;
use crate::shard::late_wills::WillTimes;
use crate::shard::presence::PendingPresenceEvents;
use crate::shard::request_id::FencingToken;
use crate::shard::session::SessionRecord;
use crate::shard::session::owner::{OwnerClaim, SessionOwner};
use crate::shard::session_map::SessionMap;
use crate::shard::shard_set::ShardSet;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// Session records by session ID and by client identifier.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct SessionTable {
    next_session_id: SessionId,
    records: SessionMap<SessionRecord>,
    /// The owner of each session. A session that is not listed has no owner yet.
    owners: SharedMap<SessionId, LazyBox<SessionOwner>>,
    by_client_id: BTreeMap<ByteString, SessionId>,
    /// Connected sessions whose disconnect will start an expiry or will delay timer.
    timed: BTreeSet<SessionId>,
    /// Connected sessions with a retained will message.
    retained_wills: BTreeSet<SessionId>,
    pub(super) will_times: WillTimes,
    pub(super) announcements: PendingPresenceEvents,
    close_times: DisconnectTimes,
}

/// When each session that never expires was last disconnected, for the admin API. Snapshots omit
/// these times, so they are not part of the replicated state, and must not affect its behaviour.
#[derive(Clone, Debug)]
struct DisconnectTimes(SharedMap<SessionId, WallTime>);

impl PartialEq for DisconnectTimes {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl SessionTable {
    pub(super) fn new(next_session_id: SessionId) -> Self {
        SessionTable {
            next_session_id,
            records: SessionMap::default(),
            owners: SharedMap::new(),
            by_client_id: BTreeMap::new(),
            timed: BTreeSet::new(),
            retained_wills: BTreeSet::new(),
            will_times: WillTimes::default(),
            announcements: PendingPresenceEvents::default(),
            close_times: DisconnectTimes(SharedMap::new()),
        }
    }

    /// Indexes `records` and schedules their timeouts.
    pub(super) async fn restore(
        next_session_id: SessionId,
        records: Vec<SessionRecord>,
        owners: SharedMap<SessionId, LazyBox<SessionOwner>>,
        deadlines: &mut Deadlines,
        budget: &StepBudget,
    ) -> Self {
        let mut table = SessionTable { owners, ..SessionTable::new(next_session_id) };
        for record in records {
            let session = record.session_id;
            table.by_client_id.insert(record.client_id.clone(), session);
            record.schedule_timeouts(deadlines);
            table.set_timed(session, record.is_timed());
            table.set_retained_will(session, record.gateway.is_some() && record.has_retained_will());
            table.records.insert(session, record);
            budget.spend(ITEM_WORK).await;
        }
        table
    }

    pub(super) fn next_session_id(&self) -> SessionId {
        self.next_session_id
    }

    pub(super) fn records(&self) -> &SessionMap<SessionRecord> {
        &self.records
    }

    pub(super) fn owners(&self) -> &SharedMap<SessionId, LazyBox<SessionOwner>> {
        &self.owners
    }

    pub(super) fn timed(&self) -> &BTreeSet<SessionId> {
        &self.timed
    }

    pub(super) fn get(&self, session: SessionId) -> Option<&SessionRecord> {
        self.records.get(&session)
    }

    pub(super) fn get_mut(&mut self, session: SessionId) -> Option<&mut SessionRecord> {
        self.records.get_mut(&session)
    }

    /// The record of a session, if `session` carries the epoch of its latest connection.
    pub(super) fn current(&mut self, session: FencingToken) -> Option<&mut SessionRecord> {
        self.get_mut(session.session_id).filter(|record| record.epoch == session.epoch)
    }

    /// Whether the session exists and `session` carries the epoch of its latest connection.
    pub(super) fn is_current(&self, session: FencingToken) -> bool {
        self.get(session.session_id).is_some_and(|record| record.epoch == session.epoch)
    }

    /// The session ID of a client identifier.
    pub(super) fn find(&self, client_id: &str) -> Option<SessionId> {
        self.by_client_id.get(client_id).copied()
    }

    /// The session records, by client identifier from `first` on.
    pub(super) fn by_client_id_from(&self, first: &str) -> impl Iterator<Item = &SessionRecord> + use<'_> {
        let sessions = self.by_client_id.range::<str, _>((Bound::Included(first), Bound::Unbounded));
        sessions.map(|(_, session)| &self.records[session])
    }

    /// The session record of a client identifier.
    pub(super) fn find_record(&self, client_id: &str) -> Option<&SessionRecord> {
        self.find(client_id).map(|session| &self.records[&session])
    }

    pub(super) fn owner(&self, session: SessionId) -> Option<&SessionOwner> {
        self.owners.get(&session).map(|owner| &**owner)
    }

    /// The owner of the session of `client_id`, if that owner prevents `claim` from attaching.
    pub(super) fn conflicting_owner(&self, client_id: &str, claim: &OwnerClaim) -> Option<&SessionOwner> {
        self.owner(self.find(client_id)?).filter(|owner| !claim.covers(owner))
    }

    pub(super) fn set_owner(&mut self, session: SessionId, user: &SessionOwner) {
        self.owners.insert(session, LazyBox::of(user.clone()));
    }

    pub(super) fn set_owner_if_none(&mut self, session: SessionId, user: &SessionOwner) {
        self.owners.get_or_insert_with(&session, || LazyBox::of(user.clone()));
    }

    /// Records whether `session` is connected and will start an expiry or will delay timer when it
    /// disconnects.
    pub(super) fn set_timed(&mut self, session: SessionId, is_timed: bool) {
        if is_timed {
            self.timed.insert(session);
        } else {
            self.timed.remove(&session);
        }
    }

    /// Records whether `session` is connected and has a retained will message.
    pub(super) fn set_retained_will(&mut self, session: SessionId, has_will: bool) {
        if has_will {
            self.retained_wills.insert(session);
        } else {
            self.retained_wills.remove(&session);
        }
    }

    /// Whether any connected session has a retained will message.
    pub(super) fn has_retained_wills(&self) -> bool {
        !self.retained_wills.is_empty()
    }

    /// Creates a session without a connection, and returns its ID.
    pub(super) fn create(&mut self, client_id: &ByteString, expiry_s: u32) -> SessionId {
        let session_id = self.next_session_id;
        self.next_session_id = session_id.next();
        self.by_client_id.insert(client_id.clone(), session_id);
        let record = SessionRecord {
            client_id: client_id.clone(),
            session_id,
            epoch: SessionEpoch(0),
            durable: expiry_s > 0,
            gateway: None,
            expiry_s,
            expires_at: None,
            will: None,
            will_due: None,
            window: 0,
            subscriptions: LazyBox::default(),
            consuming: ShardSet::default(),
            touched: ShardSet::default(),
        };
        self.records.insert(session_id, record);
        session_id
    }

    /// When a session that never expires was disconnected, if this replica applied that entry.
    pub(super) fn closed_at(&self, session: SessionId) -> Option<WallTime> {
        self.close_times.0.get(&session).copied()
    }

    pub(super) fn set_closed_at(&mut self, session: SessionId, at: WallTime) {
        self.close_times.0.insert(session, at);
    }

    /// Leaves the next `count` session IDs unused.
    pub(super) fn skip_ids(&mut self, count: u64) {
        self.next_session_id = SessionId(self.next_session_id.0.saturating_add(count));
    }

    pub(super) fn remove(&mut self, session: SessionId) -> Option<SessionRecord> {
        let record = self.records.remove(&session)?;
        self.by_client_id.remove(&record.client_id);
        self.owners.remove(&session);
        self.timed.remove(&session);
        self.retained_wills.remove(&session);
        self.close_times.0.remove(&session);
        Some(record)
    }

    /// Asserts that the owners and indexes are complete and have no stale entries.
    pub(super) fn check(&self) {
        let mut by_client_id = BTreeMap::new();
        for record in self.records.values() {
            let other = by_client_id.insert(record.client_id.clone(), record.session_id);
            assert_eq!(other, None, "{}: a second session", record.client_id);
            assert!(record.session_id < self.next_session_id, "{}: unallocated session ID", record.client_id);
        }
        assert_eq!(self.by_client_id, by_client_id, "index of sessions by client identifier");
        let has_sessions = self.owners.iter().all(|(session, _)| self.records.contains_key(session));
        assert!(has_sessions, "an owner is recorded for a session that does not exist");
        let timed = self.records.values().filter(|record| record.is_timed());
        let timed: BTreeSet<SessionId> = timed.map(|record| record.session_id).collect();
        assert_eq!(self.timed, timed, "index of sessions whose disconnect starts a timer");
        let wills =
            self.records.values().filter(|record| record.gateway.is_some() && record.has_retained_will());
        assert!(wills.map(|record| &record.session_id).eq(&self.retained_wills), "index of retained wills");
        let mut announced = self.announcements.open.iter().map(|(session, _)| self.get(*session));
        let are_connected = announced.all(|record| record.is_some_and(|record| record.gateway.is_some()));
        assert!(are_connected, "a connection has ended without its presence event");
        let mut ended = self.will_times.ends.iter().map(|(session, _)| self.get(*session));
        let has_wills = ended.all(|record| record.is_some_and(SessionRecord::has_retained_will));
        assert!(has_wills, "the end of a connection is recorded for a session without a retained will");
    }
}
