//! Draws bars and curves with their confidence intervals.

use super::data::format_number;
use crate::study::experiment::Estimate;
use crate::study::experiment::page::{axis, short};
use quorate_common::chart::{self, Axis, Chart, Line, Medium, escape};

/// The layout of a bar chart, in SVG units.
const WIDTH: f64 = 1_000.0;
const CHAR_WIDTH: f64 = 8.5;
const VALUE_WIDTH: f64 = 92.0;
const TOP: f64 = 56.0;
const BOTTOM: f64 = 30.0;
const ROW_HEIGHT: f64 = 27.0;

pub(super) struct Bar<'a> {
    pub(super) label: &'a str,
    pub(super) colour: &'static str,
    /// Whether the value was measured on real nodes. Its bar is then drawn as an outline.
    pub(super) is_measured: bool,
    pub(super) estimate: Estimate,
}

pub(super) struct BarPanel<'a> {
    /// The panel's title, of at most two lines.
    pub(super) title: &'a str,
    pub(super) unit: &'static str,
    pub(super) bars: Vec<Bar<'a>>,
}

pub(super) struct Curve<'a> {
    pub(super) label: &'a str,
    pub(super) colour: &'static str,
    /// The offered load and the latency.
    pub(super) points: Vec<(f64, Estimate)>,
}

/// Draws panels side by side. They have the same labels, and each has a linear axis from 0.
pub(super) fn bars(panels: &[BarPanel<'_>]) -> String {
    let labels: Vec<&str> =
        panels.iter().take(1).flat_map(|panel| &panel.bars).map(|bar| bar.label).collect();
    let left = 20.0 + CHAR_WIDTH * labels.iter().map(|label| label.chars().count()).max().unwrap_or(0) as f64;
    let height = TOP + ROW_HEIGHT * labels.len() as f64 + BOTTOM;
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" \
         font-family=\"system-ui, sans-serif\" font-size=\"14\" fill=\"#1a1d21\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n"
    );
    for (row, label) in labels.into_iter().enumerate() {
        out += &text(left - 10.0, middle(row) + 5.0, "text-anchor=\"end\"", label);
    }
    let width = (WIDTH - left) / panels.len() as f64;
    for (index, panel) in panels.iter().enumerate() {
        out += &panel.render(left + width * index as f64, width - VALUE_WIDTH);
    }
    out + "</svg>\n"
}

impl BarPanel<'_> {
    fn render(&self, left: f64, width: f64) -> String {
        let axis = axis(self.unit, self.bars.iter().map(|bar| bar.estimate));
        let x = |value: f64| left + (value / axis.max).min(1.0) * width;
        let (mut out, bottom) = (String::new(), TOP + ROW_HEIGHT * self.bars.len() as f64);
        for (line, (y, style)) in
            self.title.lines().zip([(22.0, "font-weight=\"600\""), (42.0, "fill=\"#59616b\"")])
        {
            out += &text(left, y, style, line);
        }
        for (value, label) in &axis.ticks {
            out += &format!("<path d=\"M{:.1} {TOP}V{bottom}\" stroke=\"#e3e6ea\"/>", x(*value));
            out += &text(
                x(*value),
                bottom + 17.0,
                "text-anchor=\"middle\" font-size=\"11\" fill=\"#59616b\"",
                label,
            );
        }
        for (row, Bar { colour, is_measured, estimate, .. }) in self.bars.iter().enumerate() {
            let (y, low, high) = (middle(row), x(estimate.low()), x(estimate.high()));
            let paint = if *is_measured { "fill=\"#fff\" stroke-width=\"2\" stroke" } else { "fill" };
            out += &format!(
                "<rect x=\"{left:.1}\" y=\"{}\" width=\"{:.1}\" height=\"17\" {paint}=\"{colour}\"/>",
                y - 8.5,
                x(estimate.mean) - left
            );
            out +=
                &format!("<path d=\"M{low:.1} {}v10m0 -5H{high:.1}m0 -5v10\" stroke=\"#1a1d21\"/>", y - 5.0);
            out +=
                &text(high + 6.0, y + 5.0, "font-size=\"13\"", &(format_number(estimate.mean) + self.unit));
        }
        out
    }
}

/// Draws titled panels of curves. All have the same logarithmic axes.
pub(super) fn curves(panels: &[(&str, Vec<Curve<'_>>)]) -> String {
    let points = || panels.iter().flat_map(|(_, curves)| curves).flat_map(|curve| &curve.points);
    let tick = |exponent| short(10_f64.powi(exponent));
    let x = Axis::decades("offered messages a second", points().map(|(load, _)| load.log10()), tick);
    let mut charts = Vec::new();
    for (title, curves) in panels {
        let mut lines = Vec::new();
        for Curve { label, colour, points } in curves {
            let line = |width, points| Line { name: label, colour, dashes: None, width, points };
            lines.push(line(
                2.5,
                points.iter().map(|(load, latency)| (load.log10(), latency.mean.log10())).collect(),
            ));
            for (load, latency) in points {
                lines.push(line(
                    1.5,
                    [latency.low(), latency.high()].map(|end| (load.log10(), end.log10())).into(),
                ));
            }
        }
        let y = Axis::decades(title, points().map(|(_, latency)| latency.mean.log10()), tick);
        charts.push(Chart { x: x.clone(), y, lines });
    }
    chart::svg(&charts, Medium::File)
}

fn middle(row: usize) -> f64 {
    TOP + ROW_HEIGHT * (row as f64 + 0.5)
}

fn text(x: f64, y: f64, attributes: &str, content: &str) -> String {
    format!("<text x=\"{x:.1}\" y=\"{y}\" {attributes}>{}</text>\n", escape(content))
}
