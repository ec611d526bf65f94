//! The parts of a node that its bridges use.

use super::members::Members;
use super::port::{SocketCommand, SocketId};
use crate::architecture::Architecture;
use crate::base::feature_level::FeatureLevel;
use crate::base::time::Instant;
use crate::gateway::Gateway;
use crate::ids::NodeId;
use bytestring::ByteString;
use std::collections::BTreeMap;
use std::ops::Range;

/// The numbers of the bridges' connections and shard requests. Drivers count from 1, and the federated
/// architectures from the end of this range.
pub(super) const ID_RANGE: Range<u64> = 1 << 62..1 << 63;

/// The state that all bridges of a node share.
#[derive(Debug, Default)]
pub(super) struct Shared {
    ids_used: u64,
    pub(super) commands: Vec<(SocketId, SocketCommand)>,
    /// Whether a bridge has given the gateway or the shards work in this pass of the turn.
    pub(super) has_local_work: bool,
    /// The results of the driver's polls, by the session of each configured bridge.
    pub(super) members: BTreeMap<ByteString, Members>,
}

impl Shared {
    pub(super) fn next_id(&mut self) -> u64 {
        self.ids_used += 1;
        ID_RANGE.start + self.ids_used
    }
}

pub(super) struct Context<'a> {
    pub(super) node: NodeId,
    pub(super) now: Instant,
    pub(super) gateway: &'a mut Gateway,
    pub(super) routing: &'a mut dyn Architecture,
    pub(super) shared: &'a mut Shared,
}

impl Context<'_> {
    pub(super) fn has_dead_letter_store(&self) -> bool {
        self.routing.directory().is_none_or(|directory| directory.level() >= FeatureLevel::DEAD_LETTER)
    }

    /// Borrows the gateway for a change, which makes the turn run another pass.
    pub(super) fn dirty_gateway(&mut self) -> &mut Gateway {
        self.shared.has_local_work = true;
        self.gateway
    }
}
