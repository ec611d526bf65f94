//! Formats each deployment as one table, with a row for each design, and its verdict.

use super::comparison::{ComparisonEntry, ComparisonResults};
use crate::study::experiment::page::format_value;
use crate::study::experiment::{Estimate, Metric, Table, estimates, significant};
use quorate_common::svg::escape;
use quorate_common::table::{self, Column};

const COLUMNS: [(Metric, &str); 8] = [
    (Metric::UnacceptedPercent, "unaccepted"),
    (Metric::LostPercent, "lost"),
    (Metric::LostQos0Percent, "QoS 0 lost"),
    (Metric::DuplicatedPercent, "duplicates"),
    (Metric::P50Ms, "median"),
    (Metric::P99Ms, "p99"),
    (Metric::LongestDelayMs, "max delay"),
    (Metric::BusiestCpuPercent, "CPU"),
];

struct Summary {
    heading: String,
    /// The first row is the header. The first and the last column are text, and the others are numbers.
    rows: Vec<Vec<String>>,
    legend: String,
    verdict: Option<String>,
}

impl ComparisonResults {
    /// The results for a terminal.
    pub(crate) fn text(&self) -> String {
        self.format(Summary::text)
    }

    /// The results as Markdown.
    pub(crate) fn markdown(&self) -> String {
        self.format(Summary::markdown)
    }

    /// The results as a page for a browser, followed by a chart of each metric.
    pub(crate) fn html(&self, command: &str) -> String {
        Table::html(&self.tables(), &self.format(Summary::html), command)
    }

    fn format(&self, format: fn(&Summary) -> String) -> String {
        let deployments = self.0.chunk_by(|one, next| {
            next.verdict.is_none() && one.estimated.row.case() == next.estimated.row.case()
        });
        deployments.map(|entries| format(&Summary::new(entries))).collect::<Vec<_>>().join("\n")
    }
}

impl Summary {
    fn new(entries: &[ComparisonEntry]) -> Self {
        let first = &entries[0];
        let mut header = vec!["design".to_owned(), "nodes".to_owned()];
        header.extend(COLUMNS.map(|(metric, name)| format!("{name}{}", metric.unit())));
        header.push("run".to_owned());
        let mut rows = vec![header];
        for ComparisonEntry { estimated, nodes, fault, .. } in entries {
            let totals = estimates(&[estimated.row.figures.sample()]);
            let known = if estimated.runs == 0 { &totals } else { &estimated.estimates };
            let run =
                fault.map_or("as described".to_owned(), |fault| format!("as described, {}", fault.name()));
            rows.push(row(&estimated.row.architecture, *nodes, &|metric| known.get(&metric).copied(), &run));
        }
        for candidate in &first.candidates {
            let value = |metric| candidate.estimates.get(&metric).copied();
            rows.push(row(&candidate.design, Some(candidate.nodes), &value, &candidate.outcome));
            for (run, known) in &candidate.quoted_runs {
                rows.push(row(
                    &candidate.design,
                    Some(candidate.nodes),
                    &|metric| known.get(&metric).copied(),
                    run,
                ));
            }
        }
        let mut legend = match first.estimated.runs {
            0 => "As described: one seed. In this older file, lost includes QoS 0.".to_owned(),
            1 => "As described: one seed; --seeds 5 adds confidence intervals.".to_owned(),
            seeds => format!("As described: means of {seeds} seeds, with 95 % confidence intervals."),
        };
        legend += " A dash means that nothing was measured.\n\
                   Latencies cover only the readings that arrived.";
        if !first.candidates.is_empty() {
            legend += "\nThe other rows are the verdict's candidates: the run that missed a target, or \
                       the worst of all runs.\n\
                       Their faults hit a subscriber's node, so they can be worse than as described.\n\
                       Their names say if sessions are durable, and a time is a shorter keep-alive.";
        }
        Summary { heading: first.estimated.row.case(), rows, legend, verdict: first.verdict.clone() }
    }

    fn text(&self) -> String {
        format!("{}\n\n{}{}", self.heading, self.table().text(), self.footer("", "\n"))
    }

    fn markdown(&self) -> String {
        format!("### {}\n\n{}{}", self.heading, self.table().markdown(), self.footer("### ", "\n\n"))
    }

    fn table(&self) -> table::Table {
        let columns = [&[Column::LEFT][..], &[Column::RIGHT; COLUMNS.len() + 1], &[Column::LEFT]].concat();
        table::Table::new(&columns, self.rows.clone())
    }

    fn footer(&self, before_heading: &str, after_heading: &str) -> String {
        let verdict = self
            .verdict
            .as_ref()
            .map(|text| format!("\n{before_heading}Verdict for {}{after_heading}{text}\n", self.heading));
        format!("\n{}\n{}", self.legend, verdict.unwrap_or_default())
    }

    fn html(&self) -> String {
        let mut text = format!("<section class=\"summary\">\n<h2>{}</h2>\n", escape(&self.heading));
        if let Some(verdict) = &self.verdict {
            text += "<p class=\"verdict\">";
            for (index, part) in escape(verdict).replace('\n', "<br>\n").split('`').enumerate() {
                text += &if index % 2 == 1 { format!("<code>{part}</code>") } else { part.to_owned() };
            }
            text += "</p>\n";
        }
        text += "<div><table>\n";
        for (index, row) in self.rows.iter().enumerate() {
            let tag = if index == 0 { "th" } else { "td" };
            text += "<tr>";
            text.extend(row.iter().map(|cell| format!("<{tag}>{}</{tag}>", escape(cell))));
            text += "</tr>\n";
        }
        text + &format!("</table></div>\n<p>{}</p>\n</section>\n", escape(&self.legend))
    }
}

fn row(
    design: &str,
    nodes: Option<u32>,
    value: &dyn Fn(Metric) -> Option<Estimate>,
    run: &str,
) -> Vec<String> {
    let mut row = vec![design.to_owned(), nodes.map_or("-".to_owned(), |nodes| nodes.to_string())];
    for (metric, _) in COLUMNS {
        let rounded =
            value(metric).map(|estimate| Estimate { mean: significant(estimate.mean, 3), ..estimate });
        row.push(format_value(rounded, "", metric.ceiling()));
    }
    row.push(run.to_owned());
    row
}
