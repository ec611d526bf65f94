//! The state machine that turns the members' conditions into notifications. See `docs/internals/alerts.md`.
//!
//! ```text
//!   Observation ──► lifecycle ──► table ──► sender ──► Notify
//!                       ▲         │   ▲       ▲
//!                    members   storage ──► AlertMessage ◄──► other members
//! ```
//! It uses no Raft group, so it also works without a quorum, and in the federated architectures. A driver calls
//! [`Alerter::take_outputs`] after each input, and at [`Alerter::deadline`].

mod condition;
mod lifecycle;
mod members;
mod sender;
mod storage;
mod table;
#[cfg(test)]
mod tests;

pub use condition::{AlertScope, Condition, Observation, PastCondition, ReadingPosition};
pub use sender::{AttemptResult, Channel};
pub use table::{AlertTable, Notification};

use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use lifecycle::Lifecycle;
use members::{MemberReport, Members};
use sender::Sender;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use storage::Storage;

/// The seconds between two calls of [`Alerter::observe`].
pub const EVALUATION_INTERVAL_S: u32 = 5;
/// A node that has not run for this many seconds was suspended.
const SUSPENSION_S: u32 = 4;

/// The message that each member sends to the others once a second, and after each change.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AlertMessage {
    /// The sender's report, and its latest one of each other member.
    reports: BTreeMap<NodeId, Rc<MemberReport>>,
    /// The sender's table, unless the receiver has the same.
    table: Option<Rc<AlertTable>>,
}

/// A request to the driver.
#[derive(Clone, Debug)]
pub enum AlertOutput {
    /// Sends a message to a member. Messages may be lost, repeated or reordered.
    Send(NodeId, AlertMessage),
    /// Replaces the stored table, and then calls [`Alerter::on_saved`].
    Save(Rc<AlertTable>),
    /// Makes one attempt to deliver a notification, and then calls [`Alerter::on_attempted`]. The guarantee assumes
    /// that an attempt ends within 20 s.
    Notify {
        /// See [`Channel::id`].
        channel: String,
        /// The content.
        notification: Notification,
    },
}

/// The time of an input.
#[derive(Clone, Copy, Debug)]
struct AlertClock {
    now: Instant,
    /// The latest known Unix time. No timeout depends on it.
    wall_ms: u64,
    /// The unit of all timeouts, which the simulator shortens.
    second: Duration,
}

impl AlertClock {
    fn after(&self, seconds: u32) -> Instant {
        self.now + self.second * seconds
    }

    fn has_elapsed(&self, since: Instant, seconds: u32) -> bool {
        self.now >= since + self.second * seconds
    }
}

/// One node's part of the alerts.
#[derive(Debug)]
pub struct Alerter {
    clock: AlertClock,
    table: AlertTable,
    members: Members,
    lifecycle: Lifecycle,
    sender: Sender,
    storage: Storage,
    /// Until then, the table may be outdated, because the node has just started or was suspended.
    passive_until: Instant,
    heartbeat_at: Instant,
}

impl Alerter {
    /// Starts the node `own` with its stored `table`. A real node's `second` is one second.
    pub fn new(own: NodeId, table: AlertTable, second: Duration, now: Instant, wall_ms: u64) -> Self {
        let clock = AlertClock { now, wall_ms, second };
        Alerter {
            clock,
            storage: Storage::new(&table),
            table,
            members: Members::new(own, &clock),
            lifecycle: Lifecycle::new(&clock),
            sender: Sender::default(),
            passive_until: clock.after(members::SUSPICION_S),
            heartbeat_at: now,
        }
    }

    /// Sets the members of the cluster. This node always counts as one.
    pub fn set_members(&mut self, members: BTreeSet<NodeId>) {
        self.members.set(members);
    }

    /// Sets the channels that this node can notify. A new one gets the firing alerts.
    pub fn set_channels(&mut self, channels: Vec<Channel>) {
        self.sender.set_channels(channels);
    }

    /// Takes over a firing alert that is not in the table. If it `is_delivered`, the channels get only its resolution.
    pub fn import(&mut self, alert: &Notification, is_delivered: bool) {
        self.table.import(alert, self.members.own, self.sender.channel_ids(), is_delivered);
    }

    /// Takes the result of an evaluation, and fires its alerts.
    pub fn observe(&mut self, now: Instant, wall_ms: u64, observation: Observation) {
        self.clock.wall_ms = wall_ms;
        self.advance_to(now);
        self.lifecycle.observe(&self.clock, observation, &self.table);
        if !self.is_passive() {
            let channels = self.members.channel_ids().chain(self.sender.channel_ids());
            let channels = Vec::from_iter(channels);
            self.lifecycle.fire(&self.clock, &mut self.table, &self.members, &channels);
        }
        self.storage.retry();
    }

    /// Takes a message of the member `from`.
    pub fn on_message(&mut self, now: Instant, from: NodeId, message: AlertMessage) {
        self.advance_to(now);
        if self.members.contains(from) {
            self.members.merge(&self.clock, message.reports);
            message.table.iter().for_each(|table| self.table.merge(table));
        }
    }

    /// Ends an [`AlertOutput::Save`]. Alerts continue if it has failed.
    pub fn on_saved(&mut self, has_succeeded: bool) {
        self.storage.on_saved(has_succeeded);
    }

    /// Ends an [`AlertOutput::Notify`].
    pub fn on_attempted(&mut self, now: Instant, channel: &str, result: AttemptResult) {
        self.advance_to(now);
        self.sender.on_attempted(&self.clock, &mut self.table, self.members.own, channel, result);
    }

    /// The time at which [`Alerter::take_outputs`] must be called again.
    pub fn deadline(&self) -> Instant {
        self.heartbeat_at
    }

    /// Handles the expired timeouts, and returns the requests that follow from all inputs so far.
    pub fn take_outputs(&mut self, now: Instant) -> Vec<AlertOutput> {
        self.advance_to(now);
        let (is_passive, mut outputs) = (self.is_passive(), Vec::new());
        let Alerter { clock, table, members, lifecycle, sender, storage, .. } = self;
        if !is_passive {
            lifecycle.resolve(clock, table, members);
            sender.select(clock, table, members, lifecycle);
        } else {
            sender.deselect();
        }
        sender.claim(clock, table, members);
        let is_changed = storage.advance(clock, table, &mut outputs);
        sender.start_attempts(clock, table, storage.published(), members, lifecycle, &mut outputs);
        let is_due = clock.now >= self.heartbeat_at;
        if is_changed || is_due {
            self.broadcast(&mut outputs);
        }
        if is_due {
            self.heartbeat_at = self.clock.after(1);
        }
        outputs
    }

    /// The firing alerts whose conditions this node observes, or no member can judge.
    pub fn active(&self) -> impl Iterator<Item = Notification> {
        self.lifecycle.active(&self.table, &self.members)
    }

    /// Whether the alert with this name and subject is firing, at any member.
    pub fn is_firing(&self, alert: &str, about: &str) -> bool {
        self.table.firing(&table::key(alert, about)).is_some()
    }

    /// The subjects of the firing alerts with this name, except for shortened ones.
    pub fn firing_subjects<'a>(&'a self, alert: &'a str) -> impl Iterator<Item = &'a str> {
        let firing = self.table.records.iter().filter(|(_, record)| record.is_firing());
        let named = firing.map(|(key, _)| table::split_key(key)).filter(move |it| it.0 == alert);
        named.map(|it| it.1).filter(|about| about.len() <= table::SUBJECT_BYTES_MAX)
    }

    fn is_passive(&self) -> bool {
        self.clock.now < self.passive_until && !self.members.is_alone()
    }

    fn advance_to(&mut self, now: Instant) {
        let before = std::mem::replace(&mut self.clock.now, now);
        if self.clock.has_elapsed(before, SUSPENSION_S) {
            self.passive_until = self.clock.after(members::SUSPICION_S);
            self.lifecycle.restart_resolutions();
        }
        self.members.advance(&self.clock);
    }

    fn broadcast(&mut self, outputs: &mut Vec<AlertOutput>) {
        let (table, digest) = (self.storage.published(), self.storage.digest());
        let own = MemberReport {
            stored_claims: table.last_claims.clone(),
            digest,
            holding: self.lifecycle.holding(),
            channels: self.sender.channel_states(self.is_passive()),
            ..MemberReport::default()
        };
        let reports = self.members.publish(&self.clock, own);
        for member in self.members.others() {
            let lacks_table = self.members.connected_report(member).is_some_and(|it| it.digest != digest);
            let message =
                AlertMessage { reports: reports.clone(), table: lacks_table.then(|| table.clone()) };
            outputs.push(AlertOutput::Send(member, message));
        }
    }
}
