//! Delivers the current version of each alert to this node's channels.
//!
//! ```text
//!   owed ──first in rank──► claimed ──stored by a majority──► attempt ──accepted──► receipt
//!    ▲                         ▲──────────── failed ─────────────┘                     │
//!    └───────────── a new version, or a claim for the opposite state has changed ──────┘
//! ```
//! Notifications of different members can arrive in any order. But the majority knows every claim before its first
//! attempt, and the end of a claim voids the receipts that it may have overwritten. So the current state is always
//! sent last.

use super::lifecycle::Lifecycle;
use super::members::Members;
use super::table::{AlertRecord, AlertTable, AlertVersion, Claim, ClaimPhase, Receipt};
use super::{AlertClock, AlertOutput};
use crate::base::collect::CollectBTree as _;
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use std::collections::{BTreeMap, BTreeSet};

/// The seconds after which a disconnected member's claims expire. It starts no resolution later than 5 s after the
/// others have noticed its loss, and an attempt lasts at most 20 s.
const CLAIM_EXPIRY_S: u32 = 25;
/// The pauses of a channel after consecutive failures, in seconds. The last one repeats.
const RETRY_DELAYS_S: [u32; 5] = [1, 2, 4, 8, 15];
/// Upper bound on the pause that a server can request.
const RETRY_AFTER_MAX_S: u32 = 1_800;
/// Once a channel has failed for this many seconds, the next member tries it too.
const FAILOVER_S: u32 = 10;
/// The seconds after a refusal in which a channel gets no notification that it has refused, unless it accepts another.
const REFUSAL_PAUSE_S: u32 = 30;
/// The seconds between two repetitions at a channel that expires alerts.
const REFRESH_INTERVAL_S: u32 = 60;

/// A webhook, or one recipient of e-mail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Channel {
    /// Equal at all members that notify the same receiver. It is stored, so it must reveal no secret.
    pub id: String,
    /// The channels of one destination take turns, so that it has one attempt at a time.
    pub destination: String,
    /// Whether the receiver resolves an alert that is not repeated.
    pub expires_alerts: bool,
}

/// The outcome of an attempt to deliver a notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptResult {
    /// The receiver has the notification.
    Accepted,
    /// The receiver is unavailable, but may have got the notification. It can ask for a pause.
    Failed(Duration),
    /// The receiver rejects this notification, or its sender.
    Refused,
}

#[derive(Debug, Default)]
pub(super) struct Sender {
    channels: Vec<ChannelState>,
    attempts: Vec<Attempt>,
}

#[derive(Debug)]
struct ChannelState {
    channel: Channel,
    /// The notifications that this node has claimed, by the keys of their alerts.
    claimed: BTreeMap<String, ClaimedNotification>,
    /// The firing alerts that need a repetition, although they have a receipt.
    expiring: BTreeSet<String>,
    refreshed_at: Instant,
    /// The earliest time of the next attempt.
    ready_at: Instant,
    /// The same for a notification that the channel has refused.
    refused_ready_at: Instant,
    /// The number of consecutive failures, and the start of the first one's attempt.
    failures: Option<(usize, Instant)>,
    is_failing: bool,
}

#[derive(Debug)]
struct ClaimedNotification {
    version: AlertVersion,
    due: Instant,
    is_refused: bool,
}

#[derive(Debug)]
struct Attempt {
    channel: Channel,
    key: String,
    receipt: Receipt,
    began: Instant,
}

impl Sender {
    pub(super) fn set_channels(&mut self, channels: Vec<Channel>) {
        self.channels.retain(|state| channels.contains(&state.channel));
        for channel in channels {
            if self.channel_ids().all(|id| id != channel.id) {
                self.channels.push(ChannelState {
                    channel,
                    claimed: BTreeMap::new(),
                    expiring: BTreeSet::new(),
                    refreshed_at: Instant::ZERO,
                    ready_at: Instant::ZERO,
                    refused_ready_at: Instant::ZERO,
                    failures: None,
                    is_failing: false,
                });
            }
        }
    }

    pub(super) fn channel_ids(&self) -> impl Iterator<Item = &str> {
        self.channels.iter().map(|state| state.channel.id.as_str())
    }

    /// See [`MemberReport::channels`](super::members::MemberReport::channels).
    pub(super) fn channel_states(&self, is_passive: bool) -> BTreeMap<String, bool> {
        self.channels
            .iter()
            .map(|state| (state.channel.id.clone(), state.is_failing || is_passive))
            .collect_btree()
    }

    /// Selects the notifications that this node must send.
    pub(super) fn select(
        &mut self,
        clock: &AlertClock,
        table: &AlertTable,
        members: &Members,
        lifecycle: &Lifecycle,
    ) {
        self.channels.iter_mut().for_each(|state| state.select(clock, table, members, lifecycle));
    }

    /// Leaves all notifications to the other members.
    pub(super) fn deselect(&mut self) {
        self.channels.iter_mut().for_each(|state| state.claimed.clear());
    }

    /// Claims the selected notifications, and ends all other claims that cannot have an attempt.
    pub(super) fn claim(&mut self, clock: &AlertClock, table: &mut AlertTable, members: &Members) {
        // The clock keeps the numbers rising if the stored table is lost.
        let number = clock.wall_ms.max(table.last_claims.get(&members.own).map_or(1, |last| last + 1));
        let has_majority = members.has_majority();
        for (key, record) in &mut table.records {
            let claimants = || self.channels.iter().filter(|state| state.claimed.contains_key(key));
            for state in claimants() {
                let delivery = record.deliveries.entry(state.channel.id.clone()).or_default();
                delivery.claims.entry(members.own).or_default();
            }
            for (channel, delivery) in &mut record.deliveries {
                for (member, claims) in &mut delivery.claims {
                    for (claim, is_firing) in claims.iter_mut().zip([false, true]) {
                        if *member != members.own {
                            if has_majority && members.is_lost(clock, *member, CLAIM_EXPIRY_S) {
                                claim.advance(ClaimPhase::Expired);
                            }
                        } else if self.attempts.iter().any(|it| it.is_for(channel, key, is_firing)) {
                            // The claim must outlast its attempt.
                        } else if is_firing != record.version.is_firing()
                            || claimants().all(|it| it.channel.id != *channel)
                        {
                            claim.advance(ClaimPhase::Ended);
                        } else if !claim.is_open() {
                            *claim = Claim::open(number);
                            table.last_claims.insert(members.own, number);
                        }
                    }
                }
            }
        }
    }

    /// Starts the next attempt at each idle destination. `published` is the table that this node has stored.
    pub(super) fn start_attempts(
        &mut self,
        clock: &AlertClock,
        table: &AlertTable,
        published: &AlertTable,
        members: &Members,
        lifecycle: &Lifecycle,
        outputs: &mut Vec<AlertOutput>,
    ) {
        self.channels.sort_by_key(|state| state.ready_at);
        for state in self.channels.iter().filter(|state| state.ready_at <= clock.now) {
            let Channel { id, destination, .. } = &state.channel;
            if self.attempts.iter().any(|it| it.channel.destination == *destination || it.channel.id == *id) {
                continue;
            }
            let is_ready = |key: &str| {
                let record = &table.records[key];
                let (delivery, sender) = (&record.deliveries[id], state.last_sender(record, members));
                let number = delivery.claim(members.own, record.is_firing()).number();
                // A member that yields may be in the middle of the same notification.
                let is_yielded = |member| !delivery.claim(member, record.is_firing()).is_open();
                let mut yielding = members.connected().map(|it| it.0).filter(|it| record.rank(*it) > sender);
                published.last_claims.get(&members.own) >= Some(&number)
                    && (members.has_committed(number) || !members.has_majority())
                    && yielding.all(is_yielded)
            };
            let is_due = |it: &ClaimedNotification| {
                it.due <= clock.now && (!it.is_refused || state.refused_ready_at <= clock.now)
            };
            let due = state.claimed.iter().filter(|(key, it)| is_due(it) && is_ready(key));
            if let Some((key, _)) =
                due.min_by_key(|(key, it)| (it.due, table.records[*key].details.changed_ms))
            {
                let record = &table.records[key];
                let receipt = record.deliveries[id].receipt_for(record.version);
                self.attempts.push(Attempt {
                    channel: state.channel.clone(),
                    key: key.clone(),
                    receipt,
                    began: clock.now,
                });
                outputs.push(AlertOutput::Notify {
                    channel: id.clone(),
                    notification: lifecycle.notification(key, record),
                });
            }
        }
    }

    pub(super) fn on_attempted(
        &mut self,
        clock: &AlertClock,
        table: &mut AlertTable,
        own: NodeId,
        channel: &str,
        result: AttemptResult,
    ) {
        let attempt = self.attempts.extract_if(.., |it| it.channel.id == channel).next();
        let Attempt { key, receipt, began, .. } = attempt.expect("each attempt ends once");
        if let Some(delivery) = table.records.get_mut(&key).and_then(|it| it.deliveries.get_mut(channel))
            && result == AttemptResult::Accepted
        {
            delivery.receipt = delivery.receipt.max(receipt);
            delivery.claims.entry(own).or_default()[usize::from(receipt.is_firing())]
                .advance(ClaimPhase::Ended);
        }
        if let Some(state) = self.channels.iter_mut().find(|state| state.channel.id == channel) {
            state.on_attempted(clock, &key, began, result);
        }
    }
}

/// Whether the state of the alert `key` agrees with its condition. If that is unknown, only a firing alert is sent.
fn is_current(key: &str, record: &AlertRecord, members: &Members, lifecycle: &Lifecycle) -> bool {
    let is_informed = match record.owner().filter(|owner| members.contains(*owner)) {
        Some(owner) => owner == members.own || members.connected_report(owner).is_some(),
        None => members.has_majority(),
    };
    let has_ended = is_informed && !lifecycle.is_held(key, members);
    match record.is_firing() {
        true => !has_ended || lifecycle.is_undecided(key),
        false => has_ended,
    }
}

impl Attempt {
    fn is_for(&self, channel: &str, key: &str, is_firing: bool) -> bool {
        self.channel.id == channel && self.key == key && self.receipt.is_firing() == is_firing
    }
}

impl ChannelState {
    /// Updates the list of the notifications that this node must send.
    fn select(&mut self, clock: &AlertClock, table: &AlertTable, members: &Members, lifecycle: &Lifecycle) {
        if self.channel.expires_alerts && clock.has_elapsed(self.refreshed_at, REFRESH_INTERVAL_S) {
            self.refreshed_at = clock.now;
            self.expiring =
                table.records.keys().filter(|key| table.firing(key).is_some()).cloned().collect_btree();
        }
        let mut former = std::mem::take(&mut self.claimed);
        for (key, record) in &table.records {
            let is_expiring = self.expiring.remove(key) && record.is_firing();
            let may_send = match record.is_owed(&self.channel.id) {
                true => is_current(key, record, members, lifecycle),
                false => is_expiring,
            };
            if may_send && record.rank(members.own) <= self.last_sender(record, members) {
                let new = ClaimedNotification { version: record.version, due: clock.now, is_refused: false };
                let claimed = former.remove(key).filter(|it| it.version == record.version).unwrap_or(new);
                self.claimed.insert(key.clone(), claimed);
                self.expiring.extend(is_expiring.then(|| key.clone()));
            }
        }
        if self.claimed.is_empty() {
            self.failures = None;
            self.is_failing = false;
        }
    }

    /// The rank of the first connected member at which this channel works. All members up to that rank send.
    fn last_sender(&self, record: &AlertRecord, members: &Members) -> (bool, NodeId) {
        let working = members.connected().filter(|(_, it)| it.channels.get(&self.channel.id) == Some(&false));
        let working = working.map(|(member, _)| member).chain((!self.is_failing).then_some(members.own));
        working.map(|member| record.rank(member)).min().unwrap_or((true, NodeId(u32::MAX)))
    }

    fn on_attempted(&mut self, clock: &AlertClock, key: &str, began: Instant, result: AttemptResult) {
        let claimed = self.claimed.get_mut(key);
        self.ready_at = clock.now;
        match result {
            AttemptResult::Accepted => {
                self.expiring.remove(key);
                self.refused_ready_at = clock.now;
                self.failures = None;
                self.is_failing = false;
            }
            AttemptResult::Failed(requested) => {
                let (count, since) = self.failures.unwrap_or((0, began));
                self.failures = Some((count + 1, since));
                self.is_failing = clock.has_elapsed(since, FAILOVER_S);
                let requested = (clock.now + requested).min(clock.after(RETRY_AFTER_MAX_S));
                self.ready_at =
                    requested.max(clock.after(RETRY_DELAYS_S[count.min(RETRY_DELAYS_S.len() - 1)]));
                // The other notifications come first, in case the receiver fails only on this one.
                claimed.into_iter().for_each(|claimed| claimed.due = self.ready_at);
            }
            AttemptResult::Refused => {
                self.refused_ready_at = clock.after(REFUSAL_PAUSE_S);
                if let Some(claimed) = claimed {
                    claimed.due = clock.after(1);
                    claimed.is_refused = true;
                }
            }
        }
    }
}
