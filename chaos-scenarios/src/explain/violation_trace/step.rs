//! Defines [`TraceStep`], one line in the trace of a violation, and helpers that format parts of such lines.

use crate::check::operations::{describe_operation, variant};
use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::shard::{ApplyResult, GatewayId, Op, ShardEntry};
use broker_core::time::Instant;
use quorate_common::noun::plural;
use sim::history::MessageId;
use std::fmt::{self, Display};

/// A gateway's request: the shard, the gateway and the sequence number.
pub(super) type RequestId = (ShardId, GatewayId, u64);

/// The verb that a report uses for an item of a shard's state that an entry leaves unchanged.
pub(super) const KEEPS: &str = "keeps";
/// Maximum printed length of the result of applying a log entry. A longer result is printed without its
/// fields.
const VERDICT_CHARS_MAX: usize = 40;

/// How important a line of a violation's trace is for the report. The most important variant comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StepRelevance {
    /// An event of the traced message, session or request itself.
    Own,
    /// A background event of the sessions, nodes or shards involved.
    Context,
    /// A minor event of the traced message or session, reported only if the report has room.
    Detail,
    /// A step of a request that is reported only if the request is unanswered.
    Routine,
}

/// The kind of data that was lost in a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::explain) enum LossKind {
    /// A write that is missing after a restart, and whose sync had not been reported.
    UnsyncedWrite,
    /// A synced write that is missing after a restart, or a write that another leader has overwritten.
    Write,
    Frame,
}

#[derive(Clone, Debug)]
pub(super) struct TraceStep {
    pub(super) at: Instant,
    /// The node at which the step happened. `None` if it happened at a client.
    pub(super) node: Option<NodeId>,
    pub(super) role: StepRelevance,
    pub(super) loss: Option<LossKind>,
    /// The description of the step for the report, in the present tense.
    pub(super) text: String,
    /// The step's effects on a shard's state, such as "removes the session of 'logger'".
    pub(super) changes: Vec<String>,
    /// The traced messages that were seen in this step.
    pub(super) messages: Vec<MessageId>,
    /// The gateway's request to a shard that this step concerns, if any.
    pub(super) request: Option<RequestId>,
    /// Whether the step is the write of an entry that another replica has written before.
    pub(super) is_copy: bool,
    /// If set, the step is reported only if the traced message or session has reached this shard.
    pub(super) shard: Option<ShardId>,
}

impl TraceStep {
    pub(super) fn new(at: Instant, node: Option<NodeId>, role: StepRelevance, text: String) -> Self {
        TraceStep {
            at,
            node,
            role,
            loss: None,
            text,
            changes: Vec::new(),
            messages: Vec::new(),
            request: None,
            is_copy: false,
            shard: None,
        }
    }

    /// The step as a one-line phrase that begins with its time.
    pub(super) fn sentence(&self) -> String {
        let changes = self.changes.iter().filter(|change| !change.starts_with(KEEPS));
        let changes = changes.fold(String::new(), |text, change| text + ", " + change);
        format!("at {}: {}{changes}", DisplaySeconds(self.at), self.text)
    }
}

/// Displays a time in seconds.
pub(super) struct DisplaySeconds(pub(super) Instant);

impl Display for DisplaySeconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3} s", self.0.as_nanos() as f64 / 1e9)
    }
}

pub(super) fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

/// For example "node 1" or "nodes 1, 2".
pub(super) fn nodes(nodes: &[NodeId]) -> String {
    format!("{} {}", plural(nodes.len() as u64, "node"), list(nodes))
}

/// The tag of the message that `op` publishes, which may be a will message.
pub(super) fn published_by(op: &Op) -> Option<MessageId> {
    match op {
        Op::Peer(op) => MessageId::parse(&op.will()?.0.payload),
        op => MessageId::parse(&op.publish()?.message.payload),
    }
}

/// Describes an operation and the request that carries it, as in "p0.3, Publish, request 5 of gateway 1.1.0".
pub(super) fn describe_request(op: &Op, request: Option<RequestId>) -> String {
    let request = request.map(|(_, gateway, sequence)| format!("request {sequence} of gateway {gateway}"));
    let message = published_by(op).map(|tag| tag.to_string());
    list(message.into_iter().chain([describe_operation(op)]).chain(request))
}

pub(super) fn describe_verdict(verdict: &ApplyResult) -> String {
    match verdict {
        ApplyResult::Accepted { matched: true } => "accepted for a subscriber".to_owned(),
        ApplyResult::Accepted { matched: false } => "accepted, with no matching subscription".to_owned(),
        _ => Some(format!("{verdict:?}"))
            .filter(|text| text.len() <= VERDICT_CHARS_MAX)
            .unwrap_or_else(|| variant(verdict)),
    }
}

pub(super) fn request_of(shard: ShardId, entry: &ShardEntry) -> Option<RequestId> {
    entry.stamp.and_then(|stamp| Some((shard, stamp.producer.gateway()?, stamp.sequence)))
}
