//! One pair of axes with its data, and how it is drawn.

use super::{Axis, DisplayMedium, ROW_HEIGHT};
use crate::svg::{Svg, TEXT_COLOUR, rounded, stroke};

/// These two styles are translucent, so that they also suit a dark page.
pub(super) const MUTED_STYLE: &str = "opacity=\".72\"";
const GRID_STYLE: &str = "stroke=\"#8884\"";
const CENTRED: &str = "text-anchor=\"middle\"";
const WIDTH_MIN: f64 = 360.0;
/// The horizontal offset between neighbouring series, which keeps equal values and their intervals visible.
const DODGE: f64 = 4.0;
/// The outlines of the markers other than the circle, from their centres: a triangle, a diamond, a square, an inverted
/// triangle, a cross, and triangles that point right and left.
const MARKERS: [&str; 7] = [
    "m0 -5l4.8 8.4h-9.6z",
    "m0 -5l5 5l-5 5l-5 -5z",
    "m-3.4 -3.4h6.8v6.8h-6.8z",
    "m0 5l4.8 -8.4h-9.6z",
    "m-1.5 -5h3v3.5h3.5v3h-3.5v3.5h-3v-3.5h-3.5v-3h3.5z",
    "m5 0l-8.4 4.8v-9.6z",
    "m-5 0l8.4 4.8v-9.6z",
];

/// A plot area with its axes.
#[derive(Clone, Debug)]
pub struct Panel {
    /// At most two lines.
    pub title: String,
    pub x: Axis,
    pub y: Axis,
    pub shape: SeriesShape,
    /// The data, in drawing order.
    pub series: Vec<Series>,
    /// The position and the label of a vertical line.
    pub event: Option<(f64, String)>,
}

/// How a panel shows its points.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeriesShape {
    Lines,
    /// Unconnected markers, for categories on the x axis.
    Markers,
    /// Horizontal bars, for categories on the y axis. Each is followed by the name of its series.
    Bars,
}

/// Points with one style.
#[derive(Clone, Debug)]
pub struct Series {
    /// Series with the same name share one entry of the legend.
    pub name: String,
    /// An SVG colour.
    pub colour: &'static str,
    /// An SVG dash pattern, or `none`.
    pub dashes: &'static str,
    /// Selects the shape of the markers. 0 is a circle.
    pub marker: usize,
    /// Whether markers and bars are only outlined.
    pub is_hollow: bool,
    pub points: Vec<Point>,
}

#[derive(Clone, Copy, Debug)]
pub struct Point {
    pub x: f64,
    pub y: f64,
    /// The ends of the value's error bar. Only a point with an interval gets a marker.
    pub interval: Option<(f64, f64)>,
    /// Whether a square surrounds the point.
    pub is_highlighted: bool,
}

/// The position and the size of a plot area.
#[derive(Clone, Copy)]
pub(super) struct PlotArea {
    pub(super) left: f64,
    pub(super) top: f64,
    pub(super) width: f64,
    pub(super) height: f64,
}

impl Point {
    pub fn new(x: f64, y: f64) -> Self {
        Point { x, y, interval: None, is_highlighted: false }
    }
}

impl Series {
    /// A solid series without points.
    pub fn new(name: &str, colour: &'static str) -> Self {
        Series {
            name: name.to_owned(),
            colour,
            dashes: "none",
            marker: 0,
            is_hollow: false,
            points: Vec::new(),
        }
    }

    /// Draws the sample for the legend.
    pub(super) fn draw_sample(&self, svg: &mut Svg, x: f64, y: f64, medium: DisplayMedium) {
        svg.path(&format!("M{x:.1} {y:.1}h30"), &self.line_style(medium));
        if self.points.iter().any(|point| point.interval.is_some()) {
            self.draw_marker(svg, x + 15.0, y);
        }
    }

    fn draw_marker(&self, svg: &mut Svg, x: f64, y: f64) {
        match (self.marker % (MARKERS.len() + 1)).checked_sub(1) {
            None => svg.circle(x, y, 3.5, &self.fill_style()),
            Some(index) => svg.path(&format!("M{x:.1} {y:.1}{}", MARKERS[index]), &self.fill_style()),
        }
    }

    fn line_style(&self, medium: DisplayMedium) -> String {
        let width = if medium == DisplayMedium::Slide { 2.5 } else { 1.8 };
        format!("{} stroke-width=\"{width}\" stroke-dasharray=\"{}\"", stroke(self.colour), self.dashes)
    }

    fn fill_style(&self) -> String {
        let paint = if self.is_hollow { "fill=\"#fff\" stroke-width=\"2\" stroke" } else { "fill" };
        format!("{paint}=\"{}\"", self.colour)
    }
}

impl Panel {
    pub(super) fn left_margin(&self, medium: DisplayMedium) -> f64 {
        let label = if self.y.label.is_empty() { 0.0 } else { ROW_HEIGHT };
        (16.0 + label + widest_tick(&self.y, medium)).ceil()
    }

    pub(super) fn right_margin(&self) -> f64 {
        if self.shape == SeriesShape::Bars { 80.0 } else { 22.0 }
    }

    pub(super) fn top_margin(&self) -> f64 {
        14.0 + ROW_HEIGHT * self.title.lines().count().max(1) as f64
    }

    pub(super) fn bottom_margin(&self) -> f64 {
        if self.x.label.is_empty() { 26.0 } else { 48.0 }
    }

    /// The width of a plot area that fits the title and the names of all categories.
    pub(super) fn width_min(&self, medium: DisplayMedium) -> f64 {
        let categories = if self.shape == SeriesShape::Markers { self.x.ticks.len() as f64 } else { 0.0 };
        WIDTH_MIN.max(categories * (widest_tick(&self.x, medium) + 8.0)).max(medium.text_width(&self.title))
    }

    /// Draws the panel. Its title starts `top_margin` above `area`.
    pub(super) fn draw(&self, svg: &mut Svg, area: PlotArea, top_margin: f64, medium: DisplayMedium) {
        for (row, (line, style)) in (1..).zip(self.title.lines().zip(["font-weight=\"600\"", MUTED_STYLE])) {
            svg.text(rounded(area.left), area.top - top_margin + ROW_HEIGHT * f64::from(row), style, line);
        }
        self.draw_axes(svg, area, medium);
        if let Some((value, label)) = &self.event {
            let x = self.x_at(area, *value);
            svg.path(&format!("M{x:.1} {}v{}", area.top, area.height), &stroke(TEXT_COLOUR));
            svg.text(rounded(x + 5.0), area.top + 16.0, MUTED_STYLE, label);
        }
        // Categories have no exact position, so their markers can be further apart.
        let spread = area.width / (self.x.ticks.len() * (self.series.len() + 2)) as f64;
        let points = self.series.iter().map(|series| series.points.len()).sum::<usize>();
        let dodge = match (self.shape, medium) {
            (SeriesShape::Markers, _) => spread.min(3.0 * DODGE),
            // A shift must stay small beside the distance between two points of a curve.
            (_, DisplayMedium::File) => DODGE.min(area.width / (4 * points).max(1) as f64),
            (_, DisplayMedium::Slide | DisplayMedium::Html) => 0.0,
        };
        for (index, series) in self.series.iter().enumerate() {
            let left = area.left + (index as f64 - (self.series.len() - 1) as f64 / 2.0) * dodge;
            match self.shape {
                SeriesShape::Bars => self.draw_bars(svg, area, series),
                SeriesShape::Lines | SeriesShape::Markers => {
                    self.draw_points(svg, PlotArea { left, ..area }, series, medium);
                }
            }
        }
    }

    fn draw_axes(&self, svg: &mut Svg, area: PlotArea, medium: DisplayMedium) {
        let PlotArea { left, top, width, height } = area;
        let tick_style = format!("font-size=\"13\" {MUTED_STYLE}");
        for (value, label) in &self.y.ticks {
            let (y, is_category) = (self.y_at(area, *value), self.shape == SeriesShape::Bars);
            if !is_category {
                svg.path(&format!("M{left:.1} {y:.1}h{width:.1}"), GRID_STYLE);
            }
            let style = format!("text-anchor=\"end\" {}", if is_category { "" } else { &tick_style });
            svg.text(rounded(left - 8.0), rounded(y + 4.5), style.trim_end(), label);
        }
        let mut labelled_until = f64::NEG_INFINITY;
        for (value, label) in &self.x.ticks {
            // Ticks have the font size of a file in every medium.
            let (x, half) = (self.x_at(area, *value), DisplayMedium::File.text_width(label) / 2.0);
            svg.path(&format!("M{x:.1} {top}v{height}"), GRID_STYLE);
            if x - half > labelled_until {
                svg.text(rounded(x), top + height + 18.0, &format!("{CENTRED} {tick_style}"), label);
                labelled_until = x + half + 2.0;
            }
        }
        if !self.x.label.is_empty() {
            svg.text(rounded(left + width / 2.0), top + height + 39.0, CENTRED, &self.x.label);
        }
        if !self.y.label.is_empty() {
            let (x, upright) = (left - self.left_margin(medium) + 18.0, "transform=\"rotate(-90)\"");
            svg.text(-top - height / 2.0, rounded(x), &format!("{CENTRED} {upright}"), &self.y.label);
        }
    }

    fn draw_points(&self, svg: &mut Svg, area: PlotArea, series: &Series, medium: DisplayMedium) {
        let place = |point: &Point| (self.x_at(area, point.x), self.y_at(area, point.y));
        if self.shape == SeriesShape::Lines {
            svg.polyline(&Vec::from_iter(series.points.iter().map(place)), &series.line_style(medium));
        }
        for point in &series.points {
            let (x, y) = place(point);
            if let Some((low, high)) = point.interval {
                let (low, high) = (self.y_at(area, low), self.y_at(area, high));
                svg.path(&format!("M{x:.1} {low:.1}V{high:.1}"), &stroke(series.colour));
                series.draw_marker(svg, x, y);
            }
            if point.is_highlighted {
                let outline = format!("fill=\"none\" {} stroke-width=\"2\"", stroke(series.colour));
                svg.rect(x - 8.0, y - 8.0, 16.0, 16.0, &outline);
            }
        }
    }

    fn draw_bars(&self, svg: &mut Svg, area: PlotArea, series: &Series) {
        let thickness = (0.7 * area.height / self.series.len() as f64).min(44.0);
        for point in &series.points {
            let (low, high) = point.interval.unwrap_or((point.x, point.x));
            let ([low, x, high], y) =
                ([low, point.x, high].map(|x| self.x_at(area, x)), self.y_at(area, point.y));
            svg.rect(area.left, y - thickness / 2.0, x - area.left, thickness, &series.fill_style());
            svg.path(&format!("M{low:.1} {:.1}v10m0 -5H{high:.1}m0 -5v10", y - 5.0), &stroke(TEXT_COLOUR));
            svg.text(rounded(high + 6.0), rounded(y + 5.0), "font-size=\"15\"", &series.name);
        }
    }

    fn x_at(&self, area: PlotArea, value: f64) -> f64 {
        area.left + self.x.position(value) * area.width
    }

    fn y_at(&self, area: PlotArea, value: f64) -> f64 {
        area.top + (1.0 - self.y.position(value)) * area.height
    }
}

fn widest_tick(axis: &Axis, medium: DisplayMedium) -> f64 {
    axis.ticks.iter().map(|(_, label)| medium.text_width(label)).fold(0.0, f64::max)
}
