//! Decides when a node takes over a bridge.
//!
//! The node that is attached to the bridge's session runs the bridge. The session's epoch fences all earlier
//! nodes, so a wrong decision here costs a reconnect and never a message.

use super::context::Context;
use crate::architecture::Architecture;
use crate::base::feature_level::FeatureLevel;
use crate::base::time::{Duration, Instant};
use crate::shard::ShardState;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a follower of the session's shard leaves a detached session to the leader, which may be draining
/// or lack the bridge in its configuration.
const FOLLOWER_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Election {
    pub(super) poll_at: Instant,
    detached_since: Option<Instant>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Wait,
    TakeOver,
    RunsElsewhere,
}

impl Election {
    pub(super) fn starting_at(poll_at: Instant) -> Self {
        Election { poll_at, detached_since: None }
    }

    pub(super) fn poll(&mut self, session: &str, cx: &Context<'_>) -> Decision {
        if cx.now < self.poll_at {
            return Decision::Wait;
        }
        self.poll_at = cx.now + POLL_INTERVAL;
        let detached_since = self.detached_since.take().unwrap_or(cx.now);
        let is_supported =
            cx.routing.directory().is_none_or(|directory| directory.level() >= FeatureLevel::THIRD);
        let home = home_shard(cx.routing, session).filter(|home| !home.is_restoring());
        let Some(home) = home.filter(|_| is_supported && cx.gateway.accepts_bridges()) else {
            return Decision::Wait;
        };
        let is_leader = cx.routing.led_machines().iter().any(|led| led.shard() == home.shard());
        match home.session_of(session).and_then(|record| record.gateway).map(|gateway| gateway.node) {
            Some(node) if node == cx.node || cx.routing.directory().is_none() => Decision::TakeOver,
            Some(node) if is_leader && !cx.routing.health(cx.node).reachable.contains(&node) => {
                Decision::TakeOver
            }
            Some(_) => Decision::RunsElsewhere,
            None if is_leader || cx.now >= detached_since + FOLLOWER_DELAY => Decision::TakeOver,
            None => {
                self.detached_since = Some(detached_since);
                Decision::Wait
            }
        }
    }
}

/// This node's replica of the shard that holds `session`.
pub(super) fn home_shard<'r>(routing: &'r dyn Architecture, session: &str) -> Option<&'r ShardState> {
    let shard = routing.admin()?.placement().session_shard(session);
    routing.machines().into_iter().find(|state| state.shard() == shard)
}
