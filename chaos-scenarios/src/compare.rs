//! Compares the architectures: runs the same clients, work and faults on each, and counts the
//! results.
//!
//! Latency and silence are simulated time, so a comparison is the same on every machine.

mod charts;
mod measure;
mod page;
mod scene;

pub use charts::{Chart, charts};
pub(crate) use measure::round;
pub use measure::{Figures, Measured, Percentiles};
pub use page::{markdown, page, table};

use crate::architectures::{self, Architecture};
use crate::trial;
use sans_io_sim::search::in_order;
use scene::Work;
pub(crate) use scene::strike;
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
    /// What goes wrong in the middle of the run.
    pub trouble: Trouble,
}

/// Which node a client connects to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Choice {
    /// The node of the client's own site.
    Nearest,
    /// The next node for each client. A load balancer that knows nothing of sites chooses like
    /// this.
    InTurn,
    /// The first node for every client. This happens when all clients are given one address.
    First,
}

/// What happens to the nodes while clients work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Trouble {
    /// Nothing.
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

impl Trouble {
    /// All kinds of trouble.
    pub const ALL: [Trouble; 6] = [
        Trouble::None,
        Trouble::Crash,
        Trouble::LeaderCrash,
        Trouble::Partition,
        Trouble::SlowLink,
        Trouble::RollingRestart,
    ];

    /// A short description.
    pub fn words(self) -> &'static str {
        match self {
            Trouble::None => "nothing happens",
            Trouble::Crash => "a node loses power",
            Trouble::LeaderCrash => "a leader loses power",
            Trouble::Partition => "a node is cut off",
            Trouble::SlowLink => "a slow link",
            Trouble::RollingRestart => "all are restarted",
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
const PLAIN: Setting = Setting {
    architecture: 0,
    nodes: 3,
    near_percent: 0,
    delay_ms: 0,
    qos: 1,
    choice: Choice::Nearest,
    trouble: Trouble::None,
};

/// How much is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// Only the settings that answer the main questions. This takes minutes.
    Quick,
    /// Every combination of nodes, places, delays and qualities of service.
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
        let plain = Setting { architecture, ..PLAIN };
        settings.extend(Trouble::ALL.map(|trouble| Setting { trouble, ..plain }));
        settings.extend(Choice::ALL.map(|choice| Setting { choice, delay_ms: 25, ..plain }));
        match extent {
            Extent::Quick => {
                settings.extend([5, 9].map(|nodes| Setting { nodes, ..plain }));
                settings.extend([25, 50].map(|delay_ms| Setting { delay_ms, ..plain }));
                settings.extend([0, 2].map(|qos| Setting { qos, ..plain }));
                settings.push(Setting { near_percent: 100, ..plain });
            }
            Extent::Full => {
                for nodes in [1, 3, 5, 9, 27] {
                    for (near_percent, delay_ms) in
                        [0, 50, 100].into_iter().flat_map(|near| [0, 25, 50].map(|delay| (near, delay)))
                    {
                        let one = Setting { nodes, near_percent, delay_ms, ..plain };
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
    let mut together: BTreeMap<Setting, Vec<Measured>> = BTreeMap::new();
    for (place, measured) in measured {
        together.entry(runs[place].0).or_default().push(measured);
    }
    let row =
        |(setting, measured): (Setting, Vec<Measured>)| Row { setting, figures: Figures::of(&measured) };
    together.into_iter().map(row).collect()
}

/// Makes one run and counts its results.
fn run(setting: Setting, seed: u64) -> Measured {
    let scenario = scene::scenario(setting, seed, Work::Steady);
    let outcome = trial::perform(&scenario);
    // Nodes also talk to each other when nobody publishes. That traffic is not a cost of a publish.
    let idle = match setting.trouble {
        Trouble::None => trial::perform(&scene::scenario(setting, seed, Work::None)).stats,
        _ => outcome.stats,
    };
    let mut measured = measure::measure(&scenario, &outcome, idle);
    if setting == (Setting { architecture: setting.architecture, delay_ms: setting.delay_ms, ..PLAIN }) {
        let scenario = scene::scenario(setting, seed, Work::WhileSubscribing);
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

    pub(super) fn serialize<S: Serializer>(place: &usize, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(ALL[*place].name)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<usize, D::Error> {
        let name = String::deserialize(from)?;
        let place = ALL.iter().position(|one| one.name == name);
        place.ok_or_else(|| D::Error::custom(format!("there is no architecture '{name}'")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(name: &str, trouble: Trouble) -> Figures {
        let architecture = architectures::ALL.iter().position(|one| one.name == name).expect("it is one");
        let setting = Setting { architecture, trouble, ..PLAIN };
        compare(&[setting], 2, 2, || {}).remove(0).figures
    }

    #[test]
    fn nothing_is_lost_when_nothing_happens() {
        for architecture in &architectures::ALL {
            let figures = figures(architecture.name, Trouble::None);
            assert!(figures.published > 300, "{} {figures:?}", architecture.name);
            assert_eq!((figures.lost, figures.doubled, figures.late), (0, 0, 0), "{}", architecture.name);
        }
    }

    #[test]
    fn a_flood_costs_a_message_and_its_answer_for_each_other_node() {
        let figures = figures("flooding", Trouble::None);
        assert!((3.9..4.6).contains(&figures.frames_each), "{figures:?}");
        assert!(figures.frames_each > 0.0 && figures.latency_ms.p50 > 0.0);
    }

    #[test]
    fn a_subscription_counts_later_than_suback_only_where_nodes_tell_each_other_afterwards() {
        let missed_ms = |name: &str| {
            let architecture = architectures::ALL.iter().position(|one| one.name == name).expect("it is one");
            compare(&[Setting { architecture, delay_ms: 25, ..PLAIN }], 1, 1, || {})
                .remove(0)
                .figures
                .missed_ms
        };
        assert!(missed_ms("routes").is_some_and(|missed| (20.0..200.0).contains(&missed)));
        assert_eq!((missed_ms("flooding"), missed_ms("ownership")), (Some(0.0), Some(0.0)));
    }

    #[test]
    fn a_file_names_architectures_so_that_another_one_moves_none() {
        let text = serde_json::to_string(&Setting { architecture: 1, ..PLAIN }).expect("it can be written");
        assert!(text.contains(architectures::ALL[1].name), "{text}");
        let read: Setting = serde_json::from_str(&text).expect("it is one");
        assert_eq!(read.architecture, 1);
        let unknown = text.replace(architectures::ALL[1].name, "star");
        let error = serde_json::from_str::<Setting>(&unknown).expect_err("there is none").to_string();
        assert!(error.contains("there is no architecture 'star'"), "{error}");
    }

    #[test]
    fn a_partition_loses_what_is_forwarded_from_memory_only() {
        assert!(figures("flooding-memory", Trouble::Partition).lost > 0);
        assert_eq!(figures("flooding", Trouble::Partition).lost, 0);
    }
}
