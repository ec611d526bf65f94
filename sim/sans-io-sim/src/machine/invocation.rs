//! The calls into a machine's code. A run records them only to explain a failure.

use super::api::RequestId;
use crate::host::Node;
use crate::time::Instant;
use std::sync::Arc;

/// The result of [`Machine::describe`](crate::Machine::describe).
pub(crate) type Fields = Vec<(&'static str, String)>;

/// One call into a machine's code. The node's outputs up to its next invocation belong to this call.
#[derive(Clone, Debug)]
pub(crate) struct Invocation {
    pub(crate) at: Instant,
    pub(crate) node: Node,
    pub(crate) stimulus: Stimulus,
    /// The lengths of the trace and of the history before the call.
    pub(crate) trace_len: usize,
    pub(crate) history_len: usize,
    /// The role and the fields after the call. `None` if the process failed or crashed during the call.
    pub(crate) state: Option<(&'static str, Arc<Fields>)>,
}

/// The reason for an invocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stimulus {
    Open,
    Request(RequestId),
    /// The message with this number in the trace.
    Message(u64),
    LinkUp(Node),
    LinkDown(Node),
    Timer,
    SyncDone,
    Shutdown,
}
