//! The interface between the engine and a system under test.

use super::engine::World;
use crate::fault::{Fault, FaultId};
use crate::host::Node;
use crate::net::{PeerEvent, SizedPayload, StreamId};
use bytes::Bytes;

/// The processes and clients of a simulated system.
///
/// The world calls these methods. Only [`start`](System::start) is required; the other defaults ignore
/// their event. A system must draw randomness only from the hosts or from streams derived from the
/// seed, and must not read clocks or files.
#[expect(unused_variables, reason = "the default methods document the names of their parameters")]
pub trait System: Sized {
    /// A message between nodes.
    type Message: SizedPayload + Clone;
    /// An event that the system schedules for itself.
    type Event;
    /// A record that the system adds to the history.
    type Record;

    /// Called once at the start of the run, after the nodes' first starts and the faults are scheduled.
    fn begin(&mut self, world: &mut World<Self>) {}

    /// Recovers a process from the node's disk.
    ///
    /// # Errors
    /// The reason why the process cannot start.
    fn start(&mut self, world: &mut World<Self>, node: Node) -> Result<(), ExitReason>;

    /// Called after [`start`](System::start) has succeeded, once the process counts as running.
    fn on_started(&mut self, world: &mut World<Self>, node: Node) {}

    /// The node's process, if it had one, has ended. The system must drop its volatile state. After a
    /// crash, the disk fails all calls until this method returns. Open [`File`](crate::disk::File)s stay
    /// unusable, but a clone of the disk works again afterwards.
    fn on_stopped(&mut self, node: Node) {}

    /// Asks a running process to shut down gracefully.
    fn request_shutdown(&mut self, world: &mut World<Self>, node: Node) {}

    /// Whether a process has completed the shutdown that was requested.
    fn is_shut_down(&self, world: &World<Self>, node: Node) -> bool {
        true
    }

    /// An event from [`WorldContext::schedule`](super::WorldContext::schedule) is due.
    fn handle_event(&mut self, world: &mut World<Self>, event: Self::Event) {}

    /// An event from [`WorldContext::schedule_for`](super::WorldContext::schedule_for) is due, and its
    /// process runs and is not paused.
    ///
    /// # Errors
    /// The reason why the process ends.
    fn handle_process_event(
        &mut self,
        world: &mut World<Self>,
        node: Node,
        event: Self::Event,
    ) -> Result<(), ExitReason> {
        Ok(())
    }

    /// The rate of a node's monotonic clock has changed, so its timers need to be scheduled again.
    fn on_clock_change(&mut self, world: &mut World<Self>, node: Node) {}

    /// Called when a message or a link change arrives at a running node. The node may be paused, so queue the
    /// event and handle it in `handle_process_event`.
    fn on_peer_event(
        &mut self,
        world: &mut World<Self>,
        node: Node,
        peer: Node,
        event: PeerEvent<Self::Message>,
    ) {
    }

    /// An event of a stream has arrived at a running node, which may be paused.
    fn on_server_event(&mut self, world: &mut World<Self>, node: Node, stream: StreamId, event: ServerEvent) {
    }

    /// An event of a stream has arrived at its client.
    fn on_client_event(
        &mut self,
        world: &mut World<Self>,
        client: usize,
        stream: StreamId,
        event: ClientEvent,
    ) {
    }

    /// Adjusts a fault that is about to start, for example to aim it at the current leader.
    fn resolve_fault(&mut self, id: FaultId, fault: Fault) -> Fault {
        fault
    }

    /// The name of a fault in the trace.
    fn fault_name(&self, id: FaultId, fault: &Fault) -> &'static str {
        fault.name()
    }

    /// Called after a fault has started, recurred or ended. The system carries out [`Fault::Custom`] here.
    fn on_fault(&mut self, world: &mut World<Self>, id: FaultId, phase: FaultPhase) {}

    /// All faults have ended, and the nodes that are down are about to start.
    fn on_healed(&mut self, world: &mut World<Self>) {}

    /// Reseeds the system's own random streams with `seed`. See `SimConfig::reseed`.
    fn reseed(&mut self, seed: u64) {}
}

/// The reason why a process ends by itself, or cannot start.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExitReason {
    /// An error. A supervisor restarts the process. If an injected crash caused the error, the process
    /// counts as crashed instead.
    Error(String),
    /// A panic. It ends the run.
    Panic(String),
    /// The process refuses to start with the data on its disk. The node is never started again.
    Refused(String),
}

/// A transition in the life cycle of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FaultPhase {
    /// The fault has started.
    Started,
    /// A flapping link is cut again.
    Recurred,
    /// The fault has ended.
    Ended,
}

/// An event at the node's end of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ServerEvent {
    /// The client with this index has connected.
    Accepted(usize),
    /// Data has arrived.
    Data(Bytes),
    /// The socket has accepted this many more bytes of earlier partial writes.
    Written(usize),
    /// The client has closed the stream, or the stream was reset.
    Closed,
}

/// An event at the client's end of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClientEvent {
    /// Data has arrived.
    Data(Bytes),
    /// The node has closed the stream after all its data.
    Closed,
    /// The stream was reset or refused.
    Reset,
}
