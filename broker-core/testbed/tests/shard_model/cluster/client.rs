//! The model of a client: it runs a script of actions, and waits for each to complete.

use broker_core::ids::{PacketId, QueuePos, ShardId};
use broker_core::internal::shard::{FencingToken, SendPositions, ShardSet};
use bytestring::ByteString;
use std::collections::{BTreeMap, VecDeque};

/// One action of a client's script.
#[derive(Clone, Copy, Debug)]
pub(super) enum ClientAction {
    /// CONNECT, possibly taking over the session from another connection.
    Connect { gateway: usize, clean_start: bool, will: bool },
    /// DISCONNECT.
    Disconnect { discard_will: bool },
    /// SUBSCRIBE with QoS 2. `retained` selects whether a clean session requests retained messages.
    Subscribe { filter: usize, retained: bool },
    /// UNSUBSCRIBE.
    Unsubscribe { filter: usize },
    /// PUBLISH. If `moves` is set, a durable client reconnects to that gateway before the
    /// acknowledgement.
    Publish { topic: usize, exactly_once: bool, moves: Option<usize> },
    /// PUBLISH with QoS 1 and RETAIN to the client's own topic.
    Retain { moves: Option<usize> },
    /// PUBLISH with QoS 1 and RETAIN to the client's will topic, announcing that it is online
    /// again.
    AnnounceOnline,
}

/// A client's action in progress.
#[derive(Debug)]
pub(super) enum PendingAction {
    Connect {
        gateway: usize,
        clean_start: bool,
        will: bool,
    },
    Disconnect {
        discard_will: bool,
    },
    /// `record` is the subscription's index in the history, and `left` counts the outstanding
    /// responses.
    Subscribe {
        filter: usize,
        retained: bool,
        record: Option<usize>,
        left: usize,
    },
    Unsubscribe {
        filter: usize,
        left: usize,
    },
    Publish(PendingPublish),
}

#[derive(Debug)]
pub(super) struct PendingPublish {
    /// The publish's index in the history.
    pub(super) record: usize,
    pub(super) id: PacketId,
    pub(super) moves: Option<usize>,
    /// Whether PUBREC has been received.
    pub(super) received: bool,
    /// The number of outstanding `Release` requests (PUBREL).
    pub(super) left: usize,
}

/// A connection and the session that it is attached to.
#[derive(Debug)]
pub(super) struct ModelConn {
    pub(super) number: u64,
    pub(super) gateway: usize,
    pub(super) fencing_token: FencingToken,
    pub(super) touched: ShardSet,
    /// The read position in each shard's queue.
    pub(super) read: BTreeMap<ShardId, QueuePos>,
}

impl ModelConn {
    pub(super) fn new(number: u64, gateway: usize, fencing_token: FencingToken, touched: ShardSet) -> Self {
        ModelConn { number, gateway, fencing_token, touched, read: BTreeMap::new() }
    }

    pub(super) fn sent(&self) -> SendPositions {
        self.read.iter().map(|(shard, position)| (*shard, *position)).collect()
    }
}

#[derive(Debug, Default)]
pub(super) struct ModelClient {
    pub(super) name: ByteString,
    pub(super) durable: bool,
    pub(super) script: VecDeque<ClientAction>,
    pub(super) conn: Option<ModelConn>,
    /// The connection number and gateway of a CONNECT in flight.
    pub(super) connecting: Option<(u64, usize)>,
    pub(super) in_progress: Option<PendingAction>,
    /// Whether the client is waiting for a response.
    pub(super) waits: bool,
    pub(super) conns: u64,
    pub(super) publishes: u64,
    /// The number of the last message that the client published.
    pub(super) numbers: u64,
}

impl ModelClient {
    pub(super) fn new(index: usize, name: String, durable: bool, script: &[ClientAction]) -> Self {
        ModelClient {
            name: ByteString::from(name),
            durable,
            script: script.iter().copied().collect(),
            numbers: super::world::NUMBERS * index as u64,
            ..ModelClient::default()
        }
    }

    /// The number of the current connection. Responses for other connections are ignored.
    pub(super) fn current(&self) -> Option<u64> {
        self.connecting.map(|(number, _)| number).or(self.conn.as_ref().map(|conn| conn.number))
    }

    /// Whether the client can take its next step.
    pub(super) fn is_ready(&self) -> bool {
        !self.waits && (self.in_progress.is_some() || !self.script.is_empty())
    }

    /// The gateway that the client is connected or connecting to.
    pub(super) fn gateway(&self) -> Option<usize> {
        self.connecting.map(|(_, gateway)| gateway).or(self.conn.as_ref().map(|conn| conn.gateway))
    }

    /// Alternates between two packet identifiers, to exercise their reuse.
    pub(super) fn next_id(&mut self) -> PacketId {
        self.publishes += 1;
        PacketId::new(1 + u16::try_from(self.publishes % 2).expect("small")).expect("not 0")
    }
}
