//! The link to one federated peer. After a handshake it carries ordinary MQTT packets, without
//! CONNECT and SUBSCRIBE.
//!
//! ```text
//!           link up                 peer's Hello
//!   (Down) ─────────► (Handshaking) ──────────────► (Established): a connection on each node
//!      ▲                    ▲                              │ another Hello from the peer
//!      │                    └──────────────────────────────┤
//!      └───────────────────────────────────────────────────┘ link down, or closed by this node
//! ```

use crate::base::ids::ConnId;
use bytes::Bytes;
use std::collections::VecDeque;

/// The handshake state of a federation link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkStage {
    /// The transport is down, or this node must restart the handshake.
    Down,
    /// This node has sent `Hello` and is waiting for the peer's.
    Handshaking,
    /// Both nodes have sent `Hello`.
    Established {
        /// The peer's link generation: its handshake counter, as sent in its `Hello`.
        theirs: u64,
        /// The peer's internal connection on this node.
        conn: ConnId,
    },
}

/// This node's end of the link to a federated peer.
#[derive(Debug)]
pub(super) struct PeerLink {
    pub(super) stage: LinkStage,
    pub(super) is_linked: bool,
    /// This node's link generation, which counts its handshakes with the peer. Packets addressed to
    /// an earlier generation are dropped.
    pub(super) own: u64,
    /// The temporary connection that creates the peer's session before the first handshake.
    pub(super) bootstrap_conn: Option<ConnId>,
    /// Whether a handshake with the peer has completed since this process started.
    pub(super) was_established: bool,
    /// Whether the peer has reported that it started without data, and still needs the retained
    /// messages.
    pub(super) is_new: bool,
    /// Whether the peer's complete list of filters has arrived since the last handshake.
    pub(super) has_filters: bool,
    /// Whether the peer's last `Hello` announced link costs.
    pub(super) supports_link_costs: bool,
    /// Whether the peer's last `Hello` announced that it pauses publishes for a migration.
    pub(super) supports_pauses: bool,
    /// False while reading from the peer is paused for backpressure.
    pub(super) reads: bool,
    /// Received MQTT bytes that are not processed yet. They count against the peer's send buffer.
    pub(super) unread: VecDeque<Bytes>,
    /// The number of processed bytes that have not been reported to the peer.
    pub(super) taken: u64,
}

impl PeerLink {
    /// Creates a link that is down.
    pub(super) fn new() -> Self {
        PeerLink {
            stage: LinkStage::Down,
            is_linked: false,
            own: 0,
            bootstrap_conn: None,
            was_established: false,
            is_new: false,
            has_filters: false,
            supports_link_costs: false,
            supports_pauses: false,
            reads: true,
            unread: VecDeque::new(),
            taken: 0,
        }
    }

    /// Returns the peer's internal connection, if the handshake is complete.
    pub(super) fn conn(&self) -> Option<ConnId> {
        match self.stage {
            LinkStage::Established { conn, .. } => Some(conn),
            LinkStage::Down | LinkStage::Handshaking => None,
        }
    }

    /// Resets the link to `stage`. Returns the previous connection, which the caller must close.
    pub(super) fn reset(&mut self, stage: LinkStage) -> Option<ConnId> {
        let conn = self.conn();
        (self.stage, self.reads, self.taken) = (stage, true, 0);
        self.has_filters = false;
        self.unread.clear();
        conn
    }
}
