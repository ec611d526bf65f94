//! The disk and memory budgets for the queues of all shards on a node. See `docs/internals/backlog.md`.
//!
//! A shard knows only its own part of a session's queue. So the node adds up the parts, and the leader of a
//! shard logs the sessions whose queues count as full.

use crate::admin::Settings;
use crate::base::backlog_policy::{BacklogHeadroom, BacklogOptions};
use crate::base::ids::{SessionId, is_archive};
use crate::base::time::{Duration, Instant};
use crate::shard::backlog::{BacklogOp, weight};
use crate::shard::{FencingToken, QueueLimits, ShardState, is_subqueue};
use crate::view::health::{BacklogUsage, QueueSize};
use bytestring::ByteString;
use std::cell::OnceCell;
use std::collections::BTreeSet;

/// A queue below a queue limit divided by this number is small. It is never full for lack of disk space or
/// memory, so a client that keeps up misses nothing before publishes are refused.
const SMALL_SHARE: u64 = 256;

/// The interval between measurements of the backlog. Each visits every queue, so it is less frequent than the
/// periodic sweep of segment files.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// The queues of one session or shared subscription in all replicas.
struct QueueTotal<'a> {
    /// `None` for a shared subscription, whose filter is in `client`.
    session: Option<FencingToken>,
    client: &'a ByteString,
    is_connected: bool,
    messages: u64,
    bytes: u64,
}

impl QueueTotal<'_> {
    /// The size of the messages plus a fixed overhead for each, which dominates for small messages.
    fn weight(&self) -> u64 {
        self.bytes + self.messages * weight(0)
    }
}

/// The queues of a node at one moment.
pub(super) struct NodeBacklog<'a> {
    states: Vec<&'a ShardState>,
    limits: QueueLimits,
    /// `None` if the configured queue limits always apply, so that there are no budgets.
    budgets: Option<BacklogOptions>,
    /// The disk space of the queued messages. The next field is an upper bound on their number.
    bytes: u64,
    messages: u64,
    totals: OnceCell<Vec<QueueTotal<'a>>>,
}

impl<'a> NodeBacklog<'a> {
    pub(super) fn new(
        states: Vec<&'a ShardState>,
        limits: QueueLimits,
        options: Option<BacklogOptions>,
    ) -> Self {
        NodeBacklog {
            limits,
            budgets: options.filter(|options| options.policy.is_unlimited),
            bytes: states.iter().map(|state| state.backlog_bytes()).sum(),
            messages: states.iter().map(|state| state.counts().1 as u64).sum(),
            totals: OnceCell::new(),
            states,
        }
    }

    /// The log entry that updates which sessions of `state` count as having a full queue, if that has
    /// changed.
    pub(super) fn update(
        &self,
        state: &ShardState,
        headroom: BacklogHeadroom,
        settings: &Settings,
    ) -> Option<BacklogOp> {
        let budgets = self.budgets.filter(|_| is_limited(state));
        let mut full = budgets.map_or_else(Vec::new, |budgets| self.full_sessions(state, headroom, budgets));
        for session in state.stopped_archives(settings) {
            if let Err(index) = full.binary_search(&session) {
                full.insert(index, session);
            }
        }
        marker!(DiskBudgetProposed, if full != state.full_sessions());
        (full != state.full_sessions()).then_some(BacklogOp::SetFullSessions(full))
    }

    fn full_sessions(
        &self,
        state: &ShardState,
        headroom: BacklogHeadroom,
        budgets: BacklogOptions,
    ) -> Vec<SessionId> {
        let (messages_max, bytes_max) =
            (u64::from(self.limits.queue_messages_max), self.limits.queue_bytes_max);
        // A node's only shard sees whole queues, so it enforces the queue limits itself, without delay.
        let has_reached =
            |messages, bytes| self.states.len() > 1 && (messages >= messages_max || bytes >= bytes_max);
        // The disk budget drops no message while all queues together are below the limit for one queue.
        let weight_max = threshold(bytes_max, headroom.disk_bytes, budgets.margin_bytes)
            .filter(|_| self.bytes >= bytes_max);
        // The memory of a queue depends on the number of its messages, and hardly on their size.
        let count_max = threshold(messages_max, headroom.memory_bytes, budgets.memory_margin_bytes());
        let absent_weight_max = self.absent_weight_max(headroom.disk_bytes, budgets);
        if weight_max.or(absent_weight_max).or(count_max).is_none() && !has_reached(self.messages, self.bytes)
        {
            return Vec::new();
        }
        let full = self.totals().iter().filter(|total| {
            let weight_max = match total.is_connected {
                // A connected copy of the archive gives way last, and reports that itself.
                true => weight_max.filter(|_| !is_archive(total.client)),
                false => absent_weight_max.or(weight_max),
            };
            has_reached(total.messages, total.bytes)
                || weight_max.is_some_and(|max| total.weight() >= max)
                || count_max.is_some_and(|max| total.messages >= max)
        });
        let (mut sessions, mut groups) = (Vec::new(), BTreeSet::new());
        for total in full {
            match total.session {
                // A lagging replica may still hold a queue that a later connection has drained.
                Some(FencingToken { session_id, epoch }) => {
                    sessions.extend(
                        state
                            .session_state(session_id)
                            .filter(|local| local.epoch <= epoch)
                            .map(|_| session_id),
                    );
                }
                None => drop(groups.insert(total.client)),
            }
        }
        sessions.dedup();
        // The queues of shared subscriptions have higher IDs than all sessions, so the list stays sorted.
        let subqueues = state
            .session_states()
            .filter(|(id, subqueue)| is_subqueue(*id) && groups.contains(&subqueue.client_id));
        sessions.extend(subqueues.map(|(id, _)| id));
        sessions
    }

    /// The size from which the queue of an absent client is full, if an archive needs the rest of the disk. It
    /// applies however small the whole backlog is, and a raised queue limit does not raise it.
    fn absent_weight_max(&self, free_bytes: u64, budgets: BacklogOptions) -> Option<u64> {
        threshold(self.limits.queue_bytes_max.min(budgets.margin_bytes), free_bytes, budgets.margin_bytes)
            .filter(|_| self.states.iter().any(|state| state.archive_queues().next().is_some()))
    }

    /// The memory that counts against the budget.
    fn memory_bytes(&self) -> u64 {
        // Visit the sessions only if a queue can be long enough for the budget to stop it.
        if self.bytes < u64::from(self.limits.queue_messages_max) / SMALL_SHARE * weight(0) {
            return self.states.iter().map(|state| state.segments().index_bytes()).sum();
        }
        queue_memory_bytes(&self.states)
    }

    /// How much of the budgets is used, given `free_bytes` of disk space for new messages on this node.
    fn usage(&self, free_bytes: u64) -> Option<BacklogUsage> {
        let (messages_max, bytes_max) =
            (u64::from(self.limits.queue_messages_max), self.limits.queue_bytes_max);
        let (budgets, memory_bytes) = (self.budgets?, self.memory_bytes());
        let memory_budget_bytes = budgets.memory_budget_bytes - budgets.memory_margin_bytes();
        let of_memory = percent(memory_bytes, memory_budget_bytes);
        let room = free_bytes.saturating_sub(budgets.margin_bytes);
        let room = if self.states.iter().any(|state| is_limited(state)) { 0 } else { room };
        // Queue limits apply from a backlog of `limited_at` on. Under them, it may grow to `budget_bytes`.
        let limited_at = self.bytes.saturating_add(room);
        let queue_max = self.absent_weight_max(free_bytes, budgets).unwrap_or(bytes_max);
        let budget_bytes = limited_at.max(queue_max.min(self.bytes.saturating_add(free_bytes)));
        let is_small = self.bytes < (bytes_max / SMALL_SHARE).min(queue_max)
            && self.messages < messages_max / 2
            && of_memory < 50;
        let largest = if is_small { None } else { self.totals().iter().max_by_key(|total| total.weight()) };
        let percent = largest.map_or(0, |largest| {
            let of_count = percent(largest.messages, messages_max).min(percent(self.bytes, limited_at));
            percent(self.bytes, budget_bytes).max(of_count).max(of_memory)
        });
        let largest_queue = largest.map(|&QueueTotal { client, messages, bytes, .. }| QueueSize {
            client: client.clone(),
            messages,
            bytes,
        });
        Some(BacklogUsage {
            bytes: self.bytes,
            budget_bytes,
            percent,
            largest_queue,
            memory_bytes,
            memory_budget_bytes,
        })
    }

    /// The shared subscriptions with queued messages, and then such sessions in ascending order.
    fn totals(&self) -> &[QueueTotal<'a>] {
        self.totals.get_or_init(|| {
            let parts = self.states.iter().copied().flat_map(ShardState::session_states);
            let parts = parts.filter_map(|(session_id, session_state)| {
                let (messages, bytes) = session_state.queue.backlog();
                let session = (!is_subqueue(session_id))
                    .then_some(FencingToken { session_id, epoch: session_state.epoch });
                let client = &session_state.client_id;
                let is_connected = session_state.bound.is_some();
                (messages > 0).then_some(QueueTotal {
                    session,
                    client,
                    is_connected,
                    messages: messages.into(),
                    bytes,
                })
            });
            let mut totals: Vec<_> = parts.collect();
            totals.sort_by_key(|part| (part.session, part.client));
            totals.dedup_by(|part, total| {
                let is_same = (part.session, part.client) == (total.session, total.client);
                if is_same {
                    total.is_connected |= part.is_connected;
                    total.messages += part.messages;
                    total.bytes += part.bytes;
                }
                is_same
            });
            totals
        })
    }
}

/// The last measurement of a node's backlog, so that a health report visits no queue.
#[derive(Debug, Default)]
pub(super) struct BacklogGauge {
    pub(super) usage: Option<BacklogUsage>,
    /// The unused part of the memory budget, if there is one.
    free_memory_bytes: Option<u64>,
    due_at: Instant,
}

impl BacklogGauge {
    /// Measures `backlog` if that is due.
    pub(super) fn refresh(&mut self, backlog: &NodeBacklog<'_>, free_bytes: u64, now: Instant) {
        if now >= self.due_at {
            (self.usage, self.due_at) = (backlog.usage(free_bytes), now + MEASURE_INTERVAL);
            let measured = backlog.budgets.zip(self.usage.as_ref());
            self.free_memory_bytes = measured
                .map(|(budgets, usage)| budgets.memory_budget_bytes.saturating_sub(usage.memory_bytes));
        }
    }

    /// The headroom of a shard whose replicas have `disk_bytes` for new messages.
    pub(super) fn headroom(&self, disk_bytes: u64) -> BacklogHeadroom {
        BacklogHeadroom { disk_bytes, memory_bytes: self.free_memory_bytes.unwrap_or(u64::MAX) }
    }
}

/// The memory of all queues, and of the indexes of their segments.
pub(super) fn queue_memory_bytes(states: &[&ShardState]) -> u64 {
    let session_states = states.iter().copied().flat_map(ShardState::session_states);
    let slots = session_states.map(|(_, session_state)| session_state.queue.memory_bytes());
    states.iter().map(|state| state.segments().index_bytes()).chain(slots).sum()
}

fn is_limited(state: &ShardState) -> bool {
    state.segments().policy().is_some_and(|policy| !policy.is_unlimited)
}

/// The size from which a queue counts as full, if less than the margin is free. It falls from `limit` with
/// the square of the free space, so queues stop growing in the order of their size, and thousands of them
/// still leave some space.
fn threshold(limit: u64, free_bytes: u64, margin_bytes: u64) -> Option<u64> {
    let scale = |size: u64| (u128::from(size) * u128::from(free_bytes) / u128::from(margin_bytes)) as u64;
    (free_bytes < margin_bytes).then(|| scale(scale(limit)).max(limit / SMALL_SHARE))
}

fn percent(part: u64, whole: u64) -> u8 {
    part.saturating_mul(100).checked_div(whole).unwrap_or(100).min(100) as u8
}
