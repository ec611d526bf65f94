//! The handle through which a machine reads the time, uses its disk and produces outputs.

use super::api::{Machine, RequestId, SyncId};
use super::timers::Timers;
use super::transcript::RunTranscript;
use crate::disk::{Disk, DiskError, PendingSync};
use crate::fault::{FaultPoint, InlineLabel, PointKind};
use crate::host::Node;
use crate::rng::RngStream;
use crate::time::{Duration, Instant};
use crate::world::FaultPointReporter;
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;

/// The share of runs in which a `buggify` point is enabled, and the share of its calls that then return
/// true. These are FoundationDB's defaults.
const BUGGIFY_PERCENT: u8 = 25;

/// The environment of a machine while it handles an input.
pub struct Io<'a, M: Machine> {
    pub(super) node: Node,
    pub(super) nodes: usize,
    pub(super) version: u32,
    pub(super) now: Instant,
    pub(super) wall_ms: u64,
    pub(super) disk: &'a Disk,
    pub(super) rng: &'a mut RngStream,
    pub(super) probe: &'a FaultPointReporter,
    pub(super) config: Option<&'a dyn Any>,
    pub(super) marks: &'a mut MarkerState,
    pub(super) timers: &'a mut Timers,
    /// The number of asynchronous syncs that the process has started.
    pub(super) syncs_started: &'a mut u64,
    pub(super) outputs: &'a mut Vec<TimedOutput<M>>,
    /// `None` unless the run is compared with another run.
    pub(super) transcript: Option<&'a mut RunTranscript>,
    /// The duration of each blocking sync during this input.
    pub(super) sync_time: Duration,
    /// The disk's sync count before the machine began to handle the current input.
    pub(super) syncs_before: u64,
}

/// One run's state for `Io::marker`, `Io::sometimes` and `Io::buggify`: hit counts and random streams.
pub(super) struct MarkerState {
    seed: u64,
    /// Whether `Io::buggify` may return true. False in runs that disable it, and once all faults have ended.
    pub(super) buggify: bool,
    /// The random stream of each `buggify` point that is enabled in this run.
    buggify_points: BTreeMap<&'static str, Option<RngStream>>,
    /// The hit count of each `Io::marker` and `Io::sometimes` name. It is 0 for a condition that never held.
    pub(super) hits: BTreeMap<&'static str, u64>,
}

impl MarkerState {
    pub(super) fn new(seed: u64, buggify: bool) -> Self {
        MarkerState { seed, buggify, buggify_points: BTreeMap::new(), hits: BTreeMap::new() }
    }

    /// The `buggify` points that have returned true.
    pub(super) fn buggified(&self) -> Vec<&'static str> {
        self.buggify_points.keys().copied().filter(|name| self.hits.contains_key(name)).collect()
    }
}

/// An output, with the time that the process had spent in syncs before producing it.
pub(super) struct TimedOutput<M: Machine> {
    pub(super) after: Duration,
    pub(super) action: IoAction<M>,
}

pub(super) enum IoAction<M: Machine> {
    /// A message with its `Debug` text.
    Send(Node, M::Message, String),
    Answer(RequestId, M::Answer),
    Log(String),
    Marker(&'static str),
    Applied(u64, String),
    Role(&'static str),
    Sync(SyncId, Result<PendingSync, DiskError>),
}

impl<M: Machine> Io<'_, M> {
    /// The monotonic clock. It starts at zero in each process, may drift, and advances during syncs.
    pub fn now(&self) -> Instant {
        self.now + self.busy()
    }

    /// The wall clock, in milliseconds since 1970. It may jump.
    pub fn wall_ms(&self) -> u64 {
        self.wall_ms + u64::try_from(self.busy().as_millis()).unwrap_or(u64::MAX)
    }

    /// This node. Nodes are numbered from 0.
    pub fn node(&self) -> Node {
        self.node
    }

    /// The other nodes.
    pub fn peers(&self) -> impl Iterator<Item = Node> + use<M> {
        let node = self.node;
        (0..self.nodes).map(Node).filter(move |peer| *peer != node)
    }

    /// The program version of this process. See [`Campaign::versions`](crate::Campaign::versions).
    pub fn version(&self) -> u32 {
        self.version
    }

    /// The value that was given to [`Campaign::config`](crate::Campaign::config).
    ///
    /// # Panics
    /// If the campaign has no configuration of type `T`.
    pub fn config<T: Any>(&self) -> &T {
        self.config.and_then(|config| config.downcast_ref()).unwrap_or_else(|| {
            panic!(
                "the campaign has no configuration of type `{}`; pass one to `Campaign::config`",
                std::any::type_name::<T>()
            )
        })
    }

    /// The node's disk. Data is durable only after a sync. A sync blocks the node, and delays the outputs
    /// that follow it.
    pub fn disk(&self) -> &Disk {
        self.disk
    }

    /// Starts a sync of `file` without blocking. It covers the data written so far.
    /// [`Machine::sync_done`] receives the result.
    pub fn sync_async(&mut self, file: &str) -> SyncId {
        *self.syncs_started += 1;
        let id = SyncId(*self.syncs_started);
        self.output(IoAction::Sync(id, self.disk.begin_sync(file)));
        id
    }

    /// A random number. This is the only randomness that a machine may use.
    pub fn random(&mut self) -> u64 {
        self.transcribe(format_args!("calls `io.random`"), format_args!(""));
        self.rng.next_u64()
    }

    /// Sends a message to another node.
    pub fn send(&mut self, to: Node, message: M::Message) {
        let text = format!("{message:?}");
        let point = self
            .probe
            .is_enabled()
            .then(|| FaultPoint::new(PointKind::Send, InlineLabel::of_debug(&text), self.node));
        self.output(IoAction::Send(to, message, text));
        if let Some(point) = point {
            self.probe.reach_in_process(point.with_peer(to), self.disk);
        }
    }

    /// Answers a client's request.
    pub fn answer(&mut self, request: RequestId, answer: M::Answer) {
        let label = self.probe.is_enabled().then(|| InlineLabel::of_debug(&format!("{answer:?}")));
        self.output(IoAction::Answer(request, answer));
        if let Some(label) = label {
            self.probe.reach_in_process(FaultPoint::new(PointKind::Answer, label, self.node), self.disk);
        }
    }

    /// Adds a line to the history, for checks. A report shows the last lines before the violation.
    pub fn log(&mut self, text: impl fmt::Display) {
        self.output(IoAction::Log(text.to_string()));
    }

    /// Reports that this replica has applied `entry` at `index` of a replicated log. The run fails if any
    /// process applies an entry with another `Debug` text at that index.
    pub fn applied(&mut self, index: u64, entry: &impl fmt::Debug) {
        self.output(IoAction::Applied(index, format!("{entry:?}")));
    }

    /// Marks a named place in the code, typically where some work is half done. The fault search injects
    /// faults at markers, and [`Campaign::reachable`](crate::Campaign::reachable) asserts that some run
    /// reaches the marker.
    pub fn marker(&mut self, name: &'static str) {
        if !self.disk.is_crashed() {
            *self.marks.hits.entry(name).or_default() += 1;
            self.output(IoAction::Marker(name));
            self.probe.reach_in_process(FaultPoint::new(PointKind::Marker, name, self.node), self.disk);
        }
    }

    /// Asserts that `condition` is true in at least one run of the campaign. A true condition also acts
    /// as a [marker](Io::marker).
    pub fn sometimes(&mut self, name: &'static str, condition: bool) {
        self.marks.hits.entry(name).or_default();
        if condition {
            self.marker(name);
        }
    }

    /// Returns whether to take a legal but unusual path, such as a tiny batch or an early timeout. Each
    /// `name` is enabled in a quarter of the runs, and then returns true for a quarter of its calls until all
    /// faults have ended. A true result also acts as a [marker](Io::marker).
    pub fn buggify(&mut self, name: &'static str) -> bool {
        if !self.marks.buggify {
            return false;
        }
        let seed = self.marks.seed;
        let point = self.marks.buggify_points.entry(name).or_insert_with(|| {
            let mut rng = RngStream::new(seed, &format!("buggify {name}"));
            rng.percent(BUGGIFY_PERCENT).then_some(rng)
        });
        let fires = point.as_mut().is_some_and(|rng| rng.percent(BUGGIFY_PERCENT));
        if fires {
            self.marker(name);
        }
        fires
    }

    /// Sets the timer that delivers [`Input::Wake`](crate::Input::Wake) once. It replaces an earlier call.
    /// For several timers, use [`Io::set_timer`].
    pub fn wake_at(&mut self, at: Instant) {
        self.transcribe(format_args!("sets its timer to {} ns", at.as_nanos()), format_args!(""));
        self.timers.wake_at = Some(at);
    }

    /// Like [`Io::wake_at`], for `delay` from now.
    pub fn wake_in(&mut self, delay: Duration) {
        self.wake_at(self.now() + delay);
    }

    /// Sets the timer `name`, which calls [`Machine::timer_expired`] once, `delay` from now. It replaces an
    /// earlier timer of that name, even one that has expired but was not handled yet.
    ///
    /// Timers expire in the order of their deadlines, and then of their names. They end with the process.
    ///
    /// ```
    /// use sans_io_sim::{Duration, ProcessError, Input, Io, Machine};
    ///
    /// struct FailureDetector;
    ///
    /// impl Machine for FailureDetector {
    /// #   type Message = ();
    /// #   type Request = ();
    /// #   type Answer = ();
    ///     fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
    ///         io.set_timer("heartbeat", Duration::ZERO);
    ///         Ok(FailureDetector)
    ///     }
    ///
    ///     fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
    ///         if let Input::Message(peer, ()) = input {
    ///             io.set_timer(&format!("silence of node {peer}"), Duration::from_millis(200));
    ///         }
    ///         Ok(())
    ///     }
    ///
    ///     fn timer_expired(&mut self, name: &str, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
    ///         match name {
    ///             "heartbeat" => {
    ///                 io.peers().for_each(|peer| io.send(peer, ()));
    ///                 io.set_timer("heartbeat", Duration::from_millis(50));
    ///             }
    ///             silence => io.log(silence),
    ///         }
    ///         Ok(())
    ///     }
    /// }
    /// ```
    pub fn set_timer(&mut self, name: &str, delay: Duration) {
        self.set_timer_at(name, self.now() + delay);
    }

    /// Like [`Io::set_timer`], for a time on the clock of [`Io::now`].
    pub fn set_timer_at(&mut self, name: &str, at: Instant) {
        self.transcribe(format_args!("sets the timer {name:?} to {} ns", at.as_nanos()), format_args!(""));
        self.timers.set(name, at);
    }

    /// Cancels the timer `name`, even if it has expired but was not handled yet. It need not be set.
    pub fn cancel_timer(&mut self, name: &str) {
        self.transcribe(format_args!("cancels the timer {name:?}"), format_args!(""));
        self.timers.cancel(name);
    }

    /// Adds an output to the transcript, after the disk calls that preceded it.
    pub(super) fn transcribe(&mut self, action: fmt::Arguments<'_>, content: fmt::Arguments<'_>) {
        if let Some(transcript) = &mut self.transcript {
            transcript.add_disk_calls(self.disk);
            if !self.disk.is_crashed() {
                transcript.add_output(action, content);
            }
        }
    }

    /// The time spent in blocking syncs while handling the current input.
    pub(super) fn busy(&self) -> Duration {
        self.sync_time * u32::try_from(count_syncs(self.disk) - self.syncs_before).unwrap_or(u32::MAX)
    }

    fn output(&mut self, action: IoAction<M>) {
        match &action {
            _ if self.transcript.is_none() => {}
            IoAction::Send(to, _, text) => {
                self.transcribe(format_args!("sends to node {to}"), format_args!("{text}"));
            }
            IoAction::Answer(id, answer) => {
                self.transcribe(format_args!("answers {id}"), format_args!("{answer:?}"));
            }
            IoAction::Log(text) => self.transcribe(format_args!("logs"), format_args!("{text}")),
            IoAction::Marker(name) => self.transcribe(format_args!("reaches {name:?}"), format_args!("")),
            IoAction::Applied(index, entry) => {
                self.transcribe(format_args!("applies index {index}"), format_args!("{entry}"));
            }
            // The disk records a sync, and the driver a role.
            IoAction::Sync(..) | IoAction::Role(_) => {}
        }
        // After a simulated crash the machine's handler still runs until it returns, so drop its outputs.
        if !self.disk.is_crashed() {
            self.outputs.push(TimedOutput { after: self.busy(), action });
        }
    }
}

pub(super) fn count_syncs(disk: &Disk) -> u64 {
    let counters = disk.counters();
    counters.syncs + counters.dir_syncs
}
