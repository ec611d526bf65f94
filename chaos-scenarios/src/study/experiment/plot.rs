//! Arranges means and their confidence intervals as the curves and panels of a chart.

use super::estimate::Estimate;
use super::format::short;
use super::metric::Metric;
use quorate_common::chart::{self, Axis, DisplayMedium, Point, Series, SeriesShape};

/// The dash patterns of successive curves, which distinguish them without colour.
pub(crate) const DASHES: [&str; 6] = ["none", "6 3", "2 3", "12 4 3 4", "12 5", "20 4"];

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
    curves: Vec<(PlotCurve, Vec<PlotPoint>)>,
}

#[derive(Clone, Copy)]
pub(crate) struct PlotPoint {
    pub(crate) x: f64,
    pub(crate) estimate: Estimate,
    /// Whether one of its runs was saturated or unfinished.
    pub(crate) is_doubtful: bool,
}

/// An entry of the legend.
#[derive(PartialEq)]
pub(crate) struct PlotCurve {
    pub(crate) name: String,
    pub(crate) colour: &'static str,
    /// The index of its marker, which distinguishes it without colour.
    pub(crate) marker: usize,
    pub(crate) dashes: &'static str,
    pub(crate) is_hollow: bool,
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

    pub(crate) fn add(&mut self, curve: PlotCurve, point: PlotPoint) {
        let index = self.curves.iter().position(|(known, _)| *known == curve).unwrap_or(self.curves.len());
        if index == self.curves.len() {
            self.curves.push((curve, Vec::new()));
        }
        if self.scale.apply(point.estimate.mean).is_finite() {
            let points = &mut self.curves[index].1;
            points.insert(points.partition_point(|other| other.x < point.x), point);
        }
    }

    /// The lower end of the interval, the mean and the upper end, on this panel's scale.
    fn levels(&self, estimate: Estimate) -> [f64; 3] {
        let high = estimate.high().min(self.metric.ceiling().max(estimate.mean));
        [estimate.low(), estimate.mean, high].map(|value| self.scale.apply(value))
    }

    fn series(&self, x_scale: AxisScale) -> Vec<Series> {
        let point = |&PlotPoint { x, estimate, is_doubtful }: &PlotPoint| {
            let [low, mean, high] = self.levels(estimate);
            Point {
                interval: Some((low, high)),
                is_highlighted: is_doubtful,
                ..Point::new(x_scale.apply(x), mean)
            }
        };
        let series = self.curves.iter().map(|(curve, points)| Series {
            marker: curve.marker,
            dashes: curve.dashes,
            is_hollow: curve.is_hollow,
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
        let points = || self.panels.iter().flat_map(|panel| &panel.curves).flat_map(|(_, points)| points);
        let mut caption = match points().any(|point| point.estimate.margin.is_some()) {
            true => "Means over seeds, with 95 % confidence intervals".to_owned(),
            false => "One seed, so there are no confidence intervals".to_owned(),
        };
        if points().any(|point| point.is_doubtful) {
            caption += "\nIn a square: a saturated or unfinished run, so the value depends on its length";
        }
        chart::svg(&Vec::from_iter(panels), &caption, DisplayMedium::File)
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
        let label: fn(f64) -> String = match panel.metric.name().ends_with("_ms") {
            true => |value| super::significant(value, 3).to_string(),
            false => short,
        };
        let curves =
            self.panels.iter().filter(|other| other.metric == panel.metric).flat_map(|it| &it.curves);
        let levels = curves.flat_map(|(_, points)| points).flat_map(|point| panel.levels(point.estimate));
        let levels = levels.filter(|level| level.is_finite());
        match panel.scale {
            AxisScale::Linear => Axis::from_zero(&panel.y_label, levels.fold(0.0, f64::max), label),
            AxisScale::Logarithmic => {
                Axis::decades(&panel.y_label, levels, |power| label(10_f64.powi(power)))
            }
        }
    }
}
