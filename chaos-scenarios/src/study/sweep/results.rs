//! The runs of a sweep, and their result files. These have the manifest and the checksum of a campaign's.

use crate::run::campaign::result_file::{self, Provenance};
use crate::run::merge;
use crate::run::report::RunOrigin;
use crate::study::experiment::{
    Breakdown, Metric, MetricEstimates, RunMetrics, RunSample, SATURATED_PERCENT, SiteTraffic, estimates,
    significant,
};
use quorate_common::duration::{MILLISECOND, parse_exact};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

/// The metrics of a run that also describe each of its parts.
const RUN_METRICS: [Metric; 3] = [Metric::Machines, Metric::BusiestCpuPercent, Metric::BusiestLinkPercent];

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
    /// The breakdowns that were asked for.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    parts: BTreeMap<Breakdown, Vec<(String, RunSample)>>,
    /// Why the run has no metrics.
    pub(crate) error: Option<String>,
}

impl SweepRun {
    pub(crate) fn new(
        (point, seed, source): (usize, u64, RunSource),
        result: Result<RunMetrics, String>,
    ) -> Self {
        let (mut metrics, error) =
            result.map_or_else(|error| (RunMetrics::default(), Some(error)), |it| (it, None));
        // Short numbers survive JSON exactly, so merged parts give the same output as a single command.
        for sample in metrics.samples() {
            sample.retain(|_, value| value.is_finite());
            sample.values_mut().for_each(|value| *value = significant(*value, 7));
        }
        let RunMetrics { sample, traffic, parts } = metrics;
        let traffic = Some(traffic).filter(|traffic| !traffic.links.is_empty());
        SweepRun { point, seed, source, metrics: sample, traffic, parts, error }
    }

    pub(super) fn is_saturated(&self, load: Metric) -> bool {
        self.metrics.get(&load).is_some_and(|percent| *percent >= SATURATED_PERCENT)
    }

    /// Whether the run ended during an outage.
    pub(super) fn is_unfinished(&self) -> bool {
        self.metrics.get(&Metric::OngoingOutageMs).is_some_and(|ms| *ms > 0.0)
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
    /// If there are none, all points form one table.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) sections: Vec<Section>,
}

/// Adjacent points that answer one question, and have a table of their own.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Section {
    pub(super) title: String,
    pub(super) axes: Vec<String>,
    /// The default columns.
    pub(super) metrics: Vec<Metric>,
    pub(crate) points: Range<usize>,
    pub(crate) verdict: Option<Verdict>,
}

/// The recommended design for a site.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Verdict {
    pub(crate) text: String,
    /// The designs in the order of the search.
    pub(crate) designs: Vec<DesignRow>,
}

/// One run of a design, or the worst figures of all its runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DesignRow {
    pub(crate) design: String,
    pub(crate) metrics: RunSample,
    /// The condition of the run, and the target that it has missed.
    pub(crate) outcome: String,
}

impl SweepResults {
    /// Whether `file` is a valid result file of a sweep.
    pub(crate) fn is_stored_in(file: &str) -> bool {
        SweepResults::load(file).is_ok()
    }

    pub(crate) fn load(file: &str) -> Result<(Self, Provenance), String> {
        let load = || -> Result<_, String> {
            let value = result_file::read(
                Path::new(file),
                "points",
                "a result of `chaos compare --json` of this version",
            )?;
            let results: SweepResults = result_file::parse(value)?;
            let provenance: Provenance = result_file::parse(&value["campaign"])?;
            let is_valid = provenance.has_valid_parts()
                && results
                    .sections
                    .iter()
                    .all(|section| results.points.get(section.points.clone()).is_some())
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

    /// The results with a point for each part of each point. The breakdown is the last axis.
    pub(crate) fn split(&self, by: Breakdown) -> Result<Self, String> {
        let (mut split, mut firsts) =
            (SweepResults { points: Vec::new(), runs: Vec::new(), ..self.clone() }, vec![0]);
        let mut runs = self.runs.chunk_by(|one, next| one.point == next.point).peekable();
        for (point, parameters) in self.points.iter().enumerate() {
            let runs = runs.next_if(|runs| runs[0].point == point).unwrap_or_default();
            let parts = runs.iter().filter_map(|run| run.parts.get(&by)).flatten();
            for name in distinct(parts.map(|(name, _)| name)) {
                for SweepRun { seed, source, metrics: whole, parts, error, .. } in runs {
                    let part = parts.get(&by).and_then(|parts| parts.iter().find(|(other, _)| other == name));
                    let mut metrics = part.map(|(_, sample)| sample.clone()).unwrap_or_default();
                    let unfinished = (by == Breakdown::Percentile).then_some(&Metric::OngoingOutageMs);
                    metrics.extend(
                        RUN_METRICS.iter().chain(unfinished).filter_map(|it| it.with(whole.get(it).copied())),
                    );
                    let run = SweepRun::new((split.points.len(), *seed, *source), Ok(RunMetrics::default()));
                    split.runs.push(SweepRun { metrics, error: error.clone(), ..run });
                }
                split.points.push([&parameters[..], &[(by.key().to_owned(), name.clone())]].concat());
            }
            firsts.push(split.points.len());
        }
        if split.points.is_empty() {
            return Err(format!("no run has results by {0}; repeat the runs with --by {0}", by.key()));
        }
        split.axes.push(by.key().to_owned());
        for section in &mut split.sections {
            section.points = firsts[section.points.start]..firsts[section.points.end];
            section.axes.push(by.key().to_owned());
        }
        Ok(split)
    }

    /// Each section with its own results. Results without sections are one, which has no title.
    pub(super) fn by_section(&self) -> Vec<(Section, Self)> {
        let part = |section: &Section| {
            let runs = self.runs.iter().filter(|run| section.points.contains(&run.point));
            let results = SweepResults {
                commit: self.commit.clone(),
                axes: section.axes.clone(),
                points: self.points[section.points.clone()].to_vec(),
                runs: runs
                    .map(|run| SweepRun { point: run.point - section.points.start, ..run.clone() })
                    .collect(),
                sections: Vec::new(),
            };
            (section.clone(), results)
        };
        if self.sections.is_empty() {
            vec![(Section::default(), self.clone())]
        } else {
            self.sections.iter().map(part).collect()
        }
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
