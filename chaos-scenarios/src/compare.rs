//! Compares the architectures by running the same clients, workload and faults on each.
//!
//! All times are simulated, so a comparison gives the same results on every machine.

mod charts;
mod measure;
mod page;
mod scenario;

pub use charts::{Chart, charts};
pub(crate) use measure::round;
pub use measure::{Figures, Measured, Percentiles};
pub use page::{markdown, page, table};

use crate::architectures::{self, Architecture};
use crate::trial;
use sans_io_sim::search::in_order;
use scenario::Work;
pub(crate) use scenario::add_faults;
use serde::{Deserialize, Serialize};
use sim::history::Qos;
use std::collections::BTreeMap;

/// One cell of the comparison: an architecture in one situation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Setting {
    /// The architecture, as its index in [`architectures::ALL`]. A file has its name instead.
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
    pub choice: Choice,
    /// The fault that is injected in the middle of the run.
    pub trouble: FaultClass,
}

/// Which node a client connects to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Choice {
    /// The node of the client's own site.
    Nearest,
    /// Round robin, like a load balancer that is unaware of sites.
    InTurn,
    /// The first node for every client. This happens when all clients are given one address.
    First,
}

/// The kind of fault that a comparison injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultClass {
    /// No fault.
    None,
    /// A node loses its power for six seconds.
    Crash,
    /// The node that leads the first shard loses its power for six seconds. Where no node leads,
    /// the first node does.
    LeaderCrash,
    /// A node is cut off from the others for six seconds; clients still reach it.
    Partition,
    /// Everything that a node sends to other nodes takes 300 ms longer, for six seconds.
    SlowLink,
    /// Nodes are stopped cleanly and started again, one after the other.
    RollingRestart,
}

impl FaultClass {
    /// All fault classes.
    pub const ALL: [FaultClass; 6] = [
        FaultClass::None,
        FaultClass::Crash,
        FaultClass::LeaderCrash,
        FaultClass::Partition,
        FaultClass::SlowLink,
        FaultClass::RollingRestart,
    ];

    /// A short description.
    pub fn words(self) -> &'static str {
        match self {
            FaultClass::None => "nothing happens",
            FaultClass::Crash => "a node loses power",
            FaultClass::LeaderCrash => "a leader loses power",
            FaultClass::Partition => "a node is cut off",
            FaultClass::SlowLink => "a slow link",
            FaultClass::RollingRestart => "all are restarted",
        }
    }
}

impl Choice {
    /// All choices.
    pub const ALL: [Choice; 3] = [Choice::Nearest, Choice::InTurn, Choice::First];

    /// A short description.
    pub fn words(self) -> &'static str {
        match self {
            Choice::Nearest => "the nearest node",
            Choice::InTurn => "each node in turn",
            Choice::First => "all the same node",
        }
    }
}

/// The base setting, which all others vary.
const BASELINE: Setting = Setting {
    architecture: 0,
    nodes: 3,
    near_percent: 0,
    delay_ms: 0,
    qos: 1,
    choice: Choice::Nearest,
    trouble: FaultClass::None,
};

/// How much is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// Only the settings that answer the main questions. This takes minutes.
    Quick,
    /// Every combination of node count, locality, delay and QoS.
    Full,
}

/// A setting and its results.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Row {
    /// The setting.
    pub setting: Setting,
    /// The figures of all seeds together.
    pub figures: Figures,
}

/// The settings to be compared.
pub fn settings(extent: Extent) -> Vec<Setting> {
    let mut settings = Vec::new();
    for architecture in 0..architectures::ALL.len() {
        let baseline = Setting { architecture, ..BASELINE };
        settings.extend(FaultClass::ALL.map(|trouble| Setting { trouble, ..baseline }));
        settings.extend(Choice::ALL.map(|choice| Setting { choice, delay_ms: 25, ..baseline }));
        match extent {
            Extent::Quick => {
                settings.extend([5, 9].map(|nodes| Setting { nodes, ..baseline }));
                settings.extend([25, 50].map(|delay_ms| Setting { delay_ms, ..baseline }));
                settings.extend([0, 2].map(|qos| Setting { qos, ..baseline }));
                settings.push(Setting { near_percent: 100, ..baseline });
            }
            Extent::Full => {
                for nodes in [1, 3, 5, 9, 27] {
                    for (near_percent, delay_ms) in
                        [0, 50, 100].into_iter().flat_map(|near| [0, 25, 50].map(|delay| (near, delay)))
                    {
                        let one = Setting { nodes, near_percent, delay_ms, ..baseline };
                        settings.extend([0, 1, 2].map(|qos| Setting { qos, ..one }));
                    }
                }
            }
        }
    }
    settings.sort_unstable();
    settings.dedup();
    settings
}

/// Runs each setting with `seeds` seeds on `jobs` threads. Calls `done` after each run.
pub fn compare(settings: &[Setting], seeds: u64, jobs: usize, mut done: impl FnMut()) -> Vec<Row> {
    let runs: Vec<(Setting, u64)> =
        settings.iter().flat_map(|setting| (0..seeds).map(|seed| (*setting, seed))).collect();
    let measured =
        in_order(&runs, jobs, |(setting, seed)| run(*setting, *seed), || true, |_| false, |_| done());
    let mut by_setting: BTreeMap<Setting, Vec<Measured>> = BTreeMap::new();
    for (index, measured) in measured {
        by_setting.entry(runs[index].0).or_default().push(measured);
    }
    let row =
        |(setting, measured): (Setting, Vec<Measured>)| Row { setting, figures: Figures::of(&measured) };
    by_setting.into_iter().map(row).collect()
}

/// Executes one run and measures it.
fn run(setting: Setting, seed: u64) -> Measured {
    let scenario = scenario::build(setting, seed, Work::Steady);
    let outcome = trial::perform(&scenario);
    // Subtract the idle traffic between nodes, which is not a cost of publishing.
    let idle = match setting.trouble {
        FaultClass::None => trial::perform(&scenario::build(setting, seed, Work::None)).stats,
        _ => outcome.stats,
    };
    let mut measured = measure::measure(&scenario, &outcome, idle);
    if setting == (Setting { architecture: setting.architecture, delay_ms: setting.delay_ms, ..BASELINE }) {
        let scenario = scenario::build(setting, seed, Work::WhileSubscribing);
        measured.missed_ms = measure::missed_ms(&scenario, &trial::perform(&scenario));
    }
    measured
}

impl Setting {
    /// The architecture.
    ///
    /// # Panics
    /// If there is no architecture at that index.
    pub fn of(&self) -> &'static Architecture {
        architectures::find(architectures::ALL[self.architecture].name).expect("it is one of all")
    }

    fn quality(self) -> Qos {
        match self.qos {
            0 => Qos::AtMostOnce,
            1 => Qos::AtLeastOnce,
            _ => Qos::ExactlyOnce,
        }
    }
}

/// Stores an architecture by its name, because the indexes change when an architecture is added.
mod by_name {
    use crate::architectures::ALL;
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(index: &usize, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(ALL[*index].name)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<usize, D::Error> {
        let name = String::deserialize(from)?;
        let index = ALL.iter().position(|one| one.name == name);
        index.ok_or_else(|| D::Error::custom(format!("there is no architecture '{name}'")))
    }
}

#[doc(hidden)]
pub use crate::compat::compare::*;

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(name: &str, trouble: FaultClass) -> Figures {
        let architecture = architectures::ALL.iter().position(|one| one.name == name).expect("it is one");
        let setting = Setting { architecture, trouble, ..BASELINE };
        compare(&[setting], 2, 2, || {}).remove(0).figures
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
            let architecture = architectures::ALL.iter().position(|one| one.name == name).expect("it is one");
            compare(&[Setting { architecture, delay_ms: 25, ..BASELINE }], 1, 1, || {})
                .remove(0)
                .figures
                .missed_ms
        };
        assert!(missed_ms("routes").is_some_and(|missed| (20.0..200.0).contains(&missed)));
        assert_eq!((missed_ms("flooding"), missed_ms("ownership")), (Some(0.0), Some(0.0)));
    }

    #[test]
    fn architectures_are_serialized_by_name() {
        let text =
            serde_json::to_string(&Setting { architecture: 1, ..BASELINE }).expect("it can be written");
        assert!(text.contains(architectures::ALL[1].name), "{text}");
        let read: Setting = serde_json::from_str(&text).expect("it is one");
        assert_eq!(read.architecture, 1);
        let unknown = text.replace(architectures::ALL[1].name, "star");
        let error = serde_json::from_str::<Setting>(&unknown).expect_err("there is none").to_string();
        assert!(error.contains("there is no architecture 'star'"), "{error}");
    }

    #[test]
    fn a_partition_loses_what_is_forwarded_from_memory_only() {
        assert!(figures("flooding-memory", FaultClass::Partition).lost > 0);
        assert_eq!(figures("flooding", FaultClass::Partition).lost, 0);
    }
}
