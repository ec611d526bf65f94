//! Assigns the axes of a sweep to the x axis, the curves and the panels of a plot.

use super::metrics::{axis_label, key_label};
use super::results::{RunSource, SweepResults, distinct, millis};
use crate::study::experiment::format::short;
use crate::study::experiment::plot::{AxisScale, DASHES, Plot, PlotCurve, PlotPanel, PlotPoint};
use crate::study::experiment::{Breakdown, ComparedArchitecture, Metric};
use quorate_common::chart::Axis;
use std::collections::BTreeSet;

/// The palette of Okabe and Ito, which remains distinct with colour blindness, and two darker colours.
const COLOURS: [&str; 9] =
    ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#000000", "#7a4510", "#7a828c"];
/// The x axis is logarithmic if its values span this factor.
const LOGARITHMIC_SPAN: f64 = 20.0;
/// The keys that select a design or a file. They prefer the curves to the x axis.
const DESIGN_KEYS: [&str; 3] = ["architecture", "clusters", "file"];

impl SweepResults {
    /// Plots each of `metrics` against the time, the percentile, or else the first varied key. The design, or else
    /// the next key, selects the curve. All other keys select the panel.
    pub(crate) fn plot(&self, metrics: &[Metric], scale: AxisScale) -> Result<String, String> {
        let values = |key: &str| distinct((0..self.points.len()).map(|point| self.value(point, key)));
        let mut keys: Vec<&str> =
            self.axes.iter().map(String::as_str).filter(|key| values(key).len() > 1).collect();
        let is_continuous =
            |key: &str| [Breakdown::Second, Breakdown::Percentile].iter().any(|it| it.key() == key);
        keys.sort_by_key(|key| !is_continuous(key));
        let mut take = |is_preferred: fn(&&str) -> bool| {
            let index = keys.iter().position(is_preferred).unwrap_or(0);
            (index < keys.len()).then(|| keys.remove(index))
        };
        let x_key = take(|key| !DESIGN_KEYS.contains(key)).unwrap_or("architecture");
        let curve_key = take(|key| DESIGN_KEYS[..2].contains(key));
        let (x_values, curve_values) = (values(x_key), curve_key.map(values).unwrap_or_default());
        let (mut x_scale, positions) = x_positions(&x_values);
        let mut ticks: Vec<_> =
            positions.iter().copied().zip(x_values.iter().map(|it| (*it).to_owned())).collect();
        if is_continuous(x_key) {
            (x_scale, ticks) =
                (Some(AxisScale::Linear), Axis::from_zero("", positions[positions.len() - 1], short).ticks);
        }
        let loads = [Metric::BusiestCpuPercent, Metric::BusiestLinkPercent];
        let doubtful = self.runs.iter().filter(|run| {
            run.error.is_some() || run.is_unfinished() || loads.iter().any(|load| run.is_saturated(*load))
        });
        let doubtful = BTreeSet::from_iter(doubtful.map(|run| (run.point, run.source)));

        let (estimates, mut panels) = (self.estimates(), Vec::new());
        for &metric in metrics {
            let first = panels.len();
            for (&(point, source), (_, estimates)) in &estimates {
                let Some(&estimate) = estimates.get(&metric) else { continue };
                let index_in =
                    |values: &[&str], key: &str| values.iter().position(|it| *it == self.value(point, key));
                let title = Vec::from_iter(keys.iter().map(|key| self.setting(point, key))).join(", ");
                let known = panels[first..].iter().position(|panel: &PlotPanel| panel.title == title);
                let index = known.map_or(panels.len(), |index| first + index);
                if known.is_none() {
                    panels.push(PlotPanel::new(title, axis_label(metric), metric, scale));
                }
                let curve = curve_key.and_then(|key| Some((key, index_in(&curve_values, key)?)));
                let x = positions[index_in(&x_values, x_key).expect("all values are listed")];
                let is_doubtful = metric != Metric::Machines && doubtful.contains(&(point, source));
                panels[index].add(self.curve(point, source, curve), PlotPoint { x, estimate, is_doubtful });
            }
        }
        if panels.is_empty() {
            return Err(format!("no run has measured {}, so there is no plot of it", metrics[0].name()));
        }
        Ok(Plot { x_label: key_label(x_key), x_scale, ticks, panels }.svg())
    }

    /// `key` selects the curves, and the point has its value with this index.
    fn curve(&self, point: usize, source: RunSource, key: Option<(&str, usize)>) -> PlotCurve {
        let is_real = source == RunSource::Real;
        let index = key.map_or(usize::from(is_real), |(_, index)| index);
        let name = key.map_or(source.name().to_owned(), |(key, _)| self.setting(point, key));
        let variant = ComparedArchitecture::named(&name).ok().filter(|_| key.is_some());
        PlotCurve {
            name: if is_real && key.is_some() { name + ", real" } else { name },
            colour: variant.map_or(COLOURS[index % COLOURS.len()], ComparedArchitecture::colour),
            marker: index,
            // Beside real runs, the dashes tell the source, and only the markers the curve.
            dashes: DASHES[if self.has_real_runs() { usize::from(is_real) } else { index % DASHES.len() }],
            is_hollow: is_real,
        }
    }

    /// The value of `key` at `point`, such as `uplink: bandwidth = 32 kbit/s`.
    fn setting(&self, point: usize, key: &str) -> String {
        let (label, value) = (key_label(key), self.value(point, key));
        match label.split_once(", ") {
            _ if DESIGN_KEYS.contains(&key) => value.to_owned(),
            Some((name, unit)) => format!("{name} = {value} {unit}"),
            None => format!("{label} = {value}"),
        }
    }
}

/// The scale of the x axis, and the position of each value.
fn x_positions(values: &[&str]) -> (Option<AxisScale>, Vec<f64>) {
    let number =
        |value: &&str| value.parse().ok().filter(|it: &f64| it.is_finite()).or_else(|| millis(value));
    let Some(numbers) = values.iter().map(number).collect::<Option<Vec<f64>>>() else {
        return (None, (0..values.len()).map(|index| index as f64).collect());
    };
    let min = numbers.iter().copied().fold(f64::INFINITY, f64::min);
    let is_wide = min > 0.0 && numbers.iter().any(|number| *number >= min * LOGARITHMIC_SPAN);
    (Some(if is_wide { AxisScale::Logarithmic } else { AxisScale::Linear }), numbers)
}
