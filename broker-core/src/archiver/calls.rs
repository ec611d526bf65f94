//! Matches the calls of this node with their replies. A call to the node itself takes the same path, unencoded.

use super::frame::{ArchiveFrame, Call, Reply, ReplyValue};
use super::oneshot::{self, Receiver, Sender};
use super::turn::ArchiveTurn;
use crate::archive::api::ArchiveTimer;
use crate::archive::error::CopyError;
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::task::{Poll, ready};

/// The calls without a reply, and the frames that wait for the end of the pass.
pub(super) struct CallTable {
    /// It starts at a random number, because the reply to an earlier process can still arrive.
    last_id: u64,
    open: BTreeMap<u64, OpenCall>,
    pub(super) outbox: Vec<(NodeId, ArchiveFrame)>,
}

struct OpenCall {
    to: NodeId,
    sent_at: Instant,
    timeout: Duration,
    reply: Sender<Result<Reply, CopyError>>,
}

/// A call whose reply has a `T`.
pub(super) struct PendingCall<T>(Receiver<Result<Reply, CopyError>>, PhantomData<T>);

/// The same call to several members.
pub(super) struct PendingCalls<T> {
    open: Vec<(NodeId, PendingCall<T>)>,
    /// The results so far.
    pub(super) results: CallResults<T>,
}

pub(super) type CallResults<T> = BTreeMap<NodeId, Result<T, CopyError>>;

impl CallTable {
    pub(super) fn new(turn: &mut ArchiveTurn) -> Self {
        CallTable { last_id: turn.rng.next_u64() >> 16, open: BTreeMap::new(), outbox: Vec::new() }
    }

    pub(super) fn send<T>(&mut self, turn: &ArchiveTurn, to: NodeId, call: Call) -> PendingCall<T> {
        let (reply, receiver) = oneshot::channel();
        self.last_id += 1;
        self.open.insert(self.last_id, OpenCall { to, sent_at: turn.now, timeout: call.timeout(), reply });
        self.outbox.push((to, ArchiveFrame::Call(self.last_id, call)));
        PendingCall(receiver, PhantomData)
    }

    /// Completes the call `id`, if it was sent to `from`.
    pub(super) fn on_reply(&mut self, from: NodeId, id: u64, result: Result<Reply, CopyError>) {
        if let Some((_, call)) = self.open.extract_if(id..=id, |_, call| call.to == from).next() {
            call.reply.send(result);
        }
    }

    pub(super) fn on_peer_down(&mut self, peer: NodeId) {
        for (_, call) in self.open.extract_if(.., |_, call| call.to == peer) {
            call.reply.send(Err(CopyError::Unreachable));
        }
    }

    /// Fails the calls that have timed out, and forgets those that no task awaits.
    pub(super) fn expire(&mut self, turn: &mut ArchiveTurn) {
        self.open.retain(|_, call| call.reply.is_awaited());
        let is_late =
            |_: &u64, call: &mut OpenCall| turn.is_due(ArchiveTimer::Call, call.sent_at + call.timeout);
        for (_, call) in Vec::from_iter(self.open.extract_if(.., is_late)) {
            call.reply.send(Err(CopyError::Timeout(call.timeout.as_secs())));
            turn.needs_pass = true;
        }
    }
}

impl<T: ReplyValue> PendingCall<T> {
    pub(super) fn poll(&self) -> Poll<Result<T, CopyError>> {
        Poll::Ready(T::of(ready!(self.0.poll())?).ok_or(CopyError::Malformed))
    }
}

impl<T: ReplyValue> PendingCalls<T> {
    pub(super) fn new(open: Vec<(NodeId, PendingCall<T>)>) -> Self {
        PendingCalls { open, results: BTreeMap::new() }
    }

    /// Takes the results, once each call has one.
    pub(super) fn poll(&mut self) -> Poll<CallResults<T>> {
        self.open.retain(|(node, call)| call.poll().map(|it| self.results.insert(*node, it)).is_pending());
        if self.open.is_empty() { Poll::Ready(std::mem::take(&mut self.results)) } else { Poll::Pending }
    }
}

/// The successful results.
pub(super) fn replies<T>(results: &CallResults<T>) -> impl Iterator<Item = (NodeId, &T)> + Clone {
    results.iter().filter_map(|(node, result)| Some((*node, result.as_ref().ok()?)))
}

/// The errors, except those of members that have no part in the archive.
pub(super) fn errors<T>(results: &CallResults<T>) -> Vec<(NodeId, CopyError)> {
    let errors = results.iter().filter_map(|(node, result)| Some((*node, result.as_ref().err()?.clone())));
    errors.filter(|(_, error)| !matches!(error, CopyError::NotHolder | CopyError::NoCopy)).collect()
}
