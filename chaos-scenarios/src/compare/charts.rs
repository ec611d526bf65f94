//! The questions that a comparison answers, and the figures that answer each.

use super::{BASELINE, Choice, FaultClass, Figures, Row, Setting};
use crate::architectures;

/// One question, with a figure for each architecture and case.
#[derive(Clone, Debug, PartialEq)]
pub struct Chart {
    /// The question.
    pub question: &'static str,
    /// What the figures mean.
    pub about: &'static str,
    /// The unit that follows each figure.
    pub unit: &'static str,
    /// The cases.
    pub cases: Vec<String>,
    /// For each architecture, a figure for each case. It is `None` if the case was not measured.
    pub figures: Vec<(&'static str, Vec<Option<f64>>)>,
}

/// All questions that `rows` can answer.
pub fn charts(rows: &[Row]) -> Vec<Chart> {
    let nodes = |nodes: u32| {
        (format!("{nodes} node{}", if nodes == 1 { "" } else { "s" }), Setting { nodes, ..BASELINE })
    };
    let delay = |delay_ms: u64| (format!("{delay_ms} ms apart"), Setting { delay_ms, ..BASELINE });
    let trouble = |trouble: FaultClass| (trouble.words().to_owned(), Setting { trouble, ..BASELINE });
    let quality = |qos: u8| (format!("QoS {qos}"), Setting { qos, ..BASELINE });
    let fault_cases =
        || FaultClass::ALL.into_iter().filter(|one| *one != FaultClass::None).map(trouble).collect();
    let choice = |choice: Choice| (choice.words().to_owned(), Setting { choice, delay_ms: 25, ..BASELINE });
    let near = ("subscriber at the same node".to_owned(), Setting { near_percent: 100, ..BASELINE });
    let share = |count: u64, of: u64| (count as f64 * 10_000.0 / of.max(1) as f64).round() / 100.0;
    let questions = [
        chart(
            "How many messages do nodes send each other for one publish?",
            "QoS 1, with answers; the subscriber is at another node than the publisher. What nodes say to each other anyway is not counted.",
            "",
            [1, 3, 5, 9, 27].map(nodes).into(),
            rows,
            |figures| figures.frames_each,
        ),
        chart(
            "What does the quality of service cost, and what does being near save?",
            "Messages between three nodes for one publish.",
            "",
            [0, 1, 2].map(quality).into_iter().chain([near]).collect(),
            rows,
            |figures| figures.frames_each,
        ),
        chart(
            "How long does a message take to its subscriber?",
            "The median, over three sites that are so far from each other. A disk takes 0.5 to 3 ms for a write.",
            " ms",
            [0, 25, 50].map(delay).into(),
            rows,
            |figures| figures.latency_ms.p50,
        ),
        chart(
            "How long after SUBACK can messages still be missed?",
            "The longest time between SUBACK and a message that was published later and never came, while somebody publishes each millisecond at another site.",
            " ms",
            [0, 25, 50].map(delay).into(),
            rows,
            |figures| figures.missed_ms,
        ),
        chart(
            "Which node should a client connect to?",
            "The median of the time to the subscriber, over three sites that are 25 ms from each other.",
            " ms",
            Choice::ALL.map(choice).into(),
            rows,
            |figures| figures.latency_ms.p50,
        ),
        chart(
            "How even is the load?",
            "The packets that the busiest of three nodes has with clients, by those of an average one: 1 is even, 3 is all at one node.",
            "",
            Choice::ALL.map(choice).into(),
            rows,
            |figures| figures.imbalance,
        ),
        chart(
            "How many acknowledged messages are lost?",
            "Percent of the messages of QoS 1 of a run of 14 s, of which the trouble lasts 6 s. A client whose node is silent for three seconds goes to another one, and stays there. Where nobody leads, the first node stands for the leader.",
            " %",
            fault_cases(),
            rows,
            |figures| share(figures.lost, figures.published),
        ),
        chart(
            "How many messages come twice, or behind later ones?",
            "Percent of the messages of the same runs. QoS 1 allows it.",
            " %",
            fault_cases(),
            rows,
            |figures| share(figures.doubled + figures.late, figures.published),
        ),
        chart(
            "How much can clients of the node that has the trouble still publish?",
            "What is acknowledged to them while it lasts, in percent of what is without. Here long bars are good.",
            " %",
            fault_cases(),
            rows,
            |figures| figures.served_percent[0],
        ),
        chart(
            "And clients of the other nodes?",
            "The same of all others. With one node there are none. Here, too, long bars are good.",
            " %",
            fault_cases(),
            rows,
            |figures| figures.served_percent[1],
        ),
        chart(
            "How long does a subscriber hear nothing?",
            "The longest silence of a run: of 100 subscribers 99 have one no longer than that. Somebody publishes for each five times a second.",
            " ms",
            fault_cases(),
            rows,
            |figures| figures.silence_ms.p99,
        ),
    ];
    questions.into_iter().filter(|chart| !chart.cases.is_empty()).collect()
}

fn chart<F: Into<Option<f64>>>(
    question: &'static str,
    about: &'static str,
    unit: &'static str,
    cases: Vec<(String, Setting)>,
    rows: &[Row],
    figure: impl Fn(&Figures) -> F,
) -> Chart {
    let of = |architecture: usize, setting: &Setting| {
        let wanted = Setting { architecture, ..*setting };
        rows.iter().find(|row| row.setting == wanted).and_then(|row| figure(&row.figures).into())
    };
    let all = 0..architectures::ALL.len();
    let measured = |(_, setting): &(String, Setting)| all.clone().any(|one| of(one, setting).is_some());
    let cases: Vec<(String, Setting)> = cases.into_iter().filter(measured).collect();
    let figures = all.clone().map(|architecture| {
        let figures = cases.iter().map(|(_, setting)| of(architecture, setting)).collect();
        (architectures::ALL[architecture].name, figures)
    });
    let figures = figures.collect();
    Chart { question, about, unit, cases: cases.into_iter().map(|(name, _)| name).collect(), figures }
}
