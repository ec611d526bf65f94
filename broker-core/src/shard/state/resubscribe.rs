//! A SUBSCRIBE that repeats existing subscriptions, as many devices send after each CONNECT.
//!
//! It changes nothing in the session's shard, so the gateway sends it to the shard of its filters. That still
//! takes an entry, because the retained messages are sent again. \[MQTT-3.8.4-4\]

use super::ShardState;
use crate::base::feature_level::FeatureLevel;
use crate::codec::packet::SubscriptionOptions;
use crate::shard::apply_result::{ApplyResult, SideEffect};
use crate::shard::cross_shard::CrossShardOp;
use crate::shard::entry::FencingToken;
use crate::shard::session::Subscription;
use crate::topic::TopicFilter;

impl ShardState {
    /// Repeats subscriptions of a session whose home is another shard. Returns [`ApplyResult::Fenced`], and
    /// changes nothing, unless all of them exist with the same options.
    pub(super) fn resubscribe(
        &mut self,
        session: FencingToken,
        id: Option<u32>,
        filters: &[(TopicFilter, SubscriptionOptions)],
        effects: &mut Vec<SideEffect>,
    ) -> ApplyResult {
        // `Bind` follows the changes of all earlier connections in the outbox, and this connection's changes
        // were confirmed before its next packet. So the routes equal the subscriptions in the home shard.
        let bound = self.session_state(session.session_id).filter(|it| it.is_bound(session));
        let is_unchanged = bound.is_some_and(|session_state| {
            filters.iter().all(|(filter, options)| {
                session_state.routes.get(filter) == Some(&Subscription { options: *options, id })
            })
        });
        if self.context.level < FeatureLevel::RESUBSCRIPTIONS || !is_unchanged || !self.admit(session) {
            return ApplyResult::Fenced;
        }
        for (filter, options) in filters {
            let (filter, subscription) = (filter.clone(), Subscription { options: *options, id });
            let route = CrossShardOp::Route { fencing_token: session, filter, subscription, existed: true };
            self.topics.apply_peer_op(&route, &mut self.context, effects);
        }
        ApplyResult::Subscribed(filters.iter().map(|(_, options)| Ok(options.qos)).collect())
    }
}
