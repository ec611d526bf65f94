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
pub(crate) struct Contacts(BTreeMap<NodeId, Contact>);

#[derive(Debug)]
struct Contact {
    last_frame_at: Instant,
    is_linked: bool,
    /// The arrival of the last frame before each silence or link loss, oldest first.
    losses: VecDeque<Instant>,
}

impl Contacts {
    pub(crate) fn on_frame(&mut self, peer: NodeId, now: Instant) {
        let new = || Contact { last_frame_at: now, is_linked: true, losses: VecDeque::new() };
        let contact = self.0.entry(peer).or_insert_with(new);
        if contact.is_silent(now) {
            contact.record_loss();
        }
        (contact.last_frame_at, contact.is_linked) = (now, true);
    }

    pub(crate) fn on_peer_down(&mut self, peer: NodeId) {
        if let Some(contact) = self.0.get_mut(&peer) {
            contact.is_linked = false;
            contact.record_loss();
        }
    }

    /// Whether `peer` has a link to this node, and is not silent.
    pub(crate) fn is_current(&self, peer: NodeId, now: Instant) -> bool {
        self.0.get(&peer).is_some_and(|contact| contact.is_linked && !contact.is_silent(now))
    }

    /// The first time from `since` on at which contact with `peer` was lost.
    pub(crate) fn first_loss(&self, peer: NodeId, since: Instant, now: Instant) -> Option<Instant> {
        let contact = self.0.get(&peer)?;
        let current = contact.is_silent(now).then_some(contact.last_frame_at);
        contact.losses.iter().copied().chain(current).find(|at| *at >= since)
    }
}

impl Contact {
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
