//! Lays out the figures of the report: bars and curves with their confidence intervals.

use super::data::format_number;
use crate::study::experiment::Estimate;
use crate::study::experiment::page::{axis, short};
use quorate_common::chart::Axis;
use quorate_common::svg::{Svg, TEXT_COLOUR, rounded, stroke};

/// The layout, in SVG units. A chart has the proportions of a slide without its heading and caption.
const WIDTH: f64 = 1_000.0;
const HEIGHT: f64 = 440.0;
const FONT_SIZE: u32 = 16;
const CHAR_WIDTH: f64 = 9.0;
const VALUE_WIDTH: f64 = 92.0;
const TOP: f64 = 58.0;
const BARS_BOTTOM: f64 = HEIGHT - 28.0;
const CURVES_BOTTOM: f64 = HEIGHT - 80.0;
const GRID_COLOUR: &str = "#e3e6ea";
const TICK: &str = "font-size=\"13\" fill=\"#59616b\"";
/// The dash patterns of successive curves, which distinguish them without colour.
const DASHES: [&str; 4] = ["3 4", "none", "12 5", "12 4 3 4"];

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

/// Draws panels side by side. They have the same labels, and those with the same unit share a scale.
pub(super) fn bars(panels: &[BarPanel<'_>]) -> String {
    let labels: Vec<&str> =
        panels.iter().take(1).flat_map(|panel| &panel.bars).map(|bar| bar.label).collect();
    let left = 20.0 + CHAR_WIDTH * labels.iter().map(|label| label.chars().count()).max().unwrap_or(0) as f64;
    let mut svg = Svg::file(WIDTH, HEIGHT, FONT_SIZE);
    for (row, label) in labels.iter().enumerate() {
        text(&mut svg, left - 10.0, middle(row, labels.len()) + 5.0, "text-anchor=\"end\"", label);
    }
    let width = (WIDTH - left) / panels.len() as f64;
    for (index, panel) in panels.iter().enumerate() {
        let bars = panels.iter().filter(|other| other.unit == panel.unit).flat_map(|other| &other.bars);
        let axis = axis(panel.unit, bars.map(|bar| bar.estimate));
        panel.draw(&mut svg, &axis, left + width * index as f64, width - VALUE_WIDTH);
    }
    svg.finish()
}

impl BarPanel<'_> {
    fn draw(&self, svg: &mut Svg, axis: &Axis, left: f64, width: f64) {
        let x = |value| left + axis.position(value) * width;
        heading(svg, left, self.title);
        vertical_grid(svg, axis, left, width, BARS_BOTTOM);
        let thickness = (0.7 * (BARS_BOTTOM - TOP) / self.bars.len() as f64).min(44.0);
        for (row, Bar { colour, is_measured, estimate, .. }) in self.bars.iter().enumerate() {
            let (y, low, high) = (middle(row, self.bars.len()), x(estimate.low()), x(estimate.high()));
            let paint = if *is_measured { "fill=\"#fff\" stroke-width=\"2\" stroke" } else { "fill" };
            let style = format!("{paint}=\"{colour}\"");
            svg.rect(left, y - thickness / 2.0, x(estimate.mean) - left, thickness, &style);
            svg.path(&format!("M{low:.1} {:.1}v10m0 -5H{high:.1}m0 -5v10", y - 5.0), &stroke(TEXT_COLOUR));
            text(svg, high + 6.0, y + 5.0, "font-size=\"15\"", &(format_number(estimate.mean) + self.unit));
        }
    }
}

/// Draws titled panels of curves above one legend. They share a logarithmic latency axis. The load axes are
/// linear, which keeps the points of saturation apart.
pub(super) fn curves(panels: &[(&str, Vec<Curve<'_>>)]) -> String {
    let points = panels.iter().flat_map(|(_, curves)| curves).flat_map(|curve| &curve.points);
    let tick = |exponent| format_number(10_f64.powi(exponent));
    let latencies = Axis::decades("", points.map(|(_, latency)| latency.mean.log10()), tick);
    let (mut svg, width) = (Svg::file(WIDTH, HEIGHT, FONT_SIZE), WIDTH / panels.len() as f64);
    for (index, (title, curves)) in panels.iter().enumerate() {
        let left = 60.0 + width * index as f64;
        heading(&mut svg, left, title);
        curve_panel(&mut svg, curves, &latencies, left, width - 85.0);
    }
    for (index, curve) in panels.iter().take(1).flat_map(|(_, curves)| curves).enumerate() {
        let (x, y) = (170.0 + 180.0 * index as f64, HEIGHT - 14.0);
        svg.path(&format!("M{x} {y}h46"), &curve_style(index, curve));
        text(&mut svg, x + 54.0, y + 5.0, "font-weight=\"600\"", curve.label);
    }
    svg.finish()
}

fn curve_panel(svg: &mut Svg, curves: &[Curve<'_>], latencies: &Axis, left: f64, width: f64) {
    let load_max = curves.iter().flat_map(|curve| &curve.points).map(|(load, _)| *load).fold(0.0, f64::max);
    let loads = Axis::from_zero("offered messages a second", load_max, short);
    let y = |logarithm| CURVES_BOTTOM - latencies.position(logarithm) * (CURVES_BOTTOM - TOP);
    vertical_grid(svg, &loads, left, width, CURVES_BOTTOM);
    text(svg, left + width / 2.0, CURVES_BOTTOM + 40.0, "text-anchor=\"middle\"", &loads.label);
    for (logarithm, label) in &latencies.ticks {
        svg.path(&format!("M{left:.1} {:.1}h{width:.1}", y(*logarithm)), &stroke(GRID_COLOUR));
        text(svg, left - 6.0, y(*logarithm) + 4.0, &format!("text-anchor=\"end\" {TICK}"), label);
    }
    for (index, curve) in curves.iter().enumerate() {
        let mut corners = Vec::new();
        for (load, latency) in &curve.points {
            let x = left + loads.position(*load) * width;
            let [low, mean, high] = [latency.low(), latency.mean, latency.high()].map(|ms| y(ms.log10()));
            corners.push((x, mean));
            svg.point(x, mean, (low, high), curve.colour);
        }
        svg.polyline(&corners, &curve_style(index, curve));
    }
}

fn curve_style(index: usize, curve: &Curve<'_>) -> String {
    let dashes = DASHES[index % DASHES.len()];
    format!("{} stroke-width=\"2.5\" stroke-dasharray=\"{dashes}\"", stroke(curve.colour))
}

fn heading(svg: &mut Svg, left: f64, title: &str) {
    let styles = [(22.0, "font-weight=\"600\""), (43.0, "font-size=\"15\" fill=\"#59616b\"")];
    for (line, (y, style)) in title.lines().zip(styles) {
        text(svg, left, y, style, line);
    }
}

fn vertical_grid(svg: &mut Svg, axis: &Axis, left: f64, width: f64, bottom: f64) {
    for (value, label) in &axis.ticks {
        let x = left + axis.position(*value) * width;
        svg.path(&format!("M{x:.1} {TOP}V{bottom}"), &stroke(GRID_COLOUR));
        text(svg, x, bottom + 18.0, &format!("text-anchor=\"middle\" {TICK}"), label);
    }
}

fn middle(row: usize, rows: usize) -> f64 {
    TOP + (BARS_BOTTOM - TOP) * (row as f64 + 0.5) / rows as f64
}

fn text(svg: &mut Svg, x: f64, y: f64, style: &str, content: &str) {
    svg.text(rounded(x), rounded(y), style, content);
}
