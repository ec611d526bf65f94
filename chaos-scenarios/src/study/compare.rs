//! Compares the architectures by running the same clients, workload and faults on each.
//!
//! All times are simulated, so a comparison gives the same results on every machine.

mod charts;
mod measure;
pub(crate) mod restore;
mod scenario;

#[doc(hidden)]
pub use crate::study::experiment::{ComparedArchitecture, CpuCosts, EstimatedRow, Table, json_lines};
pub use crate::study::experiment::{FaultClass, Percentiles};
#[doc(hidden)]
pub use charts::tables;
pub(crate) use charts::tabulated_settings;
pub use measure::{CellMetrics, RunCounts};

use crate::study::experiment::{calibrated_costs, run_seeds};
use chaos_checkers::architectures;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// One cell of the comparison: an architecture with one topology, workload and fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ComparisonCell {
    /// The architecture, as its index in [`architectures::ALL`]. It is serialized by name.
    #[serde(with = "by_name")]
    pub architecture: usize,
    /// How many nodes there are. The centralized architecture uses only one of them.
    pub nodes: u32,
    /// The percentage of subscribers that are at the same node as their publisher.
    pub near_percent: u32,
    /// How long a message takes from one site to another, in milliseconds.
    pub delay_ms: u64,
    /// The quality of service of all publishes and subscriptions.
    pub qos: u8,
    /// Which node a client connects to.
    pub choice: NodeSelection,
    /// The fault that is injected in the middle of the run.
    #[serde(rename = "fault", alias = "trouble")]
    pub fault: FaultClass,
}

/// Which node a client connects to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeSelection {
    /// The node of the client's own site.
    Nearest,
    /// Round robin, like a load balancer that is unaware of sites.
    InTurn,
    /// The first node for every client. This happens when all clients are given one address.
    First,
}

impl NodeSelection {
    /// All choices.
    pub(crate) const ALL: [NodeSelection; 3] =
        [NodeSelection::Nearest, NodeSelection::InTurn, NodeSelection::First];

    /// A short description.
    pub(crate) fn words(self) -> &'static str {
        match self {
            NodeSelection::Nearest => "the nearest node",
            NodeSelection::InTurn => "each node in turn",
            NodeSelection::First => "all the same node",
        }
    }
}

/// The default setting. Every other setting changes some of its fields.
const BASELINE: ComparisonCell = ComparisonCell {
    architecture: 0,
    nodes: 3,
    near_percent: 0,
    delay_ms: 0,
    qos: 1,
    choice: NodeSelection::Nearest,
    fault: FaultClass::None,
};

/// The extent of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ComparisonScope {
    /// Only the settings that answer the main questions. This takes minutes.
    Quick,
    /// Every combination of node count, locality, delay and QoS.
    Full,
}

/// A setting and its results.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ComparisonRow {
    /// The setting.
    pub setting: ComparisonCell,
    /// The figures of all seeds together.
    pub figures: CellMetrics,
}

/// The settings to be compared. The index of the variant `bridged` follows those of [`architectures::ALL`].
pub(crate) fn settings(extent: ComparisonScope) -> Vec<ComparisonCell> {
    let mut settings = BTreeSet::from_iter(tabulated_settings());
    match extent {
        ComparisonScope::Quick => settings.retain(|setting| (3..=9).contains(&setting.nodes)),
        ComparisonScope::Full => {
            for architecture in 0..architectures::ALL.len() {
                for nodes in [1, 3, 5, 9, 27] {
                    for (near_percent, delay_ms) in
                        [0, 50, 100].into_iter().flat_map(|near| [0, 25, 50].map(|delay| (near, delay)))
                    {
                        let setting =
                            ComparisonCell { architecture, nodes, near_percent, delay_ms, ..BASELINE };
                        settings.extend([0, 1, 2].map(|qos| ComparisonCell { qos, ..setting }));
                    }
                }
            }
        }
    }
    settings.into_iter().collect()
}

/// Runs each setting with `seeds` seeds on `jobs` threads, and calls `done` after each run. `costs_us` replaces
/// the calibrated CPU costs.
///
/// # Errors
/// If a simulated node panics.
pub fn estimate(
    settings: &[ComparisonCell],
    costs_us: Option<CpuCosts>,
    seeds: u64,
    jobs: usize,
    done: &mut dyn FnMut(),
) -> Result<Vec<EstimatedRow<ComparisonRow>>, String> {
    let costs_us = costs_us.unwrap_or_else(calibrated_costs);
    let settings = Vec::from_iter(BTreeSet::from_iter(settings.iter().copied().filter(|_| seeds > 0)));
    let runs =
        run_seeds(&settings, 0..seeds, jobs, |setting, seed| RunCounts::run(*setting, costs_us, seed), done)?;
    let row = |(setting, runs): (ComparisonCell, Vec<RunCounts>)| {
        let samples: Vec<_> = runs.iter().map(RunCounts::sample).collect();
        EstimatedRow::new(ComparisonRow { setting, figures: CellMetrics::of(&runs) }, &samples)
    };
    Ok(settings.into_iter().zip(runs).map(row).collect())
}

/// Stores an architecture by its name, because the indexes change when an architecture is added.
mod by_name {
    use crate::study::experiment::ComparedArchitecture;
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(index: &usize, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(ComparedArchitecture(*index).name())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<usize, D::Error> {
        let name = String::deserialize(from)?;
        ComparedArchitecture::named(&name).map(|variant| variant.0).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(name: &str, fault: FaultClass) -> CellMetrics {
        let architecture =
            architectures::ALL.iter().position(|one| one.name == name).expect("the architecture exists");
        let setting = ComparisonCell { architecture, fault, ..BASELINE };
        estimate(&[setting], None, 2, 2, &mut || {}).expect("the runs end").remove(0).row.figures
    }

    #[test]
    fn nothing_is_lost_without_faults() {
        for architecture in &architectures::ALL {
            let figures = figures(architecture.name, FaultClass::None);
            assert!(figures.published > 300, "{} {figures:?}", architecture.name);
            assert_eq!((figures.lost, figures.doubled, figures.late), (0, 0, 0), "{}", architecture.name);
        }
    }

    #[test]
    fn a_flood_costs_a_message_and_its_answer_for_each_other_node() {
        let figures = figures("flooding", FaultClass::None);
        assert!((3.9..4.6).contains(&figures.frames_each), "{figures:?}");
        assert!(figures.frames_each > 0.0 && figures.latency_ms.p50 > 0.0);
    }

    #[test]
    fn messages_are_missed_after_suback_only_with_asynchronous_route_propagation() {
        let missed_ms = |name: &str| {
            let architecture =
                architectures::ALL.iter().position(|one| one.name == name).expect("the architecture exists");
            estimate(&[ComparisonCell { architecture, delay_ms: 25, ..BASELINE }], None, 1, 1, &mut || {})
                .expect("the runs end")
                .remove(0)
                .row
                .figures
                .missed_ms
        };
        assert!(missed_ms("routes").is_some_and(|missed| (20.0..200.0).contains(&missed)));
        assert_eq!((missed_ms("flooding"), missed_ms("ownership")), (Some(0.0), Some(0.0)));
    }

    #[test]
    fn architectures_are_serialized_by_name() {
        let text = serde_json::to_string(&ComparisonCell { architecture: 1, ..BASELINE })
            .expect("the file is writable");
        assert!(text.contains(architectures::ALL[1].name), "{text}");
        let read: ComparisonCell = serde_json::from_str(&text).expect("the architecture exists");
        assert_eq!(read.architecture, 1);
        let unknown = text.replace(architectures::ALL[1].name, "star");
        let error = serde_json::from_str::<ComparisonCell>(&unknown).expect_err("there is none").to_string();
        assert!(error.contains("there is no architecture 'star'"), "{error}");
    }

    #[test]
    fn a_partition_loses_what_is_forwarded_from_memory_only() {
        assert!(figures("flooding-memory", FaultClass::Partition).lost > 0);
        assert_eq!(figures("flooding", FaultClass::Partition).lost, 0);
    }
}
