//! Merges the pushes for many sessions of one gateway, so that each message crosses the link once.

use super::{Frame, PUSH_BYTES};
use crate::base::ids::{Offset, QueuePos, ShardId};
use crate::base::time::WallTime;
use crate::gateway::outbound::queue_cache::PushedItem;
use crate::message::Message;
use crate::shard::FencingToken;
use crate::shard::queue::QueueSlot;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

/// The approximate encoded size of a session's header or of one queue item, without its message.
const ITEM_BYTES: u64 = 16;

/// The content of consecutive `Push` frames of one shard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PushBatch {
    shard: ShardId,
    wall: WallTime,
    messages: BTreeMap<Offset, SharedMessage>,
    queues: Vec<QueueRange>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct SharedMessage(#[serde(deserialize_with = "Message::read_shared")] Rc<Message>);

impl fmt::Debug for SharedMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct QueueRange {
    session: FencingToken,
    first: QueuePos,
    end: QueuePos,
    slots: Vec<QueueSlot>,
}

impl PushBatch {
    /// Merges a prefix of `frames`, and returns its length. `None` unless that covers several frames.
    pub(crate) fn merge(frames: &[&Frame]) -> Option<(usize, Frame)> {
        let [&Frame::Push { shard, wall, .. }, Frame::Push { .. }, ..] = *frames else { return None };
        let (mut batch, mut bytes) =
            (PushBatch { shard, wall, messages: BTreeMap::new(), queues: Vec::new() }, 0);
        while let Some(Frame::Push { shard, session, wall, first, end, items }) =
            frames.get(batch.queues.len())
            && (*shard, *wall) == (batch.shard, batch.wall)
        {
            // The first push does not count towards the size limit, so that even a large message is sent only
            // once for all its subscribers.
            if !batch.queues.is_empty() {
                bytes += ITEM_BYTES + items.iter().map(|item| batch.added_bytes(item)).sum::<u64>();
            }
            if bytes > PUSH_BYTES {
                break;
            }
            let slots = items.iter().map(|item| match item {
                PushedItem::Message { queued, message } => {
                    batch.messages.insert(queued.offset, SharedMessage(message.clone()));
                    QueueSlot::Waiting(queued.clone())
                }
                PushedItem::Release => QueueSlot::Received,
                PushedItem::Done => QueueSlot::Done,
            });
            let range = QueueRange { session: *session, first: *first, end: *end, slots: slots.collect() };
            batch.queues.push(range);
        }
        (batch.queues.len() > 1).then(|| (batch.queues.len(), Frame::PushBatch(Box::new(batch))))
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.shard
    }

    fn added_bytes(&self, item: &PushedItem) -> u64 {
        let PushedItem::Message { queued, message } = item else { return ITEM_BYTES };
        let group = queued.group.as_ref().map_or(0, |group| group.as_str().len() as u64);
        ITEM_BYTES + group + if self.messages.contains_key(&queued.offset) { 0 } else { message.size() }
    }

    /// Restores the original `Push` frames. `None` if an item refers to a message that the batch lacks.
    pub(crate) fn split(self) -> Option<Vec<Frame>> {
        let PushBatch { shard, wall, messages, queues } = self;
        let item = |slot| match slot {
            QueueSlot::Waiting(queued) => {
                Some(PushedItem::Message { message: messages.get(&queued.offset)?.0.clone(), queued })
            }
            QueueSlot::Received => Some(PushedItem::Release),
            QueueSlot::Done => Some(PushedItem::Done),
        };
        let frame = |QueueRange { session, first, end, slots }| {
            Some(Frame::Push {
                shard,
                session,
                wall,
                first,
                end,
                items: slots.into_iter().map(item).collect::<Option<_>>()?,
            })
        };
        queues.into_iter().map(frame).collect()
    }
}
