//! The definitions in `docs/report/figures.toml`, and the check of their claims.

use super::data::{Data, estimate};
use super::svg::{self, Bar, BarPanel, Curve};
use crate::study::experiment::{Estimate, Metric, Variant};
use serde::Deserialize;
use serde_json::Value;

/// A chart, whose panels share their series.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Figure {
    /// The label of each series, and the words that it appends to a panel's data query.
    series: Vec<(String, String)>,
    panels: Vec<Panel>,
    /// Whether the metric is plotted against the offered load. Otherwise each series is one bar.
    #[serde(default)]
    curves: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Panel {
    title: String,
    /// The data query that selects the panel's rows. Each series appends its own words.
    query: String,
    metric: Metric,
    /// Claims about the series, by label, that the data must support: `a < b` if their confidence intervals
    /// are disjoint, `a ~ b` if they overlap, and `a = 0`.
    #[serde(default)]
    claims: Vec<String>,
}

impl Figure {
    /// Renders the figure as SVG, and appends the claims that the data does not support to `refuted`.
    pub(super) fn render(&self, data: &Data, refuted: &mut Vec<String>) -> Result<String, String> {
        if self.curves {
            let panels =
                self.panels.iter().map(|panel| Ok((panel.title.as_str(), self.curves(data, panel)?)));
            return Ok(svg::curves(&panels.collect::<Result<Vec<_>, String>>()?));
        }
        let mut panels = Vec::new();
        for panel in &self.panels {
            let mut bars = Vec::new();
            for (label, query) in &self.series {
                let row = data.row(&format!("{} {query}", panel.query))?;
                let is_measured = row["source"] == "real";
                bars.push(Bar {
                    label,
                    colour: colour(row)?,
                    is_measured,
                    estimate: estimate(row, panel.metric)?,
                });
            }
            let of = |label: &str| bars.iter().find(|bar| bar.label == label).map(|bar| bar.estimate);
            for claim in panel.claims.iter().filter(|claim| holds(claim, of) != Some(true)) {
                refuted.push(format!("{}: {claim}", panel.title.replace('\n', " ")));
            }
            panels.push(BarPanel { title: &panel.title, unit: panel.metric.unit(), bars });
        }
        Ok(svg::bars(&panels))
    }

    fn curves(&self, data: &Data, panel: &Panel) -> Result<Vec<Curve<'_>>, String> {
        let mut curves = Vec::new();
        for (label, query) in &self.series {
            let rows = data.rows(&format!("{} {query}", panel.query))?;
            let point =
                |row: &&Value| Ok((estimate(row, Metric::OfferedPerS)?.mean, estimate(row, panel.metric)?));
            curves.push(Curve {
                label,
                colour: colour(rows[0])?,
                points: rows.iter().map(point).collect::<Result<_, String>>()?,
            });
        }
        Ok(curves)
    }
}

fn colour(row: &Value) -> Result<&'static str, String> {
    Variant::named(row.get("setting").unwrap_or(row)["architecture"].as_str().unwrap_or_default())
        .map(Variant::colour)
}

/// `None` if the claim is malformed or has an unknown label.
fn holds(claim: &str, of: impl Fn(&str) -> Option<Estimate>) -> Option<bool> {
    let is_below = |lower: &str, higher: &str| Some(of(lower)?.high() < of(higher)?.low());
    if let Some((lower, higher)) = claim.split_once(" < ") {
        return is_below(lower, higher);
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
    }
}
