//! Decides when a node takes over a bridge.
//!
//! The node that is attached to the bridge's session runs the bridge. The session's epoch fences all earlier
//! nodes, so a wrong decision here costs a reconnect and never a message.

use super::config::Rule;
use super::context::BridgeContext;
use super::members::{OutgoingFilters, SessionReport};
use crate::architecture::Architecture;
use crate::base::time::{Duration, Instant};
use crate::ids::NodeId;
use crate::shard::ShardState;
use crate::topic::name::DEAD_LETTER_LEVEL;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a follower of the session's shard waits for the leader to start a stopped bridge, before it does
/// so itself. The leader may be draining, or lack the bridge in its configuration.
const FOLLOWER_DELAY: Duration = Duration::from_secs(2);

/// The number of consecutive polls that must find no node running the bridge before any member may take it
/// over. The replicas of the session's shard usually take over sooner.
const VACANT_POLLS_MIN: u32 = 2;

#[derive(Debug)]
pub(super) struct BridgeElection {
    pub(super) poll_at: Instant,
    detached_since: Option<Instant>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ElectionDecision {
    Wait,
    TakeOver,
    /// No node runs the bridge, but this node must not either: its rules would remove subscriptions.
    StandBy(String),
    RunsElsewhere,
}

impl BridgeElection {
    pub(super) fn starting_at(poll_at: Instant) -> Self {
        BridgeElection { poll_at, detached_since: None }
    }

    pub(super) fn poll(&mut self, session: &str, rules: &[Rule], cx: &BridgeContext<'_>) -> ElectionDecision {
        if cx.now < self.poll_at {
            return ElectionDecision::Wait;
        }
        self.poll_at = cx.now + POLL_INTERVAL;
        let detached_since = self.detached_since.take().unwrap_or(cx.now);
        let home = home_shard(cx.routing, session);
        if !cx.gateway.admission.accepts_bridges() || home.is_some_and(ShardState::is_restoring) {
            return ElectionDecision::Wait;
        }
        let members = &cx.shared.members[session];
        let is_vacant = members.vacant_polls >= VACANT_POLLS_MIN;
        let subscribed = match (home, &members.session) {
            (Some(home), _) => {
                let is_leader = leads(cx.routing, home);
                match attached_node(home, session) {
                    Some(node) if node == cx.node || cx.routing.metadata().is_none() => {}
                    Some(node) if is_leader && !cx.routing.health(cx.node).reachable.contains(&node) => {}
                    Some(_) if is_vacant && !is_leader => {}
                    Some(_) => return ElectionDecision::RunsElsewhere,
                    None if is_leader || cx.now >= detached_since + FOLLOWER_DELAY => {}
                    None => {
                        self.detached_since = Some(detached_since);
                        return ElectionDecision::Wait;
                    }
                }
                subscriptions(home, session)
            }
            (None, Some(report)) if is_vacant || report.runner == Some(cx.node) => report.filters.clone(),
            (None, Some(SessionReport { runner: Some(_), .. })) => return ElectionDecision::RunsElsewhere,
            (None, _) => return ElectionDecision::Wait,
        };
        let metadata = cx.routing.metadata();
        metadata
            .and_then(|metadata| members.reason_to_stand_by(cx.node, rules, &subscribed, metadata))
            .map_or(ElectionDecision::TakeOver, ElectionDecision::StandBy)
    }
}

/// The state of `session`, if this `node` leads its shard.
pub(super) fn session_report(
    node: NodeId,
    routing: &dyn Architecture,
    session: &str,
) -> Option<SessionReport> {
    let home = home_shard(routing, session).filter(|home| leads(routing, home) && !home.is_restoring())?;
    let is_reachable = |runner: &NodeId| *runner == node || routing.health(node).reachable.contains(runner);
    let runner = attached_node(home, session).filter(is_reachable);
    Some(SessionReport { runner, filters: subscriptions(home, session) })
}

fn leads(routing: &dyn Architecture, home: &ShardState) -> bool {
    routing.led_states().iter().any(|led| led.shard() == home.shard())
}

fn attached_node(home: &ShardState, session: &str) -> Option<NodeId> {
    Some(home.session_of(session)?.gateway?.node)
}

fn subscriptions(home: &ShardState, session: &str) -> OutgoingFilters {
    let stored = home.session_of(session).into_iter().flat_map(|record| record.subscriptions.iter());
    let configured = stored.filter(|(filter, _)| filter.levels().next() != Some(DEAD_LETTER_LEVEL));
    configured.map(|(filter, subscription)| (filter.clone(), subscription.options.qos)).collect()
}

/// This node's replica of the shard that holds `session`.
pub(super) fn home_shard<'r>(routing: &'r dyn Architecture, session: &str) -> Option<&'r ShardState> {
    let shard = routing.admin().placement().session_shard(session);
    routing.machines().into_iter().find(|state| state.shard() == shard)
}
