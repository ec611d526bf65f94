//! The probes that let the simulator name the messages that are dropped from disk.

use crate::base::ids::Offset;
use crate::event::DropReason;
use crate::message::Message;
use crate::wal::message_files::SegmentId;
use bytestring::ByteString;
use std::rc::Rc;

/// A step of messages on disk. The broker itself reports only how many of them it drops.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum BacklogProbe {
    /// A shard has moved `messages` into `segment`.
    Sealed { segment: SegmentId, messages: Vec<(Offset, Rc<Message>)> },
    /// The queue of `client_id` has dropped the message at `offset` of `segment`.
    Dropped { segment: SegmentId, offset: Offset, client_id: ByteString, reason: DropReason },
}
