//! When this node lost contact with each peer. That reveals and dates the loss of a gateway more exactly than
//! its lease renewals do, also for a shard that this node did not lead at the time.

use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use std::collections::{BTreeMap, VecDeque};

/// A peer that sends no frame for this long counts as lost. The period covers five Raft heartbeats.
const SILENCE: Duration = Duration::from_secs(1);

/// How many past losses of contact are kept for each peer, so that on a flapping link a later loss does not
/// overwrite the first.
const LOSSES_MAX: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct PeerLivenessTable(BTreeMap<NodeId, PeerLiveness>);

#[derive(Debug)]
struct PeerLiveness {
    last_frame_at: Instant,
    /// For how long this node has been paused since that frame, and could not read another.
    paused: Duration,
    is_linked: bool,
    /// The arrival of the last frame before each silence or link loss, oldest first.
    losses: VecDeque<Instant>,
}

impl PeerLivenessTable {
    pub(crate) fn on_frame(&mut self, peer: NodeId, now: Instant) {
        let new = || PeerLiveness {
            last_frame_at: now,
            paused: Duration::ZERO,
            is_linked: true,
            losses: VecDeque::new(),
        };
        let contact = self.0.entry(peer).or_insert_with(new);
        if contact.is_silent(now) {
            contact.record_loss();
        }
        (contact.last_frame_at, contact.is_linked) = (now, true);
        contact.paused = Duration::ZERO;
    }

    /// Records that this node was paused from `since` until `now`.
    pub(crate) fn on_paused(&mut self, since: Instant, now: Instant) {
        for contact in self.0.values_mut() {
            contact.paused += now.saturating_since(since.max(contact.last_frame_at));
        }
    }

    pub(crate) fn on_peer_down(&mut self, peer: NodeId) {
        if let Some(contact) = self.0.get_mut(&peer) {
            contact.is_linked = false;
            contact.record_loss();
        }
    }

    /// Whether `peer` has a link to this node, and is not silent. This node's own pauses do not count as silence,
    /// or it would suspend the delivery to healthy gateways when it resumes.
    pub(crate) fn is_current(&self, peer: NodeId, now: Instant) -> bool {
        self.0.get(&peer).is_some_and(|contact| {
            contact.is_linked && !contact.is_silent(now.saturating_sub(contact.paused))
        })
    }

    /// The first time from `since` on at which contact with `peer` was lost.
    pub(crate) fn first_loss(&self, peer: NodeId, since: Instant, now: Instant) -> Option<Instant> {
        let contact = self.0.get(&peer)?;
        let current = contact.is_silent(now).then_some(contact.last_frame_at);
        contact.losses.iter().copied().chain(current).find(|at| *at >= since)
    }
}

impl PeerLiveness {
    fn is_silent(&self, now: Instant) -> bool {
        now.saturating_since(self.last_frame_at) > SILENCE
    }

    fn record_loss(&mut self) {
        if self.losses.back() == Some(&self.last_frame_at) {
            return;
        }
        if self.losses.len() == LOSSES_MAX {
            self.losses.pop_front();
        }
        self.losses.push_back(self.last_frame_at);
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, NodeId, PeerLivenessTable};

    #[test]
    fn own_pause_is_not_the_silence_of_a_peer() {
        let (mut contacts, at) = (PeerLivenessTable::default(), Instant::from_millis);
        let (silent, healthy) = (NodeId(2), NodeId(3));
        contacts.on_frame(silent, at(0));
        contacts.on_frame(healthy, at(2_000));
        contacts.on_paused(at(2_100), at(5_000));
        assert!(contacts.is_current(healthy, at(5_900)) && !contacts.is_current(silent, at(5_000)));
        assert!(!contacts.is_current(healthy, at(5_901)));
        contacts.on_frame(healthy, at(6_000));
        assert!(!contacts.is_current(healthy, at(7_001)));
    }
}
