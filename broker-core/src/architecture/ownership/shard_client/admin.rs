//! Sends an administrator's operations to the shards.

use super::ShardClient;
use super::stream::OnAnswer;
use crate::admin::AdminError;
use crate::base::ids::ShardId;
use crate::base::time::Instant;
use crate::shard::Op;

impl ShardClient {
    /// Queues `op` for `shard`. The answer is added to `admin_responses` under `number`.
    pub(in crate::architecture::ownership) fn submit_admin(
        &mut self,
        number: u64,
        shard: ShardId,
        op: Op,
        now: Instant,
    ) -> Result<(), AdminError> {
        if matches!(&op, Op::Report(message) if self.is_refused(shard, message, now)) {
            return Err(AdminError::DiskFull);
        }
        self.request(shard, op, OnAnswer::Admin { number }, now);
        Ok(())
    }
}
