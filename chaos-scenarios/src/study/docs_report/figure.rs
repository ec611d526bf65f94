//! The definitions in `docs/report/figures.toml`, and the check of their claims.

use super::data::{StudyData, estimate, format_number};
use crate::study::experiment::format::short;
use crate::study::experiment::plot::DASHES;
use crate::study::experiment::{ComparedArchitecture, Estimate};
use quorate_common::chart::{self, Axis, DisplayMedium, Point, Series, SeriesShape};
use serde::Deserialize;
use serde_json::Value;

/// A chart, whose panels share their series.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReportFigure {
    /// The label of each series, and the words that it appends to a panel's data query.
    series: Vec<(String, String)>,
    panels: Vec<FigurePanel>,
    /// Makes each series a curve over its rows. Otherwise it is one bar.
    curves: Option<CurveStyle>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FigurePanel {
    /// At most two lines.
    title: String,
    /// The data query that selects the panel's rows. Each series appends its own words.
    query: String,
    metric: String,
    /// The unit after a bar's value.
    #[serde(default)]
    unit: String,
    /// Claims about the series, by label, that the data must support: `a < b` if their confidence intervals
    /// are disjoint, `a ~ b` if they overlap, `a <= b` if either holds, and `a = 0`. For curves, they concern
    /// the last point.
    #[serde(default)]
    claims: Vec<String>,
}

/// The axes and annotations of a figure of curves.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CurveStyle {
    /// The field or metric on the horizontal axis.
    x: String,
    /// The label of that axis.
    label: String,
    /// Whether the vertical axis is logarithmic.
    #[serde(default)]
    logarithmic: bool,
    /// The position and the label of a vertical line.
    event: Option<(f64, String)>,
    /// The point of each curve that gets a square, counted from 1.
    marked_point: Option<usize>,
}

/// The data of one series in one panel.
struct SeriesValues<'a> {
    label: &'a str,
    colour: &'static str,
    /// Whether real nodes were measured. A bar is then drawn as an outline.
    is_measured: bool,
    /// The position and the value of each row. A bar has one row.
    points: Vec<(f64, Estimate)>,
}

impl ReportFigure {
    /// Renders the figure as SVG, and appends the claims that the data does not support to `refuted`.
    pub(super) fn render(&self, data: &StudyData, refuted: &mut Vec<String>) -> Result<String, String> {
        let all = self.panels.iter().map(|panel| Ok((panel, self.values(panel, data)?)));
        let all: Vec<_> = all.collect::<Result<_, String>>()?;
        let mut drawn = Vec::new();
        for (panel, values) in &all {
            let of = |label: &str| {
                let (_, last) = values.iter().find(|series| series.label == label)?.points.last()?;
                last.margin.map(|_| *last)
            };
            for claim in panel.claims.iter().filter(|claim| holds(claim, of) != Some(true)) {
                refuted.push(format!("{}: {claim}", panel.title.replace('\n', " ")));
            }
            // Curves of the same metric share a scale, and so do bars with the same unit.
            let peers = all.iter().filter(|(other, _)| match self.curves {
                Some(_) => other.metric == panel.metric,
                None => other.unit == panel.unit,
            });
            let points = peers.flat_map(|(_, values)| values).flat_map(|series| &series.points);
            let axis = self.value_axis(points.map(|(_, value)| *value));
            drawn.push(match &self.curves {
                Some(style) => panel.curves(values, axis, style),
                None => panel.bars(values, axis, drawn.is_empty()),
            });
        }
        Ok(chart::svg(&drawn, "", DisplayMedium::Slide))
    }

    fn values(&self, panel: &FigurePanel, data: &StudyData) -> Result<Vec<SeriesValues<'_>>, String> {
        let point = |row: &&Value| {
            let x = self.curves.as_ref().map(|style| estimate(row, &style.x)).transpose()?;
            Ok((x.map_or(0.0, |x| x.mean), estimate(row, &panel.metric)?))
        };
        let all = self.series.iter().enumerate().map(|(index, (label, words))| {
            let query = format!("{} {words}", panel.query);
            let rows = if self.curves.is_some() { data.rows(&query)? } else { vec![data.row(&query)?] };
            let points = rows.iter().map(point).collect::<Result<_, String>>()?;
            Ok(SeriesValues {
                label,
                colour: colour(rows[0], index),
                is_measured: rows[0]["source"] == "real",
                points,
            })
        });
        all.collect()
    }

    fn value_axis(&self, values: impl Iterator<Item = Estimate>) -> Axis {
        if self.curves.as_ref().is_some_and(|style| style.logarithmic) {
            let tick = |exponent| format_number(10_f64.powi(exponent));
            return Axis::decades("", values.map(|value| value.mean.log10()), tick);
        }
        // An interval of few runs can be so wide that it would flatten the chart. The end of the axis clips it.
        Axis::from_zero("", values.map(|value| value.high().min(value.mean * 1.5)).fold(0.0, f64::max), short)
    }
}

impl FigurePanel {
    fn curves(&self, values: &[SeriesValues<'_>], y: Axis, style: &CurveStyle) -> chart::Panel {
        let scaled = |value: f64| if style.logarithmic { value.log10() } else { value };
        let point = |(number, &(x, value)): (usize, &(f64, Estimate))| Point {
            interval: Some((scaled(value.low()), scaled(value.high()))),
            is_highlighted: style.marked_point == Some(number),
            ..Point::new(x, scaled(value.mean))
        };
        let series = values.iter().enumerate().map(|(marker, curve)| Series {
            marker,
            dashes: DASHES[marker % DASHES.len()],
            points: (1..).zip(&curve.points).map(point).collect(),
            ..Series::new(curve.label, curve.colour)
        });
        let x_max = values.iter().flat_map(|curve| &curve.points).map(|(x, _)| *x).fold(0.0, f64::max);
        let (title, x) = (self.title.clone(), Axis::from_zero(&style.label, x_max, short));
        chart::Panel {
            title,
            x,
            y,
            shape: SeriesShape::Lines,
            series: series.collect(),
            event: style.event.clone(),
        }
    }

    /// All panels have the same bars, so only the first `has_labels`.
    fn bars(&self, values: &[SeriesValues<'_>], x: Axis, has_labels: bool) -> chart::Panel {
        let rows = || values.iter().zip(0..).map(|(bar, row)| (-f64::from(row), bar));
        let ticks = rows().filter(|_| has_labels).map(|(y, bar)| (y, bar.label.to_owned())).collect();
        let y = Axis { label: String::new(), min: 0.5 - values.len() as f64, max: 0.5, ticks };
        let series = rows().map(|(y, bar)| {
            let (_, value) = bar.points[0];
            Series {
                is_hollow: bar.is_measured,
                points: vec![Point {
                    interval: Some((value.low(), value.high())),
                    ..Point::new(value.mean, y)
                }],
                ..Series::new(&(format_number(value.mean) + &self.unit), bar.colour)
            }
        });
        chart::Panel {
            title: self.title.clone(),
            x,
            y,
            shape: SeriesShape::Bars,
            series: series.collect(),
            event: None,
        }
    }
}

/// The colour of the row's built-in architecture, or else that of the series with this index.
fn colour(row: &Value, index: usize) -> &'static str {
    const OTHERS: [&str; 3] = ["#0a6bc4", "#d97706", "#2f9e6e"];
    const EXTENSIONS: [&str; 2] = ["#c0262d", "#0e9aa7"];
    match row["architecture"].as_str() {
        Some(name) => ComparedArchitecture::named(name)
            .map_or(EXTENSIONS[index % EXTENSIONS.len()], ComparedArchitecture::colour),
        None => OTHERS[index % OTHERS.len()],
    }
}

/// `None` if the claim is malformed or has an unknown label.
fn holds(claim: &str, of: impl Fn(&str) -> Option<Estimate>) -> Option<bool> {
    let is_below = |lower: &str, higher: &str| Some(of(lower)?.high() < of(higher)?.low());
    if let Some((lower, higher)) = claim.split_once(" < ") {
        return is_below(lower, higher);
    }
    if let Some((lower, higher)) = claim.split_once(" <= ") {
        return Some(!is_below(higher, lower)?);
    }
    if let Some((one, other)) = claim.split_once(" ~ ") {
        return Some(!is_below(one, other)? && !is_below(other, one)?);
    }
    Some(of(claim.strip_suffix(" = 0")?)?.high() == 0.0)
}

#[cfg(test)]
mod tests {
    use super::{Estimate, holds};

    #[test]
    fn a_difference_needs_disjoint_intervals() {
        let of =
            |label: &str| label.parse().ok().map(|mean: f64| Estimate { mean, margin: Some(mean / 10.0) });
        let judge = |claims: [&str; 3]| claims.map(|claim| holds(claim, of));
        assert_eq!(judge(["10 < 13", "10 ~ 12", "0 = 0"]), [Some(true); 3]);
        assert_eq!(judge(["10 < 12", "13 ~ 10", "0.001 = 0"]), [Some(false); 3]);
        assert_eq!(judge(["10 < typo", "13 > 10", "1 = 1"]), [None; 3]);
        assert_eq!(judge(["10 <= 13", "12 <= 10", "13 <= 10"]), [true, true, false].map(Some));
    }
}
