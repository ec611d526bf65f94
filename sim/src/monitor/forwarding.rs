//! Detects a message that federated nodes forward in a loop. Its copies would otherwise fill the memory
//! before the run ends.

use crate::history::{MessageId, StateInvariant, StateViolation};
use crate::node::packets;
use broker_core::ids::NodeId;
use broker_core::internal::architecture::federated::describe_frame;
use std::collections::BTreeMap;

/// A message is in a loop if it has crossed one link of a cycle this often, and each other link half as often. A
/// single link proves nothing, because a node resends a message for as long as its peer refuses it.
const CROSSINGS_MAX: u32 = 10;

/// How often each message has crossed each link, by receiver and sender, since a node or link last changed.
#[derive(Debug, Default)]
pub(crate) struct LoopDetector(BTreeMap<(MessageId, NodeId, NodeId), u32>);

impl LoopDetector {
    pub(crate) fn on_topology_change(&mut self) {
        self.0.clear();
    }

    /// Counts the messages in a frame. Fails if one of them circulates.
    pub(crate) fn on_frame(&mut self, from: NodeId, to: NodeId, frame: &[u8]) -> Result<(), StateViolation> {
        for tag in describe_frame(frame).map_or_else(Vec::new, |(_, bytes)| tags(bytes)) {
            let crossings = self.0.entry((tag, to, from)).or_default();
            *crossings += 1;
            if *crossings >= CROSSINGS_MAX
                && let Some(cycle) = self.cycle(tag, vec![to, from])
            {
                let path = Vec::from_iter(cycle.iter().map(NodeId::to_string)).join(", ");
                let message = format!(
                    "a message is forwarded in a loop; {tag} circulates through the nodes {path}, and has crossed \
                     the link from node {from} to node {to} {CROSSINGS_MAX} times"
                );
                // The other frames of the run's last event need no report of their own.
                self.0.clear();
                return Err(StateViolation::new(StateInvariant::NoForwardingLoop, message));
            }
        }
        Ok(())
    }

    /// Follows the busiest links of a message backwards from `path`, until a node repeats. Returns the cycle
    /// in the direction of travel.
    fn cycle(&self, tag: MessageId, mut path: Vec<NodeId>) -> Option<Vec<NodeId>> {
        loop {
            let [receiver, node] = *path.last_chunk()?;
            let senders = self.0.range((tag, node, NodeId(0))..=(tag, node, NodeId(u32::MAX)));
            let senders = senders.filter(|(_, count)| **count >= CROSSINGS_MAX / 2);
            // Few routers return a message to its sender.
            let (&(.., sender), _) =
                senders.max_by_key(|((.., sender), count)| (*sender != receiver, **count))?;
            let first = path.iter().position(|known| *known == sender);
            path.push(sender);
            if let Some(first) = first {
                return Some(path[first..].iter().rev().copied().collect());
            }
        }
    }
}

/// The messages in the MQTT bytes of a frame. A large payload has a frame of its own, after its header's frame.
fn tags(bytes: &[u8]) -> Vec<MessageId> {
    let find = |body: &[u8]| (0..body.len()).find_map(|at| MessageId::parse(&body[at..]));
    MessageId::parse(bytes).map_or_else(|| packets(bytes).filter_map(find).collect(), |tag| vec![tag])
}
