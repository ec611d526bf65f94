//! Expands files and axes into points, all of which are validated before the first run.

use super::axis::{Axis, label};
use super::keys;
use super::metrics::{DESIGN_METRICS, metric_named};
use super::point::{SweepPoint, is_site};
use super::results::{Section, SweepResults};
use super::settings::has_key;
use crate::input_file;
use crate::study::experiment::{ComparedArchitecture, CpuCosts};
use quorate_common::toml_depth;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use toml::{Table, Value};

/// The most combinations of one file.
const POINTS_MAX: usize = 10_000;
const COMPARISON: &str = include_str!("../../../comparison.toml");

/// The points of a sweep. The last axis changes fastest.
#[derive(Default)]
pub(crate) struct SweepPlan {
    axes: Vec<String>,
    pub(crate) points: Vec<SweepPoint>,
    sections: Vec<Section>,
    /// With [`SweepPlan::of_deployments`], the file of each section as it describes itself.
    pub(crate) deployments: Vec<SweepPoint>,
}

/// The format of [`COMPARISON`].
#[derive(Deserialize)]
struct Comparison {
    site: Table,
    question: Vec<Question>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Question {
    title: String,
    metrics: Vec<String>,
    /// Dotted keys that change the site.
    set: Table,
    vary: Vec<String>,
    #[serde(default)]
    is_slow: bool,
}

impl SweepPlan {
    /// Reads the files. An axis of `axes` replaces that of a file's `[vary]` table with the same key.
    pub(crate) fn read(paths: &[PathBuf], axes: &[Axis], costs: CpuCosts) -> Result<Self, String> {
        let (mut plan, mut stems) = (SweepPlan::default(), BTreeSet::new());
        plan.axes.extend((paths.len() > 1).then(|| "file".to_owned()));
        for path in paths {
            if !stems.insert(path.file_stem()) {
                return Err(format!("{} has the name of an earlier file; rename it", path.display()));
            }
            let text =
                input_file::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
            plan.add(path, &text, axes, costs)?;
        }
        for Axis { key, .. } in axes {
            if !plan.points.iter().any(|point| has_key(point.settings.variant, key)) {
                let other = ComparedArchitecture::all()
                    .find(|variant| has_key(*variant, key))
                    .filter(|_| key.contains('.'));
                let other = other.map_or("ownership", ComparedArchitecture::name);
                return Err(format!("`{key}` has no effect on the chosen architectures; add `{other}`"));
            }
        }
        Ok(plan)
    }

    /// Turns each combination of the keys other than the architecture into a section, which compares all
    /// architectures unless they are varied already.
    pub(crate) fn of_deployments(self) -> Result<Self, String> {
        let is_architecture = |(key, _): &(String, Value)| key == "architecture";
        let others = |point: &SweepPoint| {
            Vec::from_iter(point.values.iter().filter(|it| !is_architecture(it)).cloned())
        };
        let (mut plan, mut rest) = (SweepPlan { axes: self.axes, ..SweepPlan::default() }, self.points);
        while let Some(first) = rest.first().cloned() {
            let site = first
                .site()
                .ok_or(format!("{}: a verdict needs a site file, with [[clients]]", first.name))?;
            let mut points = Vec::from_iter(
                rest.extract_if(.., |it| it.path == first.path && others(it) == others(&first)),
            );
            if !first.values.iter().any(is_architecture) {
                let with =
                    |it: ComparedArchitecture| first.with(&[("architecture".to_owned(), it.name().into())]);
                let (all, bridged) = (ComparedArchitecture::all(), ComparedArchitecture::BRIDGED);
                points = all.filter(|it| *it != bridged).map(with).collect::<Result<_, _>>()?;
                // `bridged` is left out if the nodes of the file cannot form two clusters.
                points.extend(site.has_separate_sites().then(|| with(bridged).ok()).flatten());
            }
            let stem = first.parameter("file").unwrap_or_default();
            let mut title =
                vec![Some(&*site.deployment.name).filter(|it| !it.is_empty()).unwrap_or(stem).to_owned()];
            title.push(format!("{} clients", site.deployment.size()));
            title.extend(
                others(&first)
                    .iter()
                    .filter(|it| it.0 != "clients")
                    .map(|(key, it)| format!("{key}={}", label(it))),
            );
            let points = plan.append(points);
            plan.sections.push(Section {
                title: title.join(", "),
                axes: vec!["architecture".to_owned()],
                metrics: DESIGN_METRICS.to_vec(),
                points,
                verdict: None,
            });
            plan.deployments.push(first);
        }
        Ok(plan)
    }

    /// The built-in questions of `chaos compare` without a file.
    pub(crate) fn of_comparison(is_quick: bool, costs: CpuCosts) -> Result<Self, String> {
        let Comparison { site, question } = toml::from_str(COMPARISON).expect("the built-in file is valid");
        let mut plan = SweepPlan::default();
        for Question { title, metrics, set, vary, .. } in
            question.into_iter().filter(|it| !(is_quick && it.is_slow))
        {
            let (mut file, mut own) = (site.clone(), SweepPlan::default());
            set.iter().try_for_each(|(key, value)| keys::set(&mut file, key, value))?;
            let axes = vary.iter().map(|text| Axis::parse(text)).collect::<Result<Vec<_>, _>>()?;
            own.add(Path::new("comparison"), &file.to_string(), &axes, costs)?;
            let metrics = metrics.iter().map(|name| metric_named(name)).collect::<Result<_, _>>()?;
            let points = plan.append(own.points);
            plan.sections.push(Section { title, axes: own.axes, metrics, points, verdict: None });
        }
        Ok(plan)
    }

    pub(super) fn add(
        &mut self,
        path: &Path,
        text: &str,
        axes: &[Axis],
        costs: CpuCosts,
    ) -> Result<(), String> {
        let in_file = |error: String| format!("{}: {}", path.display(), error.trim_end());
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let mut file = toml_depth::parse_table(text).map_err(|error| in_file(error.to_string()))?;
        let mut axes = all_axes(&mut file, axes).map_err(in_file)?;
        if is_site(&file) {
            rename_former_keys(&mut file, &mut axes).map_err(in_file)?;
        }
        let count = axes.iter().map(|axis| axis.values.len()).fold(1, usize::saturating_mul);
        if count > POINTS_MAX {
            return Err(in_file(format!("there are more than {POINTS_MAX} combinations; vary fewer values")));
        }
        let file = Arc::new(file);
        for index in 0..count {
            let (mut values, mut stride) = (Vec::new(), count);
            for axis in &axes {
                stride /= axis.values.len();
                values.push((axis.key.clone(), axis.values[index / stride % axis.values.len()].clone()));
            }
            self.append(vec![SweepPoint::new(path, file.clone(), values, costs)?]);
        }
        Ok(())
    }

    /// Returns the indices of the points.
    fn append(&mut self, points: Vec<SweepPoint>) -> Range<usize> {
        for (key, _) in points.iter().flat_map(|point| &point.values) {
            if !self.axes.contains(key) {
                self.axes.push(key.clone());
            }
        }
        let first = self.points.len();
        self.points.extend(points);
        first..self.points.len()
    }

    /// The files that the given ones refer to.
    pub(crate) fn included_files(&self) -> BTreeSet<&Path> {
        self.points.iter().filter_map(|point| point.site()?.topology.link_file.as_deref()).collect()
    }

    pub(crate) fn warnings(&self) -> BTreeSet<&String> {
        self.points.iter().flat_map(|point| &point.warnings).collect()
    }

    /// Results without runs.
    pub(crate) fn empty_results(&self, commit: &str) -> SweepResults {
        let points = self.points.iter().map(|point| point.parameters.clone()).collect();
        SweepResults {
            commit: commit.to_owned(),
            axes: self.axes.clone(),
            points,
            runs: Vec::new(),
            sections: self.sections.clone(),
        }
    }
}

/// Gives the keys of an older site file their current names.
fn rename_former_keys(file: &mut Table, axes: &mut [Axis]) -> Result<(), String> {
    for (former, key) in [("trouble", "fault"), ("trouble_site", "fault_site")] {
        let replaced = file.remove(former).and_then(|value| file.insert(key.to_owned(), value));
        axes.iter_mut().filter(|axis| axis.key == former).for_each(|axis| key.clone_into(&mut axis.key));
        if replaced.is_some() || axes.iter().filter(|axis| axis.key == key).count() > 1 {
            return Err(format!("`{key}` and `{former}` are the same setting; remove `{former}`"));
        }
    }
    Ok(())
}

/// `given`, followed by the other axes of the `[vary]` table, which is removed from `file`.
fn all_axes(file: &mut Table, given: &[Axis]) -> Result<Vec<Axis>, String> {
    let mut keys = BTreeSet::new();
    if let Some(axis) = given.iter().find(|axis| !keys.insert(axis.key.clone())) {
        return Err(format!("`{}` is varied twice; list all its values in one --vary", axis.key));
    }
    let mut axes = given.to_vec();
    if let Some(table) = file.remove("vary") {
        axes.extend(Axis::of_table("", table)?.into_iter().filter(|axis| !keys.contains(&axis.key)));
    }
    for axis in axes.iter_mut().filter(|axis| axis.key == "architecture") {
        if let Some(index) = axis.values.iter().position(|value| value.as_str() == Some("all")) {
            let variants =
                ComparedArchitecture::all().filter(|variant| *variant != ComparedArchitecture::BRIDGED);
            axis.values.splice(index..=index, variants.map(|variant| variant.name().into()));
        }
    }
    Ok(axes)
}
