//! Engines besides the simulator. They run the same scenarios and use the same histories and
//! checkers, but execute more of the production code.
//!
//! | engine | what it adds |
//! |---|---|
//! | `turmoil` | the asynchronous code of the runtime, over simulated TCP |
//! | `madsim` | the same, with tasks in random order; needs its own build (`ci/madsim.toml`) |
//! | `process` | everything: real `quorate serve` processes on this machine, in real time |

mod capabilities;
mod clients;
pub mod conformance;
mod emulation;
#[cfg(madsim)]
mod madsim;
#[cfg(not(madsim))]
pub(crate) mod measurement;
pub mod operations;
mod panics;
#[cfg(not(madsim))]
pub mod process;
mod run_context;
mod sim_node;
mod socket_faults;
pub mod subprocess;
mod supervisor;
#[cfg(not(madsim))]
mod tls;
#[cfg(not(madsim))]
pub mod torture;
#[cfg(not(madsim))]
mod turmoil;

use crate::check::trial::TrialResult;
use crate::generate::families::ScenarioFamily;
use sim::scenario::{FaultKind, Scenario};
use sim::{CoreFactory, RunOptions, RunOutcome};

/// An environment that runs scenarios.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Engine {
    /// The discrete-event simulator: runs the core without any asynchronous code.
    Des,
    /// The asynchronous runtime on simulated hosts and TCP.
    Turmoil,
    /// The asynchronous runtime under a scheduler that runs tasks in random order.
    Madsim,
    /// Real `quorate serve` processes.
    Process,
}

impl Engine {
    /// All engines.
    pub(crate) const ALL: [Engine; 4] = [Engine::Des, Engine::Turmoil, Engine::Madsim, Engine::Process];

    /// The engine's name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Engine::Des => "des",
            Engine::Turmoil => "turmoil",
            Engine::Madsim => "madsim",
            Engine::Process => "process",
        }
    }

    /// Adapts a scenario to this engine by removing the faults that the engine cannot inject. Returns `None`
    /// if the scenario needs a feature that the engine lacks, or if all of its faults were removed, because
    /// the run would then test something else.
    pub fn adapted(self, mut scenario: Scenario) -> Option<Scenario> {
        let has_joins = scenario.topology.nodes.iter().any(|node| node.joins);
        let is_supported = scenario.acl.is_empty() && (self == Engine::Process || !has_joins);
        let had_faults = scenario.faults.iter().any(|it| !matches!(it.kind, FaultKind::LowThreshold { .. }));
        scenario.faults.retain(|fault| self.can(&fault.kind));
        let is_supported = is_supported && (!had_faults || !scenario.faults.is_empty());
        #[cfg(not(madsim))]
        if self == Engine::Process {
            scenario = process::adapted(scenario)?;
        }
        (self == Engine::Des || is_supported).then_some(scenario)
    }

    /// The command that replays a run.
    pub(crate) fn replay(self, trial: &TrialResult) -> String {
        let option = if self == Engine::Des { String::new() } else { format!("--engine {} ", self.name()) };
        format!("{} replay {option}{} {}", crate::program::name(), trial.family, trial.seed)
    }

    /// Whether this engine supports the scenario that `family` generates for `seed`.
    pub fn plays(self, family: &ScenarioFamily, seed: u64) -> bool {
        self.adapted(family.scenario(seed)).is_some()
    }

    /// Whether this build contains the engine. In a madsim build, madsim replaces libraries that
    /// `Turmoil` and `Process` need.
    pub(crate) const fn is_here(self) -> bool {
        match self {
            Engine::Des => true,
            Engine::Turmoil | Engine::Process => cfg!(not(madsim)),
            Engine::Madsim => cfg!(madsim),
        }
    }

    /// Runs a scenario that [`Engine::adapted`] returned. If `events` is set, the outcome includes
    /// the events of the trace.
    ///
    /// # Panics
    /// If the engine is not in this build, or is `Process`, which needs the options of `process::perform`.
    pub(crate) fn perform(self, scenario: &Scenario, events: bool) -> RunOutcome {
        match self {
            Engine::Des => sim::run(scenario, &CoreFactory, RunOptions { events, ..RunOptions::default() }),
            #[cfg(not(madsim))]
            Engine::Turmoil => {
                panics::install_hook();
                turmoil::run(scenario, events)
            }
            #[cfg(madsim)]
            Engine::Madsim => {
                panics::install_hook();
                madsim::run(scenario, events)
            }
            other => panic!("cannot run {} in this process", other.name()),
        }
    }
}
