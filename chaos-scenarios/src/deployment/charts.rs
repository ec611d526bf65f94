//! The questions that a user has about a deployment.

use super::{Figures, Row};
use crate::architectures;
use crate::compare::{Chart, round};

/// A chart's question, explanation, unit, and the function that selects its value.
type Question = (&'static str, &'static str, &'static str, fn(&Figures) -> f64);

/// All questions, with a figure for each architecture and deployment.
pub fn charts(rows: &[Row]) -> Vec<Chart> {
    let questions: [Question; 8] = [
        (
            "How many acknowledged messages are lost?",
            "Percent of what subscribers were owed. With QoS 0, of what was sent.",
            " %",
            |figures| share(figures.lost, figures.delivered + figures.lost),
        ),
        (
            "How many messages come twice, or behind later ones?",
            "Percent of what subscribers got. QoS 1 allows that a message comes twice.",
            " %",
            |figures| share(figures.doubled + figures.late, figures.delivered),
        ),
        (
            "How long does a message take to its subscriber?",
            "The median. A disk takes 0.5 to 3 ms for a write. Computing takes no time here.",
            " ms",
            |figures| figures.latency_ms.p50,
        ),
        (
            "And the slowest of a hundred?",
            "99 of 100 messages take no longer. The time for which a subscriber is away counts.",
            " ms",
            |figures| figures.latency_ms.p99,
        ),
        (
            "How long do clients look for another node?",
            "From when they notice that their connection is lost. 99 of 100 take no longer.",
            " ms",
            |figures| figures.away_ms.p99,
        ),
        (
            "How much does the busiest node have to do?",
            "The packets that a node has with its clients in its busiest second.",
            "",
            |figures| figures.packets_per_s as f64,
        ),
        (
            "How many messages do nodes send each other for one publish?",
            "With all that they say anyway, which counts more the less is published.",
            "",
            |figures| figures.frames_each,
        ),
        (
            "How much do nodes send each other?",
            "Kilobytes a second, of all nodes together.",
            " kB",
            |figures| round(figures.frame_bytes_per_s as f64 / 1_000.0),
        ),
    ];
    let mut cases: Vec<(&str, u64)> = Vec::new();
    for row in rows {
        let case = (row.deployment.as_str(), row.clients);
        if !cases.contains(&case) {
            cases.push(case);
        }
    }
    let names = architectures::ALL.iter().map(|architecture| architecture.name);
    let names: Vec<&'static str> =
        names.filter(|name| rows.iter().any(|row| row.architecture == *name)).collect();
    let chart = |(question, about, unit, figure): Question| {
        let of = |name: &str, (deployment, clients): (&str, u64)| {
            let row = rows.iter().find(|row| {
                (row.architecture.as_str(), row.deployment.as_str(), row.clients)
                    == (name, deployment, clients)
            });
            row.map(|row| figure(&row.figures))
        };
        let figures = names.iter().map(|name| (*name, cases.iter().map(|case| of(name, *case)).collect()));
        let cases = cases.iter().map(|(deployment, clients)| format!("{deployment}, {clients} clients"));
        Chart { question, about, unit, cases: cases.collect(), figures: figures.collect() }
    };
    questions.into_iter().map(chart).collect()
}

/// `count` in percent of `of`.
fn share(count: u64, of: u64) -> f64 {
    round(count as f64 * 100.0 / of.max(1) as f64)
}
