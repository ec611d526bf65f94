//! Lets a bridge delete the remote broker's retained message if its replacement expires during an outage.
//!
//! Dropping the expired replacement is correct only if the replaced message has expired too. Otherwise the
//! shard marks the delivery to a bridge, and queues a copy with an extended expiry. The bridge subtracts the
//! extension, and forwards a deletion if no time is left. The copy is an ordinary message, so its expiry
//! follows clock conversions, corrections and backups.

use super::Message;
use crate::base::time::Duration;
use crate::codec::packet::{Publish, PublishProperties};
use bytes::Bytes;
use std::rc::Rc;

/// The subscription identifier that marks a delivery. A bridge's own subscriptions have none.
pub(crate) const MARK: u32 = 1;

/// Over eight years, and thus longer than any outage. Queues store extended times, so this must not change.
const EXTENSION_S: u32 = 1 << 28;

/// Whether the `replaced` retained message would have outlived `message`.
pub(crate) fn outlives(replaced: &Message, message: &Message) -> bool {
    message.expires_at.is_some_and(|at| replaced.expires_at.is_none_or(|replaced_at| replaced_at > at))
}

/// The copy of `message` for a bridge's queue.
pub(crate) fn extended(message: &Message) -> Rc<Message> {
    let expires_at = message.expires_at.map(|at| at + Duration::from_secs(EXTENSION_S.into()));
    Rc::new(Message { expires_at, ..message.clone() })
}

pub(crate) fn is_marked(properties: &PublishProperties) -> bool {
    properties.subscription_ids.contains(&MARK)
}

/// Restores the expiry interval of a delivery from a bridge's queue. If the message has expired, turns
/// `publish` into a deletion, and returns its former payload.
pub(crate) fn restore(publish: &mut Publish) -> Option<Bytes> {
    if publish.id.is_none() || !is_marked(&publish.properties) {
        return None;
    }
    let left_s = publish.properties.message_expiry_s?.saturating_sub(EXTENSION_S);
    publish.properties.subscription_ids.clear();
    publish.properties.message_expiry_s = (left_s > 0).then_some(left_s);
    (left_s == 0).then(|| std::mem::take(&mut publish.payload))
}
