//! The calls into a machine's code. A run records them only to explain a failure.

use super::api::RequestId;
use crate::host::Node;
use crate::time::Instant;
use crate::world::WorldContext;
use std::sync::Arc;

/// The result of [`Machine::describe`](crate::Machine::describe).
pub(crate) type StateFields = Vec<(&'static str, String)>;

/// One call into the code under test. It owns all outputs of the node until the node's next call.
#[derive(Clone, Debug)]
pub(crate) struct MachineInvocation {
    pub(crate) at: Instant,
    pub(crate) node: Node,
    pub(crate) stimulus: InvocationCause,
    /// The number of trace events before this call into the code under test.
    pub(crate) trace_len: usize,
    pub(crate) history_len: usize,
    /// The results of `Machine::role` and `Machine::describe` after the call. `None` if the process failed or
    /// crashed during the call.
    pub(crate) state: Option<(&'static str, Arc<StateFields>)>,
    /// The lines that the call logged, with their times. Unlike the history, this includes lines that a
    /// failed start or the end of the run discards.
    pub(crate) log: Vec<(Instant, String)>,
}

impl MachineInvocation {
    /// A call that begins now.
    pub(crate) fn new<E, R>(context: &WorldContext<E, R>, node: Node, stimulus: InvocationCause) -> Self {
        let (at, trace_len, history_len) =
            (context.now(), context.trace_len() as usize, context.history().len());
        MachineInvocation { at, node, stimulus, trace_len, history_len, state: None, log: Vec::new() }
    }
}

/// The event that caused a call into the code under test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum InvocationCause {
    Open,
    Request(RequestId),
    /// A message from a peer arrived. The number identifies the message in the trace.
    Message(u64),
    LinkUp(Node),
    LinkDown(Node),
    Timer,
    NamedTimer(Arc<str>),
    SyncDone,
    Shutdown,
}
