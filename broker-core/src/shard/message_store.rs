//! The shard's message store. Each message is stored once, with a reference count.

use crate::base::ids::Offset;
use crate::base::shared_map::SharedMap;
use crate::message::Message;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::iter;
use std::rc::Rc;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredMessage {
    message: Rc<Message>,
    references: u32,
}

/// Reference-counted messages by offset. Offsets are never reused.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct MessageStore {
    next: Offset,
    by_offset: SharedMap<Offset, StoredMessage>,
    /// The total size of the stored messages. Not serialized; recomputed by
    /// [`MessageStore::counted`].
    #[serde(skip)]
    bytes: u64,
}

impl MessageStore {
    /// Recomputes the total size after decoding a snapshot.
    pub(super) fn counted(mut self) -> Self {
        self.bytes = self.by_offset.values().map(|stored| stored.message.size()).sum();
        self
    }

    /// Adds a message with one reference.
    pub(super) fn append(&mut self, message: Rc<Message>) -> Offset {
        let offset = self.next;
        self.next = offset.next();
        self.bytes += message.size();
        self.by_offset.insert(offset, StoredMessage { message, references: 1 });
        offset
    }

    /// Adds a reference to a message.
    ///
    /// # Panics
    /// If no message is stored at `offset`.
    pub(super) fn retain(&mut self, offset: Offset) {
        self.by_offset.get_mut(&offset).expect("a referenced message is in the store").references += 1;
    }

    /// Releases a reference, and removes the message if it was the last.
    ///
    /// # Panics
    /// If no message is stored at `offset`.
    pub(super) fn release(&mut self, offset: Offset) {
        let stored = self.by_offset.get_mut(&offset).expect("a referenced message is in the store");
        stored.references -= 1;
        if stored.references == 0 {
            self.bytes -= stored.message.size();
            self.by_offset.remove(&offset);
        }
    }

    /// The message at `offset`.
    ///
    /// # Panics
    /// If no message is stored at `offset`.
    pub(super) fn get(&self, offset: Offset) -> &Rc<Message> {
        &self.by_offset.get(&offset).expect("a referenced message is in the store").message
    }

    /// The offsets of all messages in order, each repeated once per reference.
    pub(super) fn references(&self) -> impl Iterator<Item = Offset> {
        self.by_offset.iter().flat_map(|(offset, stored)| iter::repeat_n(*offset, stored.references as usize))
    }

    /// The next offset and the stored messages, in snapshot order.
    pub(super) fn parts(&self) -> (Offset, &SharedMap<Offset, StoredMessage>) {
        (self.next, &self.by_offset)
    }

    /// The number of stored messages.
    pub(super) fn len(&self) -> usize {
        self.by_offset.len()
    }

    /// The total size of the stored messages, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// Shows only the serialized fields.
impl fmt::Debug for MessageStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MessageStore { next, by_offset, bytes: _ } = self;
        f.debug_struct("MessageStore").field("next", next).field("by_offset", by_offset).finish()
    }
}
