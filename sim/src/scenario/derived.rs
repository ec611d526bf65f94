//! Node settings that follow from a scenario, whose released structs cannot get new fields.

use super::{NodeSpec, Scenario};
use broker_core::internal::backlog::BacklogOptions;
use broker_core::limits::Limits;
use broker_core::wal::WalOptions;

/// The sizes of message segments with small WAL segments. A few queued messages are enough to fill one.
const SEGMENT_BYTES: [u32; 3] = [400, 1_200, 4_000];

impl Scenario {
    /// The backlog settings of a node. As in a configuration file, changed queue limits always apply.
    #[doc(hidden)]
    pub fn backlog_options(&self, node: &NodeSpec) -> BacklogOptions {
        let mut options =
            BacklogOptions::new(node.segment_bytes, u16::try_from(self.shards()).unwrap_or(u16::MAX));
        let queue_limits = |limits: &Limits| (limits.queue_messages_max, limits.queue_bytes_max);
        options.policy.is_unlimited = queue_limits(&node.limits) == queue_limits(&Limits::default());
        if node.segment_bytes < WalOptions::SEGMENT_BYTES {
            let bytes = SEGMENT_BYTES[(self.seed % SEGMENT_BYTES.len() as u64) as usize];
            (options.policy.segment_bytes, options.policy.memory_bytes) = (bytes, 2 * bytes);
        }
        options
    }
}
