//! Infers when retained publishes took effect, including those that get no acknowledgement.

use super::has_ordered_topics;
use crate::model::{Model, RecordIndex, RetainedWrite};
use broker_core::event::DropReason;
use broker_core::ids::ConnId;
use sim::history::MessageId;
use std::collections::{BTreeMap, BTreeSet};

/// With a lower limit on retained bytes, a retained QoS 0 message may be delivered but not stored.
const AMPLE_BYTES: u64 = 16 << 20;

/// The retained publishes (writes) of each topic, with `acknowledged` set to the earliest proof that the
/// write was committed.
///
/// The broker delivers a retained message only after it has stored the message, and it commits the publishes
/// of one connection to one topic in order. So a delivery proves a write, and so does the acknowledgement of
/// a later publish. A write that was sent twice may take effect twice, and needs its own acknowledgement.
pub(in crate::checkers) fn observed_writes<'a>(model: &Model<'a>) -> BTreeMap<&'a str, Vec<RetainedWrite>> {
    let mut writes = model.writes.clone();
    // MQTT 3.1.1 acknowledges a publish that exceeds the retained limits, so use the recorded drops instead.
    for write in writes.values_mut().flatten() {
        let mut reasons = write.tag.and_then(|tag| model.drops.get(&(None, tag))).into_iter().flatten();
        write.refused |= reasons.any(|(_, reason)| *reason == DropReason::RetainedFull);
    }
    let has_room = model.scenario.topology.nodes.iter().all(|node| {
        // Leave room for the retained `$SYS` statistics, which use fewer than 900 topics.
        node.limits.retained_bytes_max >= AMPLE_BYTES
            && node.limits.retained_messages_max as usize > writes.len() + 900
    });
    if writes.is_empty() || !has_room || !has_ordered_topics(model) {
        return writes;
    }
    let mut proofs: BTreeMap<MessageId, RecordIndex> = later_acknowledgements(model);
    for delivery in model.deliveries.iter().flatten() {
        if let Some(tag) =
            delivery.tag.filter(|tag| model.published.get(tag).is_some_and(|message| message.retain))
        {
            let proof = proofs.entry(tag).or_insert(delivery.index);
            *proof = delivery.index.min(*proof);
        }
    }
    let dropped: BTreeSet<MessageId> = model.drops.keys().map(|(_, tag)| *tag).collect();
    for write in writes.values_mut().flatten().filter(|write| write.sent.len() == 1) {
        let proof = write.tag.filter(|tag| !dropped.contains(tag)).and_then(|tag| proofs.get(&tag));
        write.acknowledged = write.acknowledged.into_iter().chain(proof.copied()).min();
    }
    writes
}

/// For each retained message, the acknowledgement of the next publish on its connection and topic.
fn later_acknowledgements(model: &Model<'_>) -> BTreeMap<MessageId, RecordIndex> {
    let mut next: BTreeMap<(ConnId, &str), RecordIndex> = BTreeMap::new();
    let mut proofs = BTreeMap::new();
    let sent_once =
        model.published.values().filter(|message| message.sent.len() == 1 && message.will_of.is_none());
    for message in sent_once.rev() {
        let key = (message.first().conn, message.topic.as_str());
        if let Some(acknowledged) = message.acknowledged {
            next.insert(key, acknowledged);
        } else if let Some(acknowledged) = next.get(&key).filter(|_| message.retain) {
            proofs.insert(message.tag, *acknowledged);
        }
    }
    proofs
}
