//! The records by which a rollback of a data directory stays detectable: the history of the directory's
//! starts, and its fence.
//!
//! A boot epoch cannot prove that a directory is current, because restarts raise the epoch of an old copy
//! too. But each start also draws a random process ID. A copy lacks the IDs of the original's later starts,
//! and its own starts draw other ones.
//!
//! Like the [cluster identity](super::identity), these records are needed before the feature level can
//! rise. So they are stored as hellos of reserved node IDs, which older binaries ignore and preserve.

use super::PeerHello;
use crate::base::ids::{NodeId, ShardId};

/// The number of starts that a data directory remembers.
const STARTS_MAX: u64 = 1 << 16;
/// The first of the [`STARTS_MAX`] reserved node IDs that hold the starts, as a ring buffer.
const FIRST_START_SLOT: u32 = 0xFFFE_0000;
/// The reserved node ID that holds the [`FenceReason`].
pub(crate) const FENCE_SLOT: NodeId = NodeId(FIRST_START_SLOT - 1);

/// The upper half of each process ID that is in its directory's history. Older binaries keep no history,
/// and draw all 64 bits at random.
const RECORDED_MARKER: u64 = 0x9E37_79B9;

/// The process ID for a start that is recorded in the history.
pub(crate) fn recorded_process_id(random: u64) -> u64 {
    (RECORDED_MARKER << 32) | (random >> 32)
}

/// The reserved node ID that holds the start with this boot epoch.
pub(crate) fn start_slot(boot_epoch: u64) -> NodeId {
    NodeId(FIRST_START_SLOT + (boot_epoch % STARTS_MAX) as u32)
}

/// Whether a data directory has had the start `known`, which a peer remembers. `stored` is the content of
/// the slot for that boot epoch.
pub(crate) fn is_in_history(known: PeerHello, stored: Option<PeerHello>) -> bool {
    match stored.filter(|stored| stored.boot_epoch == known.boot_epoch) {
        Some(stored) => stored == known,
        // A marked start was synced before any peer learned of it, so the original directory has it. One
        // that has left the ring buffer counts as missing too: otherwise enough restarts would admit a copy.
        None => known.start >> 32 != RECORDED_MARKER,
    }
}

/// Why a data directory with replicated data must never take part in its cluster again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FenceReason {
    /// Member `by` has seen a start that the directory lacks.
    Outdated { by: NodeId },
    /// The replica of `shard` has committed entries up to `index` that `leader` lacks.
    Diverged { shard: ShardId, leader: NodeId, index: u64 },
}

impl FenceReason {
    /// The member that has caused the fence.
    pub(crate) fn peer(self) -> NodeId {
        let (FenceReason::Outdated { by: peer } | FenceReason::Diverged { leader: peer, .. }) = self;
        peer
    }

    /// The stored form. `boot_epoch` encodes the variant, and `folder` the peer, with the shard in its upper
    /// half.
    pub(crate) fn to_stored(self) -> PeerHello {
        let peer = u64::from(self.peer().0);
        match self {
            FenceReason::Outdated { .. } => PeerHello { folder: peer, boot_epoch: 1, start: 0 },
            FenceReason::Diverged { shard, index, .. } => {
                PeerHello { folder: (u64::from(shard.0) << 32) | peer, boot_epoch: 2, start: index }
            }
        }
    }

    /// The inverse of [`FenceReason::to_stored`].
    pub(crate) fn from_stored(stored: PeerHello) -> Option<Self> {
        let (peer, shard) = (NodeId(stored.folder as u32), ShardId((stored.folder >> 32) as u16));
        match stored.boot_epoch {
            1 => Some(FenceReason::Outdated { by: peer }),
            2 => Some(FenceReason::Diverged { shard, leader: peer, index: stored.start }),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        FenceReason, NodeId, PeerHello, STARTS_MAX, ShardId, is_in_history, recorded_process_id, start_slot,
    };

    #[test]
    fn the_stored_form_is_stable() {
        let diverged = FenceReason::Diverged { shard: ShardId(3), leader: NodeId(7), index: 9 };
        for (fence, stored) in [
            (FenceReason::Outdated { by: NodeId(7) }, PeerHello { folder: 7, boot_epoch: 1, start: 0 }),
            (diverged, PeerHello { folder: 0x3_0000_0007, boot_epoch: 2, start: 9 }),
        ] {
            assert_eq!((fence.to_stored(), FenceReason::from_stored(stored)), (stored, Some(fence)));
        }
        assert_eq!([5, 5 + STARTS_MAX].map(start_slot), [NodeId(0xFFFE_0005); 2]);
        assert_eq!(recorded_process_id(5 << 32), 0x9E37_79B9_0000_0005);
    }

    #[test]
    fn only_a_start_of_an_older_binary_may_be_missing() {
        let start = |boot_epoch, start| PeerHello { folder: 7, boot_epoch, start };
        let (recorded, older) = (start(5, recorded_process_id(1 << 32)), start(5, 1));
        let (of_copy, overwritten) = (start(5, recorded_process_id(2 << 32)), start(5 + STARTS_MAX, 1));
        let slots = [Some(recorded), Some(of_copy), Some(overwritten), None];
        assert_eq!(slots.map(|slot| is_in_history(recorded, slot)), [true, false, false, false]);
        assert_eq!(slots.map(|slot| is_in_history(older, slot)), [false, false, true, true]);
    }
}
