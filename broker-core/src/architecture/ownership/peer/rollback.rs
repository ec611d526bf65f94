//! Keeps a member with rolled-back data out of the cluster, whoever restarts afterwards.
//!
//! Two durable records ensure that. A peer that remembers a start which the member's directory lacks
//! refuses the member, and keeps that start. The member records its first refusal, so it also stays away
//! from peers that have missed the start.

use super::frame::Frame;
use crate::api::Output;
use crate::architecture::ownership::OwnershipNode;
use crate::base::ids::NodeId;
use crate::event::Event;
use crate::gateway::LoopTurn;
use crate::membership::PeerHello;
use crate::membership::rollback::FenceReason;

impl OwnershipNode {
    /// The start of `peer` that must be in its history before `hello` is accepted. `None` if the
    /// hello alone decides.
    pub(super) fn start_to_verify(&self, peer: NodeId, hello: PeerHello) -> Option<PeerHello> {
        let known = self.log.hello_of(peer)?;
        (known != hello && hello.follows(&known).is_ok()).then_some(known)
    }

    /// Tells `peer` whether this node's data directory has had the start `known`.
    pub(crate) fn on_start_query(&mut self, peer: NodeId, known: PeerHello, turn: &mut LoopTurn) {
        // An outdated copy confirms no start. Otherwise the peer would remember this process, and then
        // refuse the original directory if the operator puts it back.
        let is_outdated = matches!(self.log.fence(), Some(FenceReason::Outdated { .. }));
        let frame = Frame::StartResponse { is_in_history: !is_outdated && self.log.has_started_as(known) };
        turn.output(Output::SendPeer { peer, frame: frame.encode() });
        self.peers.restart_round_trip(peer, turn.now());
    }

    /// Permanently fences this node, because `by` has seen a start that its data directory lacks.
    ///
    /// The node has forgotten votes and acknowledged entries. With a peer that was down during that start,
    /// it could elect a leader that lacks committed entries, as soon as `by` is down. So it leaves all peers.
    pub(super) fn fence_as_outdated(&mut self, by: NodeId, turn: &mut LoopTurn) {
        if self.fenced_by.is_some() {
            return;
        }
        self.fenced_by = Some(by);
        self.log.set_fence(FenceReason::Outdated { by });
        turn.event(Event::OutdatedMemberFenced { by });
        for peer in self.peers.up().clone() {
            self.exclude(peer);
        }
    }
}
