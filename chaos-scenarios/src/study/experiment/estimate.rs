//! Percentiles within a run, and confidence intervals over runs.

use super::metric::{Metric, RunSample};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The 97.5th percentile of Student's t distribution by degrees of freedom. A value between two entries
/// takes the earlier one, which widens the interval.
const STUDENT_T: [(usize, f64); 14] = [
    (1, 12.706),
    (2, 4.303),
    (3, 3.182),
    (4, 2.776),
    (5, 2.571),
    (6, 2.447),
    (7, 2.365),
    (8, 2.306),
    (9, 2.262),
    (11, 2.201),
    (14, 2.145),
    (19, 2.093),
    (29, 2.045),
    (60, 2.0),
];

/// A mean over independent runs.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Estimate {
    pub(crate) mean: f64,
    /// Half the width of the mean's 95 % confidence interval. One run gives none.
    pub(crate) margin: Option<f64>,
}

pub(crate) type MetricEstimates = BTreeMap<Metric, Estimate>;

/// A row of results, with the estimates over its seeds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct EstimatedRow<R> {
    /// The setting and its figures.
    #[serde(flatten)]
    pub row: R,
    runs: usize,
    pub(crate) estimates: MetricEstimates,
}

impl<R> EstimatedRow<R> {
    pub(crate) fn new(row: R, samples: &[RunSample]) -> Self {
        EstimatedRow { row, runs: samples.len(), estimates: estimates(samples) }
    }
}

impl Estimate {
    /// The mean of `values` and its confidence interval. `values` must not be empty.
    pub(crate) fn of(values: &[f64]) -> Self {
        let count = values.len() as f64;
        let mean = values.iter().sum::<f64>() / count;
        let squares: f64 = values.iter().map(|value| (value - mean) * (value - mean)).sum();
        let quantile = STUDENT_T.iter().rev().find(|(freedom, _)| *freedom < values.len());
        let margin = quantile.map(|(_, t)| t * (squares / (count - 1.0) / count).sqrt());
        // If all values are equal, the margin is only a rounding error, so make it 0.
        let margin = margin.map(|margin| if margin < mean * 1e-9 { 0.0 } else { significant(margin, 2) });
        Estimate { mean: significant(mean, 6), margin }
    }

    /// The lower end of the interval. No metric is negative.
    pub(crate) fn low(self) -> f64 {
        (self.mean - self.margin.unwrap_or(0.0)).max(0.0)
    }

    pub(crate) fn high(self) -> f64 {
        self.mean + self.margin.unwrap_or(0.0)
    }
}

/// Estimates each metric from the samples that have it.
pub(crate) fn estimates(samples: &[RunSample]) -> MetricEstimates {
    let mut values: BTreeMap<Metric, Vec<f64>> = BTreeMap::new();
    for (metric, value) in samples.iter().flatten() {
        values.entry(*metric).or_default().push(*value);
    }
    values.into_iter().map(|(metric, values)| (metric, Estimate::of(&values))).collect()
}

/// Rounds to significant digits, so that a small value does not become 0.
pub(crate) fn significant(value: f64, digits: usize) -> f64 {
    format!("{value:.*e}", digits - 1).parse().expect("a formatted number can be parsed")
}

/// Percentiles of a set of measurements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Percentiles {
    /// The median.
    pub p50: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The 99.9th percentile.
    pub p999: f64,
}

impl Percentiles {
    /// The percentiles of `all`, each divided by `unit`.
    pub(crate) fn of(all: impl Iterator<Item = u64>, unit: f64) -> Self {
        let mut all: Vec<u64> = all.collect();
        all.sort_unstable();
        let at = |per_mille: usize| {
            let rank = (all.len() * per_mille).div_ceil(1_000);
            rank.checked_sub(1).map_or(0.0, |index| round(all[index] as f64 / unit))
        };
        Percentiles { p50: at(500), p99: at(990), p999: at(999) }
    }
}

/// Rounds to two decimal places.
pub(crate) fn round(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

#[cfg(test)]
mod tests {
    use super::{Estimate, Percentiles};

    #[test]
    fn the_interval_follows_students_t() {
        // The standard error is 0.707, and t is 2.776.
        assert_eq!(Estimate::of(&[1.0, 2.0, 3.0, 4.0, 5.0]), Estimate { mean: 3.0, margin: Some(2.0) });
        assert_eq!(Estimate::of(&[0.1; 3]).margin, Some(0.0));
        assert_eq!(Estimate::of(&[0.000_012]), Estimate { mean: 0.000_012, margin: None });
    }

    #[test]
    fn percentiles_use_the_nearest_rank() {
        let all = Percentiles::of(1..=1_000, 10.0);
        assert_eq!((all.p50, all.p99, all.p999), (50.0, 99.0, 99.9));
        assert_eq!(Percentiles::of(std::iter::empty(), 1.0), Percentiles::default());
    }
}
