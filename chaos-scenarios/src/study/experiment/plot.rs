//! Arranges means and their confidence intervals as the curves and panels of a chart.

use super::estimate::Estimate;
use super::metric::Metric;
use super::page::short;
use quorate_common::chart::{self, Axis, DisplayMedium, Point, Series, SeriesShape};

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum AxisScale {
    Linear,
    /// A mean of 0 is not drawn.
    Logarithmic,
}

/// Panels with one x axis and one legend. Panels of the same metric also share their y axis.
pub(crate) struct Plot {
    pub(crate) x_label: String,
    /// `None` for categories, which no line connects.
    pub(crate) x_scale: Option<AxisScale>,
    pub(crate) ticks: Vec<(f64, String)>,
    pub(crate) panels: Vec<PlotPanel>,
}

pub(crate) struct PlotPanel {
    pub(crate) title: String,
    y_label: String,
    metric: Metric,
    scale: AxisScale,
    curves: Vec<(PlotCurve, Vec<(f64, Estimate)>)>,
}

/// An entry of the legend.
#[derive(PartialEq)]
pub(crate) struct PlotCurve {
    pub(crate) name: String,
    pub(crate) colour: &'static str,
    /// A dashed curve also has hollow markers.
    pub(crate) is_dashed: bool,
}

impl AxisScale {
    fn apply(self, value: f64) -> f64 {
        if self == AxisScale::Logarithmic { value.log10() } else { value }
    }
}

impl PlotPanel {
    pub(crate) fn new(title: String, y_label: String, metric: Metric, scale: AxisScale) -> Self {
        PlotPanel { title, y_label, metric, scale, curves: Vec::new() }
    }

    pub(crate) fn add(&mut self, curve: PlotCurve, x: f64, estimate: Estimate) {
        let index = self.curves.iter().position(|(known, _)| *known == curve).unwrap_or(self.curves.len());
        if index == self.curves.len() {
            self.curves.push((curve, Vec::new()));
        }
        if self.scale.apply(estimate.mean).is_finite() {
            let points = &mut self.curves[index].1;
            points.insert(points.partition_point(|point| point.0 < x), (x, estimate));
        }
    }

    /// The lower end of the interval, the mean and the upper end, on this panel's scale.
    fn levels(&self, estimate: Estimate) -> [f64; 3] {
        let high = estimate.high().min(self.metric.ceiling().max(estimate.mean));
        [estimate.low(), estimate.mean, high].map(|value| self.scale.apply(value))
    }

    fn series(&self, x_scale: AxisScale) -> Vec<Series> {
        let point = |&(x, estimate): &(f64, Estimate)| {
            let [low, mean, high] = self.levels(estimate);
            Point { interval: Some((low, high)), ..Point::new(x_scale.apply(x), mean) }
        };
        let series = self.curves.iter().map(|(curve, points)| Series {
            dashes: if curve.is_dashed { "5 4" } else { "none" },
            is_hollow: curve.is_dashed,
            points: points.iter().map(point).collect(),
            ..Series::new(&curve.name, curve.colour)
        });
        series.collect()
    }
}

impl Plot {
    pub(crate) fn svg(&self) -> String {
        let x_scale = self.x_scale.unwrap_or(AxisScale::Linear);
        let panels = self.panels.iter().map(|panel| chart::Panel {
            title: panel.title.clone(),
            x: self.x_axis(x_scale),
            y: self.y_axis(panel),
            shape: if self.x_scale.is_some() { SeriesShape::Lines } else { SeriesShape::Markers },
            series: panel.series(x_scale),
            event: None,
        });
        let mut points = self.panels.iter().flat_map(|panel| &panel.curves).flat_map(|(_, points)| points);
        let caption = match points.any(|(_, estimate)| estimate.margin.is_some()) {
            true => "Means over seeds, with 95 % confidence intervals",
            false => "One seed, so there are no confidence intervals",
        };
        chart::svg(&Vec::from_iter(panels), caption, DisplayMedium::File)
    }

    fn x_axis(&self, scale: AxisScale) -> Axis {
        let mut ticks: Vec<_> =
            self.ticks.iter().map(|(x, label)| (scale.apply(*x), label.clone())).collect();
        ticks.sort_by(|one, other| one.0.total_cmp(&other.0));
        let [min, max] = [ticks.first(), ticks.last()].map(|tick| tick.map_or(0.0, |tick| tick.0));
        let margin = if self.x_scale.is_some() && min < max { (max - min) / 10.0 } else { 0.5 };
        let note = if scale == AxisScale::Logarithmic { " (logarithmic)" } else { "" };
        Axis { label: format!("{}{note}", self.x_label), min: min - margin, max: max + margin, ticks }
    }

    fn y_axis(&self, panel: &PlotPanel) -> Axis {
        // Milliseconds already have a prefix, so they get no second one.
        let label: fn(f64) -> String = match panel.metric.unit() {
            " ms" => |value| super::significant(value, 3).to_string(),
            _ => short,
        };
        let curves =
            self.panels.iter().filter(|other| other.metric == panel.metric).flat_map(|it| &it.curves);
        let levels = curves.flat_map(|(_, points)| points).flat_map(|point| panel.levels(point.1));
        let levels = levels.filter(|level| level.is_finite());
        match panel.scale {
            AxisScale::Linear => Axis::from_zero(&panel.y_label, levels.fold(0.0, f64::max), label),
            AxisScale::Logarithmic => {
                Axis::decades(&panel.y_label, levels, |power| label(10_f64.powi(power)))
            }
        }
    }
}
