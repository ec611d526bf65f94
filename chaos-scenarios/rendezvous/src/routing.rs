//! Rendezvous routing: a hash of the topic picks one unreplicated broker, which distributes its messages.
//!
//! ```text
//! publisher's node ──► the topic's rendezvous node ──► the other nodes with a subscriber
//! ```

use broker_core::extension::{Extension, Hop, Overlay, RoutingStrategy};
use broker_core::ids::NodeId;

pub(crate) const RENDEZVOUS: Extension =
    Extension::routing("rendezvous", &RendezvousRouting { echoes: false });

pub(crate) struct RendezvousRouting {
    /// A seeded bug: the rendezvous node also sends a message back to the publisher's node.
    pub(crate) echoes: bool,
}

impl RoutingStrategy for RendezvousRouting {
    fn forwards(&self, hop: &Hop<'_>) -> bool {
        let rendezvous = hop.members().max_by_key(|node| score(hop.topic(), *node));
        if rendezvous != Some(hop.node()) {
            return hop.from().is_none() && rendezvous == Some(hop.to());
        }
        // The publisher's node has already served its own subscribers.
        let is_echo = hop.from() == Some(hop.to());
        (hop.has_subscriber() || hop.is_retained()) && (!is_echo || self.echoes)
    }

    fn overlay(&self) -> Overlay {
        Overlay::MeshWithSubscriptions
    }
}

/// A hash of both arguments. Unlike `DefaultHasher`, it is the same on every platform and Rust version.
fn score(topic: &str, node: NodeId) -> u64 {
    node.0.to_le_bytes().into_iter().chain(topic.bytes()).fold(0, |hash: u64, byte| {
        let product = (hash ^ u64::from(byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        product ^ (product >> 32)
    })
}
