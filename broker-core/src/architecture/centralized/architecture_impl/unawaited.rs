//! Defers the sync of a publish that nobody waits for: one without an acknowledgement and without a connected
//! subscriber.
//!
//! Such a publish has its place in the log at once, and is applied after a later sync. It does not count as
//! uncommitted for its connection, so the gateway holds nothing back for it. Every later entry follows it in
//! the log, and a response without an entry ends the deferral if it could otherwise overtake the publish.

use crate::api::Durability;
use crate::architecture::centralized::{CentralizedNode, SHARD};
use crate::architecture::effects::{CommitAction, SubscribeTarget};
use crate::base::ids::ConnId;
use crate::base::time::Instant;
use crate::codec::ReasonCode;
use crate::codec::packet::SubscriptionOptions;
use crate::gateway::{ClientIntent, Gateway};
use crate::shard::deadlines::ALIVE_INTERVAL;
use crate::shard::{FencingToken, Op, PublishOp};
use crate::topic::TopicFilter;

/// A publish is deferred only among this many unapplied entries. That bounds the searches for deferred
/// publishes, and so many already fill several blocks.
const DEFERRED_MAX: usize = 256;

type ParsedFilters = [Result<(TopicFilter, SubscriptionOptions), ReasonCode>];

impl CentralizedNode {
    /// Like [`CentralizedNode::on_intent`], but starts and ends deferrals.
    pub(super) fn on_intent_deferring(&mut self, intent: ClientIntent, gateway: &mut Gateway) {
        match intent {
            // An awaited entry may still add a subscriber, and its sync is due anyway.
            ClientIntent::Publish { conn, receipt: None, .. } if !self.group.is_sync_awaited() => {
                let proposed = self.group.proposed();
                let last_entry_at = self.last_entry_at;
                self.on_intent(intent, gateway);
                if self.group.proposed() > proposed && self.defer_last_publish(conn, gateway) {
                    // The entry may be durable too late to show that the node is running.
                    self.last_entry_at = last_entry_at;
                }
            }
            ClientIntent::Publish {
                conn,
                session,
                durable,
                receipt: receipt @ Some(_),
                inbound,
                message,
            } => {
                self.await_deferred_publishes(conn, session, gateway);
                self.on_publish(conn, session, receipt, inbound.filter(|_| durable), message, gateway);
            }
            ClientIntent::Subscribe { session, durable: false, receipt, subscription_id, filters }
                if self.would_overtake_publish(&filters) =>
            {
                // The entry stores nothing. It orders the subscription after the deferred publishes.
                let op = Op::Subscribe { session, subscription_id, filters: Vec::new() };
                let filters = filters.into_iter().map(|filter| {
                    filter.map_or_else(SubscribeTarget::Refused, |(it, options)| {
                        SubscribeTarget::CleanQueue(it, options)
                    })
                });
                gateway.add_uncommitted(receipt.conn());
                self.pending_subscribes += 1;
                let on_commit =
                    CommitAction::Subscribe { receipt, subscription_id, filters: filters.collect() };
                self.propose(gateway, op, on_commit, true);
            }
            intent => self.on_intent(intent, gateway),
        }
    }

    /// Syncs the deferred writes before they count as a stalled disk, which would close connections.
    pub(super) fn end_long_deferral(&mut self, now: Instant) {
        if !self.group.is_sync_awaited()
            && self.stall_ends().is_some_and(|end| end <= now + ALIVE_INTERVAL / 2)
        {
            self.group.request_sync();
        }
    }

    /// The deferred publishes that are not applied yet, each with its place among the unapplied entries.
    pub(in crate::architecture::centralized) fn deferred_publishes(
        &self,
    ) -> impl Iterator<Item = (usize, &PublishOp)> {
        self.group.pending().take(DEFERRED_MAX).enumerate().filter_map(|(place, proposal)| match proposal {
            (Some(Op::Publish(publish)), CommitAction::Silent) => Some((place, publish)),
            _ => None,
        })
    }

    /// Defers the publish that `conn` has just proposed, unless a subscriber waits for it.
    fn defer_last_publish(&mut self, conn: ConnId, gateway: &mut Gateway) -> bool {
        if self.group.durability() == Durability::Sync {
            let last = self.group.pending().enumerate().next_back();
            let Some((place @ ..DEFERRED_MAX, (Some(Op::Publish(publish)), _))) = last else { return false };
            let message = &publish.message;
            if self.state.has_connected_subscriber(&message.topic)
                || gateway.has_clean_subscriber(SHARD, message)
            {
                return false;
            }
            self.group.replace_on_commit(place, CommitAction::Silent);
            self.last_deferred = self.group.proposed();
            gateway.remove_uncommitted(conn);
        }
        self.group.defer_sync();
        true
    }

    /// Makes the next acknowledgement on `conn` wait for that connection's deferred publishes.
    fn await_deferred_publishes(&mut self, conn: ConnId, session: FencingToken, gateway: &mut Gateway) {
        // This spares each acknowledged publish the search.
        if self.last_deferred <= self.group.applied() {
            return;
        }
        let last = self.deferred_publishes().filter(|(_, publish)| publish.session == session).last();
        if let Some((place, _)) = last {
            self.group.replace_on_commit(place, CommitAction::Publish { conn, receipt: None });
            gateway.add_uncommitted(conn);
            self.group.request_sync();
        }
    }

    /// Whether a clean session's SUBSCRIBE needs no entry, and would thus miss a deferred retained message.
    fn would_overtake_publish(&self, filters: &ParsedFilters) -> bool {
        let filters = || filters.iter().flatten().map(|(filter, _)| filter);
        filters().all(|filter| filter.share().is_none())
            && self
                .deferred_publishes()
                .any(|(_, it)| filters().any(|filter| filter.matches(&it.message.topic)))
    }
}
