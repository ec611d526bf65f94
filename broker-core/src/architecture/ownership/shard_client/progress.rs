//! Reports delivery progress to the shards. Consecutive reports that no client waits for share an entry.

use super::ShardClient;
use super::stream::OnAnswer;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{Position, ShardId};
use crate::base::time::Instant;
use crate::replication::Receipt;
use crate::shard::{Attachment, DeliveryStep, Op};

/// The maximum number of sessions in one entry.
const BATCH_MAX: usize = 256;

impl ShardClient {
    pub(super) fn on_progress(
        &mut self,
        session: Attachment,
        shard: ShardId,
        receipt: Option<Receipt>,
        steps: Vec<(Position, DeliveryStep)>,
        now: Instant,
    ) {
        let steps = DeliveryStep::at_level(self.level, steps);
        if receipt.is_none()
            && self.level >= FeatureLevel::PROGRESS_BATCHES
            && let Some((op, ticket)) = self.stream(shard).requests.last_never_sent()
        {
            if let (Op::Progress { session, steps }, OnAnswer::Progress { receipt: None, .. }) =
                (&mut *op, &*ticket)
            {
                *ticket = OnAnswer::ProgressBatch(vec![*session]);
                *op = Op::ProgressBatch(vec![(*session, std::mem::take(steps))]);
            }
            if let (Op::ProgressBatch(batch), OnAnswer::ProgressBatch(sessions)) = (op, ticket)
                && batch.len() < BATCH_MAX
            {
                batch.push((session, steps));
                sessions.push(session);
                return self.yields.on_request(&[session]);
            }
        }
        self.request(shard, Op::Progress { session, steps }, OnAnswer::Progress { session, receipt }, now);
    }
}
