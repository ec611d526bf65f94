//! Barriers, after which a copy has every reading that was acknowledged before, or a gap in its place.

use super::{TICK, now_ms};
use crate::admin_api::archive_state::barriers::{ArchiveBarriers, ArchiveSubscription};
use crate::admin_api::state::ApiServer;
use broker_core::ids::ShardId;
use broker_core::internal::admin::{AdminCommand, AdminOutcome};
use futures_util::future::join_all;
use quorate_node::node::Node;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// The interval of a holder's own barriers, and their time limit.
pub(super) const INTERVAL: Duration = Duration::from_secs(30);
/// The delay before a failed barrier is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Forgets a barrier when its future completes or is dropped.
struct PendingBarrierGuard<'b>(&'b ArchiveBarriers, u64);

impl Drop for PendingBarrierGuard<'_> {
    fn drop(&mut self) {
        self.0.pending.borrow_mut().remove(&self.1);
    }
}

/// Passes a barrier after each connect, and then at intervals.
pub(super) async fn run(server: Rc<ApiServer>) {
    let barriers = &server.archive.barriers;
    loop {
        if barriers.has_feed() && barriers.lag().is_none_or(|lag| lag >= INTERVAL) {
            let result = pass(&server, INTERVAL).await;
            server.archive.observations.borrow_mut().barrier_error = result.err();
        }
        server.archive.wait(TICK).await;
    }
}

/// Passes a barrier within `limit`.
///
/// # Errors
/// The reason why the copy may lack recent readings.
pub(super) async fn pass(server: &ApiServer, limit: Duration) -> Result<(), String> {
    let deadline = Instant::now() + limit;
    loop {
        match attempt(server, deadline).await {
            Err(_) if Instant::now() + RETRY_DELAY < deadline && server.holder_policy().is_some() => {
                sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}

async fn attempt(server: &ApiServer, deadline: Instant) -> Result<(), String> {
    let (archive, barriers) = (&server.archive, &server.archive.barriers);
    if server.holder_policy().is_none() {
        return Err("the node is not a holder".to_owned());
    }
    let (began, began_ms) = (Instant::now(), now_ms());
    // A node that has just returned can reach the shards before it learns of a new filter or deletion.
    let confirmed = timeout_at(deadline, server.confirm_policy()).await;
    confirmed
        .map_err(|_| "the settings cannot be read, so the cluster may lack a quorum")?
        .map_err(|error| format!("the settings cannot be read: {error}"))?;
    let policy = server.holder_policy().ok_or("the node is not a holder")?;
    let feed = barriers
        .feed
        .borrow()
        .clone()
        .filter(|feed| ArchiveSubscription::has_filters(&feed.filters, &policy));
    let feed = feed.ok_or("the copy is not connected to its queue")?;
    // A marker of an earlier process can still be in the queue.
    let token = super::random_u64()?;
    barriers.pending.borrow_mut().insert(token, feed.shards.iter().copied().collect());
    let _guard = PendingBarrierGuard(barriers, token);

    let mark = |shard: &ShardId| {
        Node::execute_command(
            server.cluster.node(),
            AdminCommand::MarkArchive { shard: *shard, session: feed.session, token },
        )
    };
    let outcomes = timeout_at(deadline, join_all(feed.shards.iter().map(mark))).await;
    let outcomes = outcomes.map_err(|_| "a shard does not respond, so the cluster may lack a quorum")?;
    for (outcome, shard) in outcomes.into_iter().zip(&feed.shards) {
        if outcome.map_err(|error| format!("shard {shard}: {error}"))?
            != (AdminOutcome::Marked { has_queue: true })
        {
            return Err("the copy's queue has been deleted".to_owned());
        }
    }
    let is_over =
        || (barriers.pending.borrow()[&token].is_empty() || !barriers.is_current(&feed)).then_some(());
    archive.wait_for(deadline, is_over).await.ok_or("the copy is still storing its queue")?;
    if !barriers.is_current(&feed) {
        return Err("the copy has reconnected to its queue".to_owned());
    }
    barriers.passed_at.set(barriers.passed_at.get().max(Some(began)));
    barriers.synced_ms.set(barriers.synced_ms.get().max(Some(began_ms)));
    archive.changed.notify_waiters();
    Ok(())
}
