//! Renders line charts with a legend as SVG. Names are HTML-escaped.

use std::fmt::Write as _;

const WIDTH: f64 = 720.0;
const HEIGHT: f64 = 300.0;
/// The margins for labels: left, right, top and bottom.
const MARGINS: [f64; 4] = [70.0, 30.0, 12.0, 44.0];
/// The colour and dash pattern of each broker's lines. The dashes distinguish them without colour.
const STYLES: [(&str, &str); 6] = [
    ("#2f6fb2", ""),
    ("#c4591b", "7 3"),
    ("#2e8b57", "2 3"),
    ("#8a4fb0", "10 3 2 3"),
    ("#a08000", "4 2"),
    ("#b03050", "1 2"),
];

/// A line chart.
pub(crate) struct Chart<'a> {
    /// The accessible name, for screen readers.
    pub(crate) title: &'a str,
    pub(crate) x: Axis,
    pub(crate) y: Axis,
    pub(crate) lines: Vec<Line<'a>>,
}

/// The label, range and tick marks of an axis.
pub(crate) struct Axis {
    pub(crate) label: &'static str,
    pub(crate) from: f64,
    pub(crate) to: f64,
    pub(crate) marks: Vec<(f64, String)>,
}

/// A data series. A broker can have several.
pub(crate) struct Line<'a> {
    pub(crate) broker: usize,
    pub(crate) name: &'a str,
    pub(crate) points: Vec<(f64, f64)>,
}

impl Axis {
    /// An axis from 0 to a round number of at least `most`, with ticks at round numbers.
    pub(crate) fn up_to(label: &'static str, most: f64, show: impl Fn(f64) -> String) -> Self {
        let most = most.max(1.0);
        let rough = most / 5.0;
        let power = 10_f64.powf(rough.log10().floor());
        let step = [1.0, 2.0, 5.0, 10.0].map(|factor| factor * power);
        let step = step.into_iter().find(|step| *step >= rough).unwrap_or(most);
        let count = (most / step).ceil() as u32;
        let marks = (0..=count).map(|place| f64::from(place) * step).map(|at| (at, show(at))).collect();
        Axis { label, from: 0.0, to: f64::from(count) * step, marks }
    }

    /// The relative position of `value` on the axis, clamped to the range 0 to 1.
    fn place(&self, value: f64) -> f64 {
        let length = self.to - self.from;
        if length > 0.0 { ((value - self.from) / length).clamp(0.0, 1.0) } else { 0.0 }
    }
}

impl Chart<'_> {
    /// Renders the chart, preceded by its legend.
    pub(crate) fn svg(&self) -> String {
        let [left, right, top, bottom] = MARGINS;
        let x = |value| left + self.x.place(value) * (WIDTH - left - right);
        let y = |value| HEIGHT - bottom - self.y.place(value) * (HEIGHT - top - bottom);
        let mut out = self.legend();
        let title = escape(self.title);
        out += &format!("<svg viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\" aria-label=\"{title}\">\n");
        for (at, text) in &self.x.marks {
            let (at, end) = (x(*at), HEIGHT - bottom);
            out += &format!("<path class=\"grid\" d=\"M{at:.1} {top}V{end}\"/>");
            out +=
                &format!("<text x=\"{at:.1}\" y=\"{}\" text-anchor=\"middle\">{text}</text>\n", end + 16.0);
        }
        for (at, text) in &self.y.marks {
            let at = y(*at);
            out += &format!("<path class=\"grid\" d=\"M{left} {at:.1}H{}\"/>", WIDTH - right);
            out += &format!(
                "<text x=\"{}\" y=\"{:.1}\" text-anchor=\"end\">{text}</text>\n",
                left - 6.0,
                at + 4.0
            );
        }
        let (middle, low) = ((left + WIDTH - right) / 2.0, HEIGHT - 8.0);
        out += &format!("<text x=\"{middle}\" y=\"{low}\" text-anchor=\"middle\">{}</text>\n", self.x.label);
        for Line { broker, points, .. } in &self.lines {
            let points = points.iter().fold(String::new(), |mut text, point| {
                write!(text, "{:.1},{:.1} ", x(point.0), y(point.1)).expect("a String takes every text");
                text
            });
            out += &format!("<polyline {} points=\"{}\"/>\n", style(*broker), points.trim_end());
        }
        out + "</svg>\n"
    }

    fn legend(&self) -> String {
        let mut out = format!("<p class=\"legend\">{}", self.y.label);
        let mut last = None;
        for Line { broker, name, .. } in &self.lines {
            if last.replace(broker) != Some(broker) {
                out += &format!(
                    " <span><svg viewBox=\"0 0 28 8\"><path {} d=\"M0 4H28\"/></svg> {}</span>",
                    style(*broker),
                    escape(name)
                );
            }
        }
        out + "</p>\n"
    }
}

fn style(broker: usize) -> String {
    let (colour, dashes) = STYLES[broker % STYLES.len()];
    format!("class=\"line\" stroke=\"{colour}\" stroke-dasharray=\"{dashes}\"")
}

/// Escapes `text` for HTML.
pub(crate) fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for char in text.chars() {
        match char {
            '&' => out += "&amp;",
            '<' => out += "&lt;",
            '>' => out += "&gt;",
            '"' => out += "&quot;",
            '\'' => out += "&#39;",
            char => out.push(char),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::{Axis, Chart, Line, escape};

    #[test]
    fn an_axis_ends_at_a_round_number_above_everything() {
        for (most, to, marks) in [(0.0, 1.0, 6), (10.0, 10.0, 6), (26_100.0, 30_000.0, 4), (99.0, 100.0, 6)] {
            let axis = Axis::up_to("", most, |at| at.to_string());
            assert!((axis.to - to).abs() < 1e-9, "{most}: {}", axis.to);
            assert_eq!(axis.marks.len(), marks, "{most}");
        }
    }

    #[test]
    fn lines_are_drawn_and_names_are_escaped() {
        let axis = || Axis::up_to("", 10.0, |at| at.to_string());
        let line = |broker, points| Line { broker, name: "<b>&\"'", points };
        let lines =
            vec![line(0, vec![(0.0, 0.0), (10.0, 10.0)]), line(0, vec![(5.0, 99.0)]), line(1, vec![])];
        let svg = Chart { title: "<i>", x: axis(), y: axis(), lines }.svg();
        assert!(svg.contains("points=\"70.0,256.0 690.0,12.0\""), "{svg}");
        // A point outside the range of an axis is clamped.
        assert!(svg.contains("points=\"380.0,12.0\""), "{svg}");
        assert_eq!(svg.matches(&escape("<b>&\"'")).count(), 2, "once a broker: {svg}");
        assert!(!svg.contains("<b>") && !svg.contains("<i>"), "{svg}");
    }
}
