//! Records the times that decide whether a [late will](crate::shard::late_wills) is superseded.

use super::ShardState;
use crate::base::feature_level::FeatureLevel;
use crate::base::time::WallTime;
use crate::shard::late_wills::WillOp;
use crate::shard::{GatewayId, Op, Producer, Verdict};

impl ShardState {
    /// Whether a connection has a retained will, so that the leader must log when its gateway was alive.
    pub(crate) fn dates_wills(&self) -> bool {
        self.context.level >= FeatureLevel::LATE_WILLS && self.sessions.has_retained_wills()
    }

    /// The latest logged time at which `gateway` was alive.
    pub(crate) fn alive_at(&self, gateway: GatewayId) -> Option<WallTime> {
        self.sessions.will_times.alive_at.get(&gateway).copied()
    }

    pub(super) fn apply_will_op(&mut self, op: &WillOp) {
        match op {
            WillOp::Closed { session, at, is_gateway_lost } => {
                let record = self.sessions.current(*session);
                if record.is_some_and(|record| record.gateway.is_some() && record.has_retained_will()) {
                    self.sessions.will_times.on_closed(session.incarnation, *at, *is_gateway_lost);
                }
            }
            WillOp::GatewaysAlive(times) => {
                // An earlier entry may have dropped a gateway since the leader listed it.
                for (gateway, at) in times {
                    if self.streams.last_sequence(Producer::Gateway(*gateway)) > 0 {
                        self.sessions.will_times.on_alive(*gateway, *at);
                    }
                }
            }
        }
    }

    /// Records the time of a gateway's request, if it has registered a retained will or written a retained
    /// message. A standalone node sends no requests, and its wills are never late.
    pub(super) fn date_request(&mut self, producer: Producer, op: &Op, verdict: &Verdict) {
        let Producer::Gateway(gateway) = producer else { return };
        if self.context.level < FeatureLevel::LATE_WILLS {
            return;
        }
        match verdict {
            // No write from before a connection supersedes its will.
            Verdict::Attached { .. } if self.dates_wills() => {
                self.sessions.will_times.on_alive(gateway, self.context.time);
            }
            Verdict::Accepted { .. } => {
                if let Some(publish) = op.publish().filter(|publish| publish.message.retain) {
                    self.topics.retained.date_write(&publish.message, self.context.time);
                }
            }
            _ => {}
        }
    }
}
