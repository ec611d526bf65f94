//! Barriers, after which a copy has every reading that was acknowledged before, or a gap in its place.
//!
//! ```text
//!   Waiting ──► Confirming ──► Subscribing ──► Marking ──► passed
//!      ▲             └──────── error ────────────┘
//! ```

use super::context::{ArchiveContext, CommandResult};
use super::oneshot::Receiver;
use super::settings::SettingsCommit;
use crate::architecture::admin::{AdminStep, AdminStepResult};
use crate::archive::api::ArchiveTimer;
use crate::archive::error::CopyError;
use crate::base::ids::{ConnId, ShardId};
use crate::base::time::{Duration, Instant};
use crate::shard::admin::{AdminOp, AdminOpResult};
use crate::shard::{ApplyResult, Op};
use crate::topic::TopicFilter;
use std::collections::{BTreeMap, BTreeSet};
use std::task::{Poll, ready};

/// The delay before a failed attempt is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(200);

pub(super) struct Barrier {
    deadline: Instant,
    /// The start of the current attempt, on both clocks.
    began: (Instant, i64),
    step: BarrierStep,
}

enum BarrierStep {
    Waiting(Instant),
    /// A node that has just returned can reach the shards before it learns of a new filter or deletion.
    Confirming(SettingsCommit),
    Subscribing,
    Marking {
        conn: ConnId,
        /// The shards of the current filters, in which the session must have a queue.
        current: BTreeSet<ShardId>,
        /// The shards that have not confirmed their markers.
        commands: Vec<(ShardId, Receiver<CommandResult>)>,
        /// The markers that are not stored.
        markers: BTreeMap<ShardId, Receiver<()>>,
    },
}

/// The proof of a barrier.
#[derive(Clone, Copy)]
pub(super) struct PassedBarrier {
    /// The file that has passed it.
    pub(super) epoch: u32,
    pub(super) began_ms: i64,
}

impl Barrier {
    pub(super) fn new(cx: &ArchiveContext<'_>, timeout: Duration) -> Self {
        let now = cx.turn.now;
        Barrier { deadline: now + timeout, began: (now, cx.turn.now_ms), step: BarrierStep::Waiting(now) }
    }

    /// Fails with the reason why the copy may lack recent readings.
    pub(super) fn poll(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<Result<PassedBarrier, CopyError>> {
        loop {
            let error = match self.attempt(cx) {
                Poll::Ready(Err(error)) => error,
                Poll::Pending if cx.turn.is_due(ArchiveTimer::Barrier, self.deadline) => match &self.step {
                    BarrierStep::Waiting(_) | BarrierStep::Confirming(_) => CopyError::SettingsTimeout,
                    BarrierStep::Subscribing => CopyError::NotConnected,
                    BarrierStep::Marking { commands, .. } if !commands.is_empty() => CopyError::ShardTimeout,
                    BarrierStep::Marking { .. } => CopyError::QueueBacklog,
                },
                other => return other,
            };
            let retry_at = cx.turn.now + RETRY_DELAY;
            if retry_at >= self.deadline || error == CopyError::NotHolder {
                return Poll::Ready(Err(error));
            }
            self.step = BarrierStep::Waiting(retry_at);
        }
    }

    fn attempt(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<Result<PassedBarrier, CopyError>> {
        let policy = cx.holder_policy().ok_or(CopyError::NotHolder)?;
        loop {
            self.step = match &mut self.step {
                BarrierStep::Waiting(at) => {
                    ready!(cx.turn.poll_until(ArchiveTimer::Barrier, *at));
                    self.began = (cx.turn.now, cx.turn.now_ms);
                    BarrierStep::Confirming(SettingsCommit::read(cx))
                }
                BarrierStep::Confirming(read) => {
                    ready!(read.poll(cx)).map_err(CopyError::of_settings)?;
                    BarrierStep::Subscribing
                }
                BarrierStep::Subscribing => {
                    if cx.feed.subscribed(policy).is_none() {
                        return Poll::Pending;
                    }
                    // A queue can still have the readings of a removed filter.
                    let current = shards_of(cx, policy.filters.iter().map(|it| &it.filter));
                    let shards = &current | &shards_of(cx, &policy.removed_filters);
                    let (connection, session) = cx.feed.subscribed(policy).expect("it has subscribed");
                    // A marker of an earlier process can still be in the queue.
                    let (conn, token) = (connection.conn, cx.turn.rng.next_u64());
                    let markers =
                        shards.iter().map(|it| (*it, connection.await_marker(token, *it))).collect();
                    let op = || Op::Admin(Box::new(AdminOp::MarkArchive { session, token }));
                    let commands = shards.into_iter().map(|it| (it, cx.submit(AdminStep::Shard(it, op()))));
                    BarrierStep::Marking { conn, current, commands: commands.collect(), markers }
                }
                BarrierStep::Marking { conn, current, commands, markers } => {
                    let connection = cx.feed.connection(*conn).ok_or(CopyError::Reconnected)?;
                    while let Some((shard, command)) = commands.last() {
                        match ready!(command.poll()).map_err(|error| CopyError::Shard(*shard, error))? {
                            AdminStepResult::Shard(ApplyResult::Admin(AdminOpResult::Applied)) => {}
                            _ if current.contains(shard) => return Poll::Ready(Err(CopyError::QueueDeleted)),
                            _ => drop(markers.remove(shard)),
                        }
                        commands.pop();
                    }
                    markers.retain(|_, marker| marker.poll().is_pending());
                    if !markers.is_empty() {
                        return Poll::Pending;
                    }
                    let (began, began_ms) = self.began;
                    let file = cx.copy.file_of(connection.epoch)?;
                    if connection.passed_at <= Some(began) {
                        connection.passed_at = Some(began);
                        // The next commit stores this time. Until then, a new gap would only be longer.
                        file.state.synced_ms = began_ms;
                    }
                    cx.turn.needs_pass = true;
                    return Poll::Ready(Ok(PassedBarrier { epoch: file.epoch, began_ms }));
                }
            };
        }
    }
}

/// The shards in which one of `filters` can match.
fn shards_of<'a>(
    cx: &ArchiveContext<'_>,
    filters: impl IntoIterator<Item = &'a String>,
) -> BTreeSet<ShardId> {
    let placement = cx.routing.admin().placement();
    let filters = filters.into_iter().flat_map(|filter| TopicFilter::parse(&filter.as_str().into()));
    let matching = Vec::from_iter(filters.map(|filter| placement.filter_shards(&filter)));
    placement.all().filter(|shard| matching.iter().any(|set| set.contains(*shard))).collect()
}
