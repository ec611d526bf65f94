//! The questions that a comparison answers, and the settings that answer each.

use super::{BASELINE, ComparisonCell, ComparisonRow, NodeSelection};
use crate::study::experiment::{
    ComparedArchitecture, EstimatedRow, FaultClass, Metric, MetricDescription, Table, estimates,
};
use quorate_common::noun::counted;

/// The columns of a table.
type TableColumns = Vec<(String, ComparisonCell)>;

/// The tables, in the order of their output.
const QUESTIONS: [(fn() -> TableColumns, MetricDescription); 13] = [
    (
        sizes,
        (
            Metric::FramesPerMessage,
            "How many messages do nodes send each other for one publish?",
            "Frames for QoS 1 to a subscriber at another node, without idle traffic and packets on bridges.",
        ),
    ),
    (
        qos_levels,
        (
            Metric::FramesPerMessage,
            "What do QoS and locality cost?",
            "Frames between three nodes for one publish.",
        ),
    ),
    (
        distances_and_localities,
        (
            Metric::P50Ms,
            "How long does a message take to its subscriber?",
            "The median, over three sites. A sync takes 0.5 to 3 ms.",
        ),
    ),
    (
        distances,
        (
            Metric::MissedMs,
            "How long after SUBACK can messages still be missed?",
            "The longest such time in a run, with a publish every millisecond at another site.",
        ),
    ),
    (
        choices,
        (
            Metric::P50Ms,
            "Which node should a client connect to?",
            "The median latency, over three sites that are 25 ms apart.",
        ),
    ),
    (
        choices,
        (
            Metric::Imbalance,
            "How even is the load?",
            "Client packets of the busiest node, relative to the mean. This does not measure capacity.",
        ),
    ),
    (
        faults,
        (
            Metric::LostPercent,
            "How many acknowledged messages are lost?",
            "QoS 1, in a run of 14 s. A temporary fault lasts 6 s. Before a node is lost permanently, \
             subscribers are offline for 2 s.",
        ),
    ),
    (
        faults,
        (
            Metric::DuplicatedOrReorderedPercent,
            "How many messages are duplicated or reordered?",
            "Percent of the deliveries in the same runs.",
        ),
    ),
    (
        faults,
        (
            Metric::ServedPercent,
            "How much can the clients of the faulty node still publish?",
            "Their acknowledgements in the first 6 s of the fault, relative to the usual rate. Higher is better.",
        ),
    ),
    (
        faults,
        (
            Metric::OthersServedPercent,
            "How much can the clients of the other nodes still publish?",
            "The same for all other clients. Higher is better.",
        ),
    ),
    (
        faults,
        (
            Metric::SilenceMs,
            "How long does a subscriber receive nothing?",
            "The longest gap in a run. Each subscriber is sent five messages a second.",
        ),
    ),
    (
        faults,
        (
            Metric::UnacceptedPercent,
            "How many readings are never accepted?",
            "Neither acknowledged nor delivered. A client buffers 64 readings, and drops those in flight if it \
         loses its session.",
        ),
    ),
    (
        site_cut,
        (
            Metric::LocalP99Ms,
            "Does a site keep working without its uplink?",
            "The 99th percentile of latency within a site, over three sites that are 50 ms apart.",
        ),
    ),
];

fn sizes() -> TableColumns {
    let case = |nodes| (counted(u64::from(nodes), "node"), ComparisonCell { nodes, ..BASELINE });
    [1, 3, 5, 9, 27].map(case).into()
}

fn qos_levels() -> TableColumns {
    let near = ("subscriber at the same node".to_owned(), ComparisonCell { near_percent: 100, ..BASELINE });
    (0..=2).map(|qos| (format!("QoS {qos}"), ComparisonCell { qos, ..BASELINE })).chain([near]).collect()
}

fn distances() -> TableColumns {
    [0, 25, 50]
        .map(|delay_ms| (format!("{delay_ms} ms apart"), ComparisonCell { delay_ms, ..BASELINE }))
        .into()
}

fn distances_and_localities() -> TableColumns {
    let near = ComparisonCell { delay_ms: 50, near_percent: 100, ..BASELINE };
    [distances(), vec![("50 ms apart, within a site".to_owned(), near)]].concat()
}

fn choices() -> TableColumns {
    NodeSelection::ALL
        .map(|choice| (choice.words().to_owned(), ComparisonCell { choice, delay_ms: 25, ..BASELINE }))
        .into()
}

fn faults() -> TableColumns {
    let case = |fault: FaultClass| (fault.words().to_owned(), ComparisonCell { fault, ..BASELINE });
    let two_of_five = (
        "two of five are lost".to_owned(),
        ComparisonCell { fault: FaultClass::TwoNodesLost, nodes: 5, ..BASELINE },
    );
    let of_nodes =
        FaultClass::ALL.into_iter().skip(1).chain([FaultClass::NodeLost, FaultClass::TwoNodesLost]);
    of_nodes.map(case).chain([two_of_five]).chain(site_cut()).collect()
}

fn site_cut() -> TableColumns {
    let fault = FaultClass::SiteCut;
    vec![(fault.words().to_owned(), ComparisonCell { fault, delay_ms: 50, near_percent: 50, ..BASELINE })]
}

/// The settings that the tables show.
pub(crate) fn tabulated_settings() -> Vec<ComparisonCell> {
    let cases = QUESTIONS.iter().flat_map(|(cases, _)| cases());
    let mut settings: Vec<ComparisonCell> = cases
        .flat_map(|(_, case)| {
            ComparedArchitecture::all().map(move |variant| ComparisonCell { architecture: variant.0, ..case })
        })
        .collect();
    // Keep `bridged` only in the three-site setting with the nearest node: its clients cannot choose a
    // cluster, and the columns for cluster size count nodes, not sites.
    settings.retain(|setting| {
        ComparedArchitecture(setting.architecture) != ComparedArchitecture::BRIDGED
            || (setting.nodes, setting.choice) == (3, NodeSelection::Nearest)
    });
    settings.sort_unstable();
    settings.dedup();
    settings
}

/// All tables that `rows` can fill.
pub fn tables(rows: &[EstimatedRow<ComparisonRow>]) -> Vec<Table> {
    let find = |variant: ComparedArchitecture, case: &ComparisonCell| {
        let found =
            rows.iter().find(|one| one.row.setting == ComparisonCell { architecture: variant.0, ..*case })?;
        Some(if found.runs == 0 { estimates(&[found.row.figures.sample()]) } else { found.estimates.clone() })
    };
    QUESTIONS.iter().filter_map(|(cases, question)| Table::new(*question, &cases(), find)).collect()
}
