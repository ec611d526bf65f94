//! Running a scenario.

use crate::backup::target_scenario;
use crate::broker_factory::{BrokerFactory, CoreFactory};
use crate::client::SessionStore;
use crate::context::{BrokerTimeScheduler, SimContext};
use crate::history::{BackupEvent, DownReason, EventKind, History, Packet, Record, RestoreRun};
use crate::markers::{CoreHooks, MarkerCounts, ProbeObserver};
use crate::measure::{MeasurementEnvironment, Measurements};
use crate::nemesis::BrokerNemesis;
use crate::scenario::Scenario;
use crate::system::BrokerSystem;
use crate::time;
use crate::world_config::world_config;
use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::markers::{install, lower_thresholds, with_election_ticks};
use broker_core::time::Instant;
use sans_io_sim::disk::CrashModel;
use sans_io_sim::world::{HistoryEntry, HistoryEvent, RunEnd, TraceEvent, TraceHash, World, WorldRun};
use sans_io_sim::{Node, StopReason};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The options of a run.
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    /// Whether to keep every event of the trace.
    pub events: bool,
    /// After this many events, the run is aborted as a livelock, which counts as a crash.
    pub events_max: u64,
    /// Whether to report the shard states of the nodes at the end.
    pub states: bool,
    /// Stop at this time, as if the scenario ended there.
    pub until: Option<Instant>,
    /// Reseeds all random streams at this time, with this seed. The scenario, including its steps
    /// and faults, does not change.
    pub reseed: Option<(Instant, u64)>,
}

impl Default for RunOptions {
    fn default() -> Self {
        RunOptions { events: false, events_max: 5_000_000, states: false, until: None, reseed: None }
    }
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct RunOutcome {
    /// The history, as the clients observed it.
    pub history: History,
    /// The hash of the run's trace.
    pub trace: TraceHash,
    /// The events of the trace, if asked for.
    pub events: Option<Vec<TraceEvent>>,
    /// The final state of each node that was up at the end, if requested. There is one description
    /// for each shard.
    pub states: BTreeMap<NodeId, BTreeMap<ShardId, String>>,
    /// The statistics of the run.
    pub stats: RunStats,
    /// The coverage markers and fault injection (buggify) points that the broker reached. The counts are zero
    /// in a measured run, and on an external engine.
    pub markers: MarkerCounts,
    /// The reason why the run crashed: the broker's panic message, or a report of a livelock.
    pub crash: Option<String>,
}

/// The statistics of the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunStats {
    /// Events of the trace.
    pub events: u64,
    /// Simulated time that passed, in milliseconds.
    pub simulated_ms: u64,
    /// Connections that were opened.
    pub connections: u64,
    /// PUBLISH packets that clients sent, resends included.
    pub published: u64,
    /// PUBLISH packets that clients received, resends included.
    pub delivered: u64,
    /// Frames that nodes sent to each other.
    pub frames: u64,
    /// The bytes in these frames.
    pub frame_bytes: u64,
}

impl RunOutcome {
    /// Converts the engine's result.
    pub(crate) fn from_engine(scenario: &Scenario, run: WorldRun<EventKind>, crash: Option<String>) -> Self {
        let records: Vec<Record> =
            run.history.into_iter().filter_map(|entry| to_record(scenario, entry)).collect();
        let mut stats =
            RunStats { events: run.trace_len, simulated_ms: run.end.as_millis(), ..RunStats::default() };
        for record in &records {
            match &record.kind {
                EventKind::Opened { .. } => stats.connections += 1,
                EventKind::Sent { packet: Packet::Publish(_), .. } => stats.published += 1,
                EventKind::Received { packet: Packet::Publish(_), .. } => stats.delivered += 1,
                _ => {}
            }
        }
        RunOutcome {
            history: History { records },
            trace: run.hash,
            events: run.trace,
            states: BTreeMap::new(),
            stats,
            markers: MarkerCounts::default(),
            crash,
        }
    }
}

/// Converts an entry of the engine's history. Returns `None` if [`EventKind`] has no variant for it.
fn to_record(scenario: &Scenario, entry: HistoryEntry<EventKind>) -> Option<Record> {
    let id = |node: Node| scenario.topology.nodes[node.0].node;
    let what = match entry.event {
        HistoryEvent::System(what) => what,
        HistoryEvent::NodeUp(node) => EventKind::NodeUp { node: id(node) },
        HistoryEvent::NodeDown(node, reason) => {
            let why = match reason {
                StopReason::Killed => DownReason::Killed,
                StopReason::PowerLost => DownReason::PowerLost,
                StopReason::Halted(error) => DownReason::DiskFailed(error),
                StopReason::Panicked(message) => DownReason::Panicked(message),
                StopReason::Stopped => DownReason::Stopped,
                other => unreachable!("a broker process does not end with {other:?}"),
            };
            EventKind::NodeDown { node: id(node), why }
        }
        HistoryEvent::NodeRefused(node, why) => EventKind::NodeRefused { node: id(node), why },
        HistoryEvent::LinkUp(node, peer) => EventKind::PeerUp { node: id(node), peer: id(peer) },
        HistoryEvent::LinkDown(node, peer) => EventKind::PeerDown { node: id(node), peer: id(peer) },
        HistoryEvent::FaultStarted(fault, _) => EventKind::FaultStarted { fault },
        HistoryEvent::FaultEnded(fault) => EventKind::FaultEnded { fault },
        HistoryEvent::Healed => EventKind::Healed,
        _ => return None,
    };
    Some(Record { at: time::to_core(entry.at), kind: what })
}

/// Runs `scenario` on cores that `factory` opens. The same scenario always gives exactly the same
/// outcome.
///
/// # Panics
/// If the scenario has no node, or refers to a client or a node that it does not have.
pub fn run(scenario: &Scenario, factory: &dyn BrokerFactory, options: RunOptions) -> RunOutcome {
    simulate(scenario, factory, options, OptionalRunInputs::default()).0
}

/// Like [`run`], with a nemesis that adds faults and steps to `scenario` while it runs. These are
/// deterministic: they depend only on the scenario and the broker code. [`run`] gives the same outcome for the
/// extended scenario.
pub fn run_guided(scenario: &mut Scenario, factory: &dyn BrokerFactory, options: RunOptions) -> RunOutcome {
    let extras =
        OptionalRunInputs { nemesis: Some(BrokerNemesis::new(scenario)), ..OptionalRunInputs::default() };
    let (outcome, nemesis) = simulate(scenario, factory, options, extras);
    nemesis.expect("the run returns its nemesis").add_injections_to(scenario);
    outcome
}

/// Like [`run`], and passes the diagnostic events (probes) of all broker cores to `observer`. Observing them
/// does not change the run.
pub fn run_probed(
    scenario: &Scenario,
    factory: &dyn BrokerFactory,
    options: RunOptions,
    observer: Rc<RefCell<dyn ProbeObserver>>,
) -> RunOutcome {
    let hooks = Rc::new(CoreHooks::with_observer(observer));
    simulate(scenario, factory, options, OptionalRunInputs { hooks, ..OptionalRunInputs::default() }).0
}

/// Runs `scenario` in `environment`, to [measure](crate::measure) its performance.
pub fn run_measured(
    scenario: &Scenario,
    environment: &MeasurementEnvironment,
    options: RunOptions,
) -> (RunOutcome, Measurements) {
    let mut measurements = Measurements::default();
    let extras = OptionalRunInputs {
        measured: Some((environment, &mut measurements)),
        ..OptionalRunInputs::default()
    };
    let run = || simulate(scenario, &CoreFactory, options, extras).0;
    (with_election_ticks(environment.election_ticks, run), measurements)
}

/// The optional parts of a run.
#[derive(Default)]
struct OptionalRunInputs<'a> {
    measured: Option<(&'a MeasurementEnvironment, &'a mut Measurements)>,
    nemesis: Option<BrokerNemesis>,
    hooks: Rc<CoreHooks>,
    /// The file that the run restores.
    backup: Option<Vec<u8>>,
    /// Session stores from an earlier run, which the clients at the same indices start with.
    stores: Vec<SessionStore>,
}

/// Runs `scenario`. Returns the outcome and the nemesis.
fn simulate(
    scenario: &Scenario,
    factory: &dyn BrokerFactory,
    options: RunOptions,
    extras: OptionalRunInputs<'_>,
) -> (RunOutcome, Option<BrokerNemesis>) {
    let mut config = world_config(scenario);
    config.end_at = options.until.map_or(config.end_at, |until| time::to_engine(until).min(config.end_at));
    config.reseed = options.reseed.map(|(at, seed)| (time::to_engine(at), seed));
    (config.keep_trace, config.trace_events_max) = (options.events, options.events_max);
    let _lowered = lower_thresholds(|threshold| scenario.threshold(threshold));
    let nodes = config.nodes.len();
    let mut world = World::new(config);
    (0..nodes).for_each(|node| world.host(Node(node)).disk.set_crash_model(CrashModel::HARSH));
    let mut system = BrokerSystem::new(scenario, factory, &mut world.context);
    let is_target = extras.backup.is_some();
    (system.nemesis, system.hooks, system.backup.input) = (extras.nemesis, extras.hooks, extras.backup);
    system.clients.adopt(extras.stores);
    if let Some((environment, _)) = &extras.measured {
        system.measure(&mut world, environment);
    }
    let _installed = extras.measured.is_none().then(|| install(system.hooks.clone()));
    let mut crash = match world.run(&mut system) {
        RunEnd::Panic(_, message) => Some(message),
        RunEnd::Livelock => Some("livelock: the run has exceeded its limit of events".to_owned()),
        _ => None,
    };
    system.finish(&mut world.context);
    if crash.is_none() && !is_target {
        crash = restore(scenario, factory, &mut system, &mut world.context);
    }
    world.context.record(EventKind::End { restless: system.unfinished_clients() });
    let mut outcome = RunOutcome::from_engine(scenario, world.finish(), crash);
    // Inserts these records here and not through the engine, so that they do not change the trace hash.
    let records = &mut outcome.history.records;
    if let Some(end) = records.last().filter(|record| matches!(record.kind, EventKind::End { .. })) {
        let (at, index) = (end.at, records.len() - 1);
        records.splice(
            index..index,
            [system.take_sockets(), EventKind::ExactTiming].map(|kind| Record { at, kind }),
        );
    }
    (outcome.stats.frames, outcome.stats.frame_bytes) = (system.frames, system.frame_bytes);
    if let Some((_, measurements)) = extras.measured {
        outcome.crash = outcome.crash.or(system.finish_measurements(measurements).err());
    }
    if options.states {
        outcome.states = system.states();
    }
    outcome.markers = system.hooks.take_reach();
    (outcome, system.nemesis)
}

/// Restores the run's backup, if it completed one, into a new cluster, and records that cluster's run.
/// Returns the error message if that run crashed.
fn restore(
    source: &Scenario,
    factory: &dyn BrokerFactory,
    system: &mut BrokerSystem<'_>,
    context: &mut SimContext,
) -> Option<String> {
    let (file, started) = system.backup.output.take().zip(system.backup.started.take())?;
    let scenario = target_scenario(source, &started, &system.backup.faults, context.core_now());
    let stores = system.backup.stores.take();
    let clients_keep_state = stores.is_some();
    let extras = OptionalRunInputs {
        backup: Some(file),
        stores: stores.unwrap_or_default(),
        ..OptionalRunInputs::default()
    };
    let (RunOutcome { history, trace, crash, markers, .. }, _) =
        simulate(&scenario, factory, RunOptions::default(), extras);
    system.hooks.add_variants(&markers);
    context.trace("restored", &[trace.0], b"");
    let run = RestoreRun { scenario, history, clients_keep_state };
    context.record(EventKind::Backup(BackupEvent::Restored(Box::new(run))));
    crash.map(|message| format!("in the target of the restore: {message}"))
}
