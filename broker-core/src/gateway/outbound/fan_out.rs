//! The subscriptions of the connected clean sessions, and the fan-out of a message to them.

use crate::base::ids::{ConnId, ShardId};
use crate::gateway::clean_subscriptions::{
    CleanSubscription, CleanSubscriptions, DeliveryPath, DeliveryRoute,
};
use crate::gateway::connected_client::ConnectedClient;
use crate::gateway::connection::Conn;
use crate::gateway::connection_table::ConnectionTable;
use crate::message::Message;
use crate::shard::session::Subscription;
use crate::topic::TopicFilter;

/// Keeps the [`CleanSubscriptions`] index consistent with each connected client's own list of subscriptions.
#[derive(Debug, Default)]
pub(crate) struct FanOut {
    clean_subscriptions: CleanSubscriptions,
    /// A buffer that is reused for the routes of each message.
    routes: Vec<DeliveryRoute>,
}

impl FanOut {
    /// Adds a subscription that is not active for any shard yet, or updates the options of an
    /// existing one.
    pub(super) fn subscribe(
        &mut self,
        id: ConnId,
        connected: &mut ConnectedClient,
        filter: &TopicFilter,
        subscription: Subscription,
    ) {
        let entry = match connected.subscriptions.get(filter) {
            Some(existing) => CleanSubscription { subscription, ..*existing },
            None => CleanSubscription::new(subscription),
        };
        connected.subscriptions.insert(filter.clone(), entry);
        self.clean_subscriptions.subscribe(id, filter, entry);
    }

    /// Activates a subscription for messages from `shard` that arrive by `path`.
    pub(super) fn activate(
        &mut self,
        id: ConnId,
        connected: &mut ConnectedClient,
        filter: &TopicFilter,
        shard: ShardId,
        path: DeliveryPath,
    ) {
        if let Some(entry) = connected.subscriptions.get_mut(filter)
            && entry.activate(shard, path)
        {
            self.clean_subscriptions.subscribe(id, filter, *entry);
        }
    }

    /// Removes a subscription. Returns whether it existed.
    pub(super) fn unsubscribe(
        &mut self,
        id: ConnId,
        connected: &mut ConnectedClient,
        filter: &TopicFilter,
    ) -> bool {
        let existed = connected.subscriptions.remove(filter).is_some();
        if existed {
            self.clean_subscriptions.unsubscribe(id, filter);
        }
        existed
    }

    /// Removes the subscriptions of a connection that has ended from the index.
    pub(crate) fn unsubscribe_all(&mut self, id: ConnId, connected: &ConnectedClient) {
        for filter in connected.subscriptions.keys() {
            self.clean_subscriptions.unsubscribe(id, filter);
        }
    }

    /// Returns one route for each connection that receives `message`, ordered by connection.
    pub(super) fn routes(
        &mut self,
        conns: &ConnectionTable,
        message: &Message,
        source: (ShardId, DeliveryPath),
    ) -> std::vec::Drain<'_, DeliveryRoute> {
        let excludes = |id: ConnId, subscription: &Subscription| {
            let client_id = conns.get(id).and_then(Conn::client_id);
            client_id.is_some_and(|client_id| subscription.excludes(client_id, message))
        };
        self.clean_subscriptions.routes(message, source, excludes, &mut self.routes);
        self.routes.drain(..)
    }
}
