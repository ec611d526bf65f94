//! Connects a campaign to turmoil: rejects the settings that turmoil cannot honour, and performs each run.

use super::program::Program;
use super::system::TurmoilSystem;
use crate::fault::Fault;
use crate::fault_class::FaultClass;
use crate::machine::transcript::RunTranscript;
use crate::machine::{CampaignSetup, History, RunOptions, RunOutcome, RunPlan, SimulationBackend};
use crate::time::Instant;
use crate::world::{FaultPointReporter, NetworkConfig, SimConfig, World};
use std::collections::BTreeMap;
use std::fmt::Debug;

/// The classes of faults that can be injected into turmoil.
pub const FAULT_CLASSES: &[FaultClass] = &[
    FaultClass::Kills,
    FaultClass::PowerLoss,
    FaultClass::CrashesAtDisk,
    FaultClass::Partitions,
    FaultClass::SlowLinks,
];

const TURMOIL_FS_WARNING: &str = "The program uses `turmoil::fs`, to which the crash model does not apply: \
    no crash falls between its calls, and it can lose the unsynced data of a renamed file without any fault. \
    Import `sans_io_sim::fs` instead.";

type RegisterHostsFn<Q, A> = Box<dyn Fn(&mut Program<Q, A>) + Sync>;

pub(crate) struct TurmoilBackend<Q, A> {
    register: RegisterHostsFn<Q, A>,
}

impl<Q, A> TurmoilBackend<Q, A> {
    pub(crate) fn new(register: RegisterHostsFn<Q, A>) -> Self {
        TurmoilBackend { register }
    }

    /// The number of hosts and clients.
    pub(crate) fn nodes(&self) -> usize {
        self.program().nodes.len()
    }

    fn program(&self) -> Program<Q, A> {
        let mut program = Program::new();
        (self.register)(&mut program);
        let (hosts, clients) = program.hosts_and_clients();
        assert!(!hosts.is_empty(), "the program has no host; add one with `Program::host`");
        assert!(!clients.is_empty(), "the program has no client; add one with `Program::client`");
        program
    }
}

impl<Q, A> SimulationBackend<Program<Q, A>> for TurmoilBackend<Q, A>
where
    Q: Clone + Debug + Send + Sync + 'static,
    A: Clone + Debug + 'static,
{
    fn validate(&self, setup: &CampaignSetup<Program<Q, A>>, classes: &[FaultClass], plan: &RunPlan<Q>) {
        if let Some(class) = classes.iter().find(|class| !FAULT_CLASSES.contains(class)) {
            panic!("turmoil cannot inject faults of the class {class:?}; choose from {FAULT_CLASSES:?}");
        }
        assert!(
            setup.invariants.is_empty() && setup.liveness.is_empty(),
            "`invariant` and `eventually` cannot see the state of turmoil's hosts; call \
             `sans_io_sim::turmoil::log` in the hosts, and examine the history with `check`"
        );
        assert!(
            setup.nodes == self.nodes()
                && setup.config.is_none()
                && setup.network == NetworkConfig::default(),
            "`nodes`, `config` and `datagrams` do not apply to a turmoil program; remove them, and set up \
             the hosts in `Campaign::turmoil`"
        );
        require_injectable(plan);
    }

    fn determinism_advice(&self) -> &'static str {
        "The usual causes, in the program or in a library that it calls:
  - `select!` without `biased;`, or a `watch` channel: build with RUSTFLAGS=\"--cfg tokio_unstable\"
  - a real clock, as in hyper's `Date` header: use `tokio::time` or `turmoil::since_epoch`
  - the iteration order of a `HashMap` or `HashSet`, or randomness from the system
  - a `static`, a thread, `spawn_blocking` or a real file"
    }

    fn run(
        &self,
        setup: &CampaignSetup<Program<Q, A>>,
        plan: &RunPlan<Q>,
        options: RunOptions,
        prepare: Box<dyn FnOnce(&FaultPointReporter) + '_>,
    ) -> RunOutcome<Program<Q, A>> {
        // A case file may contain any fault.
        require_injectable(plan);
        let program = self.program();
        assert_eq!(program.nodes.len(), setup.nodes, "each run must register the same hosts and clients");
        let host_names = program.nodes.iter().map(|(name, _)| name.clone()).collect();
        let mut world = World::new(SimConfig {
            network: NetworkConfig::None,
            faults: plan.faults.clone(),
            heal_at: plan.heal_at,
            // The system ends the run, at the latest when a call times out.
            end_at: Instant::from_nanos(u64::MAX),
            events_per_second_max: u64::MAX,
            reseed: options.reseed,
            keep_trace: options.explain,
            keep_points: options.keep_points || options.explain,
            recovers_after_start: true,
            ..SimConfig::new(plan.seed, setup.nodes)
        });
        world.set_crash_model(setup.crash_model);
        prepare(world.probe());
        let mut system = TurmoilSystem::new(&world, program, setup, plan, options.explain);
        world.run(&mut system);
        let (events, crash_models, run) = (world.events(), world.crash_models(), world.finish());
        RunOutcome {
            history: History::from_engine(run.history),
            host_names,
            crash_models,
            warning: system.hosts.has_turmoil_files().then_some(TURMOIL_FS_WARNING),
            hash: run.hash,
            trace: run.trace.unwrap_or_default(),
            // The trace has all outputs.
            transcript: RunTranscript::default(),
            states: Vec::new(),
            invocations: system.invocations.unwrap_or_default(),
            points: run.points,
            buggified: Vec::new(),
            markers: BTreeMap::new(),
            events,
            end: run.end,
            finding: system.finding,
        }
    }
}

fn require_injectable<Q>(plan: &RunPlan<Q>) {
    for fault in plan.faults.iter().map(|scheduled| &scheduled.fault) {
        let is_injectable = matches!(
            fault,
            Fault::Kill(_)
                | Fault::PowerLoss(_)
                | Fault::CrashAtDiskOp { .. }
                | Fault::CrashInRecovery { .. }
                | Fault::Block(..)
                | Fault::Partition(_)
                | Fault::Isolate(_)
                | Fault::Bridge { .. }
                | Fault::Ring(_)
                | Fault::Clog(_)
                | Fault::Latency { .. }
                | Fault::Bandwidth { .. }
        );
        assert!(
            is_injectable,
            "turmoil cannot inject the fault \"{fault}\"; use faults of the classes {FAULT_CLASSES:?}"
        );
    }
}
