//! The events that the broker's simulation schedules, and the simulation context that queues them.

use crate::history::{ClientIndex, EventKind};
use crate::scenario::{AlertDestination, StepId};
use crate::time;
use broker_core::ids::ConnId;
use broker_core::time::{Duration, Instant};
use sans_io_sim::world::WorldContext;

/// The engine's time, event queue, history and trace.
pub(crate) type SimContext = WorldContext<SimEvent, EventKind>;

#[derive(Clone, Copy, Debug)]
pub(crate) enum SimEvent {
    Node(NodeEvent),
    Client(ClientEvent),
    /// The simulated operator's membership change request with this number times out.
    OperatorTimeout(u64),
    /// Polls the operator's backup or restore command. Carries the poll count at the time of scheduling, and
    /// is ignored if the command has been polled since.
    Backup(u64),
    /// Checks whether the run has become quiescent.
    QuiescenceCheck,
    /// Scheduled for a process, so that it waits during a pause and ends with the process.
    Archive(ArchiveWake),
    /// Scheduled for a process, like `Archive`.
    Alert(AlertWake),
    /// Records the facts by which the alerts are judged.
    AlertSample,
}

/// An event of the alerts' driver at one node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AlertWake {
    /// A second of the alerts' time has passed.
    Tick,
    /// The disk finishes a save.
    Saved,
    /// A notification reaches its destination.
    Arrival(AlertDestination),
    /// The attempt ends, with whether it has succeeded.
    Reply(AlertDestination, bool),
}

/// An event of the archive's driver at one node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ArchiveWake {
    /// The store finishes this job.
    Job(u64),
    /// The operator's command with this ID sends its next request.
    Command(u32),
    /// The status of the node's copy is sampled.
    Sample,
    /// The findings of the node's value rules are sampled.
    Values,
}

/// An event of a broker process.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NodeEvent {
    /// The core handles its queued inputs.
    Turn,
    /// The broker core's next timer is due.
    Wake,
    SyncDone,
    /// Writes that nobody waits for are due to be synced.
    SyncDue,
    /// A node that is short of disk space checks the space again.
    SpaceCheck,
    SnapshotDone,
    /// The disk has executed the queued operations on message segments (files of queued messages).
    SegmentsDone,
    /// The disk has executed the queued reads of message segments (files of queued messages).
    SegmentsRead,
    /// The credentials of this connection have been verified.
    Authenticated(ConnId),
    /// The simulated CPU has completed a socket write, so delayed outputs are due.
    OutputsDue,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ClientEvent {
    Timer(ClientIndex),
    /// A step of the scenario's script is due.
    Step(StepId),
}

/// Reads the time and schedules events with the broker core's `Instant` instead of the simulation engine's.
pub(crate) trait BrokerTimeScheduler {
    fn core_now(&self) -> Instant;
    fn schedule_at(&mut self, at: Instant, event: SimEvent);
    fn schedule_in(&mut self, delay: Duration, event: SimEvent);
}

impl BrokerTimeScheduler for SimContext {
    fn core_now(&self) -> Instant {
        time::to_core(self.now())
    }

    fn schedule_at(&mut self, at: Instant, event: SimEvent) {
        self.schedule(time::to_engine(at), event);
    }

    fn schedule_in(&mut self, delay: Duration, event: SimEvent) {
        self.schedule(self.now() + delay, event);
    }
}
