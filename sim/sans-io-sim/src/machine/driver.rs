//! The [`System`] that runs a [`Machine`] on each node, and the entry point for one run.

use super::api::{Client, Input, Machine, RequestId};
use super::backend::SimulationBackend;
use super::clients::ClientStates;
use super::history::{Event, History};
use super::invocation::MachineInvocation;
use super::io::{MarkerState, TimedOutput};
use super::monitor::{
    BuiltInInvariant, Cluster, InvariantFailure, InvariantMonitor, LivenessCondition, StateInvariant,
};
use super::plan::RunPlan;
use super::process::{ProcessRuntime, QueuedProcessInput};
use super::transcript::RunTranscript;
use super::violation::{Violation, without_values};
use crate::disk::{CrashModel, Disk};
use crate::fault::{FaultPoint, InlineLabel, PointKind, ScheduledFault};
use crate::host::Node;
use crate::time::{Duration, Instant};
use crate::world::{
    ExitReason, FaultInjector, FaultPointReporter, HistoryEvent, NetworkConfig, PeerEvent, RunEnd, SimConfig,
    SizedPayload, StopReason, System, TraceEvent, TraceHash, World,
};
use std::any::Any;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The time that each node has to answer the final request of `Campaign::last`.
pub(super) const LAST_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

type ClientFactory<M> = Box<dyn Fn(usize) -> Box<dyn Client<M>> + Sync>;

/// The parameters that all runs of a campaign share.
pub(crate) struct CampaignSetup<M: Machine> {
    /// `None` if the nodes run the [`Machine`] itself.
    pub(crate) backend: Option<Box<dyn SimulationBackend<M>>>,
    pub(crate) nodes: usize,
    pub(crate) network: NetworkConfig,
    pub(crate) crash_model: CrashModel,
    /// The newest software version that a node can run.
    pub(crate) version: u32,
    pub(crate) request_timeout: Duration,
    /// The time from the end of all faults to the final requests of `Campaign::last`.
    pub(crate) settle: Duration,
    pub(crate) last_request: Option<M::Request>,
    pub(crate) config: Option<Box<dyn Any + Sync>>,
    pub(crate) new_client: Option<ClientFactory<M>>,
    pub(crate) invariants: Vec<StateInvariant<M>>,
    pub(crate) liveness: Vec<LivenessCondition<M>>,
}

/// Options for one run. Recording options do not affect the run's behaviour; only `reseed` does.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RunOptions {
    /// Keeps the trace and the states of the nodes, to explain the run.
    pub(crate) explain: bool,
    /// Keeps the injection points, to guide the search.
    pub(crate) keep_points: bool,
    /// Keeps the inputs and outputs of the nodes, to compare the run with another run.
    pub(crate) transcribe: bool,
    /// Includes disk calls in those outputs.
    pub(crate) transcribe_disk: bool,
    /// See [`SimConfig::reseed`].
    pub(crate) reseed: Option<(Instant, u64)>,
}

/// The result of a run.
pub(crate) struct RunOutcome<M: Machine> {
    pub(crate) history: History<M>,
    /// The name of each node's host. Empty if the nodes have only numbers.
    pub(crate) host_names: Vec<String>,
    pub(crate) crash_models: BTreeSet<CrashModel>,
    /// A reason to distrust the result, for the summary and the report of a failure.
    pub(crate) warning: Option<&'static str>,
    pub(crate) hash: TraceHash,
    /// The events of the trace. Empty without [`RunOptions::explain`].
    pub(crate) trace: Vec<TraceEvent>,
    /// The inputs and outputs of the nodes. Empty without [`RunOptions::transcribe`].
    pub(crate) transcript: RunTranscript,
    /// The changes of the nodes' states. Empty without [`RunOptions::explain`].
    pub(crate) states: Vec<StateChange>,
    /// The recorded calls into the code under test. Empty without [`RunOptions::explain`].
    pub(crate) invocations: Vec<MachineInvocation>,
    /// The injection points reached. Empty without [`RunOptions::keep_points`] or [`RunOptions::explain`].
    pub(crate) points: Vec<(Instant, FaultPoint)>,
    /// The names of the `Io::buggify` calls that returned true, and so enabled an unusual code path.
    pub(crate) buggified: Vec<&'static str>,
    /// The hit count of each `Io::marker` and `Io::sometimes` name. It is 0 for a condition that never held.
    pub(crate) markers: BTreeMap<&'static str, u64>,
    /// The number of events, which measures the cost of the run.
    pub(crate) events: u64,
    pub(crate) end: Instant,
    /// The first invariant violation during the run. Checks of the finished history run separately.
    pub(crate) finding: Option<InvariantFailure>,
}

/// A change of a node's state, with the time of the change.
#[derive(Clone, Debug)]
pub(crate) struct StateChange {
    pub(crate) at: Instant,
    pub(crate) node: Node,
    /// The result of [`Machine::describe`], or `None` while the node is down.
    pub(crate) fields: Option<Vec<(&'static str, String)>>,
}

/// Runs `plan`.
pub(crate) fn run<M: Machine>(
    setup: &CampaignSetup<M>,
    plan: &RunPlan<M::Request>,
    options: RunOptions,
) -> RunOutcome<M> {
    run_prepared(setup, plan, options, |_| {})
}

/// Runs `plan` while `injector` adds faults. Returns the outcome and the added faults.
pub(crate) fn run_with_injector<M: Machine>(
    setup: &CampaignSetup<M>,
    plan: &RunPlan<M::Request>,
    options: RunOptions,
    injector: Rc<RefCell<dyn FaultInjector>>,
) -> (RunOutcome<M>, Vec<ScheduledFault>) {
    let mut probe = None;
    let outcome = run_prepared(setup, plan, RunOptions { keep_points: true, ..options }, |of_run| {
        probe.insert(of_run.clone()).set_injector(injector, plan.faults.len());
    });
    (outcome, probe.expect("the run was prepared").injected(plan.faults.len()))
}

fn run_prepared<M: Machine>(
    setup: &CampaignSetup<M>,
    plan: &RunPlan<M::Request>,
    options: RunOptions,
    prepare: impl FnOnce(&FaultPointReporter),
) -> RunOutcome<M> {
    if let Some(backend) = &setup.backend {
        return backend.run(setup, plan, options, Box::new(prepare));
    }
    let last_deadline = setup.settle + setup.request_timeout + LAST_REQUEST_TIMEOUT;
    let deadline = setup.liveness.iter().map(|liveness| liveness.within).fold(last_deadline, Duration::max);
    let mut world = World::new(SimConfig {
        network: setup.network,
        version: setup.version,
        faults: plan.faults.clone(),
        heal_at: plan.heal_at,
        end_at: plan.heal_at + deadline,
        reseed: options.reseed,
        keep_trace: options.explain,
        keep_points: options.keep_points || options.explain,
        ..SimConfig::new(plan.seed, setup.nodes)
    });
    world.set_crash_model(setup.crash_model);
    prepare(world.probe());
    if options.transcribe_disk {
        (0..setup.nodes).for_each(|node| world.host(Node(node)).disk.record_calls());
    }
    let mut driver = SimulationDriver {
        setup,
        plan,
        machines: (0..setup.nodes).map(|_| None).collect(),
        disks: vec![None; setup.nodes],
        processes: (0..setup.nodes).map(|_| ProcessRuntime::default()).collect(),
        clients: ClientStates::new(setup, plan),
        monitor: InvariantMonitor::new(&setup.invariants, &setup.liveness),
        probe: world.probe().clone(),
        marks: MarkerState::new(plan.seed, plan.buggify),
        outputs: Vec::new(),
        messages_sent: 0,
        states: options.explain.then(Vec::new),
        invocations: options.explain.then(Vec::new),
        transcript: options.transcribe.then(RunTranscript::default),
        finding: None,
    };
    let ending = world.run(&mut driver);
    let finding = driver.finding.take().or_else(|| driver.final_finding(&world, ending));
    driver.drop_machines();
    let (events, crash_models, run) = (world.events(), world.crash_models(), world.finish());
    let history = History::from_engine(run.history);
    let mut states = driver.states.unwrap_or_default();
    if options.explain {
        states.extend(history.records.iter().filter_map(|record| match record.what {
            Event::Down { node, .. } => Some(StateChange { at: record.at, node, fields: None }),
            _ => None,
        }));
        // If a node stops and restarts at the same instant, order the stop before the start.
        states.sort_by_key(|change| (change.at, change.fields.is_some()));
    }
    RunOutcome {
        history,
        host_names: Vec::new(),
        crash_models,
        warning: None,
        hash: run.hash,
        trace: run.trace.unwrap_or_default(),
        transcript: driver.transcript.unwrap_or_default(),
        states,
        invocations: driver.invocations.unwrap_or_default(),
        points: run.points,
        buggified: driver.marks.buggified(),
        markers: driver.marks.hits,
        events,
        end: run.end,
        finding,
    }
}

/// The nodes, clients and checks of one run.
pub(super) struct SimulationDriver<'a, M: Machine> {
    pub(super) setup: &'a CampaignSetup<M>,
    pub(super) plan: &'a RunPlan<M::Request>,
    /// Each node's state machine. `None` while the node is down, or has failed and is about to exit.
    pub(super) machines: Vec<Option<M>>,
    /// The disk of each node that has started.
    pub(super) disks: Vec<Option<Disk>>,
    pub(super) processes: Vec<ProcessRuntime<M>>,
    pub(super) clients: ClientStates<M>,
    pub(super) monitor: InvariantMonitor<'a, M>,
    pub(super) probe: FaultPointReporter,
    pub(super) marks: MarkerState,
    /// The outputs that the current call into the code under test has produced.
    pub(super) outputs: Vec<TimedOutput<M>>,
    pub(super) messages_sent: u64,
    pub(super) states: Option<Vec<StateChange>>,
    pub(super) invocations: Option<Vec<MachineInvocation>>,
    pub(super) transcript: Option<RunTranscript>,
    pub(super) finding: Option<InvariantFailure>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum DriverEvent {
    // Events of a process.
    Turn,
    Wake,
    FlushOutbox,
    SyncDone,
    // Events of the clients and the checks.
    SendRequest(usize),
    DeliverRequest(RequestId),
    DeliverAnswer(RequestId),
    Timeout(RequestId),
    SendLastRequests,
    LivenessDeadline,
}

/// A message in transit.
#[derive(Clone)]
pub(super) struct MessageEnvelope<T> {
    number: u64,
    /// The message's simulated size on the wire: the length of its `Debug` text.
    size: usize,
    label: Option<InlineLabel>,
    message: T,
}

impl<T> MessageEnvelope<T> {
    pub(super) fn new(number: u64, message: T, text: &str, labelled: bool) -> Self {
        MessageEnvelope {
            number,
            size: text.len(),
            label: labelled.then(|| InlineLabel::of_debug(text)),
            message,
        }
    }
}

impl<T> SizedPayload for MessageEnvelope<T> {
    fn size(&self) -> usize {
        self.size
    }
}

impl<M: Machine> System for SimulationDriver<'_, M> {
    type Message = MessageEnvelope<M::Message>;
    type Event = DriverEvent;
    type Record = Event<M>;

    fn begin(&mut self, world: &mut World<Self>) {
        for node in (0..self.setup.nodes).map(Node) {
            // The disk records its syncs only after a first call of `take_synced`.
            world.host(node).disk.take_synced();
        }
        world.context.schedule(self.plan.heal_at + self.setup.settle, DriverEvent::SendLastRequests);
        for client in self.clients.numbers() {
            self.schedule_next_request(world, client);
        }
    }

    fn start(&mut self, world: &mut World<Self>, node: Node) -> Result<(), ExitReason> {
        self.open(world, node).inspect_err(|_| self.outputs.clear())
    }

    fn on_started(&mut self, world: &mut World<Self>, node: Node) {
        self.finish_step(world, node);
    }

    fn on_stopped(&mut self, node: Node) {
        let machine = self.machines[node.0].take();
        self.drop_machine(node, machine);
        self.processes[node.0] = ProcessRuntime::default();
    }

    fn request_shutdown(&mut self, world: &mut World<Self>, node: Node) {
        self.enqueue(world, node, QueuedProcessInput::Shutdown);
    }

    fn is_shut_down(&self, _: &World<Self>, node: Node) -> bool {
        self.processes[node.0].is_idle()
    }

    fn handle_event(&mut self, world: &mut World<Self>, event: DriverEvent) {
        match event {
            DriverEvent::SendRequest(client) => self.send_next_request(world, client),
            DriverEvent::DeliverRequest(id) => self.deliver_request(world, id),
            DriverEvent::DeliverAnswer(id) => self.complete(world, id, false),
            DriverEvent::Timeout(id) => self.complete(world, id, true),
            DriverEvent::SendLastRequests => self.send_last_requests(world),
            DriverEvent::LivenessDeadline => self.check_invariants(world),
            DriverEvent::Turn | DriverEvent::Wake | DriverEvent::FlushOutbox | DriverEvent::SyncDone => {
                unreachable!("{event:?} is an event of a process")
            }
        }
        self.end_if_done(world);
    }

    fn handle_process_event(
        &mut self,
        world: &mut World<Self>,
        node: Node,
        event: DriverEvent,
    ) -> Result<(), ExitReason> {
        match event {
            DriverEvent::Turn => self.turn(world, node)?,
            DriverEvent::Wake => self.wake(world, node),
            DriverEvent::FlushOutbox => self.flush_outbox(world, node),
            DriverEvent::SyncDone => self.complete_sync(world, node),
            _ => unreachable!("{event:?} is not an event of a process"),
        }
        self.end_if_done(world);
        Ok(())
    }

    fn on_clock_change(&mut self, world: &mut World<Self>, node: Node) {
        self.schedule_wake(world, node);
    }

    fn on_peer_event(
        &mut self,
        world: &mut World<Self>,
        node: Node,
        peer: Node,
        event: PeerEvent<Self::Message>,
    ) {
        let ends = [node.0 as u64, peer.0 as u64];
        let work = match event {
            PeerEvent::Message(MessageEnvelope { number, label, message, .. }) => {
                world.context.trace("arrive", &[ends[0], ends[1], number], b"");
                if let Some(label) = label {
                    self.probe.reach(FaultPoint::new(PointKind::Receive, label, node).with_peer(peer));
                }
                QueuedProcessInput::Message(number, peer, message)
            }
            PeerEvent::Up => Input::LinkUp(peer).into(),
            PeerEvent::Down => Input::LinkDown(peer).into(),
        };
        self.enqueue(world, node, work);
    }

    fn on_healed(&mut self, world: &mut World<Self>) {
        self.marks.buggify = false;
        self.monitor.on_healed(world.now());
        for liveness in &self.setup.liveness {
            world.context.schedule(world.now() + liveness.within, DriverEvent::LivenessDeadline);
        }
    }
}

impl<M: Machine> SimulationDriver<'_, M> {
    pub(super) fn check_invariants(&mut self, world: &mut World<Self>) {
        if let Err(finding) = self.monitor.check(&Cluster { machines: &self.machines, now: world.now() }) {
            self.fail(world, finding);
        }
    }

    /// Ends the run with a violated invariant. Only the first violation is kept.
    pub(super) fn fail(&mut self, world: &mut World<Self>, finding: InvariantFailure) {
        self.finding.get_or_insert(finding);
        world.end_run();
    }

    fn end_if_done(&self, world: &mut World<Self>) {
        if self.finding.is_some() || (self.clients.are_done() && self.monitor.is_satisfied()) {
            world.end_run();
        }
    }

    /// Checks the state at the end of a run in which no invariant has failed.
    fn final_finding(&self, world: &World<Self>, ending: RunEnd) -> Option<InvariantFailure> {
        match ending {
            RunEnd::Panic(node, message) => {
                let violation = Violation::from(format!("node {node} panics: {message}")).at_nodes([node]);
                Some(BuiltInInvariant::NoPanic.violated(violation))
            }
            RunEnd::Livelock => Some(
                BuiltInInvariant::Termination
                    .violated("simulated time barely advances: nodes keep waking themselves or each other"),
            ),
            RunEnd::Requested | RunEnd::TimeUp => {
                unrecovered(world, self.setup.nodes).or_else(|| self.clients.unanswered())
            }
        }
    }
}

/// Reports a node that is still down after all faults have ended.
fn unrecovered<M: Machine>(world: &World<SimulationDriver<'_, M>>, nodes: usize) -> Option<InvariantFailure> {
    let node = (0..nodes).map(Node).find(|node| !world.is_running(*node))?;
    let error = world.context.history().iter().rev().find_map(|entry| match &entry.event {
        HistoryEvent::NodeDown(of, StopReason::Halted(error)) if *of == node => Some(format!(": {error}")),
        _ => None,
    });
    let error = error.unwrap_or_default();
    let message = format!("node {node} does not recover after the heal{error}");
    let mut finding = BuiltInInvariant::Recovery.violated(Violation::from(message).at_nodes([node]));
    finding.violation.origin = without_values(error.strip_prefix(": ").unwrap_or_default());
    Some(finding)
}
