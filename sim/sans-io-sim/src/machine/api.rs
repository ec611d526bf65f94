//! The traits that a system under test implements, and their inputs.

use super::io::Io;
use crate::disk::DiskError;
use crate::host::Node;
use crate::rng::Rng;
use std::fmt;

/// One node of the system under test.
///
/// Each process starts with [`Machine::open`], which recovers from [`Io::disk`]. The simulator then
/// calls [`Machine::handle`] for each input. A machine acts only through [`Io`]. It must not use clocks,
/// threads, files or randomness of its own, nor depend on the iteration order of a `HashMap`. A campaign
/// repeats some runs, and reports the first output that differs. It compares values by their `Debug` text.
pub trait Machine: Sized {
    /// A message between nodes.
    type Message: Clone + fmt::Debug;
    /// A client's request.
    type Request: Clone + fmt::Debug + Send + Sync;
    /// A node's answer to a request.
    type Answer: Clone + fmt::Debug;

    /// Starts a process.
    ///
    /// # Errors
    /// The reason why the process cannot start. A supervisor retries after 100 ms.
    fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError>;

    /// Handles an input.
    ///
    /// # Errors
    /// The reason why the process exits. A supervisor restarts it after 100 ms.
    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError>;

    /// Handles the expiry of a timer that [`Io::set_timer`] has set. The default handles [`Input::Wake`].
    ///
    /// # Errors
    /// As for [`Machine::handle`].
    fn timer_expired(&mut self, name: &str, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        let _ = name;
        self.handle(Input::Wake, io)
    }

    /// Handles the completion of [`Io::sync_async`]. The default exits if the sync failed.
    ///
    /// # Errors
    /// As for [`Machine::handle`].
    fn sync_done(
        &mut self,
        id: SyncId,
        result: Result<(), DiskError>,
        io: &mut Io<'_, Self>,
    ) -> Result<(), ProcessError> {
        let _ = (id, io);
        Ok(result?)
    }

    /// Begins a graceful shutdown. The process ends 100 ms later, once it has no pending input or sync.
    ///
    /// # Errors
    /// As for [`Machine::handle`].
    fn shutdown(&mut self, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        let _ = io;
        Ok(())
    }

    /// The node's role, such as `"leader"`. Changes of the role appear in reports, and the search aims
    /// faults at them. This is called after every input, so it must be cheap.
    fn role(&self) -> &'static str {
        ""
    }

    /// Named parts of the state, for reports and timelines. This is called only to explain a failure.
    fn describe(&self) -> Vec<(&'static str, String)> {
        Vec::new()
    }
}

/// A client whose next request depends on earlier answers. See
/// [`Campaign::with_clients`](crate::Campaign::with_clients).
pub trait Client<M: Machine> {
    /// Chooses the next request, and the node to send it to. `nodes` is the number of nodes.
    fn next_request(&mut self, rng: &mut Rng, nodes: usize) -> (Node, M::Request);

    /// Receives the answer to the latest request, or `None` if that request timed out.
    fn on_answer(&mut self, answer: Option<&M::Answer>);
}

/// An input of a node.
pub enum Input<M: Machine> {
    /// A client's request. Answer it with [`Io::answer`], now or later.
    Request(RequestId, M::Request),
    /// A message from another node.
    Message(Node, M::Message),
    /// A link to this peer is established. Messages arrive in order until the link is lost. Messages that
    /// are sent without a link are dropped.
    LinkUp(Node),
    /// The link to this peer is lost, together with the messages in transit.
    LinkDown(Node),
    /// The timer that [`Io::wake_at`] set has expired.
    Wake,
}

impl<M: Machine> fmt::Debug for Input<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Input::Request(id, request) => write!(f, "request {} {request:?}", id.0),
            Input::Message(from, message) => write!(f, "message from {from} {message:?}"),
            Input::LinkUp(peer) => write!(f, "link up {peer}"),
            Input::LinkDown(peer) => write!(f, "link down {peer}"),
            Input::Wake => f.write_str("wake"),
        }
    }
}

/// Identifies a client's request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u32);

/// The first id of the final requests, which [`Campaign::last`](crate::Campaign::last) sends to each node.
const LAST_REQUESTS_START: u32 = 1 << 31;

impl RequestId {
    /// The id of the final request that `Campaign::last` sends to `node` after all faults have ended.
    pub(crate) fn last(node: Node) -> Self {
        RequestId(LAST_REQUESTS_START + u32::try_from(node.0).expect("a run has fewer than 2^31 nodes"))
    }

    pub(crate) const fn is_last(self) -> bool {
        self.0 >= LAST_REQUESTS_START
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.checked_sub(LAST_REQUESTS_START) {
            Some(node) => write!(f, "last request to node {node}"),
            None => write!(f, "request {}", self.0),
        }
    }
}

impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Identifies an asynchronous sync. The ids of one process increase, and its syncs complete in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SyncId(pub(super) u64);

/// The error with which a process exits. `?` converts any error or message into it.
#[derive(Clone, PartialEq, Eq)]
pub struct ProcessError(pub String);

impl<E: fmt::Display> From<E> for ProcessError {
    fn from(error: E) -> Self {
        ProcessError(error.to_string())
    }
}

impl fmt::Debug for ProcessError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
