//! Gives all sites about the same share of the faults, however often they occur. Thousands of heartbeats thus
//! together attract about as many faults as a few elections.

use crate::fault::PointKind;
use crate::time::{Duration, Instant};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Identifies a group of injection points that approximates one location in the code of the system under
/// test.
pub type InjectionSite = u64;

/// The share of a site that occurs once in each run.
pub(super) const ONE: u64 = 1 << 24;
/// A site that few runs reach gets up to this many times as many faults as a common site.
const RARITY_MAX: u64 = 4;
/// Without earlier runs, a site gets [`EARLY_WEIGHT`] times its share up to this many occurrences.
const EARLY_OCCURRENCES_MAX: u64 = 24;
const EARLY_WEIGHT: u64 = 3;
/// The token bucket of a site holds [`ONE`], and refills in this time.
const REFILL_TIME: Duration = Duration::from_secs(8);

/// How often earlier runs have reached each site.
#[derive(Clone, Default)]
pub(crate) struct SiteFrequencies {
    runs: u64,
    /// For each kind of injection point (send, sync, ...), the number of distinct sites that a run reached,
    /// summed over all runs.
    distinct: BTreeMap<PointKind, u64>,
    /// For each site, the number of runs that reached it and its total number of hits.
    sites: BTreeMap<InjectionSite, (u64, u64)>,
}

impl SiteFrequencies {
    pub(crate) fn add(&mut self, run: &SiteBudgets) {
        self.runs += 1;
        for (site, bucket) in &run.buckets {
            *self.distinct.entry(bucket.kind).or_default() += 1;
            let (runs, occurrences) = self.sites.entry(*site).or_default();
            (*runs, *occurrences) = (*runs + 1, *occurrences + bucket.count);
        }
    }

    /// The mean number of distinct sites of `kinds` in a run. A guess before the first run.
    pub(super) fn sites_per_run(&self, kinds: &[PointKind]) -> u64 {
        let distinct: u64 = kinds.iter().filter_map(|kind| self.distinct.get(kind)).sum();
        if self.runs == 0 { 3 * kinds.len() as u64 } else { distinct.div_ceil(self.runs) }
    }

    /// Divides the weight of `site` among its expected hits. This run has had `count` of them.
    fn share(&self, site: InjectionSite, count: u64) -> u64 {
        let (runs, occurrences) = self.sites.get(&site).copied().unwrap_or_default();
        let expected = (occurrences / runs.max(1)).max(count / 2).max(1);
        ONE * (self.runs / runs.max(1)).clamp(1, RARITY_MAX) / expected
    }
}

/// The sites of one run.
///
/// A share follows from the [`SiteFrequencies`] of earlier runs. Without those, each site has a token bucket,
/// and each occurrence spends half of the tokens.
#[derive(Default)]
pub(crate) struct SiteBudgets {
    frequencies: Option<Arc<SiteFrequencies>>,
    buckets: BTreeMap<InjectionSite, TokenBucket>,
}

struct TokenBucket {
    kind: PointKind,
    count: u64,
    tokens: u64,
    refilled_at: Instant,
}

/// One occurrence of a site.
#[derive(Clone, Copy)]
pub(super) struct InjectionSiteHit {
    /// How often this run has reached the site, including this time.
    pub(super) count: u64,
    /// The tokens that the occurrence has spent: half of [`ONE`] after a long pause, and fewer otherwise.
    pub(super) tokens: u64,
    /// The weight of the occurrence in the choice of injection points.
    pub(super) share: u64,
}

impl SiteBudgets {
    pub(super) fn with_frequencies(frequencies: Arc<SiteFrequencies>) -> Self {
        SiteBudgets { frequencies: Some(frequencies), buckets: BTreeMap::new() }
    }

    /// Drops the reference to the frequencies, so that the corpus can update them without a copy.
    pub(super) fn into_counts(self) -> Self {
        SiteBudgets { frequencies: None, ..self }
    }

    pub(super) fn hit(&mut self, site: InjectionSite, kind: PointKind, at: Instant) -> InjectionSiteHit {
        let bucket =
            self.buckets.entry(site).or_insert(TokenBucket { kind, count: 0, tokens: ONE, refilled_at: at });
        let elapsed = at.saturating_since(bucket.refilled_at).min(REFILL_TIME);
        let refill = elapsed.as_micros() as u64 * ONE / REFILL_TIME.as_micros() as u64;
        let available = (bucket.tokens + refill).min(ONE);
        let (count, tokens) = (bucket.count + 1, available / 2);
        (bucket.count, bucket.tokens, bucket.refilled_at) = (count, available - tokens, at);
        let share = match &self.frequencies {
            Some(frequencies) => frequencies.share(site, count),
            None if count <= EARLY_OCCURRENCES_MAX => EARLY_WEIGHT * tokens,
            None => tokens,
        };
        InjectionSiteHit { count, tokens, share }
    }

    /// The number of sites that share a run's faults. Without earlier runs, `expected` is a lower bound.
    pub(super) fn sites(&self, expected: u64) -> u64 {
        expected.max(if self.frequencies.is_some() { 1 } else { self.buckets.len() as u64 })
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, PointKind, SiteBudgets};

    #[test]
    fn a_site_gets_a_similar_share_however_often_it_occurs() {
        let share = |period_ms: usize| {
            let mut shares = SiteBudgets::default();
            let times = (0..8_000).step_by(period_ms).map(Instant::from_millis);
            times.map(|at| shares.hit(0, PointKind::Send, at).share).sum::<u64>()
        };
        let (once, thousands) = (share(8_000), share(1));
        assert!(once < thousands && thousands <= 4 * once, "{once} and {thousands}");
    }
}
