//! The history of a run, with its requests and answers. It is the only input of the checks after a run.

use super::api::{Machine, RequestId};
use crate::disk::DataLoss;
use crate::fault::{Fault, FaultId};
use crate::host::Node;
use crate::time::Instant;
use crate::world::{self, HistoryEvent, StopReason};
use std::collections::BTreeMap;
use std::fmt;

/// The events of a run, in the order of time.
pub struct History<M: Machine> {
    /// The records.
    pub records: Vec<Record<M>>,
}

/// An event with its time.
pub struct Record<M: Machine> {
    /// The time.
    pub at: Instant,
    /// The event.
    pub what: Event<M>,
}

/// An event of a run.
#[non_exhaustive]
pub enum Event<M: Machine> {
    /// A client sends a request to a node.
    Asked {
        /// The id of the request.
        id: RequestId,
        /// The client.
        client: usize,
        /// The node.
        node: Node,
        /// The request.
        request: M::Request,
    },
    /// A client receives an answer.
    Answered {
        /// The id of the request.
        id: RequestId,
        /// The answer.
        answer: M::Answer,
    },
    /// A request times out. It may or may not take effect.
    GivenUp {
        /// The id of the request.
        id: RequestId,
    },
    /// A node logs a line with [`Io::log`](crate::Io::log).
    Told {
        /// The node.
        node: Node,
        /// The line.
        words: String,
    },
    /// A process has started.
    Up {
        /// The node.
        node: Node,
    },
    /// A process has ended.
    Down {
        /// The node.
        node: Node,
        /// The reason.
        why: StopReason,
    },
    /// A fault starts.
    FaultBegan {
        /// The id of the fault.
        id: FaultId,
        /// The fault.
        fault: Fault,
    },
    /// A fault ends.
    FaultEnded {
        /// The id of the fault.
        id: FaultId,
    },
    /// All faults have ended, and no further fault starts.
    Healed,
    /// A power loss undid an unsynced change.
    DataLost {
        /// The node.
        node: Node,
        /// The change.
        loss: DataLoss,
    },
    /// A node has gained or lost its link to a peer.
    Link {
        /// The node.
        node: Node,
        /// The peer.
        peer: Node,
        /// Whether the node has the link now.
        up: bool,
    },
    /// The result of [`Machine::role`] has changed.
    Role {
        /// The node.
        node: Node,
        /// The new role.
        role: &'static str,
    },
    /// A node has reached a named code location, by calling [`Io::marker`](crate::Io::marker).
    Marker {
        /// The node.
        node: Node,
        /// The name of the marker.
        name: &'static str,
    },
    /// A node has called [`Io::applied`](crate::Io::applied).
    Applied {
        /// The node.
        node: Node,
        /// The index in the log.
        index: u64,
        /// The `Debug` text of the entry.
        entry: String,
    },
}

/// A request with its answer.
#[non_exhaustive]
pub struct Operation<'a, M: Machine> {
    /// The id of the request.
    pub id: RequestId,
    /// The client.
    pub client: usize,
    /// The node.
    pub node: Node,
    /// The request.
    pub request: &'a M::Request,
    /// The time at which the client sent the request.
    pub asked_at: Instant,
    /// The answer, and the time at which the client received it. A request without an answer may or may
    /// not have taken effect.
    pub answer: Option<(Instant, &'a M::Answer)>,
    /// Whether this is a final request, which [`Campaign::last`](crate::Campaign::last) sends to each node
    /// after all faults have ended.
    pub last: bool,
}

impl<M: Machine> History<M> {
    /// Converts the engine's history into the public [`Record`] type.
    pub(crate) fn from_engine(history: world::WorldHistory<Event<M>>) -> Self {
        let records = history.into_iter().map(|entry| {
            let what = match entry.event {
                HistoryEvent::System(event) => event,
                HistoryEvent::NodeUp(node) => Event::Up { node },
                HistoryEvent::NodeDown(node, why) => Event::Down { node, why },
                HistoryEvent::NodeRefused(node, error) => {
                    Event::Down { node, why: StopReason::Halted(error) }
                }
                HistoryEvent::DataLost(node, loss) => Event::DataLost { node, loss },
                HistoryEvent::LinkUp(node, peer) => Event::Link { node, peer, up: true },
                HistoryEvent::LinkDown(node, peer) => Event::Link { node, peer, up: false },
                HistoryEvent::FaultStarted(id, fault) => Event::FaultBegan { id, fault },
                HistoryEvent::FaultEnded(id) => Event::FaultEnded { id },
                HistoryEvent::Healed => Event::Healed,
            };
            Record { at: entry.at, what }
        });
        History { records: records.collect() }
    }

    /// The requests of all clients, in the order in which they were sent.
    pub fn operations(&self) -> Vec<Operation<'_, M>> {
        let mut operations: Vec<Operation<'_, M>> = Vec::new();
        let mut indexes = BTreeMap::new();
        for Record { at, what } in &self.records {
            match what {
                Event::Asked { id, client, node, request } => {
                    indexes.insert(*id, operations.len());
                    operations.push(Operation {
                        id: *id,
                        client: *client,
                        node: *node,
                        request,
                        asked_at: *at,
                        answer: None,
                        last: id.is_last(),
                    });
                }
                Event::Answered { id, answer } => operations[indexes[id]].answer = Some((*at, answer)),
                _ => {}
            }
        }
        operations
    }

    /// The answer of each node to the request of [`Campaign::last`](crate::Campaign::last).
    pub fn last_answers(&self) -> Vec<(Node, &M::Answer)> {
        let last = self.operations().into_iter().filter(|operation| operation.last);
        last.filter_map(|operation| Some((operation.node, operation.answer?.1))).collect()
    }
}

impl<M: Machine> Event<M> {
    /// The request that the event belongs to.
    pub fn request(&self) -> Option<RequestId> {
        match self {
            Event::Asked { id, .. } | Event::Answered { id, .. } | Event::GivenUp { id } => Some(*id),
            _ => None,
        }
    }
}

impl<M: Machine> fmt::Display for Event<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::Asked { id, client, node, request } => {
                write!(f, "client {client} asks node {node}: {request:?} ({id})")
            }
            Event::Answered { id, answer } => write!(f, "{id} is answered: {answer:?}"),
            Event::GivenUp { id } => write!(f, "{id} times out"),
            Event::Told { node, words } => write!(f, "node {node} logs: {words}"),
            Event::Up { node } => write!(f, "node {node} is up"),
            Event::Down { node, why } => write!(f, "node {node} is down: {why}"),
            Event::FaultBegan { id, fault } => write!(f, "fault {id}: {fault}"),
            Event::FaultEnded { id } => write!(f, "fault {id} ends"),
            Event::Healed => f.write_str("all faults have ended"),
            Event::DataLost { node, loss } => write!(f, "the power loss on node {node} {loss}"),
            Event::Link { node, peer, up: true } => write!(f, "node {node} has a link to node {peer}"),
            Event::Link { node, peer, up: false } => write!(f, "node {node} loses its link to node {peer}"),
            Event::Role { node, role } => write!(f, "node {node} becomes {role}"),
            Event::Marker { node, name } => write!(f, "node {node} reaches \"{name}\""),
            Event::Applied { node, index, entry } => write!(f, "node {node} applies index {index}: {entry}"),
        }
    }
}

impl<M: Machine> fmt::Display for Record<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>8.3} s  {}", self.at.as_nanos() as f64 / 1e9, self.what)
    }
}

impl<M: Machine> fmt::Debug for History<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.records.iter().try_for_each(|record| writeln!(f, "{record}"))
    }
}
