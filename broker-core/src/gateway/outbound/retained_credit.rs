//! Lets a subscriber take the retained messages of a subscription at its own pace.
//!
//! A subscription can match more retained messages than a queue holds. So they raise the connection's queue
//! limits until its backlog has shrunk, and neither they nor the live messages behind them are dropped. The
//! retained limits cap that credit, which bounds a client that subscribes repeatedly without reading.

use crate::base::limits::Limits;
use crate::gateway::connected_client::ConnectedClient;
use crate::message::Message;

/// The messages and bytes by which a connection may exceed its queue limits.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct RetainedCredit {
    pub(crate) messages: usize,
    pub(crate) bytes: u64,
}

impl RetainedCredit {
    pub(crate) const NONE: Self = RetainedCredit { messages: 0, bytes: 0 };
}

impl ConnectedClient {
    /// Makes room for a retained message that is about to be delivered.
    pub(super) fn grant_retained_credit(&mut self, message: &Message, limits: &Limits) {
        // Most such messages are sent at once. Granting nothing then leaves the cold state unallocated.
        if self.local_queue_bytes > 0 || self.cold.suback_barrier.is_some() {
            let credit = &mut self.cold.retained_credit;
            credit.messages = (credit.messages + 1).min(limits.retained_messages_max as usize);
            credit.bytes = (credit.bytes + message.size()).min(limits.retained_bytes_max);
        }
    }

    /// Reduces the credit to the remaining backlog.
    pub(super) fn trim_retained_credit(&mut self) {
        let credit = self.cold.retained_credit;
        // The messages behind a SUBACK barrier have not reached the queues yet.
        if credit != RetainedCredit::NONE && self.cold.suback_barrier.is_none() {
            self.cold.retained_credit = RetainedCredit {
                messages: credit.messages.min(self.queued_messages()),
                bytes: credit.bytes.min(self.local_queue_bytes),
            };
        }
    }
}
