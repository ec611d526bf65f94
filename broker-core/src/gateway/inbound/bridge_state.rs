//! The state with which a gateway recognizes the copies that another broker's bridge sends.

use crate::base::time::Instant;
use crate::message::copy_detector::RetainedCopyDetector;
use crate::topic::TopicFilter;

/// The state of a connection from another broker's bridge.
#[derive(Debug)]
pub(crate) struct InboundBridgeState {
    pub(super) detector: RetainedCopyDetector,
    /// The filters through which the other broker gets this site's messages.
    pub(super) subscribed: Vec<TopicFilter>,
    /// When an earlier connection of the bridge to this node was last known to work.
    pub(super) confirmed_at: Option<Instant>,
    /// The number of messages that the bridge is known to have received on this connection.
    pub(super) received: u64,
}
