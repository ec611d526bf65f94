//! Bounds on the wall clocks of the nodes that keep the archive. All times are Unix milliseconds.

use crate::model::Model;
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use sim::scenario::FaultKind;
use std::ops::RangeInclusive;

/// The error of a node's reading of its wall clock.
const ROUNDING_MS: i64 = 3;

pub(super) struct WallClocks {
    /// Each setting of a clock: its start, and its difference from the simulator's clock.
    offsets: Vec<(Instant, i64)>,
    drift_ms: i64,
}

impl WallClocks {
    pub(super) fn new(model: &Model<'_>) -> Self {
        WallClocks::until(model, model.faults.last_at)
    }

    /// The clocks without their errors after `end`. A corrected setting still counts, because rows and gaps keep
    /// the times that it gave them.
    pub(super) fn until(model: &Model<'_>, end: Instant) -> Self {
        let mut offsets = Vec::new();
        for spec in model.scenario.topology.nodes.iter().filter(|it| model.scenario.site_of(it.node) == 0) {
            let mut offset_ms = spec.wall_ms as i64;
            offsets.push((Instant::ZERO, offset_ms));
            for window in &model.faults.windows {
                if let FaultKind::WallJump { node, by_ms } = *window.kind
                    && node == spec.node
                    && window.from <= end
                {
                    offset_ms += by_ms;
                    offsets.push((window.from, offset_ms));
                }
            }
        }
        let drift = model.faults.clock_drift_between(Instant::ZERO, end);
        WallClocks { offsets, drift_ms: drift.as_millis() as i64 }
    }

    /// The settings up to `at`. A node may still follow an earlier one.
    fn offsets_by(&self, at: Instant) -> impl Iterator<Item = i64> {
        self.offsets.iter().filter(move |(from, _)| *from <= at).map(|(_, offset_ms)| *offset_ms)
    }

    /// The lowest time that a clock can show from `from` to `until`.
    pub(super) fn earliest_ms(&self, from: Instant, until: Instant) -> i64 {
        self.offsets_by(until).min().unwrap_or(0) + from.as_millis() as i64 - self.drift_ms - ROUNDING_MS
    }

    /// The highest time that a clock can have shown by `at`.
    pub(super) fn latest_ms(&self, at: Instant) -> i64 {
        self.offsets_by(at).max().unwrap_or(0) + at.as_millis() as i64 + self.drift_ms + ROUNDING_MS
    }

    /// The times of the period from `from` to `until` on all clocks, also after they have been set.
    pub(super) fn on_any_clock(&self, from: Instant, until: Instant) -> RangeInclusive<i64> {
        let offsets = || self.offsets.iter().map(|(_, offset_ms)| *offset_ms);
        let margin_ms = self.drift_ms + ROUNDING_MS;
        offsets().min().unwrap_or(0) + from.as_millis() as i64 - margin_ms
            ..=offsets().max().unwrap_or(0) + until.as_millis() as i64 + margin_ms
    }

    /// The highest time that the clock of `node` can show at the end of the run.
    pub(super) fn last_ms(&self, model: &Model<'_>, node: NodeId) -> i64 {
        let start =
            model.scenario.topology.nodes.iter().filter(|it| it.node == node).map(|it| it.wall_ms as i64);
        let jumps = model.faults.windows.iter().filter_map(|window| match *window.kind {
            FaultKind::WallJump { node: whose, by_ms } if whose == node => Some(by_ms),
            _ => None,
        });
        start.chain(jumps).sum::<i64>()
            + model.faults.last_at.as_millis() as i64
            + self.drift_ms
            + ROUNDING_MS
    }

    /// The largest difference between two clocks, or two settings of one.
    pub(super) fn spread_ms(&self) -> i64 {
        let offsets = || self.offsets.iter().map(|(_, offset_ms)| *offset_ms);
        offsets().max().unwrap_or(0) - offsets().min().unwrap_or(0) + self.drift_ms
    }

    /// The largest error of a comparison between two nodes' times.
    pub(super) fn error_ms(&self) -> i64 {
        self.spread_ms() + ROUNDING_MS
    }
}
