//! The shard's message store. Each message is stored once, with a reference count.

use crate::base::ids::Offset;
use crate::base::shared_map::SharedMap;
use crate::message::Message;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::iter;
use std::rc::Rc;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Held {
    message: Rc<Message>,
    references: u32,
}

/// Reference-counted messages by offset. Offsets are never reused.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct MessageLog {
    next: Offset,
    held: SharedMap<Offset, Held>,
    /// The total size of the stored messages. Not serialized; recomputed by
    /// [`MessageLog::counted`].
    #[serde(skip)]
    bytes: u64,
}

impl MessageLog {
    /// Recomputes the total size after decoding a snapshot.
    pub(super) fn counted(mut self) -> Self {
        self.bytes = self.held.values().map(|held| held.message.size()).sum();
        self
    }

    /// Adds a message with one reference.
    pub(super) fn append(&mut self, message: Rc<Message>) -> Offset {
        let offset = self.next;
        self.next = offset.next();
        self.bytes += message.size();
        self.held.insert(offset, Held { message, references: 1 });
        offset
    }

    /// Adds a reference to a message.
    ///
    /// # Panics
    /// If no message is stored at `offset`.
    pub(super) fn retain(&mut self, offset: Offset) {
        self.held.get_mut(&offset).expect("a referenced message is held").references += 1;
    }

    /// Releases a reference, and removes the message if it was the last.
    ///
    /// # Panics
    /// If no message is stored at `offset`.
    pub(super) fn release(&mut self, offset: Offset) {
        let held = self.held.get_mut(&offset).expect("a referenced message is held");
        held.references -= 1;
        if held.references == 0 {
            self.bytes -= held.message.size();
            self.held.remove(&offset);
        }
    }

    /// The message at `offset`.
    ///
    /// # Panics
    /// If no message is stored at `offset`.
    pub(super) fn get(&self, offset: Offset) -> &Rc<Message> {
        &self.held.get(&offset).expect("a referenced message is held").message
    }

    /// The offsets of all messages in order, each repeated once per reference.
    pub(super) fn references(&self) -> impl Iterator<Item = Offset> {
        self.held.iter().flat_map(|(offset, held)| iter::repeat_n(*offset, held.references as usize))
    }

    /// The next offset and the stored messages, in snapshot order.
    pub(super) fn parts(&self) -> (Offset, &SharedMap<Offset, Held>) {
        (self.next, &self.held)
    }

    /// The number of stored messages.
    pub(super) fn len(&self) -> usize {
        self.held.len()
    }

    /// The total size of the stored messages, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// Shows only the serialized fields.
impl fmt::Debug for MessageLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MessageLog { next, held, bytes: _ } = self;
        f.debug_struct("MessageLog").field("next", next).field("held", held).finish()
    }
}
