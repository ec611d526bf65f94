//! Subscription-based forwarding. Each node advertises its clients' topic filters, and peers
//! forward only matching publishes.

use super::frame::Frame;
use super::local_subscriptions::{Changes, LocalSubscriptions};
use super::peer_link::LinkStage;
use super::{EVERYTHING, Federated, REQUEST_ID, say, subscribe};
use crate::api::Output;
use crate::base::ids::NodeId;
use crate::codec::packet::{Packet, RetainHandling, Unsubscribe, UserProperties};
use crate::event::Event;
use crate::gateway::{Gateway, Intent};
use crate::message::is_node;
use crate::topic::TopicFilter;
use bytestring::ByteString;

/// The maximum number of filters in one injected SUBSCRIBE or UNSUBSCRIBE.
const FILTERS_AT_ONCE: usize = 512;

impl Federated {
    /// Collects the filters of all client sessions recovered from disk.
    pub(super) fn recovered_subscriptions(&self) -> LocalSubscriptions {
        let mut listened = LocalSubscriptions::default();
        for session in self.home.machine().sessions().filter(|session| !is_node(&session.client_id)) {
            for filter in session.subscriptions.keys() {
                listened.begin(&session.client_id, session.incarnation, filter);
            }
        }
        listened.changes();
        listened
    }

    /// Updates the advertised filters for a client's SUBSCRIBE or UNSUBSCRIBE, before it is
    /// applied.
    pub(super) fn note_subscriptions(&mut self, intent: &Intent) {
        let Some(listened) = &mut self.listened else { return };
        match intent {
            Intent::Subscribe { session, filters, .. } => {
                let held = self.home.machine().session(session.incarnation);
                let Some(held) = held.filter(|held| !is_node(&held.client_id)) else { return };
                for (filter, _) in filters.iter().flatten() {
                    listened.begin(&held.client_id, session.incarnation, filter);
                }
            }
            Intent::Unsubscribe { session, filters, .. } => {
                filters.iter().flatten().for_each(|filter| listened.end(session.incarnation, filter));
            }
            _ => {}
        }
    }

    /// Advertises the changed filters to all peers, at the end of an event-loop turn.
    pub(super) fn advertise_filter_changes(&mut self, out: &mut Vec<Output>) {
        let Some(listened) = &mut self.listened else { return };
        for output in &*out {
            if let Output::Event(Event::SessionEnded { client_id, .. }) = output {
                listened.end_sessions(client_id, |session| self.home.machine().session(session).is_some());
            }
        }
        let Some(Changes { begun, ended }) = listened.changes() else { return };
        let frame = Frame::Listens { all: false, begun, ended }.encode(&[]);
        let met = self.roads.iter().filter(|(_, road)| matches!(road.stage, LinkStage::Met { .. }));
        out.extend(met.map(|(peer, _)| Output::SendPeer { peer: *peer, frame: frame.clone() }));
    }

    /// Sends a peer the complete list of local filters.
    pub(super) fn advertise_all_filters(&self, peer: NodeId, gateway: &mut Gateway) {
        let Some(listened) = &self.listened else { return };
        let frame = Frame::Listens { all: true, begun: listened.told(), ended: Vec::new() };
        gateway.output(Output::SendPeer { peer, frame: frame.encode(&[]) });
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
        let Some(conn) = self.road(peer).conn() else { return };
        let are_filters = begun.iter().chain(&ended).all(|text| TopicFilter::parse(text).is_ok());
        if !are_filters {
            return gateway.event(Event::PeerFrameRefused { peer });
        }
        if all && let Some(session) = self.home.machine().session_of(&self.name_of(peer)) {
            let asked = session.subscriptions.iter().filter(|(_, held)| !held.is_for_retained());
            let held = asked.map(|(filter, _)| ByteString::from(filter.as_str()));
            ended = held.filter(|held| !begun.contains(held)).collect();
        }
        // Keep `#` as a retained-only subscription, because retained messages go to all peers.
        if ended.extract_if(.., |filter| filter == EVERYTHING).next().is_some() {
            self.listen(conn, RetainHandling::Never, gateway);
        }
        for filters in begun.chunks(FILTERS_AT_ONCE) {
            subscribe(conn, filters.to_vec(), true, RetainHandling::Never, gateway);
        }
        for filters in ended.chunks(FILTERS_AT_ONCE) {
            let (filters, user) = (filters.to_vec(), UserProperties::default());
            say(conn, &Packet::Unsubscribe(Unsubscribe { id: REQUEST_ID, user, filters }), gateway);
        }
    }
}
