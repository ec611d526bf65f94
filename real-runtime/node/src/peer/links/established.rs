//! A connection with a member after its handshake: framing, keep-alives and timeouts.
//!
//! A connection is *unpaired* until the connection in the other direction is established too. It is
//! read in that time as well, so that its end is noticed and a dead connection is not paired later.
//! Frames that arrive early are held until the link is up.
//!
//! Each direction that carries frames also carries keep-alives, because one direction of a connection can
//! fail while the other direction and the other connection work.

use super::api::{CloseReason, KEEP_ALIVE_TIMEOUT, ReadInterest};
use crate::peer::frames::FrameSplitter;
use crate::peer::handshake::HandshakeOutcome;
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use bytes::Bytes;

/// How often a keep-alive is sent on a connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// How long an outbound connection may stay unpaired, that is, without an inbound connection from
/// the same member. The member may have paired this connection with a half-open one. Without a
/// timeout, this node's keep-alives would keep that broken link up forever.
///
/// The duration of the dial is added to the timeout, so that two members with slow DNS lookups
/// still have both connections open at the same time.
const PAIRING_TIMEOUT: Duration = Duration::from_secs(4);

/// Limit on the frame bytes that a connection buffers before its link is up. At the limit, reading
/// pauses.
pub(super) const EARLY_BYTES_MAX: usize = 64 << 10;

/// An authenticated connection with a member.
#[derive(Debug)]
pub(super) struct EstablishedLink {
    pub(super) peer: NodeId,
    /// Whether both sides can send frames on a connection that they accepted.
    pub(super) is_duplex: bool,
    /// Whether the member sends its frames on this connection.
    receives_frames: bool,
    /// When to send the next keep-alive. `None` if this node sends nothing on this connection.
    keep_alive_at: Option<Instant>,
    /// When the keep-alive timeout last restarted. `None` if the member sends no keep-alives here.
    last_received_at: Option<Instant>,
    /// When an outbound connection is closed if it is still unpaired.
    pair_by: Option<Instant>,
    splitter: FrameSplitter,
    /// Frames received before the link is up. `None` once this connection is paired with the
    /// connection in the opposite direction.
    early: Option<EarlyFrames>,
}

#[derive(Debug, Default)]
struct EarlyFrames {
    frames: Vec<Bytes>,
    /// Bytes received since the start of the first buffered frame, including any partial frame.
    bytes: usize,
}

impl EstablishedLink {
    /// Creates the state of an outbound connection. `own` is this node's ID, and `dialled_at` is
    /// when the connection attempt began.
    pub(super) fn outbound(
        now: Instant,
        own: NodeId,
        outcome: HandshakeOutcome,
        dialled_at: Instant,
    ) -> Self {
        let receives_frames = outcome.is_duplex && own < outcome.peer.node;
        EstablishedLink {
            keep_alive_at: Some(now + KEEP_ALIVE_INTERVAL),
            last_received_at: (receives_frames && outcome.has_duplex_keep_alives).then_some(now),
            pair_by: Some(now + PAIRING_TIMEOUT + now.saturating_since(dialled_at)),
            ..Self::new(outcome, receives_frames)
        }
    }

    /// Creates the state of an inbound connection. `own` is this node's ID.
    pub(super) fn inbound(now: Instant, own: NodeId, outcome: HandshakeOutcome) -> Self {
        let is_higher = own > outcome.peer.node;
        EstablishedLink {
            keep_alive_at: (is_higher && outcome.has_duplex_keep_alives).then(|| now + KEEP_ALIVE_INTERVAL),
            last_received_at: Some(now),
            ..Self::new(outcome, !outcome.is_duplex || is_higher)
        }
    }

    fn new(outcome: HandshakeOutcome, receives_frames: bool) -> Self {
        EstablishedLink {
            peer: outcome.peer.node,
            is_duplex: outcome.is_duplex,
            receives_frames,
            keep_alive_at: None,
            last_received_at: None,
            pair_by: None,
            splitter: FrameSplitter::default(),
            early: Some(EarlyFrames::default()),
        }
    }

    pub(super) fn interest(&self) -> ReadInterest {
        match &self.early {
            Some(early) if early.bytes >= EARLY_BYTES_MAX => ReadInterest::Paused,
            None if self.receives_frames => ReadInterest::Frames,
            _ => ReadInterest::Liveness,
        }
    }

    /// Records that the connection in the opposite direction is established too. Returns the frames
    /// that were buffered until now.
    pub(super) fn pair(&mut self, now: Instant) -> Vec<Bytes> {
        if self.interest() == ReadInterest::Paused {
            self.restart_keep_alive_timer(now);
        }
        self.pair_by = None;
        self.early.take().map(|early| early.frames).unwrap_or_default()
    }

    /// Splits `bytes` into frames and passes each complete frame to `deliver`. Buffers the frames
    /// instead while the link is not up yet.
    pub(super) fn receive(
        &mut self,
        now: Instant,
        bytes: Bytes,
        deliver: impl FnMut(Bytes),
    ) -> Result<(), CloseReason> {
        if !self.receives_frames && self.last_received_at.is_none() {
            return Err(CloseReason::UnexpectedData);
        }
        self.restart_keep_alive_timer(now);
        let Some(early) = &mut self.early else {
            return self.splitter.push(bytes, deliver).map_err(CloseReason::TooLong);
        };
        early.bytes += bytes.len();
        self.splitter.push(bytes, |frame| early.frames.push(frame)).map_err(CloseReason::TooLong)?;
        if early.frames.is_empty() && self.splitter.is_empty() {
            // Only keep-alives have arrived. They are discarded, so they do not count towards
            // `EARLY_BYTES_MAX`.
            early.bytes = 0;
        }
        Ok(())
    }

    pub(super) fn restart_keep_alive_timer(&mut self, now: Instant) {
        if let Some(last_received_at) = &mut self.last_received_at {
            *last_received_at = now;
        }
    }

    /// When [`EstablishedLink::on_timer`] is due.
    pub(super) fn deadline(&self) -> Instant {
        let deadlines = [self.keep_alive_at, self.silent_at(), self.pair_by];
        deadlines.into_iter().flatten().min().expect("a connection sends or receives keep-alives")
    }

    /// Handles this connection's expired timer. Returns `Ok` if the caller must send a keep-alive,
    /// or the reason to close the connection.
    pub(super) fn on_timer(&mut self, now: Instant) -> Result<(), CloseReason> {
        if self.pair_by.is_some_and(|at| at <= now) {
            return Err(CloseReason::Unpaired);
        }
        if self.silent_at().is_some_and(|at| at <= now) {
            return Err(CloseReason::KeepAliveTimeout);
        }
        self.keep_alive_at = Some(now + KEEP_ALIVE_INTERVAL);
        Ok(())
    }

    /// When the keep-alive timeout expires.
    fn silent_at(&self) -> Option<Instant> {
        self.last_received_at.map(|at| at + KEEP_ALIVE_TIMEOUT)
    }
}
