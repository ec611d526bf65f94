//! Balances clients over the members, in rounds.
//!
//! A round surveys all members, [plans](plan) the moves, and lets each overloaded [`member`]
//! disconnect one batch. Every round plans anew, so there is no coordinator and no stored state.
//! A member's [`tracker`] limits its rate, however many rounds run at once.

mod calls;
mod member;
mod plan;
#[cfg(test)]
mod tests;
mod tracker;

pub(super) use calls::MovableClients;
pub use tracker::ROUND_INTERVAL;

use super::state::ApiServer;
use broker_core::internal::base::collect::CollectBTree as _;
use calls::{FindSessions, GetClientLoad, MoveClientBatch};
use member::MemberBalancer;
use plan::BalancePlanner;
use quorate_common::admin_types::v1::balancing::{BalanceReport, NodeBalance};
use quorate_node::node::member_calls::MemberCall;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::sleep;

/// The interval between checks for overload. Automatic balancing starts after two positive checks,
/// so that load balancers have noticed a node that has just become ready.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Registers the handlers of the balancing RPCs, and spawns this member's background balancing task.
pub(super) fn start(server: &Rc<ApiServer>) {
    let member = Rc::new(MemberBalancer::new(server.clone()));
    register(&member, async |call: GetClientLoad, member| Ok(member.survey(call).await));
    register(&member, async |call: MoveClientBatch, member| Ok(member.move_batch(call).await));
    super::member_handlers::register_shard_read(server.cluster.node(), |call: FindSessions, browser| {
        Ok(call.run(browser))
    });
    spawn_local(watch(member));
}

fn register<C: MemberCall>(
    member: &Rc<MemberBalancer>,
    handler: impl AsyncFn(C, Rc<MemberBalancer>) -> Result<C::Response, String> + 'static,
) {
    // The node owns its handlers, so a strong reference would form a cycle.
    let weak = Rc::downgrade(member);
    let calls = member.server.cluster.node().borrow().member_calls();
    calls.register(async move |call| handler(call, weak.upgrade().ok_or("the node has stopped")?).await);
}

/// Runs one round of client balancing: collects all members' loads, plans moves, and moves one batch of
/// clients.
pub(super) async fn run_round(
    server: &ApiServer,
    declaration: MovableClients,
    is_dry_run: bool,
) -> BalanceReport {
    let nodes = survey(server, Some(declaration.clone())).await;
    let batch = next_batch(&nodes, declaration);
    let moved = match is_dry_run || batch.plan.is_empty() {
        true => 0,
        false => server.cluster.call_all(&batch).await.into_values().flatten().sum(),
    };
    BalanceReport { is_balanced: BalancePlanner::new(&nodes).is_balanced(), nodes, plan: batch.plan, moved }
}

/// Tracks where the member's moved clients reconnect and, if automatic balancing is on, moves clients while
/// the member is overloaded.
async fn watch(member: Rc<MemberBalancer>) {
    let server = &*member.server;
    let mut was_overloaded = false;
    loop {
        sleep(CHECK_INTERVAL).await;
        if member.has_pending_moves() {
            member.observe_moves().await;
        }
        if !server.config.balancing.automatic || server.cluster.is_federated() {
            continue;
        }
        let is_overloaded = BalancePlanner::new(&survey(server, None).await).is_overloaded(member.own);
        if was_overloaded && is_overloaded {
            shed(&member).await;
        }
        was_overloaded = is_overloaded && !was_overloaded;
    }
}

/// Moves batches of clients away from this member only, until the plan has no more moves from it.
async fn shed(member: &MemberBalancer) {
    loop {
        let nodes = survey(&member.server, Some(MovableClients::default())).await;
        let batch = next_batch(&nodes, MovableClients::default());
        if !batch.plan.iter().any(|moves| moves.from == member.own) {
            return;
        }
        member.move_batch(batch).await;
        sleep(ROUND_INTERVAL).await;
    }
}

/// Collects the client loads of all members. A member that does not respond is reported as not ready.
async fn survey(server: &ApiServer, declaration: Option<MovableClients>) -> Vec<NodeBalance> {
    let responses = server.cluster.call_all(&GetClientLoad(declaration)).await.into_iter();
    let unready = |node, why| NodeBalance { node, unready: Some(why), ..NodeBalance::default() };
    responses.map(|(node, response)| response.unwrap_or_else(|why| unready(node.0, why))).collect()
}

fn next_batch(nodes: &[NodeBalance], declaration: MovableClients) -> MoveClientBatch {
    let references = nodes.iter().filter_map(|node| Some((node.node, node.server_reference.clone()?)));
    MoveClientBatch {
        declaration,
        plan: BalancePlanner::new(nodes).plan(),
        server_references: references.collect_btree(),
    }
}
