//! Shared subscriptions that span the nodes of the `routes` architecture.
//!
//! The session of a peer is a member of each group that has members at that peer. The publisher's node
//! chooses one node for a message, and that node chooses the client. If it has no suitable client any
//! more, it passes the message on.

use super::{GroupMember, SharedGroup, SharedSubscriptions};
use crate::base::ids::NodeId;
use crate::codec::packet::QoS;
use crate::message::audience::{HOPS_MAX, MessageAudience, SharedGroupRoute};
use crate::message::{Message, is_node, node_of};
use crate::shard::session_state::{Recipient, SessionShardStates};
use crate::topic::TopicFilter;
use serde::{Deserialize, Serialize};

/// How often one node may be sent the same message. A second time is allowed because a group member may have
/// migrated there since the node forwarded the message.
const VISITS_MAX: usize = 2;

/// The state of the most available member of a group at one node, best first. The variant order is part
/// of the wire format. The value is stored as the identifier of the peer's subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum MemberAvailability {
    Connected = 1,
    /// Disconnected, with a subscription of QoS 1 or 2.
    Queueing = 2,
    /// Disconnected, with a subscription of QoS 0.
    Absent = 3,
}

impl MemberAvailability {
    pub(crate) const ALL: [MemberAvailability; 3] =
        [MemberAvailability::Connected, MemberAvailability::Queueing, MemberAvailability::Absent];
}

/// How well a node suits a message. The lowest rank wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct NodeRank {
    /// Whether the node would discard the message, judging by the member state that it last advertised.
    would_discard: bool,
    /// The number of times that the node has passed the message on.
    visits: usize,
    is_unreachable: bool,
    presence: MemberAvailability,
}

/// A shared subscription group to which a message must be delivered.
pub(in crate::shard) struct TargetGroup {
    pub(in crate::shard) group: TopicFilter,
    /// The nodes that have sent the message, or `None` if it must stay at this node.
    pub(in crate::shard) path: Option<Vec<NodeId>>,
}

impl SharedSubscriptions {
    /// The shared subscription groups to which a newly arrived message must be delivered.
    pub(in crate::shard) fn targets(&self, message: &Message) -> Vec<TargetGroup> {
        match MessageAudience::of(message) {
            MessageAudience::NonShared => Vec::new(),
            MessageAudience::Group => {
                let copy = SharedGroupRoute::of(message).filter(|copy| copy.group.matches(&message.topic));
                Vec::from_iter(
                    copy.map(|SharedGroupRoute { group, path }| TargetGroup { group, path: Some(path) }),
                )
            }
            MessageAudience::All => {
                // If a peer sent this message without naming a group, it sent it to every node with a member.
                // So only a local client's message gets a `path` and may be forwarded.
                let mut targets = Vec::new();
                self.routes.for_each_match(&message.topic, |group, ()| {
                    let path = (!is_node(&message.publisher)).then(Vec::new);
                    targets.push(TargetGroup { group: group.clone(), path });
                });
                targets
            }
        }
    }

    /// Chooses the node for a logged message. Returns `None` for this node.
    pub(in crate::shard) fn pick_peer(
        &mut self,
        target: &TargetGroup,
        message: &Message,
        session_states: &SessionShardStates,
    ) -> Option<Recipient> {
        let nodes = self.best_nodes(target, message, session_states)?;
        let turn = if nodes.len() > 1 { self.groups.groups.get_mut(&target.group)?.next_node() } else { 0 };
        target.recipient(&nodes, turn, message)
    }

    /// The client that would get a logged message in a shard without group queues. `None` if the message may
    /// go to a peer.
    pub(in crate::shard) fn next_local_recipient(
        &self,
        target: &TargetGroup,
        message: &Message,
        session_states: &SessionShardStates,
    ) -> Option<Recipient> {
        let nodes = self.best_nodes(target, message, session_states);
        if nodes.is_some_and(|nodes| nodes.iter().any(Option::is_some)) {
            return None;
        }
        let group = self.groups.groups.get(&target.group)?;
        let may_read = |session| self.may_read(session, &message.topic);
        let index = group.next_client(may_read, |session| session_states.is_connected(session))?;
        Some(group.clients()[index].recipient(message, &target.group))
    }

    /// Chooses the peer or the client for a message that is not logged.
    pub(in crate::shard) fn pick_unlogged(
        &self,
        target: &TargetGroup,
        message: &Message,
        mut rotation: u64,
        session_states: &SessionShardStates,
    ) -> Option<Recipient> {
        if let Some(nodes) = self.best_nodes(target, message, session_states) {
            if let Some(peer) = target.recipient(&nodes, rotation, message) {
                return Some(peer);
            }
            rotation /= nodes.len() as u64;
        }
        let member = self.pick_qos0(&target.group, &message.topic, rotation, session_states)?;
        Some(member.recipient(message, &target.group))
    }

    /// The nodes with the best rank, where `None` is this node. Returns `None` if no peer is a candidate.
    fn best_nodes(
        &self,
        target: &TargetGroup,
        message: &Message,
        session_states: &SessionShardStates,
    ) -> Option<Vec<Option<GroupMember>>> {
        // Never forward on reserved topics such as `$SYS`, which other nodes refuse, or at the hop limit.
        let path =
            target.path.as_ref().filter(|path| !message.topic.is_reserved() && path.len() < HOPS_MAX)?;
        let group = self.groups.groups.get(&target.group)?;
        let peers = group.members[..group.peers]
            .iter()
            .filter_map(|peer| Some((peer_rank(peer, path, message, session_states)?, Some(*peer))));
        let mut nodes: Vec<_> = peers.collect();
        let mut best = nodes.iter().map(|(rank, _)| *rank).min()?;
        if let Some(local) = self.local_rank(group, message, session_states).filter(|local| *local <= best) {
            if !path.is_empty() {
                return None;
            }
            best = local;
            nodes.insert(0, (local, None));
        }
        Some(nodes.into_iter().filter(|(rank, _)| *rank == best).map(|(_, node)| node).collect())
    }

    fn local_rank(
        &self,
        group: &SharedGroup,
        message: &Message,
        session_states: &SessionShardStates,
    ) -> Option<NodeRank> {
        let may_read = |session| self.may_read(session, &message.topic);
        let connected = |session| session_states.is_connected(session);
        let is_connected = connected(group.clients()[group.next_client(may_read, connected)?].session);
        let presence =
            if is_connected { MemberAvailability::Connected } else { MemberAvailability::Queueing };
        let rank = NodeRank { would_discard: false, visits: 0, is_unreachable: false, presence };
        (is_connected || message.is_queueable()).then_some(rank)
    }
}

fn peer_rank(
    peer: &GroupMember,
    path: &[NodeId],
    message: &Message,
    session_states: &SessionShardStates,
) -> Option<NodeRank> {
    let session = session_states.get(peer.session)?;
    let (node, is_unreachable) = (node_of(&session.client_id)?, session.bound.is_none());
    let presence = MemberAvailability::ALL.into_iter().find(|it| peer.subscription.id == Some(*it as u32))?;
    let would_discard = match message.qos {
        QoS::AtMostOnce if message.queues_qos0() => is_unreachable || presence == MemberAvailability::Absent,
        QoS::AtMostOnce => is_unreachable || presence != MemberAvailability::Connected,
        QoS::AtLeastOnce | QoS::ExactlyOnce => presence == MemberAvailability::Absent,
    };
    // Do not count the first sender: it may have suitable members, and have forwarded only to balance load.
    let visits = path.iter().skip(1).filter(|sender| **sender == node).count();
    let visits_max = if would_discard { 1 } else { VISITS_MAX };
    (visits < visits_max).then_some(NodeRank { would_discard, visits, is_unreachable, presence })
}

impl TargetGroup {
    /// The delivery to the node whose turn it is, unless that is this node. The queue entry names no group,
    /// so it can move to disk like the peer's other messages.
    fn recipient(&self, nodes: &[Option<GroupMember>], turn: u64, message: &Message) -> Option<Recipient> {
        let peer = nodes[usize::try_from(turn.checked_rem(nodes.len() as u64)?).ok()?]?;
        let subscription_ids = SharedGroupRoute::encode(&self.group, self.path.as_ref()?);
        Some(Recipient { subscription_ids, ..Recipient::new(message, peer.session, &peer.subscription) })
    }
}
