//! `World`, the simulated environment of one run, and its event loop.

use super::config::SimConfig;
use super::context::{WorldContext, WorldEvent, WorldRun};
use super::nodes::NodeSlot;
use super::peers::PeerNetwork;
use super::streams::ClientStreams;
use super::system::System;
use super::triggers::{FaultPointReporter, FiredFault};
use crate::fault::FaultId;
use crate::host::Node;
use crate::time::Instant;

/// The environment of one run: hosts, processes, network, faults, time and history.
pub struct World<S: System> {
    /// Time, the event queue, the history and the trace.
    pub context: WorldContext<S::Event, S::Record>,
    pub(super) config: SimConfig,
    pub(super) nodes: Vec<NodeSlot<S::Event>>,
    pub(super) peers: PeerNetwork<S::Message>,
    pub(super) streams: ClientStreams,
    pub(super) probe: FaultPointReporter,
    pub(super) ending: Option<RunEnd>,
    /// The latest faults with `ScheduledFault::exclusive` set, and their start times. They end when the next
    /// fault with that flag starts.
    pub(super) exclusive: Vec<(Instant, FaultId)>,
    events: u64,
}

/// The reason for the end of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RunEnd {
    /// The system called [`World::end_run`].
    Requested,
    /// No event was left before [`SimConfig::end_at`].
    TimeUp,
    /// The run exceeded a limit on its number of events.
    Livelock,
    /// A process panicked with this message.
    Panic(Node, String),
}

impl<S: System> World<S> {
    /// Creates the world at time zero. All disks are empty, and no process runs.
    ///
    /// # Panics
    /// If a fault names a node or a client that does not exist.
    pub fn new(config: SimConfig) -> Self {
        super::faults::validate(&config);
        let probe = FaultPointReporter::new(&config.faults, config.nodes.len(), config.keep_points);
        World {
            context: WorldContext::new(&config),
            nodes: (0..config.nodes.len()).map(|node| NodeSlot::new(&config, Node(node), &probe)).collect(),
            peers: PeerNetwork::new(&config),
            streams: ClientStreams::new(&config),
            probe,
            ending: None,
            exclusive: Vec::new(),
            events: 0,
            config,
        }
    }

    /// Starts the nodes, and handles events until the run ends.
    pub fn run(&mut self, system: &mut S) -> RunEnd {
        self.start_all();
        self.context.schedule_faults();
        system.begin(self);
        loop {
            if let Some(ending) = &self.ending {
                return ending.clone();
            }
            let Some(event) = self.context.queue.next(self.config.end_at) else { return RunEnd::TimeUp };
            let now = self.now();
            if let Some((_, seed)) = self.config.reseed.take_if(|(at, _)| *at <= now) {
                self.reseed(system, seed);
            }
            self.probe.set_time(now);
            self.dispatch(system, event);
            self.schedule_triggered_faults();
            self.events += 1;
            let events_max = self.config.events_per_second_max.saturating_mul(1 + now.as_millis() / 1_000);
            if self.context.trace_len() > self.config.trace_events_max || self.events > events_max {
                self.ending = Some(RunEnd::Livelock);
            }
        }
    }

    /// Ends the run after the current event.
    pub fn end_run(&mut self) {
        self.ending.get_or_insert(RunEnd::Requested);
    }

    /// Returns the history and the trace.
    pub fn finish(mut self) -> WorldRun<S::Record> {
        for slot in &self.nodes {
            self.context.trace("end", &[slot.host.rng.draws()], b"");
        }
        for draws in self.peers.mesh.draws() {
            self.context.trace("wire", &[draws], b"");
        }
        WorldRun { points: self.probe.take_points(), ..self.context.finish() }
    }

    /// The simulated time.
    pub fn now(&self) -> Instant {
        self.context.now()
    }

    /// The number of events handled so far. It measures the cost of the run.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// The handle through which the system under test reports events at which a fault can be injected.
    pub fn probe(&self) -> &FaultPointReporter {
        &self.probe
    }

    pub(super) fn schedule_triggered_faults(&mut self) {
        for FiredFault { index, starts_at, fault } in self.probe.take_fired() {
            if index >= self.context.schedule.len() {
                self.context.schedule.extend(self.probe.injected(self.context.schedule.len()));
            }
            self.context.schedule[index].fault = fault;
            self.context.schedule_fault(index, starts_at);
        }
    }

    fn dispatch(&mut self, system: &mut S, event: WorldEvent<S::Event>) {
        match event {
            WorldEvent::System(event) => system.handle_event(self, event),
            WorldEvent::Process(process, event) => self.process_event(system, process, event),
            WorldEvent::Start(node) => self.start_node(system, node),
            WorldEvent::Exit(exit) => self.deferred_exit(system, *exit),
            WorldEvent::ShutdownCheck(process) => self.check_shutdown(system, process),
            WorldEvent::Link(event) => self.link_event(system, event),
            WorldEvent::Datagram(number) => self.deliver_datagram(system, number),
            WorldEvent::Stream(poll) => self.poll_stream(system, poll),
            WorldEvent::FaultStart(index) => self.start_fault(system, index),
            WorldEvent::FaultEnd(id) => self.end_fault(system, id),
            WorldEvent::FaultStep(id) => self.step_fault(system, id),
            WorldEvent::Heal => self.heal(system),
        }
    }

    fn reseed(&mut self, system: &mut S, seed: u64) {
        system.reseed(seed);
        self.streams.reseed(seed);
        self.peers.reseed(seed);
        self.nodes.iter_mut().for_each(|slot| slot.host.rng.reseed(seed));
    }
}
