//! Stores the deliveries of a copy's queue, and notices the ones that the copy has missed.

use super::error::ArchiveError;
use super::row::Row;
use super::state::QueueState;
use super::store::Store;
use crate::record::GapRow;
use broker_core::internal::annotation::GAP_TOPIC;
use broker_core::internal::archive::{ArchiveDelivery, BARRIER_TOPIC};
use quorate_common::admin_types::archive::{ArchiveFilter, GapReason};
use std::collections::BTreeMap;

/// The staged rows are merged at this size.
const STAGED_BYTES_MAX: usize = 4 << 20;
/// A reading that follows a barrier, but is dated this long before it, has a wrong time.
const DELAY_MS_MAX: i64 = 60_000;

/// An event of the connection that feeds a copy.
#[derive(Debug)]
pub enum QueueEvent {
    /// The connection has its session. This is the first event of each connection.
    Attached {
        /// The session's ID.
        session: u64,
        /// Whether the session has existed before.
        is_present: bool,
    },
    /// The session now has exactly these subscriptions.
    Subscribed(Vec<ArchiveFilter>),
    /// The next message of a shard's queue.
    Delivery(Box<ArchiveDelivery>),
    /// The copy has passed a barrier that began at this time.
    Synced(i64),
}

impl Store {
    /// Stores `events` durably. Beyond the budget, it stores a gap in place of the readings.
    ///
    /// # Errors
    /// If the file cannot be written, or was opened after the connection began.
    pub fn record(&mut self, events: Vec<QueueEvent>, now_ms: i64) -> Result<(), ArchiveError> {
        if !self.is_attached && !matches!(events.first(), Some(QueueEvent::Attached { .. })) {
            return Err(ArchiveError::Moved);
        }
        self.extend_stop(now_ms);
        self.write(|store| events.into_iter().try_for_each(|event| store.apply(event, now_ms)))?;
        // The caller acknowledges the readings, so they must be in the file that a restart opens.
        self.check_in_place()?;
        if self.staged.1 >= STAGED_BYTES_MAX { self.merge() } else { Ok(()) }
    }

    /// Stops or resumes the copy. A stopped copy's queue takes no new readings, so that period is a gap. The readings
    /// that the queue already has are still stored, up to the budget.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set_stopped(&mut self, is_stopped: bool, now_ms: i64) -> Result<(), ArchiveError> {
        if is_stopped == self.is_stopped() {
            return Ok(());
        }
        self.extend_stop(now_ms);
        self.stopped_ms = is_stopped.then_some(now_ms);
        self.write(|_| Ok(()))
    }

    /// See [`Store::set_stopped`].
    pub fn is_stopped(&self) -> bool {
        self.stopped_ms.is_some()
    }

    /// Whether the last reading of the queue has exceeded the budget.
    pub fn is_discarding(&self) -> bool {
        self.state.queue.discarded_ms.is_some()
    }

    fn extend_stop(&mut self, now_ms: i64) {
        if let Some(from_ms) = self.stopped_ms {
            self.add_gap(from_ms, now_ms, GapReason::DiskBudget);
            self.stopped_ms = Some(now_ms);
        }
    }

    fn apply(&mut self, event: QueueEvent, now_ms: i64) -> Result<(), ArchiveError> {
        match event {
            QueueEvent::Attached { session, is_present } => {
                if !is_present || self.state.queue.session != Some(session) {
                    self.state.queue = QueueState::default();
                }
                (self.state.queue.attached, self.is_attached) = (session, true);
            }
            QueueEvent::Subscribed(filters) => self.on_subscribed(&filters, now_ms),
            QueueEvent::Delivery(delivery) => self.on_delivery(*delivery, now_ms)?,
            QueueEvent::Synced(at_ms) => self.state.synced_ms = at_ms,
        }
        Ok(())
    }

    fn on_subscribed(&mut self, filters: &[ArchiveFilter], now_ms: i64) {
        let (queue, synced_ms) = (self.state.queue.clone(), self.state.synced_ms);
        if queue.session.is_none() {
            let reason = if synced_ms == 0 { GapReason::NoCopy } else { GapReason::SessionLost };
            self.add_gap(synced_ms, now_ms, reason);
        }
        let mut subscriptions = BTreeMap::new();
        for filter in filters {
            let subscribed_ms = queue.subscribed_at(filter);
            if subscribed_ms.is_none() && queue.session.is_some() {
                self.add_gap(filter.added_ms, now_ms, GapReason::NotSubscribed);
            }
            subscriptions.insert(filter.filter.clone(), (filter.added_ms, subscribed_ms.unwrap_or(now_ms)));
        }
        self.state.queue = QueueState { session: Some(queue.attached), subscriptions, ..queue };
    }

    fn on_delivery(&mut self, delivery: ArchiveDelivery, now_ms: i64) -> Result<(), ArchiveError> {
        let ArchiveDelivery { shard, position, offset, message, id: _ } = delivery;
        let synced_ms = self.state.synced_ms;
        let expected = self.state.queue.positions.insert(shard.0, position.0 + 1);
        if expected.is_some_and(|expected| position.0 > expected) {
            self.add_gap(synced_ms, now_ms, GapReason::Restored);
        }
        match message.topic.as_str() {
            BARRIER_TOPIC => Ok(()),
            GAP_TOPIC => {
                let (gap, _) = GapRow::of_notice(&message.payload, (synced_ms, now_ms));
                let reason = if self.is_over_budget() { GapReason::DiskBudget } else { GapReason::QueueFull };
                self.add_gap(gap.from_ms, gap.to_ms, reason);
                Ok(())
            }
            _ => self.stage(&Row::new(message, offset.0), now_ms),
        }
    }

    fn stage(&mut self, row: &Row, now_ms: i64) -> Result<(), ArchiveError> {
        if self.bytes >= self.budget_bytes {
            let previous_ms = self.state.queue.discarded_ms.replace(row.arrived_ms);
            self.add_gap(previous_ms.unwrap_or(row.arrived_ms), row.arrived_ms, GapReason::DiskBudget);
            return Ok(());
        }
        self.state.queue.discarded_ms = None;
        if let Some(topic) = self.topic_id(row)? {
            self.execute_with(
                "INSERT INTO staging VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)",
                topic,
                row,
                row.checksum(),
            )?;
            self.staged = (self.staged.0 + 1, self.staged.1 + row.bytes());
        } else if row.arrived_ms < self.state.synced_ms - DELAY_MS_MAX && !self.exclusions.has_deletions() {
            self.add_gap(self.state.synced_ms, now_ms, GapReason::WrongClock);
        }
        Ok(())
    }
}
