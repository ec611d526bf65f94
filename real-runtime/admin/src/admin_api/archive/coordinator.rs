//! Changes the policy without an operator: its holders, the start of its filters, and its time of retention.
//! Also deletes the queues that no copy needs.

use super::calls::{AwaitBarrier, FetchStatus, FetchTime};
use super::{TICK, now_ms};
use crate::admin_api::state::ApiServer;
use broker_core::ids::NodeId;
use broker_core::internal::admin::{AdminCommand, AdminError};
use broker_core::internal::archive::session_name;
use broker_core::membership::{Member, MemberState};
use quorate_common::admin_types::archive::{ArchiveFilter, ArchivePolicy, CopyStatus};
use quorate_node::access::archive;
use quorate_node::node::Node;
use quorate_recorder::archive::PLAUSIBLE_FROM_MS;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The number of copies in a cluster with enough members.
const COPIES: usize = 3;
/// Retention advances in steps of a hundredth of the shortest `keep_s`, within these bounds.
const RETENTION_STEPS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(600));
/// How long a new filter waits for reachable holders that have not subscribed.
const SUBSCRIBE_TIMEOUT_MS: i64 = 5_000;
const SUBSCRIBE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The size up to which an archive's queue is always kept, and the size of a message beyond its content.
const QUEUE_BYTES_MIN: u64 = 1 << 20;
const MESSAGE_OVERHEAD_BYTES: u64 = 64;

type MembersById = BTreeMap<NodeId, Member>;

pub(super) async fn run(server: Rc<ApiServer>) {
    let mut advanced_at = Instant::now();
    loop {
        // A failed change is planned again in the next round.
        if is_coordinator(&server) {
            _ = coordinate(&server, &mut advanced_at).await;
        } else {
            advanced_at = Instant::now();
        }
        _ = limit_queues(&server).await;
        let is_starting =
            server.archive_policy().is_none_or(|it| it.filters.iter().any(|it| it.since_ms.is_none()));
        server
            .archive
            .wait(if is_starting && server.archive_obstacle().is_none() { TICK / 5 } else { TICK })
            .await;
    }
}

fn members(server: &ApiServer) -> MembersById {
    let own = server.cluster.own_id();
    let members = server.cluster.node().borrow().metadata().map(|metadata| metadata.members().clone());
    members.unwrap_or_else(|| [(own, Member::plain(own, ""))].into())
}

fn is_coordinator(server: &ApiServer) -> bool {
    let (own, peers) = (server.cluster.own_id(), server.cluster.connected_peers());
    let is_eligible = |(node, member): &(NodeId, Member)| {
        member.standing != MemberState::Leaving && (*node == own || peers.contains(node))
    };
    members(server).into_iter().find(is_eligible).is_some_and(|(node, _)| node == own)
}

async fn coordinate(server: &ApiServer, advanced_at: &mut Instant) -> Result<(), AdminError> {
    let Some(policy) = server.archive_policy() else {
        let filters = &server.config.archive.initial_filters;
        if filters.is_empty() || server.archive_obstacle().is_some() {
            return Ok(());
        }
        let mut new = new_policy(server);
        let added_ms = now_ms();
        new.filters.extend(filters.iter().map(|it| ArchiveFilter {
            filter: it.clone(),
            added_ms,
            ..Default::default()
        }));
        return update(server, &|policy| _ = policy.get_or_insert_with(|| new.clone())).await;
    };
    let (members, peers) = (members(server), server.cluster.connected_peers());
    let is_serving =
        |node: &u32| members.get(&NodeId(*node)).is_some_and(|it| it.standing == MemberState::Serving);
    let statuses = match policy.holders.iter().all(is_serving) {
        true => BTreeMap::new(),
        false => statuses(server, false).await,
    };
    let is_complete = |node: u32| statuses.get(&node).is_some_and(|status| status.problem.is_none());
    let holders = plan_holders(&policy.holders, &members, &is_complete, &|node| peers.contains(&node));
    if holders != policy.holders {
        let planned_from = &policy.holders;
        update(server, &|it| {
            it.iter_mut()
                .filter(|it| it.holders == *planned_from)
                .for_each(|it| it.holders.clone_from(&holders));
        })
        .await?;
    }
    confirm_filters(server).await?;

    let Some(keep_s) = policy.expiring_retentions().filter_map(|rule| rule.keep_s).min() else {
        *advanced_at = Instant::now();
        return Ok(());
    };
    // Beyond this time, the readings that arrive at the member with the slowest clock would soon expire.
    let (slowest_ms, elapsed) = (slowest_clock_ms(server).await, advanced_at.elapsed());
    let limit_ms = slowest_ms + i64::from(keep_s) * 500;
    if policy.retention_ms > limit_ms {
        update(server, &|it| it.iter_mut().for_each(|it| it.retention_ms = it.retention_ms.min(slowest_ms)))
            .await?;
    } else if elapsed
        >= (Duration::from_secs(keep_s.into()) / 100).clamp(RETENTION_STEPS.0, RETENTION_STEPS.1)
    {
        let (target_ms, step_ms) = (now_ms().max(slowest_ms).min(limit_ms), 2 * elapsed.as_millis() as i64);
        *advanced_at = Instant::now();
        let advance =
            |policy: &mut ArchivePolicy| policy.retention_ms = target_ms.min(policy.retention_ms + step_ms);
        update(server, &|policy| policy.iter_mut().for_each(advance)).await?;
    }
    Ok(())
}

/// The times of the members that respond, except for clocks that were never set.
pub(in crate::admin_api) async fn clocks_ms(server: &ApiServer) -> impl Iterator<Item = i64> + use<> {
    let times = server.cluster.read_all(&FetchTime).await.responses.into_iter().map(|(_, time_ms)| time_ms);
    times.filter(|time_ms| *time_ms >= PLAUSIBLE_FROM_MS)
}

/// The earliest of [`clocks_ms`].
pub(in crate::admin_api) async fn slowest_clock_ms(server: &ApiServer) -> i64 {
    let known_ms = || server.archive_policy().map_or(0, |policy| policy.retention_ms);
    clocks_ms(server).await.min().unwrap_or_else(known_ms)
}

/// A policy without filters, for a new data set.
pub(in crate::admin_api) fn new_policy(server: &ApiServer) -> ArchivePolicy {
    let (own, peers) = (server.cluster.own_id(), server.cluster.connected_peers());
    ArchivePolicy {
        // The time is unique enough if the system has no random numbers.
        id: format!("{:012x}", super::random_u64().map_or(now_ms() as u64, |random| random >> 16)),
        holders: plan_holders(&[], &members(server), &|_| false, &|node| {
            node == own || peers.contains(&node)
        }),
        retention_ms: now_ms(),
        ..ArchivePolicy::default()
    }
}

/// Commits `change`, which runs again after a concurrent change.
pub(in crate::admin_api) async fn update(
    server: &ApiServer,
    change: &dyn Fn(&mut Option<ArchivePolicy>),
) -> Result<(), AdminError> {
    Node::update_settings(server.cluster.node(), |_, settings| {
        let before = archive::policy(settings);
        let mut after = before.clone();
        change(&mut after);
        Ok((Vec::from_iter(after.as_ref().filter(|_| after != before).map(archive::entry)), ()))
    })
    .await
}

/// The status of each holder that responds.
pub(in crate::admin_api) async fn statuses(server: &ApiServer, is_exact: bool) -> BTreeMap<u32, CopyStatus> {
    let responses = server.cluster.read_all(&FetchStatus { is_exact }).await.responses;
    responses.into_iter().filter_map(|(node, status)| Some((node.0, status?))).collect()
}

/// Records the start of each new filter, once the reachable holders have subscribed. Returns whether all filters
/// are in effect.
pub(in crate::admin_api) async fn confirm_filters(server: &ApiServer) -> Result<bool, AdminError> {
    let has_new = |policy: &Rc<ArchivePolicy>| policy.filters.iter().any(|filter| filter.since_ms.is_none());
    let began = Instant::now();
    while let Some(policy) = server.archive_policy().filter(has_new) {
        let is_late = began.elapsed().as_millis() as i64 >= SUBSCRIBE_TIMEOUT_MS;
        let (statuses, peers) = (statuses(server, false).await, server.cluster.connected_peers());
        let is_reachable =
            |node: &&u32| NodeId(**node) == server.cluster.own_id() || peers.contains(&NodeId(**node));
        let since_ms = |filter: &ArchiveFilter| {
            let time = |node| statuses.get(node)?.subscribed_ms.get(&filter.filter).copied();
            let times = Vec::from_iter(policy.holders.iter().filter(is_reachable).map(time));
            times.iter().copied().max().flatten().filter(|_| is_late || !times.contains(&None))
        };
        let new = policy.filters.iter().filter(|filter| filter.since_ms.is_none());
        let confirmed = Vec::from_iter(new.filter_map(|filter| Some((filter, since_ms(filter)?))));
        if confirmed.is_empty() && is_late {
            return Ok(false);
        } else if confirmed.is_empty() {
            sleep(SUBSCRIBE_POLL_INTERVAL).await;
            continue;
        }
        let confirm = |policy: &mut ArchivePolicy| {
            for (filter, since_ms) in &confirmed {
                policy
                    .filters
                    .iter_mut()
                    .filter(|it| it == filter)
                    .for_each(|it| it.since_ms = Some(*since_ms));
            }
            policy.started_ms = policy.started_ms.or(confirmed.iter().map(|(_, since_ms)| *since_ms).max());
        };
        update(server, &|policy| policy.iter_mut().for_each(confirm)).await?;
    }
    Ok(true)
}

/// Waits until no queue gets the readings of a removed filter. Returns the holders whose queues still do.
///
/// An absent holder cannot unsubscribe, so it loses its session, and later fetches the readings of a complete copy.
pub(in crate::admin_api) async fn confirm_removal(server: &ApiServer) -> Result<Vec<NodeId>, AdminError> {
    let responses = server.cluster.call_all(&AwaitBarrier).await;
    let passed: BTreeMap<NodeId, bool> =
        responses.into_iter().filter_map(|(node, it)| Some((node, it.ok()?))).collect();
    let mut absent = Vec::from_iter(server.archive_policy().iter().flat_map(|policy| super::holders(policy)));
    absent.retain(|holder| !passed.contains_key(holder));
    if passed.values().any(|is_complete| *is_complete) {
        for holder in absent.drain(..) {
            delete_session(server, holder).await?;
        }
    }
    Ok(absent)
}

async fn delete_session(server: &ApiServer, holder: NodeId) -> Result<(), AdminError> {
    let command = AdminCommand::DeleteSession { client_id: session_name(holder).into() };
    Node::execute_command(server.cluster.node(), command).await.map(drop)
}

/// The next holders. A member that no longer serves keeps its copy until another one is complete.
fn plan_holders(
    current: &[u32],
    members: &MembersById,
    is_complete: &dyn Fn(u32) -> bool,
    is_reachable: &dyn Fn(NodeId) -> bool,
) -> Vec<u32> {
    let state = |node: u32| members.get(&NodeId(node)).map(|member| member.standing);
    let mut holders = Vec::from_iter(current.iter().copied().filter(|node| state(*node).is_some()));
    let is_candidate =
        |node: &NodeId| state(node.0) == Some(MemberState::Serving) && !current.contains(&node.0);
    let mut candidates = Vec::from_iter(members.keys().copied().filter(is_candidate));
    let has_successor =
        holders.iter().any(|node| state(*node) == Some(MemberState::Serving) && is_complete(*node));
    let mut replacements = candidates.len().saturating_sub(COPIES.saturating_sub(holders.len()));
    holders.retain(|node| match state(*node) {
        Some(MemberState::Leaving) => !has_successor,
        Some(MemberState::Draining) if has_successor && replacements > 0 => {
            replacements -= 1;
            false
        }
        _ => true,
    });
    while holders.len() < COPIES {
        let shares_domain = |node: &NodeId| {
            let domain = &members[node].domain;
            !domain.is_empty() && holders.iter().any(|holder| members[&NodeId(*holder)].domain == *domain)
        };
        let rank = |node: &NodeId| (!is_reachable(*node), shares_domain(node), *node);
        let Some(best) = candidates.iter().copied().min_by_key(rank) else { break };
        candidates.retain(|node| *node != best);
        holders.push(best.0);
    }
    holders.sort_unstable();
    holders
}

/// Deletes the sessions of former holders. Also deletes a queue that takes more than the rest of a budget, if its
/// holder can fetch the readings from a complete copy.
async fn limit_queues(server: &ApiServer) -> Result<(), AdminError> {
    let node = server.cluster.node();
    let Some(policy) = server.archive_policy() else { return Ok(()) };
    let queues = node.borrow_mut().archive_queues();
    for (holder, (messages, bytes)) in queues {
        let bytes = bytes + messages * MESSAGE_OVERHEAD_BYTES;
        let usage = (bytes > QUEUE_BYTES_MIN).then(|| node.borrow().health().backlog).flatten();
        let is_too_large = usage.is_some_and(|usage| {
            let is_short_of_memory =
                usage.memory_bytes > usage.memory_budget_bytes / 2 && bytes >= usage.bytes / 2;
            bytes > usage.budget_bytes.saturating_sub(usage.bytes) || is_short_of_memory
        });
        let is_redundant = is_too_large && can_repair(server, holder).await;
        if is_redundant {
            tracing::warn!(
                name: "archive_queue_deleted", target: "storage",
                node = holder.0, messages,
                "deleting the queue of a copy of the archive, to leave the space to other sessions; that copy \
                 will fetch the readings from another one"
            );
        } else if !policy.holders.contains(&holder.0) {
            server.confirm_policy().await?;
        }
        if is_redundant || server.archive_policy().is_some_and(|policy| !policy.holders.contains(&holder.0)) {
            delete_session(server, holder).await?;
        }
    }
    Ok(())
}

/// Whether the copy of `holder` is absent or incomplete, while another one is complete.
async fn can_repair(server: &ApiServer, holder: NodeId) -> bool {
    let mut complete = statuses(server, false).await;
    complete.retain(|_, status| status.problem.is_none());
    !complete.is_empty() && !complete.contains_key(&holder.0)
}

#[cfg(test)]
mod tests {
    use super::MemberState::{Draining, Leaving, Serving};
    use super::{Member, MemberState, NodeId, plan_holders};

    /// The members have the IDs 1 and up, and the first two share a failure domain.
    fn plan(current: &[u32], states: &[MemberState], complete: &[u32]) -> Vec<u32> {
        let member = |(standing, id): (&MemberState, u32)| {
            let domain = if id <= 2 { "room".to_owned() } else { String::new() };
            (NodeId(id), Member { standing: *standing, domain, ..Member::plain(NodeId(id), "") })
        };
        plan_holders(
            current,
            &states.iter().zip(1..).map(member).collect(),
            &|node| complete.contains(&node),
            &|_| true,
        )
    }

    #[test]
    fn three_members_in_different_domains_become_holders() {
        assert_eq!(plan(&[], &[Serving], &[]), [1]);
        assert_eq!(plan(&[], &[Serving; 5], &[]), [1, 3, 4]);
        assert_eq!(plan(&[1, 2, 9], &[Serving; 3], &[]), [1, 2, 3]);
    }

    #[test]
    fn a_copy_moves_only_while_another_one_is_complete() {
        for state in [Draining, Leaving] {
            assert_eq!(plan(&[1, 2, 3], &[Serving, Serving, state, Serving], &[3]), [1, 2, 3]);
            assert_eq!(plan(&[1, 2, 3], &[Serving, Serving, state, Serving], &[1]), [1, 2, 4]);
        }
        assert_eq!(plan(&[1, 2, 3], &[Serving, Serving, Draining], &[1]), [1, 2, 3], "no member can take it");
    }
}
