//! Logs until when each gateway was alive, so that the shard can date the wills of a lost gateway.

use super::ShardLeader;
use crate::architecture::ownership::peer::contacts::Contacts;
use crate::base::time::{Duration, Instant, WallTime};
use crate::raft::RaftGroup;
use crate::shard::late_wills::WillOp;
use crate::shard::{Entry, GatewayId, Op, ShardState};

/// How long after a sign of life a gateway has surely kept its lease, and with it its clients: the lease
/// less one renewal interval. It exceeds the age of the logged times, at most 4 s and one renewal interval.
const LEASE_KEPT: Duration = Duration::from_millis(6_500);

impl ShardLeader {
    /// Proposes the latest time at which each gateway was alive, if a connection has a retained will. A
    /// refused proposal is safe: the shard keeps the earlier times.
    pub(crate) fn log_liveness(
        &mut self,
        state: &ShardState,
        group: &mut RaftGroup,
        contacts: &Contacts,
        (time, now): (WallTime, Instant),
    ) {
        if !state.dates_wills() {
            return;
        }
        let alive = |gateway: GatewayId| {
            let logged = state.alive_at(gateway).map(|at| now.saturating_sub(time.saturating_since(at)));
            let known = self.last_seen.get(&gateway).copied().max(logged)?;
            // Frames of an unbroken link prove nothing: the node may have closed its clients, and continued
            // under a new gateway ID.
            let lost = contacts.first_loss(gateway.node, known, now).filter(|at| *at <= known + LEASE_KEPT);
            Some((gateway, time.saturating_sub(now.saturating_since(lost.unwrap_or(known)))))
        };
        let op = Op::Will(WillOp::GatewaysAlive(state.gateways().filter_map(alive).collect()));
        if self.propose(group, &Entry { at: time, stamp: None, op }, now) {
            self.liveness_logged_at = now;
        }
    }
}
