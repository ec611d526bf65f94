//! Moves messages from a bridge's queue to its [dead letters](crate::message::dead_letters).
//!
//! A message is acknowledged to the local session only after its copy is committed. A crash between the two
//! steps can store it twice, but cannot lose it. If the store is full, the message is
//! [postponed](super::postponed).

use super::context::BridgeContext;
use super::local::LocalConnection;
use crate::admin::AdminError;
use crate::architecture::admin::{AdminStep, AdminStepResult};
use crate::base::time::{Duration, Instant};
use crate::codec::Packet;
use crate::codec::packet::Publish;
use crate::event::Event;
use crate::ids::PacketId;
use crate::message::dead_letters::{self, DeadLetter};
use crate::shard::{ApplyResult, Op};
use bytestring::ByteString;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Maximum number of dead letters stored for one bridge.
const MESSAGES_MAX: u64 = 10_000;
const BYTES_MAX: u64 = 64 << 20;

/// How long the cached count of a bridge's dead letters stays valid.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(1);

/// The time allowed for the local session to commit an acknowledgement. After that, the acknowledged message
/// is assumed not to be retransmitted.
const COMMIT_DELAY: Duration = Duration::from_secs(5);

/// The reason why a message is not forwarded.
#[derive(Clone, Debug)]
pub(super) struct DeadLetterCause {
    pub(super) reason: String,
    /// The packet that removes the message from the local session.
    pub(super) acknowledgement: Packet,
}

#[derive(Debug)]
struct PendingDeadLetter {
    id: u64,
    topic: ByteString,
    checksum: u32,
    cause: DeadLetterCause,
    /// Whether the dead letter has been stored and counted.
    is_stored: bool,
    /// When the acknowledgement was sent on the current local connection.
    acknowledged_at: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct DeadLetterWriter {
    /// Recent dead letters by packet identifier. If an acknowledgement is lost, the local session retransmits
    /// the message, which is then stored under the same dead-letter ID instead of twice.
    recent: BTreeMap<PacketId, PendingDeadLetter>,
    /// The dead letters to store. The flag is false for a retransmission, which already has an ID.
    unsubmitted: Vec<(PacketId, Publish, bool)>,
    /// The dead letters that await their commit, by shard request number.
    submitted: BTreeMap<u64, (PacketId, Publish)>,
    /// The messages for which the store had no space, each with the reason why it was not forwarded.
    pub(super) unstored: Vec<(Publish, String)>,
    /// The number of stored dead letters that the bridge's counters do not include yet.
    pub(super) uncounted: u64,
    /// When to forget the messages whose acknowledgements are committed.
    prune_at: Option<Instant>,
    last_id: u64,
    /// The cached number and total size of the stored dead letters, and when they were counted.
    usage: Option<(u64, u64, Instant)>,
}

impl DeadLetterWriter {
    pub(super) fn push(&mut self, packet: PacketId, publish: Publish, cause: DeadLetterCause) {
        // Copy the topic, because a slice would keep the whole packet buffer alive.
        let (topic, checksum) = (ByteString::from(&*publish.topic), crc32c::crc32c(&publish.payload));
        let entry =
            PendingDeadLetter { id: 0, topic, checksum, cause, is_stored: false, acknowledged_at: None };
        self.recent.insert(packet, entry);
        self.unsubmitted.push((packet, publish, true));
    }

    /// Takes `publish` if it is the retransmission of a dead letter, and returns it otherwise.
    pub(super) fn take_retransmission(&mut self, packet: PacketId, publish: Publish) -> Option<Publish> {
        let is_same = |entry: &PendingDeadLetter| {
            entry.topic == publish.topic && entry.checksum == crc32c::crc32c(&publish.payload)
        };
        if publish.dup && self.recent.get(&packet).is_some_and(is_same) {
            self.unsubmitted.push((packet, publish, false));
            return None;
        }
        self.recent.remove(&packet);
        Some(publish)
    }

    /// Submits the pushed messages to their shards.
    pub(super) fn submit(&mut self, bridge: &str, local: &mut LocalConnection, cx: &mut BridgeContext<'_>) {
        // Prune old entries, or a new message that reuses a packet identifier could pass for a
        // retransmission.
        if self.prune_at.take_if(|at| *at <= cx.now).is_some() {
            self.recent.retain(|_, entry| entry.acknowledged_at.is_none_or(|at| cx.now < at + COMMIT_DELAY));
            let remaining = self.recent.values().any(|entry| entry.acknowledged_at.is_some());
            self.prune_at = remaining.then_some(cx.now + COMMIT_DELAY);
        }
        for (packet, publish, is_new) in std::mem::take(&mut self.unsubmitted) {
            let has_space = self.reserve(bridge, publish.payload.len() as u64, cx);
            let Some(entry) = self.recent.get_mut(&packet) else { continue };
            if is_new {
                self.last_id = (self.last_id + 1).max(cx.gateway.wall().as_millis() * 1_000);
                entry.id = self.last_id;
            }
            let reason = entry.cause.reason.clone();
            let stored = DeadLetter::new(entry.id, publish.clone(), reason, cx.gateway.wall());
            let request = cx.shared.next_id();
            self.submitted.insert(request, (packet, publish));
            cx.shared.has_local_work = true;
            let result = if has_space {
                marker!(BridgeDeadLetterWriting);
                let (backend, message) = (cx.routing.admin_mut(), Rc::new(stored.to_stored(bridge)));
                let shard = backend.placement().topic_shard(&message.topic);
                backend.submit(request, AdminStep::Shard(shard, Op::Report(message)), cx.gateway)
            } else {
                Err(AdminError::RetainedFull)
            };
            if let Err(error) = result {
                self.on_response(bridge, request, &Err(error), local, cx);
            }
        }
    }

    /// Handles a shard's response, unless it belongs to another request.
    pub(super) fn on_response(
        &mut self,
        bridge: &str,
        request: u64,
        response: &Result<AdminStepResult, AdminError>,
        local: &mut LocalConnection,
        cx: &mut BridgeContext<'_>,
    ) {
        let Some((packet, publish)) = self.submitted.remove(&request) else { return };
        let Some(entry) = self.recent.get_mut(&packet) else { return };
        let DeadLetterCause { reason, acknowledgement } = &entry.cause;
        match response {
            Ok(AdminStepResult::Shard(ApplyResult::Accepted { .. })) => {}
            Ok(AdminStepResult::Shard(ApplyResult::RetainedFull))
            | Err(AdminError::RetainedFull | AdminError::DiskFull) => {
                self.unstored.push((publish, reason.clone()));
                // Forget the refusal, so that the next attempt goes to the remote broker.
                self.recent.remove(&packet);
                return;
            }
            _ => {
                let problem = "a dead letter cannot be stored, because its shard is unavailable";
                local.refusal.get_or_insert_with(|| format!("{problem}; see `quorate members`"));
                return;
            }
        }
        local.send(acknowledgement);
        entry.acknowledged_at = Some(cx.now);
        self.uncounted += u64::from(!std::mem::replace(&mut entry.is_stored, true));
        self.prune_at.get_or_insert(cx.now + COMMIT_DELAY);
        let (topic, reason) = (entry.topic.clone(), format!("{reason}; it is dead-lettered"));
        cx.dirty_gateway().record(Event::BridgeDropped { bridge: bridge.to_owned(), topic, reason });
    }

    /// Forgets the requests of a closed local connection, whose messages are retransmitted.
    pub(super) fn on_local_closed(&mut self) {
        for (packet, _, is_new) in self.unsubmitted.drain(..) {
            if is_new {
                self.recent.remove(&packet);
            }
        }
        self.submitted.clear();
        self.unstored.clear();
        // The last acknowledgements may be lost, so keep the entries to recognize the retransmissions.
        self.recent.values_mut().for_each(|entry| entry.acknowledged_at = None);
    }

    /// Reserves space for one more dead letter; false if the store is full. Only the dead letters in this
    /// node's replicas are counted. The limits on retained messages bound the others.
    fn reserve(&mut self, bridge: &str, bytes: u64, cx: &BridgeContext<'_>) -> bool {
        self.usage.take_if(|(_, _, at)| cx.now >= *at + RECOUNT_INTERVAL);
        let (messages, total, _) = self.usage.get_or_insert_with(|| {
            let (filter, states) = (dead_letters::filter(bridge), cx.routing.machines());
            let stored = filter.iter().flat_map(|filter| {
                states.iter().flat_map(move |state| state.retained_matching(Some(filter)))
            });
            stored.fold((0, 0, cx.now), |(messages, total, at), one| (messages + 1, total + one.size(), at))
        });
        let has_space = *messages < MESSAGES_MAX && *total < BYTES_MAX;
        if has_space {
            (*messages, *total) = (*messages + 1, *total + bytes);
        }
        has_space
    }
}
