//! Reads the participants of a snapshot, whose queues can be too long for one step.

use crate::base::snapshot_reader::SnapshotReader;
use crate::base::stepwise::SLOT_WORK;
use crate::shard::by_session::BySession;
use crate::shard::participant::Participant;
use crate::shard::queue::Queue;
use crate::shard::queue::slots::{Element, Slots};

impl SnapshotReader {
    pub(super) async fn participants(&mut self) -> Option<BySession<Participant>> {
        let mut participants = BySession::default();
        for _ in 0..self.value::<usize>().await? {
            let (session, client_id, epoch, bound, span, routes, inbound) = self.value().await?;
            let queue = self.session_queue().await?;
            participants
                .insert(session, Participant { client_id, epoch, bound, span, routes, inbound, queue });
        }
        Some(participants)
    }

    async fn session_queue(&mut self) -> Option<Queue> {
        let (base, count): (_, usize) = self.value().await?;
        let mut slots = Slots::default();
        for _ in 0..count {
            let (element, len): (Element, _) = self.take()?;
            self.budget.spend(len.max(element.slots() * SLOT_WORK)).await;
            slots.push_element(element)?;
        }
        Some(Queue::from_parts(base, slots, self.value().await?))
    }
}
