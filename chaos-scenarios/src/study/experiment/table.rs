//! One metric for each architecture and case.

use super::estimate::{Estimate, MetricEstimates};
use super::layout::ComparedArchitecture;
use super::metric::Metric;

/// One question, with a figure for each architecture and case.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct MetricChart {
    /// The question.
    pub(crate) question: &'static str,
    /// The explanation of the figures.
    pub(crate) about: &'static str,
    /// The unit that follows each figure.
    pub(crate) unit: &'static str,
    /// The cases.
    pub(crate) cases: Vec<String>,
    /// For each architecture, a figure for each case. It is `None` if the case was not measured.
    pub(crate) figures: Vec<(&'static str, Vec<Option<f64>>)>,
}

/// A [`MetricChart`] with confidence intervals.
#[derive(Clone, Debug)]
pub struct Table {
    pub(super) question: &'static str,
    pub(super) about: &'static str,
    pub(super) unit: &'static str,
    /// The highest possible value, at which intervals end.
    pub(super) ceiling: f64,
    pub(super) cases: Vec<String>,
    pub(super) rows: Vec<(&'static str, Vec<Option<Estimate>>)>,
}

/// A metric, its heading and its explanation.
pub(crate) type MetricDescription = (Metric, &'static str, &'static str);

impl Table {
    /// Leaves out the variants and cases that have no value. Returns `None` if that leaves nothing.
    pub(crate) fn new<C>(
        (metric, question, about): MetricDescription,
        cases: &[(String, C)],
        estimates: impl Fn(ComparedArchitecture, &C) -> Option<MetricEstimates>,
    ) -> Option<Self> {
        let cell = |variant, case| estimates(variant, case)?.remove(&metric);
        let cases: Vec<_> = cases
            .iter()
            .filter(|(_, case)| ComparedArchitecture::all().any(|variant| cell(variant, case).is_some()))
            .collect();
        let row = |variant: ComparedArchitecture| {
            (variant.name(), cases.iter().map(|(_, case)| cell(variant, case)).collect::<Vec<_>>())
        };
        let rows: Vec<_> = ComparedArchitecture::all()
            .map(row)
            .filter(|(_, cells)| cells.iter().any(Option::is_some))
            .collect();
        let cases = cases.iter().map(|(name, _)| name.clone()).collect();
        (!rows.is_empty()).then_some(Table {
            question,
            about,
            unit: metric.unit(),
            ceiling: metric.ceiling(),
            cases,
            rows,
        })
    }

    pub(crate) fn into_chart(self) -> MetricChart {
        let Table { question, about, unit, cases, rows, .. } = self;
        let means = |cells: Vec<Option<Estimate>>| cells.into_iter().map(|cell| Some(cell?.mean)).collect();
        MetricChart {
            question,
            about,
            unit,
            cases,
            figures: rows.into_iter().map(|(name, cells)| (name, means(cells))).collect(),
        }
    }
}
