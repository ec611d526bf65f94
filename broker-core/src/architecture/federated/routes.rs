//! Subscription-based forwarding. Each node advertises its clients' topic filters, and peers
//! forward only matching publishes.

use super::frame::Frame;
use super::local_subscriptions::{Changes, LocalSubscriptions};
use super::peer_link::LinkStage;
use super::{ALL_TOPICS, Federated, REQUEST_ID, inject_packet, subscribe};
use crate::api::Output;
use crate::base::ids::NodeId;
use crate::codec::packet::{Packet, RetainHandling, Unsubscribe, UserProperties};
use crate::event::Event;
use crate::gateway::{Gateway, Intent};
use crate::message::is_node;
use crate::topic::TopicFilter;
use bytestring::ByteString;

/// The maximum number of filters in one injected SUBSCRIBE or UNSUBSCRIBE.
const FILTERS_PER_PACKET_MAX: usize = 512;

impl Federated {
    /// Collects the filters of all client sessions recovered from disk.
    pub(super) fn recovered_subscriptions(&self) -> LocalSubscriptions {
        let mut local_filters = LocalSubscriptions::default();
        for session in self.local.shard_state().sessions().filter(|session| !is_node(&session.client_id)) {
            for filter in session.subscriptions.keys() {
                local_filters.begin(&session.client_id, session.incarnation, filter);
            }
        }
        local_filters.changes();
        local_filters
    }

    /// Updates the advertised filters for a client's SUBSCRIBE or UNSUBSCRIBE, before it is
    /// applied.
    pub(super) fn note_subscriptions(&mut self, intent: &Intent) {
        let Some(local_filters) = &mut self.local_filters else { return };
        match intent {
            Intent::Subscribe { session, filters, .. } => {
                let record = self.local.shard_state().session(session.incarnation);
                let Some(record) = record.filter(|record| !is_node(&record.client_id)) else { return };
                for (filter, _) in filters.iter().flatten() {
                    local_filters.begin(&record.client_id, session.incarnation, filter);
                }
            }
            Intent::Unsubscribe { session, filters, .. } => {
                filters.iter().flatten().for_each(|filter| local_filters.end(session.incarnation, filter));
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
        let Some(Changes { begun, ended }) = local_filters.changes() else { return };
        let frame = Frame::Listens { all: false, begun, ended }.encode(&[]);
        let established =
            self.links.iter().filter(|(_, link)| matches!(link.stage, LinkStage::Established { .. }));
        out.extend(established.map(|(peer, _)| Output::SendPeer { peer: *peer, frame: frame.clone() }));
    }

    /// Sends a peer the complete list of local filters.
    pub(super) fn advertise_all_filters(&self, peer: NodeId, gateway: &mut Gateway) {
        let Some(local_filters) = &self.local_filters else { return };
        let frame = Frame::Listens { all: true, begun: local_filters.advertised(), ended: Vec::new() };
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
        self.link(peer).has_filters |= all;
        if all && let Some(session) = self.local.shard_state().session_of(&self.name_of(peer)) {
            let asked =
                session.subscriptions.iter().filter(|(_, subscription)| !subscription.is_for_retained());
            let known = asked.map(|(filter, _)| ByteString::from(filter.as_str()));
            ended = known.filter(|filter| !begun.contains(filter)).collect();
        }
        // Keep `#` as a retained-only subscription, because retained messages go to all peers.
        if ended.extract_if(.., |filter| filter == ALL_TOPICS).next().is_some() {
            self.subscribe_default(conn, RetainHandling::Never, gateway);
        }
        for filters in begun.chunks(FILTERS_PER_PACKET_MAX) {
            subscribe(conn, filters.to_vec(), true, RetainHandling::Never, gateway);
        }
        for filters in ended.chunks(FILTERS_PER_PACKET_MAX) {
            let (filters, user) = (filters.to_vec(), UserProperties::default());
            inject_packet(conn, &Packet::Unsubscribe(Unsubscribe { id: REQUEST_ID, user, filters }), gateway);
        }
    }
}
