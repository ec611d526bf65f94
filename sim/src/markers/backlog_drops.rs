//! Names the messages that a broker drops while they are on disk.
//!
//! The broker reports only their number, in `Event::BacklogDropped`. For each report, the simulator adds that many
//! `Event::Dropped` to the history, so that the checkers judge all drops alike. A drop that the broker does not
//! count gets no record.

use broker_core::event::{DropReason, Event};
use broker_core::ids::NodeId;
use broker_core::internal::backlog::SegmentId;
use broker_core::internal::base::ids::Offset;
use broker_core::internal::probe::BacklogProbe;
use bytes::Bytes;
use bytestring::ByteString;
use std::collections::{BTreeMap, VecDeque};

/// The topic and the payload of a message.
type MessageContent = (ByteString, Bytes);

/// The sealed messages of all nodes, and the drops that the nodes have not reported yet.
#[derive(Default)]
pub(super) struct BacklogDrops {
    /// A segment's identifier includes its checksum, so all replicas and sites can share this map.
    sealed: BTreeMap<(SegmentId, Offset), MessageContent>,
    /// The drops of each node, queue and reason, oldest first. The content is unknown if the segment is from
    /// another run.
    unreported: BTreeMap<(NodeId, ByteString, DropReason), VecDeque<Option<MessageContent>>>,
}

impl BacklogDrops {
    pub(super) fn on_probe(&mut self, node: NodeId, probe: BacklogProbe) {
        match probe {
            BacklogProbe::Sealed { segment, messages } => {
                for (offset, message) in messages {
                    let content = (message.topic.text().clone(), message.payload.clone());
                    self.sealed.insert((segment, offset), content);
                }
            }
            BacklogProbe::Dropped { segment, offset, client_id, reason } => {
                let content = self.sealed.get(&(segment, offset)).cloned();
                self.unreported.entry((node, client_id, reason)).or_default().push_back(content);
            }
        }
    }

    /// Forgets the drops that the previous process of `node` did not report.
    pub(super) fn on_start(&mut self, node: NodeId) {
        self.unreported.retain(|(other, ..), _| *other != node);
    }

    /// The drops that `event` of `node` counts.
    pub(super) fn take(&mut self, node: NodeId, event: &Event) -> Vec<Event> {
        let Event::BacklogDropped { client_id, count, reason } = event else { return Vec::new() };
        let drops = self.unreported.entry((node, client_id.clone(), *reason)).or_default();
        let contents = (0..*count).map_while(|_| drops.pop_front()).flatten();
        let named = |(topic, payload)| Event::Dropped {
            client_id: Some(client_id.clone()),
            topic,
            payload,
            reason: *reason,
        };
        contents.map(named).collect()
    }
}
