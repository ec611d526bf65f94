//! Applies the limits on clients' publishes to an administrator's publish.

use crate::gateway::Gateway;
use crate::message::{Message, is_node};

impl Gateway {
    /// Checks a message that an administrator publishes. The error explains the refusal.
    pub(crate) fn check_admin_publish(&self, message: &Message) -> Result<(), String> {
        let bytes_max = self.limits.packet_bytes_max;
        let deletes_retained = message.retain && message.payload.is_empty();
        if message.topic.is_reserved() || is_node(&message.publisher) {
            Err("topics below $SYS are reserved for the broker; choose another topic".to_owned())
        } else if deletes_retained {
            // The message may have been retained under higher limits.
            Ok(())
        } else if !self.limits.allow_topic(message.topic.as_str()) {
            Err("the topic exceeds `limits.topic_levels_max` or `limits.topic_bytes_max`".to_owned())
        } else if message.size() > u64::from(bytes_max) {
            Err(format!(
                "the message has {} bytes, but `limits.packet_bytes_max` is {bytes_max}",
                message.size()
            ))
        } else {
            Ok(())
        }
    }
}
