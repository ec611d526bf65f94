//! Reads all shards at their leaders.
//!
//! The members respond at different times, so during a change of leader a shard can be in no
//! response, or in two. Each response therefore names its shards.

use super::cluster::{ClusterApi, GatheredResponses};
use super::member_responses::MemberResponses;
use broker_core::ids::ShardId;
use quorate_node::node::member_calls::ShardRead;
use quorate_node::transport::Net;
use std::time::Duration;
use tokio::time::sleep;

/// The delays before each retry of a read of all shards, if a leader change made it miss or duplicate a
/// shard.
const BACKOFF_MS: [u64; 5] = [50, 100, 200, 400, 800];

/// The members' responses to a [`ShardRead`], a query that each member runs on the shards that it leads.
pub(super) struct ShardReadResponses<T> {
    pub(super) responses: MemberResponses<T>,
    /// Whether every member has responded, so that the responses cover all client connections.
    pub(super) has_all_members: bool,
    /// Whether the responses cover each session and message exactly once.
    pub(super) has_all_shards: bool,
}

impl<N: Net + Clone + 'static> ClusterApi<N> {
    /// Runs `request` on all members. Retries if all of them respond, but a leader is changing.
    pub(super) async fn read_shards<R: ShardRead>(&self, request: &R) -> ShardReadResponses<R::Output> {
        let shards: Vec<_> = self.node().borrow().health().shards().map(|shard| shard.group).collect();
        read_with_retries(&shards, async || self.read_all(request).await).await
    }
}

/// Repeats `read`, with backoff, while all members respond but do not cover each of `shards` exactly once.
/// `shards` is sorted, and empty in an architecture without Raft.
async fn read_with_retries<T>(
    shards: &[ShardId],
    mut read: impl AsyncFnMut() -> GatheredResponses<(Vec<ShardId>, T)>,
) -> ShardReadResponses<T> {
    let mut delays = BACKOFF_MS.into_iter().map(Duration::from_millis);
    loop {
        let GatheredResponses { responses, has_all_members } = read().await;
        let mut covered: Vec<_> = responses.values().flat_map(|(led, _)| led).copied().collect();
        covered.sort_unstable();
        let has_all_shards = if shards.is_empty() { has_all_members } else { covered == shards };
        let Some(delay) = delays.next().filter(|_| has_all_members && !has_all_shards) else {
            let responses = responses.into_iter().map(|(node, (_, output))| (node, output)).collect();
            return ShardReadResponses { responses, has_all_members, has_all_shards };
        };
        sleep(delay).await;
    }
}

#[cfg(test)]
mod tests {
    use super::{BACKOFF_MS, GatheredResponses, ShardId, read_with_retries};
    use broker_core::ids::NodeId;
    use tokio::runtime::Builder;

    /// Simulates a read of shards 0 and 1 from two members, and returns whether the result is complete. Each
    /// element of `attempts` lists the shards that each member claims to lead. Asserts that all attempts are
    /// used.
    fn is_complete(has_all_members: bool, attempts: &[[&[u16]; 2]]) -> bool {
        let mut attempts = attempts.iter();
        let read = async || {
            let led = attempts.next().expect("no further retry");
            let led = led.map(|shards| (shards.iter().copied().map(ShardId).collect(), ()));
            GatheredResponses { responses: (1..).map(NodeId).zip(led).collect(), has_all_members }
        };
        let runtime =
            Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
        let outputs = runtime.block_on(read_with_retries(&[ShardId(0), ShardId(1)], read));
        assert_eq!(attempts.len(), 0);
        outputs.has_all_shards
    }

    #[test]
    fn missing_or_repeated_shard_is_read_again() {
        assert!(is_complete(true, &[[&[1], &[]], [&[0, 1], &[0]], [&[1], &[0]]]));
    }

    #[test]
    fn leaderless_shard_makes_the_result_incomplete() {
        assert!(!is_complete(true, &[[&[1][..], &[]]; BACKOFF_MS.len() + 1]));
    }

    #[test]
    fn unreachable_member_causes_no_retry() {
        assert!(!is_complete(false, &[[&[1], &[]]]));
        assert!(is_complete(false, &[[&[1], &[0]]]));
    }
}
