//! Assigns the axes of a sweep to the x axis, the curves and the panels of a plot.

use super::metrics;
use super::results::{RunSource, SweepResults, distinct, millis};
use crate::study::experiment::plot::{AxisScale, Plot, PlotCurve, PlotPanel};
use crate::study::experiment::{ComparedArchitecture, Metric};

/// The palette of Okabe and Ito, which remains distinct with colour blindness, and two darker colours.
const COLOURS: [&str; 9] =
    ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#000000", "#7a4510", "#7a828c"];
/// The x axis is logarithmic if its values span this factor.
const LOGARITHMIC_SPAN: f64 = 20.0;

impl SweepResults {
    /// Plots `metric` against the first varied key. The architecture, or else the second key, selects the
    /// curve. All other keys select the panel.
    pub(crate) fn plot(&self, metric: Metric, scale: AxisScale) -> Result<String, String> {
        let values = |key: &str| distinct((0..self.points.len()).map(|point| self.value(point, key)));
        let mut keys: Vec<&str> =
            self.axes.iter().map(String::as_str).filter(|key| values(key).len() > 1).collect();
        let mut take = |is_preferred: fn(&&str) -> bool| {
            let index = keys.iter().position(is_preferred).unwrap_or(0);
            (index < keys.len()).then(|| keys.remove(index))
        };
        let x_key = take(|key| !["architecture", "file"].contains(key)).unwrap_or("architecture");
        let curve_key = take(|key| *key == "architecture");
        let (x_values, curve_values) = (values(x_key), curve_key.map(values).unwrap_or_default());
        let (x_scale, ticks) = x_axis(&x_values);

        let mut panels: Vec<PlotPanel> = Vec::new();
        for ((point, source), (_, estimates)) in self.estimates() {
            let Some(estimate) = estimates.get(&metric) else { continue };
            let setting = |key: &str| {
                let unit = if key == "loss" { " %" } else { "" };
                format!("{key} = {}{unit}", self.value(point, key))
            };
            let index_in = |values: &[&str], key: &str| {
                values
                    .iter()
                    .position(|value| *value == self.value(point, key))
                    .expect("all values are listed")
            };
            let (mut name, colour) = match curve_key {
                None => (source.name().to_owned(), COLOURS[usize::from(source == RunSource::Real)]),
                Some(key @ "architecture") => {
                    let name = self.value(point, key);
                    (
                        name.to_owned(),
                        ComparedArchitecture::named(name).map_or("gray", ComparedArchitecture::colour),
                    )
                }
                Some(key) => (setting(key), COLOURS[index_in(&curve_values, key) % COLOURS.len()]),
            };
            if source == RunSource::Real && curve_key.is_some() {
                name += ", real";
            }
            let title = keys.iter().copied().map(setting).collect::<Vec<_>>().join(", ");
            let index = panels.iter().position(|panel| panel.title == title).unwrap_or(panels.len());
            if index == panels.len() {
                panels.push(PlotPanel::new(title, metrics::heading(metric), metric, scale));
            }
            let curve = PlotCurve { name, colour, is_dashed: source == RunSource::Real };
            panels[index].add(curve, ticks[index_in(&x_values, x_key)].0, *estimate);
        }
        if panels.is_empty() {
            return Err(format!("no run has measured {}, so there is no plot of it", metrics::name(metric)));
        }
        let x_label = if x_key == "loss" { "packet loss, %" } else { x_key }.to_owned();
        Ok(Plot { x_label, x_scale, ticks, panels }.svg())
    }
}

/// The scale, and the position and label of each value.
fn x_axis(values: &[&str]) -> (Option<AxisScale>, Vec<(f64, String)>) {
    let number =
        |value: &&str| value.parse().ok().filter(|it: &f64| it.is_finite()).or_else(|| millis(value));
    let labels = values.iter().map(|value| (*value).to_owned());
    let Some(numbers) = values.iter().map(number).collect::<Option<Vec<f64>>>() else {
        return (None, (0_u32..).map(f64::from).zip(labels).collect());
    };
    let min = numbers.iter().copied().fold(f64::INFINITY, f64::min);
    let is_wide = min > 0.0 && numbers.iter().any(|number| *number >= min * LOGARITHMIC_SPAN);
    (
        Some(if is_wide { AxisScale::Logarithmic } else { AxisScale::Linear }),
        numbers.into_iter().zip(labels).collect(),
    )
}
