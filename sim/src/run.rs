//! Running a scenario.

use crate::history::{History, Packet, What};
use crate::scenario::Scenario;
use crate::stage::Stage;
use crate::trace::TraceEvent;
use crate::world::World;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::Instant;
use broker_core::wal::Recovered;
use broker_core::{Broker, FeatureLevel, Federation, Setup};
use sans_io_sim::parts::trace::TraceHash;
use std::collections::BTreeMap;

/// Opens the core of a node. The core is the production one, or one with a planted mistake.
pub trait Opener {
    /// Opens a core.
    ///
    /// # Errors
    /// Why the core cannot continue from the recovered data, in words.
    fn open(&self, setup: Setup, recovered: Recovered, now: Instant) -> Result<Box<dyn Broker>, String>;

    /// Opens a core as a program would whose newest level is `program`. An opener that knows no
    /// levels ignores `program`.
    ///
    /// # Errors
    /// As [`Opener::open`].
    fn open_as(
        &self,
        program: FeatureLevel,
        setup: Setup,
        recovered: Recovered,
        now: Instant,
    ) -> Result<Box<dyn Broker>, String> {
        let _ = program;
        self.open(setup, recovered, now)
    }

    /// Opens a core that is part of a federation.
    ///
    /// # Errors
    /// As [`Opener::open`]. The default implementation reports that the core knows no federation.
    fn open_federated(
        &self,
        federation: Federation,
        setup: Setup,
        recovered: Recovered,
        now: Instant,
    ) -> Result<Box<dyn Broker>, String> {
        let _ = (federation, setup, recovered, now);
        Err("it knows no federation".to_owned())
    }
}

impl<F> Opener for F
where
    F: Fn(Setup, Recovered, Instant) -> Result<Box<dyn Broker>, String>,
{
    fn open(&self, setup: Setup, recovered: Recovered, now: Instant) -> Result<Box<dyn Broker>, String> {
        self(setup, recovered, now)
    }
}

/// Opens the production core.
#[derive(Clone, Copy, Debug, Default)]
pub struct Production;

impl Opener for Production {
    fn open(&self, setup: Setup, recovered: Recovered, now: Instant) -> Result<Box<dyn Broker>, String> {
        self.open_as(FeatureLevel::NEWEST, setup, recovered, now)
    }

    fn open_as(
        &self,
        program: FeatureLevel,
        setup: Setup,
        recovered: Recovered,
        now: Instant,
    ) -> Result<Box<dyn Broker>, String> {
        let broker = broker_core::broker::open_as(program, setup, recovered, now);
        Ok(Box::new(broker.map_err(|error| error.to_string())?))
    }

    fn open_federated(
        &self,
        federation: Federation,
        setup: Setup,
        recovered: Recovered,
        now: Instant,
    ) -> Result<Box<dyn Broker>, String> {
        let broker = broker_core::broker::open_federated(federation, setup, recovered, now);
        Ok(Box::new(broker.map_err(|error| error.to_string())?))
    }
}

/// The options of a run.
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    /// Whether to keep every event of the trace.
    pub events: bool,
    /// After this many events, the run is aborted and counts as a crash, because time no longer
    /// passes.
    pub events_max: u64,
    /// Whether to report what the nodes hold at the end.
    pub states: bool,
    /// Stop at this time, as if the scenario ended there.
    pub until: Option<Instant>,
    /// From this time on, everything random happens as if the run had another seed. The scenario
    /// does not change, and neither does what it prescribes.
    pub reseed: Option<(Instant, u64)>,
}

impl Default for RunOptions {
    fn default() -> Self {
        RunOptions { events: false, events_max: 5_000_000, states: false, until: None, reseed: None }
    }
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// What happened, as the clients saw it.
    pub history: History,
    /// The hash of the run's trace.
    pub trace: TraceHash,
    /// The events of the trace, if asked for.
    pub events: Option<Vec<TraceEvent>>,
    /// What each node that was up at the end held, if asked for. There is one description for each
    /// shard.
    pub states: BTreeMap<NodeId, BTreeMap<ShardId, String>>,
    /// Figures of the run.
    pub stats: Stats,
    /// Why the run crashed: the panic message of the broker, or a note that the run did not come to
    /// an end.
    pub crash: Option<String>,
}

/// Figures of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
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

impl Outcome {
    /// The outcome of what has happened on `stage`.
    pub(crate) fn of(stage: Stage, crash: Option<String>) -> Self {
        let (frames, frame_bytes) = stage.frames;
        let (events, simulated_ms) = (stage.trace.count(), stage.now().as_millis());
        let mut stats = Stats { events, simulated_ms, frames, frame_bytes, ..Stats::default() };
        for record in &stage.history.records {
            match &record.what {
                What::Opened { .. } => stats.connections += 1,
                What::Sent { packet: Packet::Publish(_), .. } => stats.published += 1,
                What::Received { packet: Packet::Publish(_), .. } => stats.delivered += 1,
                _ => {}
            }
        }
        let (trace, events) = stage.trace.finish();
        let events = events.map(|events| events.into_iter().map(TraceEvent::from).collect());
        Outcome { history: stage.history, trace, events, states: BTreeMap::new(), stats, crash }
    }
}

/// Runs `scenario` on cores that `opener` opens. The same scenario always gives exactly the same
/// outcome.
///
/// # Panics
/// If the scenario has no node, or refers to a client or a node that it does not have.
pub fn run(scenario: &Scenario, opener: &dyn Opener, options: RunOptions) -> Outcome {
    World::new(scenario, opener, options).run()
}
