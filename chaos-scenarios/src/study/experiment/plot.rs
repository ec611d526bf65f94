//! Draws means and their confidence intervals as curves in a grid of panels.

use super::estimate::Estimate;
use super::metric::Metric;
use super::page::short;
use quorate_common::chart::Axis;
use quorate_common::svg::{Svg, rounded, stroke};

/// The size of a plot area, and the margins around it, in SVG units.
const WIDTH_MIN: f64 = 360.0;
const HEIGHT: f64 = 240.0;
const LEFT: f64 = 76.0;
const RIGHT: f64 = 16.0;
const TOP: f64 = 36.0;
const BOTTOM: f64 = 48.0;
const ROW_HEIGHT: f64 = 22.0;
/// An upper estimate of the average width of a character.
const CHAR_WIDTH: f64 = 7.5;
/// The horizontal offset between neighbouring curves, which keeps equal values and their intervals visible.
const DODGE: f64 = 4.0;
const CENTRED: &str = "text-anchor=\"middle\"";

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Scale {
    Linear,
    /// A mean of 0 is not drawn.
    Logarithmic,
}

/// Panels with one x axis and one legend. Panels of the same metric also share their y axis.
pub(crate) struct Plot {
    pub(crate) x_label: String,
    /// `None` for categories, which no line connects.
    pub(crate) x_scale: Option<Scale>,
    pub(crate) ticks: Vec<(f64, String)>,
    pub(crate) panels: Vec<Panel>,
}

pub(crate) struct Panel {
    pub(crate) title: String,
    y_label: String,
    metric: Metric,
    scale: Scale,
    curves: Vec<(Curve, Vec<(f64, Estimate)>)>,
}

/// An entry of the legend.
#[derive(PartialEq)]
pub(crate) struct Curve {
    pub(crate) name: String,
    pub(crate) colour: &'static str,
    /// A dashed curve also has hollow markers.
    pub(crate) is_dashed: bool,
}

impl Scale {
    fn apply(self, value: f64) -> f64 {
        if self == Scale::Logarithmic { value.log10() } else { value }
    }
}

impl Panel {
    pub(crate) fn new(title: String, y_label: String, metric: Metric, scale: Scale) -> Self {
        Panel { title, y_label, metric, scale, curves: Vec::new() }
    }

    pub(crate) fn add(&mut self, curve: Curve, x: f64, estimate: Estimate) {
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
}

impl Curve {
    fn draw_marker(&self, svg: &mut Svg, x: f64, [low, mean, high]: [f64; 3]) {
        svg.point(x, mean, (low, high), self.colour);
        if self.is_dashed {
            svg.rect(x - 3.5, mean - 3.5, 7.0, 7.0, &format!("fill=\"#fff\" {}", stroke(self.colour)));
        }
    }

    fn style(&self) -> String {
        let dashes = if self.is_dashed { " stroke-dasharray=\"5 4\"" } else { "" };
        format!("{} stroke-width=\"1.8\"{dashes}", stroke(self.colour))
    }
}

impl Plot {
    pub(crate) fn svg(&self) -> String {
        let mut legend: Vec<&Curve> = Vec::new();
        for (curve, _) in self.panels.iter().flat_map(|panel| &panel.curves) {
            if !legend.contains(&curve) {
                legend.push(curve);
            }
        }
        let columns = if self.panels.len() == 4 { 2 } else { self.panels.len().clamp(1, 3) };
        let (cell_width, cell_height) = (LEFT + self.width() + RIGHT, TOP + HEIGHT + BOTTOM);
        let right = columns as f64 * cell_width;
        let bottom = self.panels.len().div_ceil(columns) as f64 * cell_height;
        let legend_width = 52.0 + widest(legend.iter().map(|curve| &curve.name));
        let height = ROW_HEIGHT + bottom.max(TOP + ROW_HEIGHT * legend.len() as f64);
        let mut svg = Svg::file(right + legend_width, height, 13);
        for (index, panel) in self.panels.iter().enumerate() {
            let (column, row) = ((index % columns) as f64, (index / columns) as f64);
            self.draw(&mut svg, panel, column * cell_width + LEFT, row * cell_height + TOP);
        }
        for (index, curve) in legend.into_iter().enumerate() {
            let y = TOP + 8.0 + ROW_HEIGHT * index as f64;
            svg.path(&format!("M{right} {y}h30"), &curve.style());
            curve.draw_marker(&mut svg, right + 15.0, [y; 3]);
            svg.text(right + 38.0, y + 4.0, "", &curve.name);
        }
        let mut points = self.panels.iter().flat_map(|panel| &panel.curves).flat_map(|(_, points)| points);
        let caption = match points.any(|(_, estimate)| estimate.margin.is_some()) {
            true => "Means over seeds, with 95 % confidence intervals",
            false => "One seed, so there are no confidence intervals",
        };
        svg.text(LEFT, bottom + 12.0, "font-size=\"11\" fill=\"#59616b\"", caption);
        svg.finish()
    }

    /// The width of a plot area, which fits its title and the names of all categories.
    fn width(&self) -> f64 {
        let categories = if self.x_scale.is_none() { self.ticks.len() as f64 } else { 0.0 };
        let names = categories * (widest(self.ticks.iter().map(|tick| &tick.1)) + CHAR_WIDTH);
        WIDTH_MIN.max(names).max(widest(self.panels.iter().map(|panel| &panel.title)))
    }

    fn x_axis(&self, scale: Scale) -> Axis {
        let mut ticks: Vec<_> =
            self.ticks.iter().map(|(x, label)| (scale.apply(*x), label.clone())).collect();
        ticks.sort_by(|one, other| one.0.total_cmp(&other.0));
        let [min, max] = [ticks.first(), ticks.last()].map(|tick| tick.map_or(0.0, |tick| tick.0));
        let margin = if self.x_scale.is_some() && min < max { (max - min) / 10.0 } else { 0.5 };
        let note = if scale == Scale::Logarithmic { " (logarithmic)" } else { "" };
        Axis { label: format!("{}{note}", self.x_label), min: min - margin, max: max + margin, ticks }
    }

    fn y_axis(&self, panel: &Panel) -> Axis {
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
            Scale::Linear => Axis::from_zero(&panel.y_label, levels.fold(0.0, f64::max), label),
            Scale::Logarithmic => Axis::decades(&panel.y_label, levels, |power| label(10_f64.powi(power))),
        }
    }

    fn draw(&self, svg: &mut Svg, panel: &Panel, left: f64, top: f64) {
        let (width, bottom, x_scale) = (self.width(), top + HEIGHT, self.x_scale.unwrap_or(Scale::Linear));
        let (x_axis, y_axis) = (self.x_axis(x_scale), self.y_axis(panel));
        let x = |value| left + x_axis.position(value) * width;
        let y = |value| bottom - y_axis.position(value) * HEIGHT;
        svg.text(left, top - 14.0, "font-weight=\"600\"", &panel.title);
        let upright = format!("{CENTRED} transform=\"rotate(-90)\"");
        svg.text(-top - HEIGHT / 2.0, left - 54.0, &upright, &y_axis.label);
        svg.text(left + width / 2.0, bottom + 38.0, CENTRED, &x_axis.label);
        for (value, label) in &y_axis.ticks {
            svg.path(&format!("M{left} {:.1}h{width}", y(*value)), &stroke("#d5d9de"));
            svg.text(left - 8.0, rounded(y(*value) + 4.0), "text-anchor=\"end\"", label);
        }
        let mut labelled_until = f64::NEG_INFINITY;
        for (value, label) in &x_axis.ticks {
            let (x, half) = (x(*value), widest(std::iter::once(label)) / 2.0);
            svg.path(&format!("M{x:.1} {bottom}v5"), &stroke("#59616b"));
            if x - half > labelled_until {
                svg.text(rounded(x), bottom + 20.0, CENTRED, label);
                labelled_until = x + half + 2.0;
            }
        }
        // Categories have no exact position, so their markers can be further apart.
        let spread = width / (self.ticks.len() * (panel.curves.len() + 2)) as f64;
        let dodge = if self.x_scale.is_some() { DODGE } else { spread.min(3.0 * DODGE) };
        for (index, (curve, points)) in panel.curves.iter().enumerate() {
            let offset = (index as f64 - (panel.curves.len() - 1) as f64 / 2.0) * dodge;
            let place =
                |point: &(f64, Estimate)| (x(x_scale.apply(point.0)) + offset, panel.levels(point.1).map(y));
            if self.x_scale.is_some() {
                let means: Vec<_> = points.iter().map(place).map(|(x, [_, mean, _])| (x, mean)).collect();
                svg.polyline(&means, &curve.style());
            }
            points.iter().map(place).for_each(|(x, levels)| curve.draw_marker(svg, x, levels));
        }
    }
}

fn widest<'a>(texts: impl Iterator<Item = &'a String>) -> f64 {
    texts.map(|text| text.chars().count()).max().unwrap_or(0) as f64 * CHAR_WIDTH
}
