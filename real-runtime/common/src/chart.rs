//! Renders line charts as SVG, for the reports of `quorate bench` and `chaos compare`.
//!
//! Axes are linear. For a logarithmic axis, pass the logarithms of the values and label the ticks
//! accordingly. All text is escaped.

use crate::svg::{Svg, rounded, stroke};

/// The height of a plot area, and the margins around it, in SVG units.
const HEIGHT: f64 = 230.0;
const LEFT: f64 = 62.0;
const RIGHT: f64 = 14.0;
const TOP: f64 = 44.0;
const BOTTOM: f64 = 40.0;
const FONT_SIZE: u32 = 13;
const LEGEND_WIDTH_MIN: f64 = 140.0;
const LEGEND_ROW_HEIGHT: f64 = 22.0;
/// An upper estimate of the average width of a character.
const CHAR_WIDTH: f64 = 8.0;

/// Where an SVG image is displayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Medium {
    /// A standalone SVG file, with a white background and narrow charts.
    File,
    /// Inside an HTML page, in the page's text colour and with wide panels.
    Html,
}

/// A line chart. The label of the `y` axis is its heading.
#[derive(Clone, Debug)]
pub struct Chart<'a> {
    /// The horizontal axis.
    pub x: Axis,
    /// The vertical axis.
    pub y: Axis,
    /// The data series, in drawing order.
    pub lines: Vec<Line<'a>>,
}

/// The label, range and ticks of an axis. Points outside the range are clamped to it.
#[derive(Clone, Debug)]
pub struct Axis {
    /// The quantity and its unit.
    pub label: String,
    /// The lowest value.
    pub min: f64,
    /// The highest value.
    pub max: f64,
    /// The value and the label of each tick.
    pub ticks: Vec<(f64, String)>,
}

/// A data series.
#[derive(Clone, Debug)]
pub struct Line<'a> {
    /// The name in the legend. Lines with the same name share one entry.
    pub name: &'a str,
    /// An SVG colour.
    pub colour: &'static str,
    /// An SVG dash pattern, or `None` for a solid line.
    pub dashes: Option<&'static str>,
    /// The stroke width.
    pub width: f64,
    /// The `(x, y)` values.
    pub points: Vec<(f64, f64)>,
}

/// Renders `charts` side by side, followed by one legend for all of them.
pub fn svg(charts: &[Chart<'_>], medium: Medium) -> String {
    let mut legend: Vec<&Line<'_>> = Vec::new();
    for line in charts.iter().flat_map(|chart| &chart.lines) {
        if legend.iter().all(|entry| entry.name != line.name) {
            legend.push(line);
        }
    }
    let longest_name = legend.iter().map(|line| line.name.chars().count()).max().unwrap_or(0);
    let legend_left = charts.len() as f64 * medium.panel_width();
    let width = legend_left + LEGEND_WIDTH_MIN.max(48.0 + CHAR_WIDTH * longest_name as f64);
    let height = TOP + HEIGHT.max(LEGEND_ROW_HEIGHT * legend.len() as f64) + BOTTOM;
    let mut svg = match medium {
        Medium::File => Svg::file(width, height, FONT_SIZE),
        Medium::Html => {
            let titles = charts.iter().map(|chart| format!("{} by {}", chart.y.label, chart.x.label));
            Svg::inline(width, height, FONT_SIZE, &titles.collect::<Vec<_>>().join("; "))
        }
    };
    for (index, chart) in charts.iter().enumerate() {
        chart.draw(&mut svg, index as f64 * medium.panel_width() + LEFT, medium);
    }
    for (index, line) in legend.into_iter().enumerate() {
        let (x, y) = (legend_left + 16.0, TOP + 14.0 + LEGEND_ROW_HEIGHT * index as f64);
        svg.path(&format!("M{x} {y}h18"), &format!("{} stroke-width=\"3\"", line.stroke()));
        svg.text(x + 24.0, y + 4.0, "", line.name);
    }
    svg.finish()
}

impl Medium {
    /// The width of one chart, including its margins.
    fn panel_width(self) -> f64 {
        match self {
            Medium::File => 392.0,
            Medium::Html => 640.0,
        }
    }
}

impl Chart<'_> {
    /// Renders the axes and lines, with the plot area starting at `left`.
    fn draw(&self, svg: &mut Svg, left: f64, medium: Medium) {
        let (grid, muted) = match medium {
            Medium::File => ("#d5d9de", "#59616b"),
            Medium::Html => ("#8884", "currentColor"),
        };
        let (width, bottom) = (medium.panel_width() - LEFT - RIGHT, TOP + HEIGHT);
        let x = |value| left + self.x.position(value) * width;
        let y = |value| bottom - self.y.position(value) * HEIGHT;
        svg.text(left, 24.0, "font-weight=\"600\"", &self.y.label);
        for (value, label) in &self.y.ticks {
            svg.path(&format!("M{left} {:.1}h{width}", y(*value)), &stroke(grid));
            svg.text(left - 8.0, rounded(y(*value) + 4.0), "text-anchor=\"end\"", label);
        }
        for (value, label) in &self.x.ticks {
            if medium == Medium::Html {
                svg.path(&format!("M{:.1} {TOP}v{HEIGHT}", x(*value)), &stroke(grid));
            }
            svg.text(rounded(x(*value)), bottom + 18.0, "text-anchor=\"middle\"", label);
        }
        let style = format!("text-anchor=\"middle\" fill=\"{muted}\"");
        svg.text(left + width / 2.0, bottom + 34.0, &style, &self.x.label);
        for line in &self.lines {
            let points: Vec<_> = line.points.iter().map(|point| (x(point.0), y(point.1))).collect();
            svg.polyline(&points, &format!("{} stroke-width=\"{:.1}\"", line.stroke(), line.width));
        }
    }
}

impl Axis {
    /// An axis from 0 to a round number of at least `max`, with ticks at round numbers.
    pub fn from_zero(label: &str, max: f64, tick_label: impl Fn(f64) -> String) -> Self {
        let max = max.max(1.0);
        let step_min = max / 5.0;
        let power = 10_f64.powf(step_min.log10().floor());
        let steps = [1.0, 2.0, 5.0, 10.0].map(|factor| factor * power);
        let step = steps.into_iter().find(|step| *step >= step_min).unwrap_or(max);
        let count = (max / step).ceil() as u32;
        let ticks = (0..=count).map(|index| f64::from(index) * step).map(|value| (value, tick_label(value)));
        Axis { label: label.to_owned(), min: 0.0, max: f64::from(count) * step, ticks: ticks.collect() }
    }

    /// A logarithmic axis that spans whole powers of ten and contains all `logarithms` (base 10).
    /// `tick_label` receives the exponent of each tick.
    pub fn decades(
        label: &str,
        logarithms: impl IntoIterator<Item = f64>,
        tick_label: impl Fn(i32) -> String,
    ) -> Self {
        let ranges = logarithms.into_iter().map(|value| (value, value));
        let (min, max) = ranges.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))).unwrap_or_default();
        let (min, max) = (min.floor(), max.ceil().max(min.floor() + 1.0));
        let ticks = (min as i32..=max as i32).map(|exponent| (f64::from(exponent), tick_label(exponent)));
        Axis { label: label.to_owned(), min, max, ticks: ticks.collect() }
    }

    /// The relative position of `value` on the axis, from 0 to 1.
    pub fn position(&self, value: f64) -> f64 {
        let length = self.max - self.min;
        if length > 0.0 { ((value - self.min) / length).clamp(0.0, 1.0) } else { 0.0 }
    }
}

impl Line<'_> {
    /// The SVG attributes for the colour and the dash pattern.
    fn stroke(&self) -> String {
        let dashes = self.dashes.map(|dashes| format!(" stroke-dasharray=\"{dashes}\"")).unwrap_or_default();
        stroke(self.colour) + &dashes
    }
}

#[cfg(test)]
mod tests {
    use super::{Axis, Chart, Line, Medium, svg};
    use crate::svg::escape;

    #[test]
    fn linear_axis_ends_at_a_round_number() {
        for (value, max, ticks) in [(0.0, 1.0, 6), (10.0, 10.0, 6), (26_100.0, 30_000.0, 4), (99.0, 100.0, 6)]
        {
            let axis = Axis::from_zero("", value, |tick| tick.to_string());
            assert!((axis.max - max).abs() < 1e-9, "{value}: {}", axis.max);
            assert_eq!(axis.ticks.len(), ticks, "{value}");
        }
    }

    #[test]
    fn logarithmic_axis_spans_at_least_one_decade() {
        for (logarithms, range) in [(&[][..], (0.0, 1.0)), (&[2.0], (2.0, 3.0)), (&[3.2, -0.5], (-1.0, 4.0))]
        {
            let axis = Axis::decades("", logarithms.iter().copied(), |exponent| exponent.to_string());
            assert_eq!((axis.min, axis.max), range);
        }
    }

    #[test]
    fn lines_are_drawn_and_names_are_escaped() {
        let axis = || Axis::from_zero("<i>", 10.0, |tick| tick.to_string());
        let line = |name, points| Line { name, colour: "red", dashes: None, width: 2.0, points };
        let name = "<b>&\"'";
        let lines = vec![
            line(name, vec![(0.0, 0.0), (10.0, 10.0)]),
            line(name, vec![(5.0, 99.0)]),
            line("b", vec![]),
        ];
        let svg = svg(&[Chart { x: axis(), y: axis(), lines }], Medium::Html);
        assert!(svg.contains("points=\"62.0,274.0 626.0,44.0\""), "{svg}");
        // A point outside the range of an axis is clamped.
        assert!(svg.contains("points=\"344.0,44.0\""), "{svg}");
        assert_eq!(svg.matches(&escape(name)).count(), 1, "one legend entry per name: {svg}");
        assert!(svg.contains(">b</text>") && !svg.contains("<b>") && !svg.contains("<i>"), "{svg}");
    }
}
