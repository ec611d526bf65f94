//! The implementations that a simulated node can run, behind one interface.

use super::released::Released;
use crate::peer::handshake::{Identity, Nonce};
use crate::peer::links::member::Outbound;
use crate::peer::links::{Action, CloseReason, ConnectionId, Interest, Links};
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use bytes::Bytes;
use quorate_common::secret::Secret;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Program {
    /// The current implementation, [`Links`].
    Current,
    /// A model of the release at commit 0726505, in which two members send their frames in both
    /// directions over one connection.
    TalkBack,
    /// A model of the release at commit 9b8caab, in which a member sends frames only on the
    /// connection that it has dialled.
    TwoWay,
}

impl Program {
    pub(super) fn start(
        self,
        node: NodeId,
        boot_epoch: u64,
        peers: &[NodeId],
        seed: u64,
    ) -> Box<dyn Endpoint> {
        let identity = Identity {
            cluster: "lab".to_owned(),
            node,
            life: boot_epoch,
            secret: Secret::from_bytes("secret"),
        };
        if self != Program::Current {
            return Box::new(Released::new(identity, peers, seed));
        }
        let mut links = Links::new(identity, seed);
        peers.iter().for_each(|peer| links.add_member(*peer));
        Box::new(links)
    }

    /// A nonce that is unique for `number`.
    pub(super) fn nonce(self, number: u64) -> Nonce {
        let mut nonce = match self {
            Program::Current => *b"................livenesstalkback",
            Program::TalkBack => *b"........................talkback",
            Program::TwoWay => [b'.'; 32],
        };
        nonce[..8].copy_from_slice(&number.to_le_bytes());
        nonce
    }
}

/// The interface of [`Links`], with all timers merged into one.
pub(super) trait Endpoint {
    fn poll_action(&mut self) -> Option<Action>;
    fn next_deadline(&self) -> Option<Instant>;
    fn on_timers(&mut self, now: Instant);
    fn on_resolved(&mut self, now: Instant, id: ConnectionId);
    fn on_connected(&mut self, id: ConnectionId, nonce: Nonce);
    fn on_accepted(&mut self, now: Instant, nonce: Nonce) -> ConnectionId;
    fn interest(&self, id: ConnectionId) -> Interest;
    fn on_bytes(&mut self, now: Instant, id: ConnectionId, bytes: Bytes);
    fn on_closed(&mut self, now: Instant, id: ConnectionId, why: CloseReason);
    fn send_connection(&self, peer: NodeId) -> Option<ConnectionId>;
    /// The outbound and the inbound connection of a link that is up.
    fn connections(&self, peer: NodeId) -> Option<[ConnectionId; 2]>;
    /// The production state machine. `None` if this endpoint models an older release; such models
    /// do not support membership changes.
    fn as_links(&mut self) -> Option<&mut Links>;
}

impl Endpoint for Links {
    fn poll_action(&mut self) -> Option<Action> {
        Links::poll_action(self)
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.connections.keys().filter_map(|id| self.connection_deadline(*id)).chain(self.deadline()).min()
    }

    fn on_timers(&mut self, now: Instant) {
        for id in self.connections.keys().copied().collect::<Vec<_>>() {
            self.on_connection_timer(now, id);
        }
        self.on_timer(now);
    }

    fn on_resolved(&mut self, now: Instant, id: ConnectionId) {
        Links::on_resolved(self, now, id);
    }

    fn on_connected(&mut self, id: ConnectionId, nonce: Nonce) {
        Links::on_connected(self, id, nonce);
    }

    fn on_accepted(&mut self, now: Instant, nonce: Nonce) -> ConnectionId {
        Links::on_accepted(self, now, 0, nonce)
    }

    fn interest(&self, id: ConnectionId) -> Interest {
        Links::interest(self, id)
    }

    fn on_bytes(&mut self, now: Instant, id: ConnectionId, bytes: Bytes) {
        Links::on_bytes(self, now, id, bytes);
    }

    fn on_closed(&mut self, now: Instant, id: ConnectionId, why: CloseReason) {
        Links::on_closed(self, now, id, why);
    }

    fn send_connection(&self, peer: NodeId) -> Option<ConnectionId> {
        Links::send_connection(self, peer)
    }

    fn connections(&self, peer: NodeId) -> Option<[ConnectionId; 2]> {
        let member = self.members.get(&peer)?;
        let Outbound::Established(outbound) = member.outbound else { return None };
        Some([outbound, member.inbound?])
    }

    fn as_links(&mut self) -> Option<&mut Links> {
        Some(self)
    }
}
