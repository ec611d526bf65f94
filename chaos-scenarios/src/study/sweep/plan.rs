//! Expands files and axes into points, all of which are validated before the first run.

use super::axis::Axis;
use super::point::{SweepPoint, is_site};
use super::results::SweepResults;
use super::settings::has_key;
use crate::input_file;
use crate::study::experiment::{ComparedArchitecture, CpuCosts};
use quorate_common::toml_depth;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use toml::{Table, Value};

/// The most combinations of one file.
const POINTS_MAX: usize = 10_000;

/// The points of a sweep. The last axis changes fastest.
#[derive(Default)]
pub(crate) struct SweepPlan {
    axes: Vec<String>,
    pub(crate) points: Vec<SweepPoint>,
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
        for index in 0..count {
            let (mut values, mut stride) = (Vec::new(), count);
            for axis in &axes {
                stride /= axis.values.len();
                values.push((axis.key.as_str(), &axis.values[index / stride % axis.values.len()]));
            }
            self.points.push(SweepPoint::new(path, file.clone(), &values, costs)?);
        }
        for Axis { key, .. } in axes {
            if !self.axes.contains(&key) {
                self.axes.push(key);
            }
        }
        Ok(())
    }

    /// The files that the given ones refer to.
    pub(crate) fn included_files(&self) -> BTreeSet<&Path> {
        self.points.iter().filter_map(SweepPoint::link_file).collect()
    }

    pub(crate) fn warnings(&self) -> BTreeSet<&String> {
        self.points.iter().flat_map(|point| &point.warnings).collect()
    }

    /// Results without runs.
    pub(crate) fn empty_results(&self, commit: &str) -> SweepResults {
        let points = self.points.iter().map(|point| point.parameters.clone()).collect();
        SweepResults { commit: commit.to_owned(), axes: self.axes.clone(), points, runs: Vec::new() }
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
    for axis in
        axes.iter_mut().filter(|axis| axis.key == "architecture" && axis.values == [Value::from("all")])
    {
        let variants =
            ComparedArchitecture::all().filter(|variant| *variant != ComparedArchitecture::BRIDGED);
        axis.values = variants.map(|variant| variant.name().into()).collect();
    }
    Ok(axes)
}
