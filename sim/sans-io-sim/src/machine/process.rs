//! Runs the code of a machine: its input queue, its timers, and the outputs that wait for its disk.

use super::api::{Input, Machine, ProcessError, SyncId};
use super::driver::{DriverEvent, MessageEnvelope, SimulationDriver, StateChange};
use super::history::Event;
use super::invocation::{InvocationCause, MachineInvocation, StateFields};
use super::io::{Io, IoAction, TimedOutput, count_syncs};
use super::monitor::BuiltInInvariant;
use super::timers::Timers;
use super::violation::Violation;
use crate::disk::{DiskError, PendingSync};
use crate::fault::{FaultPoint, PointKind};
use crate::host::Node;
use crate::rng::RandomRange;
use crate::time::{Duration, Instant};
use crate::world::{ExitReason, NetworkConfig, World};
use crate::{fs, panics};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// The duration of a sync without faults, in microseconds.
const SYNC_US: RandomRange = RandomRange { min: 500, max: 3_000 };

/// The driver's state of one process.
pub(super) struct ProcessRuntime<M: Machine> {
    inbox: VecDeque<QueuedProcessInput<M>>,
    turn_scheduled: bool,
    /// The peers for which the machine has handled `LinkUp` and no later `LinkDown`.
    linked: BTreeSet<Node>,
    timers: Timers,
    syncs_started: u64,
    /// The simulator time at which the process's timer event is scheduled, if there is one.
    wake_scheduled: Option<Instant>,
    /// The time until which the process is blocked by the syncs of its latest input.
    busy_until: Instant,
    /// The outputs that wait for a blocking sync, each with its time of departure.
    outbox: VecDeque<(Instant, IoAction<M>)>,
    /// The asynchronous syncs in progress, in the order of their completion.
    syncs: VecDeque<(Instant, SyncId, Result<PendingSync, DiskError>)>,
    role: &'static str,
    /// The latest result of [`Machine::describe`]. It is recorded only to explain a failure.
    fields: Option<Arc<StateFields>>,
}

pub(super) enum QueuedProcessInput<M: Machine> {
    /// An input other than a peer's message.
    Input(Input<M>),
    /// A peer's message, with the number that identifies it in the trace.
    Message(u64, Node, M::Message),
    /// A named timer has expired.
    Timer(Arc<str>),
    SyncDone(SyncId, Result<(), DiskError>),
    Shutdown,
}

impl<M: Machine> QueuedProcessInput<M> {
    fn stimulus(&self) -> InvocationCause {
        match self {
            QueuedProcessInput::Input(Input::Request(id, _)) => InvocationCause::Request(*id),
            QueuedProcessInput::Input(Input::LinkUp(peer)) => InvocationCause::LinkUp(*peer),
            QueuedProcessInput::Input(Input::LinkDown(peer)) => InvocationCause::LinkDown(*peer),
            QueuedProcessInput::Input(Input::Wake) => InvocationCause::Timer,
            QueuedProcessInput::Input(Input::Message(..)) => {
                unreachable!("a message is queued with its number")
            }
            QueuedProcessInput::Message(number, ..) => InvocationCause::Message(*number),
            QueuedProcessInput::SyncDone(..) => InvocationCause::SyncDone,
            QueuedProcessInput::Timer(name) => InvocationCause::NamedTimer(name.clone()),
            QueuedProcessInput::Shutdown => InvocationCause::Shutdown,
        }
    }

    /// Describes the input for the transcript: the action, and the `Debug` text of its content.
    fn describe(&self) -> (String, String) {
        match self {
            QueuedProcessInput::Input(Input::Request(id, request)) => {
                (format!("handles {id}"), format!("{request:?}"))
            }
            QueuedProcessInput::Input(Input::Message(from, message))
            | QueuedProcessInput::Message(_, from, message) => {
                (format!("receives from node {from}"), format!("{message:?}"))
            }
            QueuedProcessInput::Input(Input::LinkUp(peer)) => {
                (format!("has a link to node {peer}"), String::new())
            }
            QueuedProcessInput::Input(Input::LinkDown(peer)) => {
                (format!("loses its link to node {peer}"), String::new())
            }
            QueuedProcessInput::Input(Input::Wake) => ("handles its timer".to_owned(), String::new()),
            QueuedProcessInput::Timer(name) => (format!("handles the timer {name:?}"), String::new()),
            QueuedProcessInput::SyncDone(_, result) => ("completes a sync".to_owned(), format!("{result:?}")),
            QueuedProcessInput::Shutdown => ("begins to shut down".to_owned(), String::new()),
        }
    }
}

impl<M: Machine> From<Input<M>> for QueuedProcessInput<M> {
    fn from(input: Input<M>) -> Self {
        QueuedProcessInput::Input(input)
    }
}

impl<M: Machine> Default for ProcessRuntime<M> {
    fn default() -> Self {
        ProcessRuntime {
            inbox: VecDeque::new(),
            turn_scheduled: false,
            linked: BTreeSet::new(),
            timers: Timers::default(),
            syncs_started: 0,
            wake_scheduled: None,
            busy_until: Instant::ZERO,
            outbox: VecDeque::new(),
            syncs: VecDeque::new(),
            role: "",
            fields: None,
        }
    }
}

impl<M: Machine> ProcessRuntime<M> {
    pub(super) fn is_idle(&self) -> bool {
        self.inbox.is_empty() && self.outbox.is_empty() && self.syncs.is_empty()
    }

    /// Whether the machine has handled `LinkUp` for the current connection to `peer`. A message that was
    /// meant for a lost connection must not be sent over its successor.
    fn is_linked(&self, peer: Node) -> bool {
        let is_change = |work: &QueuedProcessInput<M>| matches!(work, QueuedProcessInput::Input(Input::LinkUp(of) | Input::LinkDown(of)) if *of == peer);
        self.linked.contains(&peer) && !self.inbox.iter().any(is_change)
    }
}

impl<M: Machine> SimulationDriver<'_, M> {
    pub(super) fn open(&mut self, world: &mut World<Self>, node: Node) -> Result<(), ExitReason> {
        if let Some(transcript) = &mut self.transcript {
            transcript.begin_step(world.now(), node, ("starts".to_owned(), String::new()));
        }
        let disk = &mut world.host_mut(node).0.disk;
        disk.revoke_clones();
        self.disks[node.0] = Some(disk.clone());
        // If the host crashes in `open`, the machine is dropped where panics are caught.
        let open = |io: &mut Io<'_, M>| Ok(Some(M::open(io)?).filter(|_| !io.disk.is_crashed()));
        self.machines[node.0] = self.call(world, node, InvocationCause::Open, open)?;
        Ok(())
    }

    /// Queues work for the node's process, if it has one.
    pub(super) fn enqueue(&mut self, world: &mut World<Self>, node: Node, work: QueuedProcessInput<M>) {
        if self.machines[node.0].is_none() {
            return;
        }
        let process = &mut self.processes[node.0];
        process.inbox.push_back(work);
        if !std::mem::replace(&mut process.turn_scheduled, true) {
            let id = world.process(node);
            let (host, context) = world.host_mut(node);
            let at = context.now() + Duration::from_micros(5 + host.rng.below(50));
            context.schedule_for(id, at.max(process.busy_until), DriverEvent::Turn);
        }
    }

    /// Handles queued work until the inbox is empty or a sync blocks the process.
    pub(super) fn turn(&mut self, world: &mut World<Self>, node: Node) -> Result<(), ExitReason> {
        self.processes[node.0].turn_scheduled = false;
        while self.finding.is_none() {
            let process = &mut self.processes[node.0];
            if process.busy_until > world.now() && !process.inbox.is_empty() {
                process.turn_scheduled = true;
                world.context.schedule_for(world.process(node), process.busy_until, DriverEvent::Turn);
                break;
            }
            let Some(work) = process.inbox.pop_front() else { break };
            match work {
                QueuedProcessInput::Input(Input::LinkUp(peer)) => drop(process.linked.insert(peer)),
                QueuedProcessInput::Input(Input::LinkDown(peer)) => drop(process.linked.remove(&peer)),
                QueuedProcessInput::Timer(ref name) if !process.timers.take_expired(name) => continue,
                _ => {}
            }
            let Some(mut machine) = self.machines[node.0].take() else { break };
            if let Some(transcript) = &mut self.transcript {
                transcript.begin_step(world.now(), node, work.describe());
            }
            let result = self.call(world, node, work.stimulus(), |io| match work {
                QueuedProcessInput::Message(_, from, message) => {
                    machine.handle(Input::Message(from, message), io)
                }
                QueuedProcessInput::Input(input) => machine.handle(input, io),
                QueuedProcessInput::Timer(name) => machine.timer_expired(&name, io),
                QueuedProcessInput::SyncDone(id, result) => machine.sync_done(id, result, io),
                QueuedProcessInput::Shutdown => machine.shutdown(io),
            });
            if let Err(exit) = result {
                // The state of a failed machine may be half updated, so no invariant may see it.
                self.release_outputs(world, node);
                if matches!(exit, ExitReason::Panic(_)) {
                    world.host(node).disk.crash();
                    self.drop_machine(node, Some(machine));
                    return Err(exit);
                }
                self.drop_machine(node, Some(machine));
                world.exit_after(node, self.exit_delay(world, node), exit);
                break;
            }
            self.machines[node.0] = Some(machine);
            self.finish_step(world, node);
        }
        Ok(())
    }

    /// Records the effects of a successful call into the machine, and checks the invariants.
    pub(super) fn finish_step(&mut self, world: &mut World<Self>, node: Node) {
        let (process, machine) = (&mut self.processes[node.0], self.machines[node.0].as_ref());
        let machine = machine.expect("the call succeeded");
        let busy = process.busy_until.saturating_since(world.now());
        let role = machine.role();
        if std::mem::replace(&mut process.role, role) != role {
            // Record the new role without waiting for a blocking sync, because invariants see it at once.
            self.outputs.push(TimedOutput { after: Duration::ZERO, action: IoAction::Role(role) });
            world.probe().reach(FaultPoint::new(PointKind::Role, role, node));
            if let Some(transcript) = &mut self.transcript {
                transcript.add_output(format_args!("becomes {role}"), format_args!(""));
            }
        }
        world.probe().delay_triggered(busy);
        if let (Some(states), Some([.., invocation])) = (&mut self.states, self.invocations.as_deref_mut()) {
            let fields = machine.describe();
            if process.fields.as_deref() != Some(&fields) {
                process.fields = Some(Arc::new(fields.clone()));
                states.push(StateChange { at: world.now(), node, fields: Some(fields) });
            }
            invocation.state = process.fields.clone().map(|fields| (role, fields));
        }
        self.release_outputs(world, node);
        self.schedule_wake(world, node);
        self.check_invariants(world);
    }

    pub(super) fn wake(&mut self, world: &mut World<Self>, node: Node) {
        let (now, process) = (world.now(), &mut self.processes[node.0]);
        let local = world.host(node).clock.local(now);
        process.wake_scheduled.take_if(|at| *at <= now);
        if process.timers.wake_at.take_if(|at| *at <= local).is_some() {
            self.enqueue(world, node, Input::Wake.into());
        }
        while let Some(name) = self.processes[node.0].timers.expire_next(local) {
            self.enqueue(world, node, QueuedProcessInput::Timer(name));
        }
    }

    pub(super) fn schedule_wake(&mut self, world: &mut World<Self>, node: Node) {
        let process = &mut self.processes[node.0];
        let Some(local) = process.timers.next_deadline() else { return };
        // The minimum delay lets time advance for a machine that always asks to be woken at once.
        let at = world.host(node).clock.world(local).max(world.now() + Duration::from_micros(1));
        if process.wake_scheduled.replace(at) != Some(at) {
            world.context.schedule_for(world.process(node), at, DriverEvent::Wake);
        }
    }

    /// Carries out the outputs whose blocking syncs have ended.
    pub(super) fn flush_outbox(&mut self, world: &mut World<Self>, node: Node) {
        let now = world.now();
        while let Some((_, action)) = self.processes[node.0].outbox.pop_front_if(|(at, _)| *at <= now) {
            self.perform(world, node, action);
        }
    }

    /// Completes the oldest asynchronous sync.
    pub(super) fn complete_sync(&mut self, world: &mut World<Self>, node: Node) {
        let (_, id, pending) = self.processes[node.0].syncs.pop_front().expect("each sync has one event");
        if self.machines[node.0].is_none() {
            return;
        }
        let result = pending.and_then(|pending| world.host(node).disk.finish_sync(&pending));
        world.trace_syncs(node, Duration::ZERO);
        if world.host(node).disk.is_crashed() {
            let machine = self.machines[node.0].take();
            self.drop_machine(node, machine);
            world.exit_after(node, Duration::ZERO, crashed());
            return;
        }
        self.enqueue(world, node, QueuedProcessInput::SyncDone(id, result));
    }

    /// Runs the machine's code. Its outputs are left in `self.outputs`.
    fn call<T>(
        &mut self,
        world: &mut World<Self>,
        node: Node,
        stimulus: InvocationCause,
        code: impl FnOnce(&mut Io<'_, M>) -> Result<T, ProcessError>,
    ) -> Result<T, ExitReason> {
        let (now, version) = (world.now(), world.version(node));
        if let Some(invocations) = &mut self.invocations {
            invocations.push(MachineInvocation::new(&world.context, node, stimulus));
        }
        let (host, process) = (world.host_mut(node).0, &mut self.processes[node.0]);
        let mut io = Io {
            node,
            nodes: self.setup.nodes,
            version,
            now: host.clock.local(now),
            wall_ms: host.clock.wall(now),
            sync_time: host.sync_time(SYNC_US),
            syncs_before: count_syncs(&host.disk),
            disk: &host.disk,
            rng: &mut host.rng,
            probe: &self.probe,
            config: self.setup.config.as_deref().map(|config| config as _),
            marks: &mut self.marks,
            timers: &mut process.timers,
            syncs_started: &mut process.syncs_started,
            outputs: &mut self.outputs,
            transcript: self.transcript.as_mut(),
        };
        let result = fs::with_disk(io.disk, || panics::guarded(|| code(&mut io)));
        // The text of an error or a panic is not compared: a failed assertion may print a `HashMap`.
        match &result {
            Ok(Ok(_)) => io.transcript.iter_mut().for_each(|transcript| transcript.add_disk_calls(io.disk)),
            Ok(Err(_)) => io.transcribe(format_args!("exits with an error"), format_args!("")),
            Err(_) => io.transcribe(format_args!("panics"), format_args!("")),
        }
        let (busy, is_crashed) = (io.busy(), io.disk.is_crashed());
        process.busy_until = now + busy;
        if let Some([.., invocation]) = self.invocations.as_deref_mut() {
            invocation.log.extend(self.outputs.iter().filter_map(|output| match &output.action {
                IoAction::Log(text) => Some((now + output.after, text.clone())),
                _ => None,
            }));
        }
        world.trace_syncs(node, busy);
        let exit = match result {
            // After an injected crash, the machine's reaction to the disk error is irrelevant.
            _ if is_crashed => crashed(),
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(ProcessError(error))) => ExitReason::Error(error),
            Err(message) => ExitReason::Panic(message),
        };
        world.probe().delay_triggered(self.exit_delay(world, node));
        Err(exit)
    }

    /// The delay until a failed process exits. The process first finishes its blocking syncs, but exits
    /// before the fault period ends, so that a slow sync cannot push the exit into the fault-free period.
    fn exit_delay(&self, world: &World<Self>, node: Node) -> Duration {
        let busy = self.processes[node.0].busy_until.saturating_since(world.now());
        let until_heal = self.plan.heal_at.saturating_since(world.now());
        until_heal.checked_sub(Duration::from_nanos(1)).map_or(busy, |limit| busy.min(limit))
    }

    /// Performs the outputs of the latest call into the machine. An output that follows a blocking sync is
    /// queued until that sync ends.
    fn release_outputs(&mut self, world: &mut World<Self>, node: Node) {
        let mut outputs = std::mem::take(&mut self.outputs);
        for TimedOutput { after, action } in outputs.drain(..) {
            if after.is_zero() {
                self.perform(world, node, action);
                continue;
            }
            let (at, outbox) = (world.now() + after, &mut self.processes[node.0].outbox);
            if outbox.back().is_none_or(|(last, _)| *last != at) {
                world.context.schedule_for(world.process(node), at, DriverEvent::FlushOutbox);
            }
            outbox.push_back((at, action));
        }
        self.outputs = outputs;
    }

    fn perform(&mut self, world: &mut World<Self>, node: Node, action: IoAction<M>) {
        match action {
            IoAction::Send(to, message, text) => self.send(world, node, to, message, &text),
            IoAction::Answer(id, answer) => self.send_answer(world, node, id, answer),
            IoAction::Log(text) => {
                world.context.trace("log", &[node.0 as u64], text.as_bytes());
                world.context.record(Event::Told { node, words: text });
            }
            IoAction::Marker(name) => world.context.record(Event::Marker { node, name }),
            IoAction::Role(role) => world.context.record(Event::Role { node, role }),
            IoAction::Applied(index, entry) => {
                world.context.trace("applied", &[node.0 as u64, index], entry.as_bytes());
                let agreement = self.monitor.applied(node, index, &entry);
                world.context.record(Event::Applied { node, index, entry });
                if let Err(finding) = agreement {
                    self.fail(world, finding);
                }
            }
            IoAction::Sync(id, pending) => {
                let syncs = &mut self.processes[node.0].syncs;
                let at = world.now() + world.host_mut(node).0.sync_time(SYNC_US);
                let at = syncs.back().map_or(at, |(previous, ..)| at.max(*previous));
                syncs.push_back((at, id, pending));
                world.context.schedule_for(world.process(node), at, DriverEvent::SyncDone);
            }
        }
    }

    fn send(&mut self, world: &mut World<Self>, from: Node, to: Node, message: M::Message, text: &str) {
        self.messages_sent += 1;
        let number = self.messages_sent;
        world.context.trace("send", &[from.0 as u64, to.0 as u64, number], text.as_bytes());
        if from == to || to.0 >= self.setup.nodes {
            let violation =
                Violation::from(format!("node {from} sends a message to node {to}")).at_nodes([from]);
            self.fail(world, BuiltInInvariant::ValidDestination.violated(violation));
        } else if self.setup.network == NetworkConfig::Datagrams || self.processes[from.0].is_linked(to) {
            world.send(from, to, MessageEnvelope::new(number, message, text, self.probe.is_enabled()));
        }
    }
}

fn crashed() -> ExitReason {
    ExitReason::Error("the host crashed".to_owned())
}
