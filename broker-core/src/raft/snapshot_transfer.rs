//! Chunked snapshot transfer between replicas.
//!
//! The leader keeps a small window of pieces in flight, and each acknowledgement advances the
//! window. Loss is detected by a timeout: the failure is then reported to raft-rs, which requests a
//! new transfer. A receiver that already has a prefix of the same snapshot acknowledges it at once,
//! so the transfer resumes from there.

use super::log_storage::PreparedSnapshot;
use super::message::RaftMessage;
use crate::base::ids::{LogIndex, NodeId, Term};
use crate::replication::replica::SnapshotMeta;
use crate::wal::message_files::SegmentId;
use bytes::Bytes;
use std::collections::BTreeMap;

/// Maximum number of pieces in flight to one replica.
const WINDOW: usize = 4;

/// Ticks without an acknowledgement after which a transfer is aborted.
const TRANSFER_TIMEOUT_TICKS: u32 = 20;

/// A leader's snapshot transfers in progress.
#[derive(Debug, Default)]
pub(super) struct SnapshotSender {
    to: BTreeMap<NodeId, SnapshotTransfer>,
}

#[derive(Debug)]
struct SnapshotTransfer {
    term: Term,
    prepared: PreparedSnapshot,
    /// The number of pieces acknowledged; `sent` is the number sent.
    taken: usize,
    sent: usize,
    silent_ticks: u32,
}

/// The progress of a snapshot transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TransferProgress {
    /// Some pieces are not acknowledged yet.
    Partial,
    /// All pieces are acknowledged.
    Complete,
}

impl SnapshotSender {
    /// Starts sending `prepared` to `to`, replacing any transfer in progress to that node.
    pub(super) fn begin(
        &mut self,
        to: NodeId,
        term: Term,
        prepared: PreparedSnapshot,
        out: &mut Vec<(NodeId, Bytes)>,
    ) {
        let mut transfer = SnapshotTransfer { term, prepared, taken: 0, sent: 0, silent_ticks: 0 };
        transfer.send(to, out);
        marker!(SnapshotSent);
        self.to.insert(to, transfer);
    }

    /// Handles the acknowledgement from `from` of the first `taken` pieces of the snapshot at
    /// `index`. `None` if it matches no transfer in progress.
    pub(super) fn on_piece_ack(
        &mut self,
        from: NodeId,
        term: Term,
        index: LogIndex,
        taken: u32,
        out: &mut Vec<(NodeId, Bytes)>,
    ) -> Option<TransferProgress> {
        let transfer = self.to.get_mut(&from)?;
        let taken = usize::try_from(taken).ok()?;
        let pieces = transfer.prepared.count();
        if transfer.term != term || transfer.prepared.base.index != index || taken > pieces {
            return None;
        }
        transfer.silent_ticks = 0;
        // Ignore a lower piece count than before: it comes from an acknowledgement that arrived
        // late.
        transfer.taken = transfer.taken.max(taken);
        transfer.sent = transfer.sent.max(transfer.taken);
        if transfer.taken == pieces {
            self.to.remove(&from);
            return Some(TransferProgress::Complete);
        }
        transfer.send(from, out);
        Some(TransferProgress::Partial)
    }

    /// Advances the timeouts by one tick, and returns the receivers whose transfers timed out.
    pub(super) fn tick(&mut self) -> Vec<NodeId> {
        let silent = self.to.iter_mut().filter_map(|(to, transfer)| {
            transfer.silent_ticks += 1;
            (transfer.silent_ticks >= TRANSFER_TIMEOUT_TICKS || buggify!(AbortSnapshotTransfer))
                .then_some(*to)
        });
        let silent: Vec<NodeId> = silent.collect();
        for to in &silent {
            marker!(SnapshotTransferTimedOut);
            self.to.remove(to);
        }
        silent
    }

    /// Restarts the timeout of the transfer to `to`.
    pub(super) fn extend_deadline(&mut self, to: NodeId) {
        self.to.get_mut(&to).into_iter().for_each(|transfer| transfer.silent_ticks = 0);
    }

    /// Aborts the transfer to `to`. True if there was one.
    pub(super) fn cancel(&mut self, to: NodeId) -> bool {
        self.to.remove(&to).is_some()
    }

    /// Whether the snapshot at `index` is being sent to `to`.
    pub(super) fn is_sending(&self, to: NodeId, index: LogIndex) -> bool {
        self.to.get(&to).is_some_and(|transfer| transfer.prepared.base.index == index)
    }

    /// Whether any snapshot is being sent to `to`.
    pub(super) fn has_transfer(&self, to: NodeId) -> bool {
        self.to.contains_key(&to)
    }

    /// Whether no transfer is in progress.
    pub(super) fn is_empty(&self) -> bool {
        self.to.is_empty()
    }

    /// Aborts all transfers, because this replica is no longer the leader.
    pub(super) fn clear(&mut self) {
        self.to.clear();
    }
}

impl SnapshotTransfer {
    fn send(&mut self, to: NodeId, out: &mut Vec<(NodeId, Bytes)>) {
        let end = self.prepared.count().min(self.taken + threshold!(SnapshotWindow, WINDOW));
        for number in self.sent..end {
            let wire = RaftMessage::Piece {
                term: self.term,
                base: self.prepared.base.clone(),
                number: u32_of(number),
                count: u32_of(self.prepared.count()),
                // An empty snapshot is sent as a single empty piece.
                piece: self.prepared.pieces.get(number).cloned().unwrap_or_default(),
            };
            out.push((to, wire.encode()));
        }
        self.sent = self.sent.max(end);
    }
}

impl PreparedSnapshot {
    fn count(&self) -> usize {
        self.pieces.len().max(1)
    }
}

/// A snapshot being received.
#[derive(Debug)]
pub(super) struct SnapshotReceiver {
    base: SnapshotMeta,
    count: u32,
    pieces: BTreeMap<u32, Bytes>,
    /// The number of contiguous pieces received, counted from the first.
    taken: u32,
}

impl SnapshotReceiver {
    /// The number of contiguous pieces received.
    pub(super) fn taken(&self) -> u32 {
        self.taken
    }

    /// Starts receiving the snapshot at `base`, which has `count` pieces.
    pub(super) fn new(base: SnapshotMeta, count: u32) -> Self {
        SnapshotReceiver { base, count, pieces: BTreeMap::new(), taken: 0 }
    }

    /// The log index of the snapshot.
    pub(super) fn index(&self) -> LogIndex {
        self.base.index
    }

    /// Whether this is the snapshot at `base`, split into `count` pieces.
    pub(super) fn is_of(&self, base: &SnapshotMeta, count: u32) -> bool {
        self.base == *base && self.count == count
    }

    /// Stores a piece, and returns the number of contiguous pieces received.
    pub(super) fn take(&mut self, number: u32, piece: Bytes) -> u32 {
        // Ignore pieces beyond the window, which cannot belong to this transfer.
        let expected =
            self.taken..self.count.min(self.taken.saturating_add(u32_of(threshold!(SnapshotWindow, WINDOW))));
        if expected.contains(&number) {
            self.pieces.insert(number, piece);
        }
        while self.pieces.contains_key(&self.taken) {
            self.taken += 1;
        }
        self.taken
    }

    /// Returns the complete snapshot, or `self` if pieces are still missing.
    pub(super) fn into_complete(self) -> Result<(SnapshotMeta, Vec<Bytes>), Box<SnapshotReceiver>> {
        if self.taken == self.count {
            let pieces = self.pieces.into_values().filter(|piece| !piece.is_empty()).collect();
            Ok((self.base, pieces))
        } else {
            Err(Box::new(self))
        }
    }
}

/// The snapshot that a follower is receiving.
#[derive(Default)]
pub(super) struct IncomingSnapshot {
    pub(super) partial: Option<SnapshotReceiver>,
    pub(super) deferred: Option<DeferredSnapshot>,
    /// The log index and the message segments of the last fully received snapshot.
    pub(super) segments: (LogIndex, Vec<SegmentId>),
}

impl IncomingSnapshot {
    pub(super) fn first_piece(&self) -> Option<&Bytes> {
        let partial = self.partial.as_ref().and_then(|partial| partial.pieces.get(&0));
        partial.or_else(|| self.deferred.as_ref()?.chunks.first())
    }
}

/// A complete snapshot that is not validated yet, or whose message segments may not be on this node's disk.
///
/// Installing it would tell the leader that this replica holds those messages. So the last piece stays
/// unacknowledged until the segments are durable.
pub(super) struct DeferredSnapshot {
    pub(super) from: NodeId,
    pub(super) term: Term,
    pub(super) base: SnapshotMeta,
    pub(super) count: u32,
    pub(super) chunks: Vec<Bytes>,
    pub(super) validation: SnapshotValidation,
}

/// The progress of the caller's check of a [`DeferredSnapshot`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SnapshotValidation {
    Due,
    Running,
    Passed,
}

fn u32_of(number: usize) -> u32 {
    u32::try_from(number).expect("the piece count fits u32")
}

#[cfg(test)]
mod tests {
    use super::{
        Bytes, LogIndex, NodeId, PreparedSnapshot, RaftMessage, SnapshotMeta, SnapshotReceiver,
        SnapshotSender, TRANSFER_TIMEOUT_TICKS, Term, TransferProgress, WINDOW,
    };
    use crate::replication::configuration::RaftConfig;

    const TO: NodeId = NodeId(2);

    fn base() -> SnapshotMeta {
        SnapshotMeta { index: LogIndex(9), term: Term(2), members: RaftConfig::of(&[NodeId(1), TO]) }
    }

    fn prepared(pieces: u8) -> PreparedSnapshot {
        PreparedSnapshot { base: base(), pieces: (0..pieces).map(|byte| Bytes::from(vec![byte])).collect() }
    }

    fn numbers(out: &mut Vec<(NodeId, Bytes)>) -> Vec<u32> {
        let number = |(to, bytes): (NodeId, Bytes)| match RaftMessage::decode(&bytes) {
            Ok(RaftMessage::Piece { number, .. }) if to == TO => number,
            other => panic!("expected a piece for node 2, got {other:?} for node {to}"),
        };
        out.drain(..).map(number).collect()
    }

    #[test]
    fn acknowledgements_advance_send_window() {
        let (mut sending, mut out) = (SnapshotSender::default(), Vec::new());
        sending.begin(TO, Term(3), prepared(6), &mut out);
        assert_eq!(numbers(&mut out), [0, 1, 2, 3], "a window of {WINDOW}");
        assert_eq!(
            sending.on_piece_ack(TO, Term(3), LogIndex(9), 2, &mut out),
            Some(TransferProgress::Partial)
        );
        assert_eq!(numbers(&mut out), [4, 5]);
        assert_eq!(
            sending.on_piece_ack(TO, Term(3), LogIndex(9), 1, &mut out),
            Some(TransferProgress::Partial)
        );
        assert!(out.is_empty(), "a stale acknowledgement resends nothing");
        assert_eq!(
            sending.on_piece_ack(TO, Term(3), LogIndex(8), 6, &mut out),
            None,
            "the acknowledgement is for another snapshot"
        );
        assert_eq!(
            sending.on_piece_ack(TO, Term(3), LogIndex(9), 6, &mut out),
            Some(TransferProgress::Complete)
        );
        assert!(sending.is_empty());
    }

    #[test]
    fn timed_out_transfer_is_aborted_and_resumes() {
        let (mut sending, mut out) = (SnapshotSender::default(), Vec::new());
        sending.begin(TO, Term(3), prepared(9), &mut out);
        for _ in 1..TRANSFER_TIMEOUT_TICKS {
            assert!(sending.tick().is_empty());
        }
        assert_eq!(sending.tick(), [TO]);
        assert!(sending.is_empty());
        sending.begin(TO, Term(3), prepared(9), &mut out);
        numbers(&mut out);
        assert_eq!(
            sending.on_piece_ack(TO, Term(3), LogIndex(9), 7, &mut out),
            Some(TransferProgress::Partial)
        );
        assert_eq!(numbers(&mut out), [7, 8], "acknowledged pieces are not resent");
    }

    #[test]
    fn receiver_acknowledges_contiguous_prefix() {
        let mut receiving = SnapshotReceiver::new(base(), 6);
        let piece = |byte: u8| Bytes::from(vec![byte]);
        assert_eq!(receiving.take(1, piece(1)), 0);
        assert_eq!(receiving.take(5, piece(9)), 0, "beyond the window");
        assert_eq!(receiving.take(0, piece(0)), 2);
        assert_eq!(receiving.take(0, piece(9)), 2, "a duplicate piece counts once");
        for number in 2..5 {
            receiving.take(number, piece(u8::try_from(number).expect("a small number")));
        }
        let mut receiving = receiving.into_complete().expect_err("one piece is missing");
        assert_eq!(receiving.take(5, piece(5)), 6);
        assert_eq!(receiving.take(6, piece(6)), 6);
        let (at, pieces) = receiving.into_complete().expect("all pieces were received");
        assert_eq!((at, pieces), (base(), (0..6).map(piece).collect()));
    }

    #[test]
    fn empty_snapshot_is_transferred() {
        let (mut sending, mut out) = (SnapshotSender::default(), Vec::new());
        sending.begin(TO, Term(3), prepared(0), &mut out);
        assert_eq!(numbers(&mut out), [0]);
        let mut receiving = SnapshotReceiver::new(base(), 1);
        assert_eq!(receiving.take(0, Bytes::new()), 1);
        assert_eq!(receiving.into_complete().map(|(_, pieces)| pieces).ok(), Some(vec![]));
    }
}
