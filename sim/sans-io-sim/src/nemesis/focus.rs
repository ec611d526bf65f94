//! Aims faults at markers: at a random few in each run, and in almost every run at those that few runs reach.

use super::action::Action;
use super::draw::pick_weighted;
use super::point::InjectionPointVisit;
use super::site_budgets::{InjectionSiteHit, ONE};
use crate::fault::PointKind;
use crate::rng::{Rng, mix};

/// A marker is rare if at most this percentage of runs reach it. Above that, the probability of a reserved
/// fault falls with the third power of the percentage.
const RARE_PERCENT_MAX: u64 = 20;
/// The injections that are reserved for rare markers in one run. Less rare markers get only the first half.
const BUDGET: u64 = 12;
/// Later occurrences of a marker get reserved faults only up to this count.
const OCCURRENCES_MAX: u64 = 16;
/// A run focuses on one in this many markers.
const FOCUS_ONE_IN: u64 = 12;

pub(super) struct MarkerTargeting {
    /// The actions at rare markers, each with its relative frequency.
    actions: Vec<(Action, u64)>,
    budget: u64,
    /// Selects the markers of this run. `None` if the run has no such markers.
    key: Option<u64>,
    rng: Rng,
}

impl MarkerTargeting {
    pub(super) fn new(actions: Vec<(Action, u64)>, mut rng: Rng) -> Self {
        // Some runs have no reserved faults, because a bug may need a rare operation to complete.
        let budget = if rng.chance(9, 10) { BUDGET } else { 0 };
        MarkerTargeting { actions, budget, key: rng.chance(2, 3).then(|| rng.next_u64()), rng }
    }

    /// Whether `visit` is one of the markers at which this run concentrates its ordinary faults.
    pub(super) fn contains(&self, visit: &InjectionPointVisit<'_>) -> bool {
        visit.kind == PointKind::Marker
            && self.key.is_some_and(|key| mix(key ^ visit.site).is_multiple_of(FOCUS_ONE_IN))
    }

    /// Randomly decides whether to spend a reserved injection on `visit`, and on which action. The first
    /// occurrence of a rare marker always gets one, because there may be no second.
    pub(super) fn action(
        &mut self,
        visit: &InjectionPointVisit<'_>,
        hit: InjectionSiteHit,
    ) -> Option<Action> {
        let percent = visit.reach_percent?.max(RARE_PERCENT_MAX);
        let is_first = hit.count == 1;
        let kept = if is_first && percent == RARE_PERCENT_MAX { 0 } else { BUDGET / 2 };
        let weight = if is_first { ONE } else { hit.tokens };
        let is_due = self.budget > kept
            && hit.count <= OCCURRENCES_MAX
            && self.rng.chance(weight * RARE_PERCENT_MAX.pow(3), ONE * percent.pow(3));
        is_due.then(|| {
            self.budget -= 1;
            pick_weighted(&self.actions, &mut self.rng)
        })
    }
}
