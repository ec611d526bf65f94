//! The parts of a node that its bridges use.

use super::members::MemberPolls;
use super::port::{SocketCommand, SocketId};
use crate::architecture::Architecture;
use crate::base::time::Instant;
use crate::gateway::Gateway;
use crate::ids::NodeId;
use bytestring::ByteString;
use std::collections::BTreeMap;
use std::ops::Range;

/// The IDs of the bridges' local connections and shard requests. They cannot collide with those of drivers,
/// which count from 1, or of the federated architectures, which start at the end of this range.
pub(super) const ID_RANGE: Range<u64> = 1 << 62..1 << 63;

/// The state that all bridges of a node share.
#[derive(Debug, Default)]
pub(super) struct SharedBridgeState {
    ids_used: u64,
    pub(super) commands: Vec<(SocketId, SocketCommand)>,
    /// Whether a bridge has given the gateway or the shards new work, which this event-loop turn must
    /// process.
    pub(super) has_local_work: bool,
    /// The other members' reports on each configured bridge, keyed by the bridge's client identifier.
    pub(super) members: BTreeMap<ByteString, MemberPolls>,
}

impl SharedBridgeState {
    pub(super) fn next_id(&mut self) -> u64 {
        self.ids_used += 1;
        ID_RANGE.start + self.ids_used
    }
}

pub(super) struct BridgeContext<'a> {
    pub(super) node: NodeId,
    pub(super) now: Instant,
    pub(super) gateway: &'a mut Gateway,
    pub(super) routing: &'a mut dyn Architecture,
    pub(super) shared: &'a mut SharedBridgeState,
}

impl BridgeContext<'_> {
    /// Borrows the gateway mutably, and flags that this event-loop turn must process the resulting work.
    pub(super) fn dirty_gateway(&mut self) -> &mut Gateway {
        self.shared.has_local_work = true;
        self.gateway
    }
}
