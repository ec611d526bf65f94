//! Compares shard states, for the simulator's state monitor.

use super::ShardState;
use super::context::ShardContext;
use super::topics::TopicState;
use crate::shard::request_id::RequestSender;
use crate::topic::TopicFilter;
use crate::wal::message_files::SegmentId;
use std::fmt::Debug;

/// The name of a part of the state, and its values in two states.
pub type StateDifference<'a> = (&'static str, &'a dyn Debug, &'a dyn Debug);

impl ShardState {
    /// The first part in which two states differ. Every field is compared, including the derived
    /// indexes that snapshots omit. Derived parts come last.
    pub fn first_difference<'a>(&'a self, other: &'a ShardState) -> Option<StateDifference<'a>> {
        fn differ<'a, T: Debug + PartialEq>(
            name: &'static str,
            a: &'a T,
            b: &'a T,
        ) -> Option<StateDifference<'a>> {
            (a != b).then_some((name, a, b))
        }
        // The patterns are exhaustive, so that a new field cannot be left out.
        let ShardState { context, streams, sessions, topics, outboxes, admin, dirty_outboxes } = self;
        let ShardContext { shard, placement, limits, level, time, clock, downtimes, deadlines } = context;
        let TopicState {
            messages,
            session_states,
            publishers,
            refused,
            shared,
            clean_queues,
            retained,
            cursors,
            retired,
            stuck,
            recipient_buffer: _,
        } = topics;
        differ("shard", shard, &other.context.shard)
            .or_else(|| differ("placement", placement, &other.context.placement))
            .or_else(|| differ("time", time, &other.context.time))
            .or_else(|| differ("limits", limits, &other.context.limits))
            .or_else(|| differ("level", level, &other.context.level))
            .or_else(|| differ("clock", clock, &other.context.clock))
            .or_else(|| differ("downtimes", downtimes, &other.context.downtimes))
            .or_else(|| differ("sessions", sessions, &other.sessions))
            .or_else(|| differ("retained", retained, &other.topics.retained))
            .or_else(|| differ("cursors", cursors, &other.topics.cursors))
            .or_else(|| differ("participants", session_states, &other.topics.session_states))
            .or_else(|| differ("retired", retired, &other.topics.retired))
            .or_else(|| differ("stuck", stuck, &other.topics.stuck))
            .or_else(|| differ("shared", shared, &other.topics.shared))
            .or_else(|| differ("hubs", clean_queues, &other.topics.clean_queues))
            .or_else(|| differ("messages", messages, &other.topics.messages))
            .or_else(|| differ("publishers", publishers, &other.topics.publishers))
            .or_else(|| differ("refused", refused, &other.topics.refused))
            .or_else(|| differ("streams", streams, &other.streams))
            .or_else(|| differ("outboxes", outboxes, &other.outboxes))
            .or_else(|| differ("admin", admin, &other.admin))
            .or_else(|| differ("deadlines", deadlines, &other.context.deadlines))
            .or_else(|| differ("dirty_outboxes", dirty_outboxes, &other.dirty_outboxes))
    }

    /// Whether a queue still refers to a message of the segment `id`.
    pub fn refers_to_segment(&self, id: SegmentId) -> bool {
        self.segments().get(id).is_some()
    }

    /// Checks this shard's copy of the sessions of the shard `home`. Both states must include all
    /// entries that any replica has applied.
    ///
    /// # Errors
    /// A description of the first disagreement.
    pub fn check_against_home(&self, home: &ShardState) -> Result<(), String> {
        let (own, from) = (self.context.shard, home.context.shard);
        let applied = self.streams.last_sequence(RequestSender::Shard(from));
        let confirmed = home.outboxes.confirmed(own);
        let sent = home.outboxes.last_unconfirmed(own).unwrap_or(confirmed);
        if !(confirmed..=sent).contains(&applied) {
            return Err(format!(
                "shard {own} has applied {applied} operations of shard {from}, whose outbox counts {confirmed} \
                 as confirmed and {sent} as sent"
            ));
        }
        // A restore loads the shards one after another, while all of them refuse clients.
        if applied < sent || self.is_restoring() || home.is_restoring() {
            return Ok(());
        }
        for (session, session_state) in self.session_states().filter(|(session, _)| session.shard() == from) {
            if !home.session(session).is_some_and(|record| record.involved_shards().contains(own)) {
                let client = &session_state.client_id;
                return Err(format!(
                    "shard {own} keeps state for a session of '{client}' that its home shard {from} has ended \
                     or does not track there"
                ));
            }
        }
        for record in home.sessions().filter(|record| record.consuming.contains(own)) {
            let is_local = |(filter, _): &(&TopicFilter, _)| self.context.shards_of(filter).contains(own);
            let part = match self.session_state(record.session_id) {
                None => "existence",
                Some(copy) if copy.bound.map(|bound| bound.gateway) != record.gateway => "connection",
                Some(copy) if !record.subscriptions.iter().filter(is_local).eq(&copy.routes) => {
                    "subscriptions"
                }
                Some(_) => continue,
            };
            return Err(format!(
                "shard {own} and the home shard {from} disagree on the {part} of the session of '{}', although \
                 no operation is in transit",
                record.client_id
            ));
        }
        Ok(())
    }
}
