//! The [`System`] that advances turmoil tick by tick, carries out crashes, and records the run in the same
//! form as the run of a state machine.

use super::calls::{ClientCall, ClientCalls};
use super::hosts::{TaskOutput, TurmoilHosts};
use super::network::{Network, PacketHeader, PacketOrigin};
use super::program::Program;
use crate::fault::{Fault, FaultId, FaultPoint, InlineLabel, PointKind};
use crate::host::Node;
use crate::machine::{
    BuiltInInvariant, CampaignSetup, Event, InvariantFailure, InvocationCause, MachineInvocation, RequestId,
    RunPlan, StateFields, Violation, panic_location, without_values,
};
use crate::time::{Duration, Instant};
use crate::world::{Bytes, ExitReason, FaultPhase, System, World};
use std::fmt::Debug;
use std::sync::Arc;

const NO_ERRORS: &str = "no host or client returns an error";
const LINKS_UNCHANGED: &str = "only the campaign injects faults";

#[derive(Clone, Copy)]
pub(super) enum TurmoilEvent {
    /// The client with this index starts its next call.
    Call(usize),
    /// Packets arrive. This precedes the step, so that a fault which an arrival triggers starts in between.
    Arrivals,
    /// All hosts run for one tick.
    Step,
}

pub(super) struct TurmoilSystem<'a, Q: Clone + Debug + Send + Sync, A: Clone + Debug> {
    pub(super) hosts: TurmoilHosts<Q, A>,
    network: Network,
    calls: ClientCalls<'a, Program<Q, A>>,
    /// The nodes that are not clients.
    crashable: Vec<Node>,
    /// The state of each node in reports: its host name.
    fields: Vec<Arc<StateFields>>,
    /// Whether each node has had an input since the previous step.
    has_input: Vec<bool>,
    /// The number of calls that had changed each node's disk after the previous step.
    disk_changes: Vec<u64>,
    pub(super) invocations: Option<Vec<MachineInvocation>>,
    pub(super) finding: Option<InvariantFailure>,
}

impl<Q, A> System for TurmoilSystem<'_, Q, A>
where
    Q: Clone + Debug + Send + Sync + 'static,
    A: Clone + Debug + 'static,
{
    type Message = Bytes;
    type Event = TurmoilEvent;
    type Record = Event<Program<Q, A>>;

    fn begin(&mut self, world: &mut World<Self>) {
        world.context.schedule(Instant::ZERO, TurmoilEvent::Step);
        for client in self.calls.clients() {
            self.schedule_call(world, client);
        }
    }

    fn start(&mut self, world: &mut World<Self>, node: Node) -> Result<(), ExitReason> {
        self.network.powered_off.remove(&node);
        self.hosts.start(node);
        // The first call makes the disk record its syncs.
        world.trace_syncs(node, Duration::ZERO);
        self.input(world, node, InvocationCause::Open);
        Ok(())
    }

    fn handle_event(&mut self, world: &mut World<Self>, event: TurmoilEvent) {
        match event {
            TurmoilEvent::Call(client) => {
                let (call, request) = self.calls.start_next(client, world.now());
                self.start_call(world, call, request);
            }
            TurmoilEvent::Arrivals => self.arrivals(world),
            TurmoilEvent::Step => self.step(world),
        }
    }

    fn resolve_fault(&mut self, _: FaultId, fault: Fault) -> Fault {
        match fault.node() {
            Some(node) if !self.crashable.contains(&node) => {
                fault.map_nodes(|_| self.crashable[node.0 % self.crashable.len()])
            }
            _ => fault,
        }
    }

    fn on_fault(&mut self, world: &mut World<Self>, id: FaultId, phase: FaultPhase) {
        // Only crashes need an action: the network looks up the active faults for each packet.
        let fault = world.context.faults().get(id).filter(|_| phase == FaultPhase::Started);
        if let Some((node, loses_power)) = fault.and_then(|fault| fault.node().zip(fault.effects().down)) {
            self.network.powered_off.extend(loses_power.then_some(node));
            self.drop_tasks(world, node);
        }
    }

    fn reseed(&mut self, seed: u64) {
        self.network.reseed(seed);
    }
}

impl<'a, Q, A> TurmoilSystem<'a, Q, A>
where
    Q: Clone + Debug + Send + Sync + 'static,
    A: Clone + Debug + 'static,
{
    pub(super) fn new(
        world: &World<Self>,
        program: Program<Q, A>,
        setup: &'a CampaignSetup<Program<Q, A>>,
        plan: &'a RunPlan<Q>,
        explain: bool,
    ) -> Self {
        let (crashable, clients) = program.hosts_and_clients();
        let calls = ClientCalls::new(setup, plan, clients, program.call_timeout);
        let fields = program.nodes.iter().map(|(name, _)| Arc::new(vec![("host", name.clone())])).collect();
        let mut hosts = TurmoilHosts::new(program, plan.seed, &|node| world.host(node).disk.clone());
        let addresses = hosts.addresses.clone();
        TurmoilSystem {
            network: Network::new(hosts.sim(), &addresses, plan.seed),
            hosts,
            calls,
            crashable,
            fields,
            has_input: vec![false; setup.nodes],
            disk_changes: vec![0; setup.nodes],
            invocations: explain.then(Vec::new),
            finding: None,
        }
    }

    fn arrivals(&mut self, world: &mut World<Self>) {
        for PacketHeader { number, from, to, label } in
            self.network.arrivals(world.now(), world.context.faults())
        {
            world.context.trace("arrive", &[to.0 as u64, from.0 as u64, number], b"");
            if world.is_running(to) {
                world.probe().reach(FaultPoint::new(PointKind::Receive, label, to).with_peer(from));
                self.input(world, to, InvocationCause::Message(number));
            }
        }
    }

    fn step(&mut self, world: &mut World<Self>) {
        let now = world.now();
        for (call, request) in self.calls.start_last(now) {
            self.start_call(world, call, request);
        }
        self.network.release(self.hosts.sim());
        let (outputs, crashed) = self.hosts.step();
        self.trace_disks(world);
        for &node in &crashed {
            self.exit_in_file_call(world, node);
        }
        self.collect_packets(world, PacketOrigin::Step);
        for (id, answer) in self.hosts.take_answers() {
            self.finish_call(world, id, answer);
        }
        for (node, output) in outputs {
            self.record(world, node, output);
        }
        for &node in &crashed {
            self.drop_tasks(world, node);
        }
        if let Some(finding) = self.calls.overdue(now) {
            self.fail(world, finding);
        }
        if self.finding.is_some() || self.calls.are_done() {
            return world.end_run();
        }
        self.has_input.fill(false);
        let next = Instant::ZERO + self.hosts.sim().elapsed();
        // With `tokio_unstable`, the panic of a crashed host's task aborts the step, which is then repeated.
        assert!(next > now || !crashed.is_empty(), "turmoil's tick must be longer than zero");
        if next > now && !self.network.is_idle() {
            world.context.schedule(Instant::from_nanos(next.as_nanos() - 1), TurmoilEvent::Arrivals);
        }
        world.context.schedule(next, TurmoilEvent::Step);
    }

    fn trace_disks(&mut self, world: &mut World<Self>) {
        for node in (0..self.disk_changes.len()).map(Node) {
            let changes = world.host(node).disk.counters().changes;
            if std::mem::replace(&mut self.disk_changes[node.0], changes) != changes {
                self.before_output(world, node);
                world.trace_syncs(node, Duration::ZERO);
            }
        }
    }

    /// Tells the engine that a crash has interrupted a file call of `node`.
    fn exit_in_file_call(&mut self, world: &mut World<Self>, node: Node) {
        self.before_output(world, node);
        if let Some(latest) = self.latest_invocation(node) {
            latest.state = None;
        }
        if world.exit_after(node, Duration::ZERO, ExitReason::Error("the host crashed".to_owned())) {
            self.network.powered_off.insert(node);
        }
    }

    /// Ends the software of a crashed host, and closes its sockets unless it has lost power.
    fn drop_tasks(&mut self, world: &mut World<Self>, node: Node) {
        match self.network.powered_off.contains(&node) {
            true => self.hosts.power_off(node),
            false => self.hosts.kill(node),
        }
        self.collect_packets(world, PacketOrigin::Destructors);
    }

    fn latest_invocation(&mut self, node: Node) -> Option<&mut MachineInvocation> {
        self.invocations.iter_mut().flatten().rfind(|invocation| invocation.node == node)
    }

    fn collect_packets(&mut self, world: &mut World<Self>, origin: PacketOrigin) {
        let packets =
            match self.network.collect(self.hosts.sim(), world.now(), world.context.faults(), origin) {
                Ok(packets) => packets,
                Err(error) => {
                    return self.fail(
                        world,
                        InvariantFailure {
                            invariant: LINKS_UNCHANGED,
                            violation: Violation::built_in(error.to_owned()),
                        },
                    );
                }
            };
        for (PacketHeader { number, from, to, label }, text) in packets {
            // The last injection point of a crashed host must remain the interrupted file call.
            if world.is_running(from) && !world.host(from).disk.is_crashed() {
                self.before_output(world, from);
                world.probe().reach(FaultPoint::new(PointKind::Send, label, from).with_peer(to));
            }
            world.context.trace("send", &[from.0 as u64, to.0 as u64, number], text.as_bytes());
        }
    }

    fn schedule_call(&self, world: &mut World<Self>, client: usize) {
        if let Some(at) = self.calls.next_at(client, world.now()) {
            world.context.schedule(at, TurmoilEvent::Call(client));
        }
    }

    fn start_call(
        &mut self,
        world: &mut World<Self>,
        ClientCall { id, client, node, .. }: ClientCall,
        request: Q,
    ) {
        world.context.record(Event::Asked { id, client, node, request: request.clone() });
        world.context.trace("asked", &[node.0 as u64, id.0.into()], b"");
        world.probe().reach(FaultPoint::new(
            PointKind::Request,
            InlineLabel::of_debug(&format!("{request:?}")),
            node,
        ));
        self.input(world, node, InvocationCause::Request(id));
        self.hosts.call(node, id, request);
    }

    fn finish_call(&mut self, world: &mut World<Self>, id: RequestId, answer: Option<A>) {
        let call = self.calls.finish(id, answer.as_ref());
        let numbers = [call.node.0 as u64, id.0.into()];
        self.before_output(world, call.node);
        if let Some(answer) = answer {
            let text = format!("{answer:?}");
            world.context.trace("answer", &numbers, text.as_bytes());
            world.probe().reach(FaultPoint::new(PointKind::Answer, InlineLabel::of_debug(&text), call.node));
            world.context.record(Event::Answered { id, answer });
        } else {
            world.context.trace("given up", &numbers, b"");
            world.context.record(Event::GivenUp { id });
            if let Some(finding) = call.unanswered() {
                self.fail(world, finding);
            }
        }
        self.schedule_call(world, call.client);
    }

    fn record(&mut self, world: &mut World<Self>, node: Option<Node>, output: TaskOutput) {
        if let Some(node) = node {
            self.before_output(world, node);
        }
        let (invariant, origin, event) = match output {
            TaskOutput::Log(words) => {
                // A task that runs on a runtime of its own belongs to no node.
                let Some(node) = node else { return };
                world.context.trace("log", &[node.0 as u64], words.as_bytes());
                if let Some(latest) = self.latest_invocation(node) {
                    latest.log.push((world.now(), words.clone()));
                }
                return world.context.record(Event::Told { node, words });
            }
            TaskOutput::Error(error) => {
                (NO_ERRORS, without_values(&error), format!("returns an error: {error}"))
            }
            TaskOutput::Panic(message) => {
                (BuiltInInvariant::NoPanic.name(), panic_location(&message), format!("panics: {message}"))
            }
        };
        let source =
            node.map_or("turmoil".to_owned(), |node| format!("node {node} ({})", self.fields[node.0][0].1));
        let violation =
            Violation { origin, ..Violation::built_in(format!("{source} {event}")).at_nodes(node) };
        self.fail(world, InvariantFailure { invariant, violation });
    }

    /// Ends the run with a violated invariant. Only the first violation is kept.
    fn fail(&mut self, world: &mut World<Self>, finding: InvariantFailure) {
        self.finding.get_or_insert(finding);
        world.end_run();
    }

    /// Records an input of a node. Reports attribute each output to the node's latest input.
    fn input(&mut self, world: &World<Self>, node: Node, stimulus: InvocationCause) {
        self.has_input[node.0] = true;
        if let Some(invocations) = &mut self.invocations {
            let state = Some(("", self.fields[node.0].clone()));
            invocations
                .push(MachineInvocation { state, ..MachineInvocation::new(&world.context, node, stimulus) });
        }
    }

    /// Attributes the output of a node that had no input to a timer.
    fn before_output(&mut self, world: &World<Self>, node: Node) {
        if !self.has_input[node.0] {
            self.input(world, node, InvocationCause::Timer);
        }
    }
}
