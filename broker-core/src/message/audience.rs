//! Tells a peer in the `routes` architecture which subscriptions a forwarded message is for.
//!
//! The audience is sent and stored as the message's Subscription Identifiers. A client cannot forge
//! them, because they are a protocol error in its PUBLISH \[MQTT-3.3.4-6\], and never sees them, because
//! each delivery has its own.
//!
//! | identifiers | audience |
//! |---|---|
//! | none | all subscriptions; sent by the other architectures, and stored by releases below feature level 3 |
//! | [`NON_SHARED`] | the non-shared subscriptions and the retained store |
//! | [`GROUP`], then the code points of `1,3 $share/g/a` | that group; nodes 1 and 3 were earlier senders |

use super::{Message, is_node, node_of};
use crate::base::ids::NodeId;
use crate::base::limits::Limits;
use crate::topic::TopicFilter;

/// The Subscription Identifier that addresses a forwarded message to all non-shared subscriptions of a peer.
/// Its shared subscriptions get separate copies.
pub(crate) const NON_SHARED: u32 = 1;
const GROUP: u32 = 2;

/// Maximum number of hops that a message for a shared subscription is forwarded to find a subscriber.
pub(crate) const HOPS_MAX: usize = 128;

/// The subscriptions that a message is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageAudience {
    All,
    NonShared,
    /// One shared subscription, which [`SharedGroupRoute::of`] returns.
    Group,
}

impl MessageAudience {
    pub(crate) fn of(message: &Message) -> Self {
        match message.properties.subscription_ids.first() {
            Some(&NON_SHARED) if is_node(&message.publisher) => MessageAudience::NonShared,
            Some(&GROUP) if is_node(&message.publisher) => MessageAudience::Group,
            _ => MessageAudience::All,
        }
    }
}

/// The destination and route of a message that was forwarded for one shared subscription.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SharedGroupRoute {
    pub(crate) group: TopicFilter,
    /// The nodes that have sent the copy, in order.
    pub(crate) path: Vec<NodeId>,
}

impl SharedGroupRoute {
    /// Returns `None` if the message has another audience, or a malformed one.
    pub(crate) fn of(message: &Message) -> Option<Self> {
        let code_points = message.properties.subscription_ids.strip_prefix(&[GROUP])?;
        let text: String = code_points.iter().map(|id| char::from_u32(*id)).collect::<Option<_>>()?;
        let (earlier, group) = text.split_once(' ')?;
        let earlier = earlier.split_terminator(',').map(|node| node.parse().ok().map(NodeId));
        let path = earlier.chain([node_of(&message.publisher)]).collect::<Option<_>>()?;
        Some(SharedGroupRoute { group: TopicFilter::parse(&group.into()).ok()?, path })
    }

    /// Encodes `group` and the `path` so far as Subscription Identifiers, one per character. None is 0, which
    /// MQTT forbids, because a filter cannot contain U+0000.
    pub(crate) fn encode(group: &TopicFilter, path: &[NodeId]) -> Vec<u32> {
        let path: Vec<String> = path.iter().map(|node| node.0.to_string()).collect();
        let text = format!("{} {group}", path.join(","));
        std::iter::once(GROUP).chain(text.chars().map(u32::from)).collect()
    }
}

/// The maximum size of a peer's PUBLISH, including the Subscription Identifiers that encode its target group
/// and path. Each byte of that text takes at most two bytes in the packet.
pub(crate) fn packet_bytes_max(limits: &Limits) -> u32 {
    const PATH_BYTES_MAX: u32 = 2_048;
    const { assert!(HOPS_MAX * "4294967295,".len() < PATH_BYTES_MAX as usize) };
    limits.peer_packet_bytes_max().saturating_add(2 * (u32::from(limits.topic_bytes_max) + PATH_BYTES_MAX))
}

/// The Subscription Identifiers to send to a peer. Repeats of [`NON_SHARED`] from overlapping subscriptions
/// are removed. The peers of the other architectures get none.
pub(crate) fn for_link(ids: &[u32], is_supported: bool) -> &[u32] {
    match ids {
        _ if !is_supported => &[],
        [NON_SHARED, ..] => &[NON_SHARED],
        _ => ids,
    }
}
