//! Sends an administrator's operations to the shards.

use super::ShardClient;
use super::stream::OnAnswer;
use crate::admin::AdminError;
use crate::base::ids::ShardId;
use crate::base::time::Instant;
use crate::shard::Op;

impl ShardClient {
    /// Queues `op` for `shard`. The answer is added to `admin_responses` under `number`.
    pub(crate) fn submit_admin(
        &mut self,
        number: u64,
        shard: ShardId,
        op: Op,
        now: Instant,
    ) -> Result<(), AdminError> {
        let is_refused = match &op {
            Op::Report(message) => self.is_refused(shard, message, now),
            Op::Admin(op) if op.loads_data() => {
                self.admission.limits.get(&shard).is_some_and(|(is_full, _)| *is_full)
            }
            _ => false,
        };
        if is_refused {
            return Err(AdminError::DiskFull);
        }
        self.request(shard, op, OnAnswer::Admin { number }, now);
        Ok(())
    }
}
