//! Subscription-based forwarding. Each node advertises its clients' topic filters, and peers
//! forward only matching publishes.
//!
//! Each node stores its own copy of every retained message. A retained publish is therefore
//! forwarded to all peers with its RETAIN flag, even to peers without a matching subscriber. A peer
//! that starts without data also receives the existing retained messages.

use super::frame::Frame;
use super::group_routes::groups_frame;
use super::local_subscriptions::{FilterChanges, LocalSubscriptions};
use super::{ALL_TOPICS, FILTERS_PER_PACKET_MAX, FederatedNode, subscribe_with_id, unsubscribe};
use crate::api::Output;
use crate::base::ids::{ConnId, NodeId};
use crate::codec::packet::RetainHandling;
use crate::event::Event;
use crate::extension::Overlay;
use crate::gateway::{ClientIntent, Gateway};
use crate::message::is_node;
use crate::topic::TopicFilter;
use bytestring::ByteString;

impl FederatedNode {
    /// Collects the filters of all client sessions recovered from disk.
    pub(super) fn recovered_subscriptions(&self) -> LocalSubscriptions {
        let mut local_filters = LocalSubscriptions::default();
        for session in self.local.shard_state().sessions().filter(|session| !is_node(&session.client_id)) {
            for filter in session.subscriptions.keys() {
                local_filters.begin(&session.client_id, session.session_id, filter);
            }
        }
        local_filters.changes();
        local_filters
    }

    /// Updates the advertised filters for a client's SUBSCRIBE or UNSUBSCRIBE, before it is
    /// applied.
    pub(super) fn note_subscriptions(&mut self, intent: &ClientIntent) {
        let Some(local_filters) = &mut self.local_filters else { return };
        match intent {
            ClientIntent::Subscribe { session, filters, .. } => {
                let record = self.local.shard_state().session(session.session_id);
                let Some(record) = record.filter(|record| !is_node(&record.client_id)) else { return };
                for (filter, _) in filters.iter().flatten() {
                    local_filters.begin(&record.client_id, session.session_id, filter);
                }
            }
            ClientIntent::Unsubscribe { session, filters, .. } => {
                filters.iter().flatten().for_each(|filter| local_filters.end(session.session_id, filter));
            }
            _ => {}
        }
    }

    /// Advertises the changed filters to all peers, at the end of an event-loop turn.
    pub(super) fn advertise_filter_changes(&mut self, out: &mut Vec<Output>) {
        let Some(local_filters) = &mut self.local_filters else { return };
        for output in &*out {
            if let Output::Event(Event::SessionEnded { client_id, .. }) = output {
                local_filters
                    .end_sessions(client_id, |session| self.local.shard_state().session(session).is_some());
            }
        }
        let mut filters = local_filters.changes();
        let mut groups = self.group_changes();
        if filters.is_none() && groups.is_empty() {
            return;
        }
        if self.router.is_some() {
            let changes = self.merged_changes(filters.as_ref(), &groups);
            return self.router.iter_mut().for_each(|router| router.on_filters(None, false, changes.clone()));
        }
        if !self.supports_groups() {
            filters = Some(self.merged_changes(filters.as_ref(), &groups));
            groups.clear();
        }
        let frames = [
            (!groups.is_empty()).then(|| groups_frame(false, &groups).encode(&[])),
            filters.map(|FilterChanges { begun, ended }| {
                Frame::Filters { all: false, begun, ended }.encode(&[])
            }),
        ];
        for (&peer, _) in self.links.iter().filter(|(_, link)| link.conn().is_some()) {
            out.extend(frames.iter().flatten().map(|frame| Output::SendPeer { peer, frame: frame.clone() }));
        }
    }

    /// Sends a peer the complete list of local filters.
    pub(super) fn advertise_all_filters(&self, peer: NodeId, gateway: &mut Gateway) {
        let Some(local_filters) = self.local_filters.as_ref().filter(|_| self.router.is_none()) else {
            return;
        };
        let mut begun = local_filters.advertised();
        // Advertise shared subscriptions first. After an upgrade, the filter list removes the non-shared
        // routes that stood in for them.
        if self.supports_groups() {
            self.advertise_all_groups(peer, gateway);
        } else {
            begun.extend(self.group_filters());
        }
        let frame = Frame::Filters { all: true, begun, ended: Vec::new() };
        gateway.output(Output::SendPeer { peer, frame: frame.encode(&[]) });
    }

    /// Whether the filters and publishes that have arrived from `peer` are all proposed to the log. A
    /// full disk closes the link, which discards both until the peer has sent them again.
    pub(super) fn is_caught_up_with(&self, peer: NodeId, gateway: &Gateway) -> bool {
        self.links.get(&peer).is_some_and(|link| {
            link.has_filters
                && link.unread.is_empty()
                && link.conn().is_some_and(|conn| gateway.has_no_pending_packets(conn))
        })
    }

    /// Applies a peer's advertised filters to its session on this node.
    pub(super) fn on_filter_advertisement(
        &mut self,
        peer: NodeId,
        all: bool,
        begun: &[ByteString],
        mut ended: Vec<ByteString>,
        gateway: &mut Gateway,
    ) {
        let Some(conn) = self.link(peer).conn() else { return };
        let are_filters = begun.iter().chain(&ended).all(|text| TopicFilter::parse(text).is_ok());
        if !are_filters {
            return gateway.event(Event::PeerFrameRefused { peer });
        }
        if let Some(router) = &mut self.router {
            return router.on_filters(Some(peer), all, FilterChanges { begun: begun.to_vec(), ended });
        }
        self.link(peer).has_filters |= all;
        let id = self.route_id();
        if all && let Some(session) = self.local.shard_state().session_of(&self.name_of(peer)) {
            // Also replace the retained-only subscription to `#` if it lacks the identifier, as it does in
            // data of feature level 2.
            let asked = session.subscriptions.iter().filter(|(filter, subscription)| {
                filter.share().is_none() && (!subscription.is_for_retained() || subscription.id != id)
            });
            let known = asked.map(|(filter, _)| ByteString::from(filter.as_str()));
            ended = known.filter(|filter| !begun.contains(filter)).collect();
        }
        // Keep `#` as a retained-only subscription, because retained messages go to all peers.
        if ended.extract_if(.., |filter| filter == ALL_TOPICS).count() > 0 {
            self.subscribe_default(conn, RetainHandling::Never, gateway);
        }
        for filters in begun.chunks(FILTERS_PER_PACKET_MAX) {
            subscribe_with_id(conn, filters.to_vec(), true, RetainHandling::Never, id, gateway);
        }
        unsubscribe(conn, &ended, gateway);
    }

    /// Subscribes a peer's session to `#`. Depending on the routing policy, the subscription
    /// matches all messages or only retained messages. Does nothing under the spanning-tree policy.
    pub(super) fn subscribe_default(
        &self,
        conn: ConnId,
        retain_handling: RetainHandling,
        gateway: &mut Gateway,
    ) {
        let all = match self.federation.policy.strategy().overlay() {
            Overlay::SpanningTree => return,
            Overlay::Mesh => true,
            Overlay::MeshWithSubscriptions => false,
        };
        let filters = vec![ByteString::from_static(ALL_TOPICS)];
        subscribe_with_id(conn, filters, all, retain_handling, self.route_id(), gateway);
    }
}

/// Whether a peer's subscription delivers the existing retained messages. Retained messages from
/// different nodes cannot be ordered, so an existing one could overwrite a newer one at the peer.
/// Only a peer that started without data receives them.
pub(super) fn retain_handling_for(peer_is_new: bool) -> RetainHandling {
    if peer_is_new { RetainHandling::Always } else { RetainHandling::Never }
}
