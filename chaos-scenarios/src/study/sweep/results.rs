//! The runs of a sweep, and their result files. These have the manifest and the checksum of a campaign's.

use crate::run::campaign::result_file::{self, Provenance};
use crate::run::merge;
use crate::run::report::RunOrigin;
use crate::study::experiment::{MetricEstimates, RunSample, SiteTraffic, estimates, significant};
use quorate_common::duration::{MILLISECOND, parse_exact};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

/// The keys and values of a point.
pub(super) type PointParameters = Vec<(String, String)>;

/// Where a run took place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RunSource {
    Simulated,
    Real,
}

impl RunSource {
    pub(crate) fn name(self) -> &'static str {
        match self {
            RunSource::Simulated => "simulated",
            RunSource::Real => "real",
        }
    }
}

/// One seed of one point.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SweepRun {
    pub(super) point: usize,
    pub(super) seed: u64,
    pub(super) source: RunSource,
    pub(super) metrics: RunSample,
    /// The load of each link, if it was asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) traffic: Option<SiteTraffic>,
    /// Why the run has no metrics.
    pub(crate) error: Option<String>,
}

impl SweepRun {
    pub(crate) fn new(
        (point, seed, source): (usize, u64, RunSource),
        result: Result<RunSample, String>,
    ) -> Self {
        let (mut metrics, error) =
            result.map_or_else(|error| (RunSample::new(), Some(error)), |it| (it, None));
        // Short numbers survive JSON exactly, so merged parts give the same output as a single command.
        metrics.retain(|_, value| value.is_finite());
        metrics.values_mut().for_each(|value| *value = significant(*value, 7));
        SweepRun { point, seed, source, metrics, traffic: None, error }
    }

    pub(crate) fn with_traffic(self, traffic: Option<SiteTraffic>) -> Self {
        SweepRun { traffic: traffic.filter(|traffic| !traffic.links.is_empty()), ..self }
    }

    pub(crate) fn id(&self) -> (usize, u64, RunSource) {
        (self.point, self.seed, self.source)
    }
}

/// The points of a sweep, and the runs so far.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SweepResults {
    pub(super) commit: String,
    /// The varied keys.
    pub(super) axes: Vec<String>,
    pub(super) points: Vec<PointParameters>,
    pub(crate) runs: Vec<SweepRun>,
}

impl SweepResults {
    /// Whether `file` is a valid result file of a sweep.
    pub(crate) fn is_stored_in(file: &str) -> bool {
        SweepResults::load(file).is_ok()
    }

    pub(crate) fn load(file: &str) -> Result<(Self, Provenance), String> {
        let load = || -> Result<_, String> {
            let value =
                result_file::read(Path::new(file), "points", "a result of `chaos compare FILE --json`")?;
            let results: SweepResults = result_file::parse(value)?;
            let provenance: Provenance = result_file::parse(&value["campaign"])?;
            let is_valid = provenance.has_valid_parts()
                && results.runs.iter().all(|run| {
                    run.point < results.points.len() && run.traffic.iter().all(SiteTraffic::is_valid)
                });
            is_valid.then_some((results, provenance)).ok_or_else(|| "is damaged".to_owned())
        };
        load().map_err(|cause| format!("{file} {cause}"))
    }

    pub(crate) fn to_json(&self, provenance: &Provenance) -> Result<String, String> {
        result_file::render(self, provenance).map_err(|error| error.to_string())
    }

    /// Verifies that `files` are the parts of one sweep, and combines them. `partial` allows missing runs.
    pub(crate) fn merge(files: &[String], partial: bool) -> Result<(Self, RunOrigin), String> {
        let parts = files.iter().map(|file| SweepResults::load(file)).collect::<Result<Vec<_>, _>>()?;
        let mut total = parts.first().ok_or("there is no file to merge")?.0.clone();
        total.runs = parts.iter().flat_map(|(results, _)| results.runs.iter().cloned()).collect();
        total.runs.sort_by_key(SweepRun::id);
        let named: Vec<_> = files.iter().zip(&parts).map(|(file, part)| (file.as_str(), &part.1)).collect();
        let origin = merge::verify(partial, &named, total.failures())?;
        Ok((total, origin))
    }

    pub(crate) fn failures(&self) -> usize {
        self.runs.iter().filter(|run| run.error.is_some()).count()
    }

    /// The runs that have the load of their links.
    pub(super) fn runs_with_traffic(&self) -> Result<Vec<(&SweepRun, &SiteTraffic)>, String> {
        let runs: Vec<_> = self.runs.iter().filter_map(|run| Some((run, run.traffic.as_ref()?))).collect();
        let missing =
            "no run has the load of its links; that needs two sites, and --links or --map during the runs";
        if runs.is_empty() { Err(missing.to_owned()) } else { Ok(runs) }
    }

    /// The value of `key` at a point. It is empty if the point has no such key.
    pub(super) fn value(&self, point: usize, key: &str) -> &str {
        self.points[point].iter().find(|(known, _)| known == key).map_or("", |(_, value)| value)
    }

    /// The number of successful runs and their estimates, for each point and source that has any.
    pub(super) fn estimates(&self) -> BTreeMap<(usize, RunSource), (usize, MetricEstimates)> {
        let mut samples: BTreeMap<_, Vec<RunSample>> = BTreeMap::new();
        for run in self.runs.iter().filter(|run| run.error.is_none()) {
            samples.entry((run.point, run.source)).or_default().push(run.metrics.clone());
        }
        samples.into_iter().map(|(key, samples)| (key, (samples.len(), estimates(&samples)))).collect()
    }
}

/// The milliseconds of a value such as `1.5s`.
pub(super) fn millis(value: &str) -> Option<f64> {
    parse_exact(value, 1).ok().map(|nanos| nanos as f64 / MILLISECOND as f64)
}

/// `items` without repetitions, in the order of their first occurrences.
pub(super) fn distinct<T: PartialEq>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut found = Vec::new();
    for item in items {
        if !found.contains(&item) {
            found.push(item);
        }
    }
    found
}
