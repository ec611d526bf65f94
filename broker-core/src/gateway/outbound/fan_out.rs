//! The subscriptions of the connected clean sessions, and the fan-out of a message to them.
//!
//! A shard keeps a single *clean-session queue* for all clean sessions of a gateway. The gateway uses this
//! index to distribute each message from the shard among those sessions.

use crate::base::ids::{ConnId, ShardId};
use crate::codec::packet::QoS;
use crate::gateway::clean_subscriptions::{CleanSubscription, DeliveryPath};
use crate::gateway::connected_client::ConnectedClient;
use crate::gateway::connection::Conn;
use crate::gateway::connection_table::ConnectionTable;
use crate::message::Message;
use crate::shard::session::Subscription;
use crate::topic::TopicFilter;
use crate::topic::trie::SubscriptionTrie;
use std::cell::Cell;
use std::rc::Rc;

/// How to deliver a message on one connection. Overlapping subscriptions give the highest QoS and
/// all identifiers. \[MQTT-3.3.4-2, -3\]
#[derive(Debug)]
pub(super) struct DeliveryRoute {
    /// The connection.
    pub(super) conn: ConnId,
    /// The QoS to deliver with.
    pub(super) qos: QoS,
    /// The RETAIN flag to send.
    pub(super) retain: bool,
    /// Subscription identifiers to send.
    pub(super) subscription_ids: Vec<u32>,
}

/// Keeps the subscription index consistent with each connected client's own list of subscriptions. The two share
/// each entry, because a subscription is activated twice for each of its shards.
#[derive(Debug, Default)]
pub(crate) struct FanOut {
    index: SubscriptionTrie<ConnId, Rc<Cell<CleanSubscription>>>,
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
        if let Some(entry) = connected.subscriptions.get(filter) {
            return entry.set(CleanSubscription { subscription, ..entry.get() });
        }
        let entry = Rc::new(Cell::new(CleanSubscription::new(subscription)));
        connected.subscriptions.insert(filter.clone(), entry.clone());
        self.index.insert(filter, id, entry);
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
            self.index.remove(filter, &id);
        }
        existed
    }

    /// Removes the subscriptions of a connection that has ended from the index.
    pub(crate) fn unsubscribe_all(&mut self, id: ConnId, connected: &ConnectedClient) {
        for filter in connected.subscriptions.keys() {
            self.index.remove(filter, &id);
        }
    }

    /// Returns one route for each connection that receives `message`, ordered by connection.
    pub(super) fn routes(
        &mut self,
        conns: &ConnectionTable,
        message: &Message,
        (shard, path): (ShardId, DeliveryPath),
    ) -> std::vec::Drain<'_, DeliveryRoute> {
        let routes = &mut self.routes;
        if self.index.is_empty() {
            return routes.drain(..);
        }
        self.index.for_each_match(&message.topic, |conn, entry| {
            let entry = entry.get();
            if !entry.is_active(shard, path) {
                return;
            }
            let subscription = &entry.subscription;
            let client_id = conns.get(*conn).and_then(Conn::client_id);
            if client_id.is_some_and(|client_id| subscription.excludes(client_id, message)) {
                return;
            }
            routes.push(DeliveryRoute {
                conn: *conn,
                qos: message.qos.min(subscription.options.qos),
                retain: message.retain && subscription.options.retain_as_published,
                subscription_ids: subscription.id.into_iter().collect(),
            });
        });
        if !routes.is_sorted_by(|a, b| a.conn < b.conn) {
            routes.sort_by_key(|route| route.conn);
            routes.dedup_by(|later, kept| {
                let is_same = later.conn == kept.conn;
                if is_same {
                    kept.qos = kept.qos.max(later.qos);
                    kept.retain |= later.retain;
                    kept.subscription_ids.append(&mut later.subscription_ids);
                }
                is_same
            });
        }
        routes.drain(..)
    }
}
