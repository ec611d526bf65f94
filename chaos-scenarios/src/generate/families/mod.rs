//! Scenario families. A family maps a seed to a scenario. The general families are random; each of the
//! others targets one known failure of brokers, and the seed varies its times, clients and rates.

mod access_list_replay;
mod another_user;
mod builder;
pub mod by_architecture;
mod clock_correction;
pub mod cluster;
mod delivery;
mod disconnects;
mod federated;
pub(crate) mod former_names;
mod general;
mod hostile_clients;
mod keep_alive;
mod permission_restored;
mod shared_permissions;
mod storage;
mod takeover_in_flight;
mod will_and_takeover;
mod will_at_node_death;

use crate::generate::generator;
use crate::generate::seeded_bugs::SeededBug;
use broker_core::internal::base::rng::Rng;
use chaos_checkers::architectures::{self, Architecture, Shortcoming};
use sim::scenario::Scenario;
use sim::{RunOptions, RunOutcome};
use std::fmt::Debug;
use std::panic::RefUnwindSafe;

/// A family of scenarios.
#[derive(Clone, Copy, Debug)]
pub struct ScenarioFamily {
    /// Its name on the command line.
    pub name: &'static str,
    /// The failure that the family looks for, in a sentence.
    pub about: &'static str,
    /// The source of that failure: a public issue, or `ours`.
    pub source: &'static str,
    /// Creates the scenario for a seed.
    make: ScenarioSource,
    /// The seeded bug that its campaigns enable by default.
    pub(crate) seeded_bug: SeededBug,
    /// Whether acknowledged data may be lost, through asynchronous writes or damage to the disk.
    may_lose_data: bool,
    /// The family runs in only one of this many rounds of a campaign. The number is above one for slow
    /// families.
    rarity: u64,
    /// The nodes that the family runs on.
    placement: FamilyTopology,
    /// Whether some of its nodes may start with an older version.
    mixed: bool,
    /// The known limitations of the family's architecture.
    shortcomings: &'static [Shortcoming],
    /// Whether a nemesis adds faults to its scenarios.
    is_guided: bool,
}

/// A family of scenarios that is defined at run time.
pub(crate) trait ScenarioTemplate: Debug + Sync + RefUnwindSafe {
    /// The scenario for `seed`.
    fn scenario(&self, seed: u64) -> Scenario;

    /// Whether the template records a single run, as those of `chaos shrink` do.
    fn records_run(&self) -> bool;
}

/// Creates the scenarios of a family.
#[derive(Clone, Copy, Debug)]
enum ScenarioSource {
    BuiltIn(fn(u64) -> Scenario),
    Template(&'static dyn ScenarioTemplate),
}

/// The nodes that a family runs on.
#[derive(Clone, Copy, Debug)]
enum FamilyTopology {
    /// The nodes of the generated scenario.
    AsGenerated,
    /// A cluster, although the scenario is made for one node.
    Cluster,
    /// Nodes of this architecture, although the scenario is made for one node.
    Architecture(&'static Architecture),
}

/// All single-node families. The swarm and the guided swarm are first.
pub const ALL: &[ScenarioFamily] = &[
    general::SWARM,
    general::GUIDED_SWARM,
    storage::queued_at_crash::FAMILY,
    delivery::qos2_replay::FAMILY,
    delivery::pubcomp_without_delivery::FAMILY,
    delivery::lost_pubrel::FAMILY,
    delivery::id_wrap::FAMILY,
    delivery::shared_redispatch::FAMILY,
    will_and_takeover::FAMILY,
    will_at_node_death::FAMILY,
    takeover_in_flight::FAMILY,
    delivery::suback_route::FAMILY,
    delivery::resubscribe::FAMILY,
    storage::shutdown::FAMILY,
    delivery::bridge_resume::FAMILY,
    access_list_replay::FAMILY,
    permission_restored::FAMILY,
    storage::session_expiry_crash::FAMILY,
    storage::retained_power_loss::FAMILY,
    delivery::subscribe_to_retained::FAMILY,
    storage::expiry_over_restart::FAMILY,
    storage::torn_tail::FAMILY,
    storage::crash_loop::FAMILY,
    storage::disk_full::FAMILY,
    storage::bit_rot::FAMILY,
    storage::async_crash::FAMILY,
    delivery::slow_consumer::FAMILY,
    delivery::flapping_link::FAMILY,
    keep_alive::FAMILY,
    hostile_clients::FAMILY,
    storage::upgrade::FAMILY,
    another_user::FAMILY,
    clock_correction::FAMILY,
    storage::disk_space_recovery::FAMILY,
    delivery::pipelining::FAMILY,
    disconnects::SEND_AND_DISCONNECT,
    disconnects::EXPIRY,
    disconnects::FAULT_FREE,
    storage::backlog_fills_disk::FAMILY,
    delivery::unseen_refusal::FAMILY,
    shared_permissions::FAMILY,
    storage::long_backlog::FAMILY,
    delivery::shared_backlog::FAMILY,
    storage::expiring_backlog::FAMILY,
];

impl ScenarioFamily {
    /// A family that allows no data loss, so that the checkers must reach a verdict on every invariant.
    pub(crate) const fn new(name: &'static str, about: &'static str, make: fn(u64) -> Scenario) -> Self {
        ScenarioFamily {
            name,
            about,
            source: "ours",
            make: ScenarioSource::BuiltIn(make),
            seeded_bug: SeededBug::None,
            may_lose_data: false,
            rarity: 1,
            placement: FamilyTopology::AsGenerated,
            mixed: true,
            shortcomings: &[],
            is_guided: false,
        }
    }

    /// A family whose scenarios come from a file.
    pub(crate) fn from_template(
        name: &'static str,
        template: &'static dyn ScenarioTemplate,
        seeded_bug: SeededBug,
        shortcomings: &'static [Shortcoming],
        may_lose_data: bool,
    ) -> Self {
        ScenarioFamily {
            name,
            about: "a scenario file",
            source: name,
            make: ScenarioSource::Template(template),
            seeded_bug,
            may_lose_data,
            rarity: 1,
            placement: FamilyTopology::AsGenerated,
            mixed: false,
            shortcomings,
            is_guided: false,
        }
    }

    /// Whether the family's scenarios come from a file.
    pub(crate) fn is_from_file(&self) -> bool {
        matches!(self.make, ScenarioSource::Template(_))
    }

    /// Whether some seed must reach each fault, and deliver a message. A recorded run may do neither once its bug
    /// is fixed.
    pub(crate) fn must_reach_all(&self) -> bool {
        matches!(self.make, ScenarioSource::Template(template) if !template.records_run())
    }

    /// The same family, with the public reports of the failure that it looks for.
    pub(crate) const fn reported_in(self, source: &'static str) -> Self {
        ScenarioFamily { source, ..self }
    }

    /// The same family, but acknowledged data may be lost in it.
    pub(crate) const fn may_forget(self) -> Self {
        ScenarioFamily { may_lose_data: true, ..self }
    }

    /// The same family, with the current version on every node.
    pub(crate) const fn of_one_version(self) -> Self {
        ScenarioFamily { mixed: false, ..self }
    }

    /// The same family, with a nemesis that adds targeted faults to each scenario.
    const fn guided(self) -> Self {
        ScenarioFamily { is_guided: true, ..self }
    }

    /// Whether a nemesis adds faults to the family's scenarios. Creating such a scenario costs a run.
    pub fn is_guided(&self) -> bool {
        self.is_guided
    }

    /// The family that replaces this one on engines other than the simulator. They cannot reproduce the exact
    /// timing of a nemesis's faults, and are too slow for the cluster swarm's extra clients and idle periods.
    pub fn for_other_engines(&'static self) -> &'static Self {
        let swarms = [
            general::CLUSTER_SWARM,
            general::CLUSTER_GUIDED_SWARM,
            general::DENSE_SWARM,
            general::DENSE_GUIDED_SWARM,
        ];
        if swarms.iter().any(|swarm| swarm.name == self.name) {
            return &general::CLUSTER_BASE_SWARM;
        }
        let swarm = self.name.strip_suffix("guided-swarm").and_then(|prefix| find(&format!("{prefix}swarm")));
        swarm.filter(|_| self.is_guided).unwrap_or(self)
    }

    /// The same family, but run in only one of this many rounds.
    const fn one_in(self, rarity: u64) -> Self {
        ScenarioFamily { rarity, ..self }
    }

    /// The same family on a cluster. Its name is allocated once in each process.
    fn in_cluster(&self) -> Self {
        let name = Box::leak(format!("cluster/{}", self.name).into_boxed_str());
        ScenarioFamily { name, placement: FamilyTopology::Cluster, ..*self }
    }

    /// The same family on another architecture.
    fn in_architecture(&self, architecture: &'static Architecture) -> Self {
        let name = Box::leak(format!("{}/{}", architecture.name, self.name).into_boxed_str());
        let (placement, shortcomings) =
            (FamilyTopology::Architecture(architecture), architecture.shortcomings);
        ScenarioFamily { name, placement, shortcomings, ..*self }
    }

    /// The same family, with the known limitations of `architecture`. Its name and scenario stay unchanged.
    fn with_shortcomings_of(self, architecture: &str) -> Self {
        let architecture = architectures::find(architecture).expect("the architecture exists");
        ScenarioFamily { shortcomings: architecture.shortcomings, mixed: false, ..self }
    }

    /// The known limitations of the family's architecture.
    pub(crate) fn shortcomings(&self) -> &'static [Shortcoming] {
        self.shortcomings
    }

    /// The same family, without exemptions for the known limitations of its architecture.
    pub(crate) fn without_excuses(&self) -> Self {
        ScenarioFamily { shortcomings: &[], ..*self }
    }

    /// Whether it is a family for clusters.
    pub(crate) fn is_of_cluster(&self) -> bool {
        cluster::all().iter().chain([&general::CLUSTER_BASE_SWARM]).any(|family| family.name == self.name)
    }

    /// The scenario of `seed`.
    pub fn scenario(&self, seed: u64) -> Scenario {
        self.scenario_with(seed, self.seeded_bug)
    }

    /// The scenario of `seed` for brokers with the seeded `bug`, which affects the faults of a nemesis.
    pub(crate) fn scenario_with(&self, seed: u64, bug: SeededBug) -> Scenario {
        if self.is_guided { self.run(seed, bug).0 } else { self.generate(seed) }
    }

    /// Runs `seed` in the simulator. Returns the scenario that replays the run, and the outcome.
    pub(crate) fn run(&self, seed: u64, bug: SeededBug) -> (Scenario, RunOutcome) {
        let mut scenario = self.generate(seed);
        let outcome = match self.is_guided {
            true => sim::run_guided(&mut scenario, &bug, RunOptions::default()),
            false => sim::run(&scenario, &bug, RunOptions::default()),
        };
        (scenario, outcome)
    }

    /// The architecture of the scenario of `seed`.
    pub(crate) fn architecture(&self, seed: u64) -> sim::scenario::Architecture {
        self.generate(seed).architecture
    }

    /// The scenario of `seed`, without the faults of a nemesis.
    fn generate(&self, seed: u64) -> Scenario {
        let mut scenario = match self.make {
            ScenarioSource::BuiltIn(make) => make(seed),
            ScenarioSource::Template(template) => return template.scenario(seed),
        };
        match self.placement {
            FamilyTopology::AsGenerated => {}
            FamilyTopology::Cluster => scenario = generator::cluster::in_cluster(scenario),
            FamilyTopology::Architecture(architecture) => {
                scenario = generator::by_architecture::in_architecture(scenario, architecture.kind);
                architecture.set_placement(&mut scenario);
            }
        }
        if self.mixed {
            generator::cluster::upgrades::perhaps(&mut scenario);
        }
        // A short sync delay lets a small workload pass through more syncs, but users run the default.
        if Rng::from_seed(seed).fork("production timers").chance(2, 3) {
            generator::use_production_timers(&mut scenario);
        }
        self.name.clone_into(&mut scenario.name);
        scenario
    }

    /// Whether the checker of this invariant may be inconclusive, because the family allows data loss.
    pub(crate) fn leaves_open(&self, number: u8) -> bool {
        // These invariants can be decided despite data loss: acknowledgements, flags, flow control, access
        // and limits.
        const ALWAYS_DECIDED: [u8; 9] = [9, 10, 11, 12, 14, 33, 36, 39, 40];
        self.may_lose_data && !ALWAYS_DECIDED.contains(&number)
    }
}

/// The family with this name.
pub fn find(name: &str) -> Option<&'static ScenarioFamily> {
    let listed = ALL.iter().chain(cluster::all()).chain(by_architecture::all());
    listed.chain([&general::CLUSTER_BASE_SWARM]).find(|family| family.name == name)
}

/// The family for `seed`. Even seeds get a swarm, and odd seeds get the other families in turn.
pub fn turn(seed: u64) -> &'static ScenarioFamily {
    let (swarm, others) = (general::turn(ALL, seed), &ALL[2..]);
    if seed.is_multiple_of(2) {
        return swarm;
    }
    let count = others.len() as u64;
    let round = seed / 2 / count;
    let family = &others[usize::try_from(seed / 2 % count).expect("an index fits in usize")];
    if round.is_multiple_of(family.rarity) { family } else { swarm }
}

#[cfg(test)]
mod tests {
    use super::{ALL, find, turn};

    #[test]
    fn names_are_unique_and_every_family_has_its_turn() {
        for family in ALL {
            assert_eq!(find(family.name).map(|found| found.about), Some(family.about));
            assert!((0..ALL.len() as u64 * 2).any(|seed| turn(seed).name == family.name), "{}", family.name);
        }
    }

    #[test]
    fn a_scenario_depends_on_its_seed_and_on_nothing_else() {
        for family in ALL {
            let text = |seed| serde_json::to_string(&family.scenario(seed)).expect("a scenario serializes");
            assert_eq!(text(7), text(7), "{}", family.name);
            assert_ne!(text(7), text(8), "{}", family.name);
        }
    }
}
