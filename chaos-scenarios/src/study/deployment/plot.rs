//! Plots the results of a deployment against its number of clients.

use super::{ComparisonResults, ResultRow};
use crate::study::experiment::page::short;
use crate::study::experiment::plot::{AxisScale, Plot, PlotCurve, PlotPanel};
use crate::study::experiment::{ComparedArchitecture, EstimatedRow, Metric, estimates};
use std::collections::BTreeSet;

const PANELS: [(Metric, &str, AxisScale); 4] = [
    (Metric::PeakPacketsPerS, "peak packets per second, busiest node", AxisScale::Logarithmic),
    (Metric::P99Ms, "p99 latency, ms", AxisScale::Logarithmic),
    (Metric::FrameKbPerS, "inter-node traffic, kB/s", AxisScale::Logarithmic),
    (Metric::UndeliveredPercent, "undelivered, QoS 1 and 2, %", AxisScale::Linear),
];

impl ComparisonResults {
    /// Renders the first deployment as SVG, with logarithmic axes and confidence intervals.
    ///
    /// # Errors
    /// If that deployment was not run with at least two different client counts.
    pub(crate) fn plot(&self) -> Result<String, String> {
        draw(&self.0.iter().map(|entry| &entry.estimated).collect::<Vec<_>>())
    }
}

/// The client counts on the x axis, given the name and the size of each simulated deployment.
pub(crate) fn plotted_sizes<'a>(all: impl Iterator<Item = (&'a str, u64)>) -> Result<BTreeSet<u64>, String> {
    let mut first = None;
    let sizes: BTreeSet<u64> = all.filter(|it| *first.get_or_insert(it.0) == it.0).map(|it| it.1).collect();
    if sizes.len() < 2 {
        return Err(
            "a plot needs one deployment with several numbers of clients: --clients 1000,10000".to_owned()
        );
    }
    Ok(sizes)
}

fn draw(rows: &[&EstimatedRow<ResultRow>]) -> Result<String, String> {
    let sizes = plotted_sizes(rows.iter().map(|one| (one.row.deployment.as_str(), one.row.clients)))?;
    let panel = |(metric, label, scale): (Metric, &str, AxisScale)| {
        let mut panel = None;
        for one in rows.iter().filter(|one| one.row.deployment == rows[0].row.deployment) {
            let (name, totals) = (one.row.architecture.clone(), estimates(&[one.row.figures.sample()]));
            let known = if one.runs == 0 { &totals } else { &one.estimates };
            let Some(estimate) = known.get(&metric) else { continue };
            let colour = ComparedArchitecture::named(&name).map_or("gray", ComparedArchitecture::colour);
            let panel =
                panel.get_or_insert_with(|| PlotPanel::new(String::new(), label.to_owned(), metric, scale));
            panel.add(PlotCurve { name, colour, is_dashed: false }, one.row.clients as f64, *estimate);
        }
        panel
    };
    let plot = Plot {
        x_label: "clients".to_owned(),
        x_scale: Some(AxisScale::Logarithmic),
        ticks: sizes.into_iter().map(|size| (size as f64, short(size as f64))).collect(),
        panels: PANELS.into_iter().filter_map(panel).collect(),
    };
    Ok(plot.svg())
}
