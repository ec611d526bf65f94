//! A SUBSCRIBE that repeats existing subscriptions, as many devices send after each CONNECT.
//!
//! It changes nothing in the session's shard, so the gateway sends it to the shard of its filters. That still
//! takes an entry, because the retained messages are sent again. \[MQTT-3.8.4-4\]

use super::ShardState;
use crate::base::feature_level::FeatureLevel;
use crate::codec::packet::SubscriptionOptions;
use crate::shard::entry::Attachment;
use crate::shard::peer::PeerOp;
use crate::shard::session::Subscription;
use crate::shard::verdict::{Effect, Verdict};
use crate::topic::TopicFilter;

impl ShardState {
    /// Repeats subscriptions of a session whose home is another shard. Returns [`Verdict::Fenced`], and
    /// changes nothing, unless all of them exist with the same options.
    pub(super) fn resubscribe(
        &mut self,
        session: Attachment,
        id: Option<u32>,
        filters: &[(TopicFilter, SubscriptionOptions)],
        effects: &mut Vec<Effect>,
    ) -> Verdict {
        // `Bind` follows the changes of all earlier connections in the outbox, and this connection's changes
        // were confirmed before its next packet. So the routes equal the subscriptions in the home shard.
        let bound = self.participant(session.incarnation).filter(|it| it.is_bound(session));
        let is_unchanged = bound.is_some_and(|participant| {
            filters.iter().all(|(filter, options)| {
                participant.routes.get(filter) == Some(&Subscription { options: *options, id })
            })
        });
        if self.context.level < FeatureLevel::RESUBSCRIPTIONS || !is_unchanged || !self.admit(session) {
            return Verdict::Fenced;
        }
        for (filter, options) in filters {
            let (filter, subscription) = (filter.clone(), Subscription { options: *options, id });
            let route = PeerOp::Route { attachment: session, filter, subscription, existed: true };
            self.topics.apply_peer_op(&route, &mut self.context, effects);
        }
        Verdict::Subscribed(filters.iter().map(|(_, options)| Ok(options.qos)).collect())
    }
}
