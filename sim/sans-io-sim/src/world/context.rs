//! The part of the simulator that does not depend on hosts or a network: time, the event queue, the fault
//! schedule, the history and the trace.

use super::config::SimConfig;
use super::history::{HistoryEntry, HistoryEvent, StopReason, WorldHistory};
use crate::event_queue::EventQueue;
use crate::fault::{ActiveFaults, Fault, FaultId, FaultPoint, FaultTrigger, LinkFaults, ScheduledFault};
use crate::host::{BootEpoch, Node};
use crate::net::{LinkEvent, LossyChannel, StreamPoll};
use crate::rng::Rng;
use crate::time::{Duration, Instant};
use crate::trace::{TraceEvent, TraceHash, TraceHasher};
use std::collections::BTreeMap;
use std::ops::Range;

/// Identifies one process: a node and one of its starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProcessId {
    /// The node.
    pub node: Node,
    /// The boot epoch, which counts the node's process starts.
    pub epoch: BootEpoch,
}

/// An entry of the event queue.
#[derive(Debug)]
pub(super) enum WorldEvent<E> {
    System(E),
    Process(ProcessId, E),
    Start(Node),
    /// A process ends. The flag tells whether a supervisor restarts it.
    Exit(Box<(ProcessId, StopReason, bool)>),
    ShutdownCheck(ProcessId),
    Link(LinkEvent),
    Datagram(u64),
    Stream(StreamPoll),
    /// The fault at this index of the schedule starts.
    FaultStart(usize),
    FaultEnd(FaultId),
    /// A flapping or lossy link changes its state.
    FaultStep(FaultId),
    Heal,
}

impl<E> From<LinkEvent> for WorldEvent<E> {
    fn from(event: LinkEvent) -> Self {
        WorldEvent::Link(event)
    }
}

impl<E> From<StreamPoll> for WorldEvent<E> {
    fn from(poll: StreamPoll) -> Self {
        WorldEvent::Stream(poll)
    }
}

/// Time, the event queue, the fault schedule, the history and the trace of a run. `E` and `R` are the
/// system's event and record types.
#[derive(Debug)]
pub struct WorldContext<E, R> {
    pub(super) queue: EventQueue<WorldEvent<E>>,
    pub(super) schedule: Vec<ScheduledFault>,
    /// Event queue sequence numbers that are reserved for [`WorldContext::add_fault`], so that an added fault
    /// is ordered among simultaneous events as if it had been scheduled from the start.
    places: Range<u64>,
    pub(super) seed: u64,
    /// Whether the fault period has ended (the heal). From then on no fault starts.
    pub(super) healing: bool,
    pub(super) healed: bool,
    heal_at: Instant,
    active: ActiveFaults,
    /// The channels that lose packets, each with its sender and receiver.
    lossy: BTreeMap<FaultId, ((Node, Node), LossyChannel)>,
    history: WorldHistory<R>,
    trace: TraceHasher,
}

/// The result of a run.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WorldRun<R> {
    /// The history.
    pub history: WorldHistory<R>,
    /// The hash of the trace. Equal runs have equal hashes.
    pub hash: TraceHash,
    /// The number of trace events.
    pub trace_len: u64,
    /// The events of the trace. `None` unless [`SimConfig::keep_trace`] is set.
    pub trace: Option<Vec<TraceEvent>>,
    /// The fault injection points reached during the fault period. Empty unless [`SimConfig::keep_points`]
    /// is set.
    pub points: Vec<(Instant, FaultPoint)>,
    /// The time of the last event.
    pub end: Instant,
}

impl<E, R> WorldContext<E, R> {
    /// Creates the context of a run at time zero, to drive faults for nodes outside the simulator with
    /// [`WorldContext::poll`]. A [`World`](super::World) creates its own context.
    pub fn new(config: &SimConfig) -> Self {
        WorldContext {
            queue: EventQueue::default(),
            schedule: config.faults.clone(),
            places: 0..0,
            seed: config.seed,
            healing: false,
            healed: false,
            heal_at: config.heal_at,
            active: ActiveFaults::default(),
            lossy: BTreeMap::new(),
            history: Vec::new(),
            trace: TraceHasher::new(config.keep_trace),
        }
    }

    /// The simulated time.
    pub fn now(&self) -> Instant {
        self.queue.now
    }

    /// Whether the fault period is over.
    pub fn is_healed(&self) -> bool {
        self.healing
    }

    /// Schedules `event` for `at`, or for now if `at` is in the past. Events of the same time keep the
    /// order in which they were scheduled.
    pub fn schedule(&mut self, at: Instant, event: E) {
        self.queue.schedule(at, WorldEvent::System(event));
    }

    /// Schedules `event` for a process. The event waits while the process is paused, and is discarded if
    /// the process ends.
    pub fn schedule_for(&mut self, process: ProcessId, at: Instant, event: E) {
        self.queue.schedule(at, WorldEvent::Process(process, event));
    }

    /// Adds a record to the history.
    pub fn record(&mut self, record: R) {
        self.record_event(HistoryEvent::System(record));
    }

    /// Adds an event to the trace, whose hash reveals nondeterminism.
    #[inline]
    pub fn trace(&mut self, kind: &'static str, numbers: &[u64], bytes: &[u8]) {
        self.trace.event(self.queue.now, kind, numbers, bytes);
    }

    /// The history so far.
    pub fn history(&self) -> &[HistoryEntry<R>] {
        &self.history
    }

    /// The active faults.
    pub fn faults(&self) -> &ActiveFaults {
        &self.active
    }

    /// Schedules the timed faults and the end of the fault period. [`World::run`](super::World::run) calls
    /// this itself.
    pub fn schedule_faults(&mut self) {
        for index in 0..self.schedule.len() {
            if let FaultTrigger::At(at) = self.schedule[index].trigger {
                self.schedule_fault(index, at);
            }
        }
        self.places = self.queue.reserve_places(u32::MAX.into());
        self.queue.schedule(self.heal_at, WorldEvent::Heal);
    }

    /// Adds a timed fault during the run, with the same effect as appending it to the initial schedule. That
    /// equivalence does not hold for upgrade and join faults, which affect their node from time zero.
    ///
    /// # Panics
    /// If `from` is not in the future, or before [`WorldContext::schedule_faults`].
    pub fn add_fault(&mut self, id: FaultId, from: Instant, duration: Duration, fault: Fault) {
        let events = [
            (from, WorldEvent::FaultStart(self.schedule.len())),
            (from + duration, WorldEvent::FaultEnd(id)),
        ];
        self.schedule.push(ScheduledFault::new(id, from, duration, fault));
        for (at, event) in events {
            self.queue.schedule_in_place(self.places.next().expect("the run has begun"), at, event);
        }
    }

    /// Ends the run.
    pub fn finish(self) -> WorldRun<R> {
        let trace_len = self.trace.count();
        let (hash, trace) = self.trace.finish();
        WorldRun { history: self.history, hash, trace_len, trace, points: Vec::new(), end: self.queue.now }
    }

    /// Like [`WorldContext::trace`], for an event that completes at `at`.
    pub(crate) fn trace_at(&mut self, at: Instant, kind: &'static str, numbers: &[u64], bytes: &[u8]) {
        self.trace.event(at, kind, numbers, bytes);
    }

    pub(crate) fn trace_len(&self) -> u64 {
        self.trace.count()
    }

    pub(super) fn record_event(&mut self, event: HistoryEvent<R>) {
        self.history.push(HistoryEntry { at: self.queue.now, event });
    }

    pub(super) fn schedule_fault(&mut self, index: usize, at: Instant) {
        let ScheduledFault { id, duration, .. } = self.schedule[index];
        self.queue.schedule(at, WorldEvent::FaultStart(index));
        self.queue.schedule(at + duration, WorldEvent::FaultEnd(id));
    }

    pub(super) fn start_fault(&mut self, id: FaultId, name: &str, fault: &Fault) {
        self.trace("fault", &[id.0.into()], name.as_bytes());
        self.record_event(HistoryEvent::FaultStarted(id, fault.clone()));
        self.active.begin(id, fault.clone());
        if let Fault::PacketLoss { from, to, percent } = *fault {
            let rng = Rng::from_seed(self.seed).fork(&format!("packet loss {id}"));
            self.lossy.insert(id, ((from, to), LossyChannel::new(rng, percent)));
        }
        self.schedule_step(id);
    }

    /// Ends the fault `id` and returns it. Returns `None` if that fault was not active.
    pub(super) fn end_fault(&mut self, id: FaultId) -> Option<Fault> {
        let fault = self.active.end(id)?;
        self.lossy.remove(&id);
        self.trace("fault end", &[id.0.into()], b"");
        self.record_event(HistoryEvent::FaultEnded(id));
        Some(fault)
    }

    /// Toggles a flapping link, or starts or ends a stall of a lossy link. Returns whether a flapping link is
    /// now cut, or `None` if the fault has ended.
    pub(super) fn step_fault(&mut self, id: FaultId) -> Option<bool> {
        let is_cut = matches!(self.active.get(id)?, Fault::Flap { .. }) && self.active.flap(id);
        self.schedule_step(id);
        Some(is_cut)
    }

    /// Records that the fault period is over and all faults have ended.
    pub(super) fn record_heal(&mut self) {
        self.healed = true;
        self.trace("heal", &[], b"");
        self.record_event(HistoryEvent::Healed);
    }

    /// Returns the event queue, and a function that gives the effect of the active faults on a link,
    /// including retransmission stalls from packet loss.
    pub(super) fn link_faults(
        &mut self,
    ) -> (&mut EventQueue<WorldEvent<E>>, impl Fn(Node, Node) -> LinkFaults) {
        let (active, lossy) = (&self.active, &self.lossy);
        (&mut self.queue, move |from, to| {
            let mut faults = active.link_faults(from, to);
            faults.clogged |=
                lossy.values().any(|(ends, channel)| *ends == (from, to) && channel.is_stalled());
            faults
        })
    }

    fn schedule_step(&mut self, id: FaultId) {
        if let Some(Fault::Flap { period_ms, .. }) = self.active.get(id) {
            self.queue.after(Duration::from_millis((period_ms / 2).max(1)), WorldEvent::FaultStep(id));
        }
        if let Some((_, channel)) = self.lossy.get_mut(&id) {
            self.queue.after(channel.step(), WorldEvent::FaultStep(id));
        }
    }
}
