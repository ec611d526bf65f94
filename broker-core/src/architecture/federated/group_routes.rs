//! Advertises shared subscriptions to peers, and makes a peer's session a member of the groups that the
//! peer advertises. The shard state then chooses one node for each message and group.

use super::frame::{Frame, send_frame};
use super::local_subscriptions::FilterChanges;
use super::{FILTERS_PER_PACKET_MAX, FederatedNode, subscribe_with_id, unsubscribe};
use crate::api::RoutingPolicy;
use crate::base::collect::CollectBTree as _;
use crate::base::ids::NodeId;
use crate::codec::packet::RetainHandling;
use crate::event::Event;
use crate::gateway::Gateway;
use crate::message::audience::NON_SHARED;
use crate::shard::MemberAvailability;
use crate::topic::TopicFilter;
use bytestring::ByteString;
use std::collections::BTreeSet;

/// Each changed shared subscription with the state of its most available member, or `None` if withdrawn.
type GroupChanges = [(TopicFilter, Option<MemberAvailability>)];

impl FederatedNode {
    /// Whether shared subscriptions span nodes. An extension advertises them as plain filters,
    /// because a copy for a group would bypass its routing strategy.
    pub(super) fn supports_groups(&self) -> bool {
        self.federation.policy == RoutingPolicy::Routes
    }

    /// The subscription identifier for a peer's non-shared filters. It marks the forwarded messages as meant
    /// for the peer's non-shared subscribers.
    pub(super) fn route_id(&self) -> Option<u32> {
        self.supports_groups().then_some(NON_SHARED)
    }

    /// Returns the groups that have changed since the last call.
    pub(super) fn group_changes(&mut self) -> Vec<(TopicFilter, Option<MemberAvailability>)> {
        for (session, group) in self.local.take_member_changes() {
            match group {
                Some(group) => self.local_groups.update(session, group, self.local.shard_state()),
                None => self.local_groups.update_session(session, self.local.shard_state()),
            }
        }
        self.local_groups.changes()
    }

    /// Sends a peer the complete list of local groups.
    pub(super) fn advertise_all_groups(&self, peer: NodeId, gateway: &mut Gateway) {
        let groups = self.local_groups.advertised().iter();
        let groups: Vec<_> = groups.map(|(group, presence)| (group.clone(), Some(*presence))).collect();
        send_frame(peer, &groups_frame(true, &groups), gateway);
    }

    /// The filters of the local groups, without their share names.
    pub(super) fn group_filters(&self) -> BTreeSet<ByteString> {
        self.local_groups.advertised().keys().map(|group| group.as_str().into()).collect_btree()
    }

    /// Merges the changes of filters and groups into plain filters, for an extension.
    pub(super) fn merged_changes(
        &self,
        filters: Option<&FilterChanges>,
        groups: &GroupChanges,
    ) -> FilterChanges {
        let FilterChanges { mut begun, mut ended } = filters.cloned().unwrap_or_default();
        for (group, presence) in groups {
            let list = if presence.is_some() { &mut begun } else { &mut ended };
            list.push(group.as_str().into());
        }
        if let Some(local_filters) = self.local_filters.as_ref().filter(|_| !ended.is_empty()) {
            let shared = self.group_filters();
            ended.retain(|filter| !shared.contains(filter) && !local_filters.is_advertised(filter));
        }
        FilterChanges { begun, ended }
    }

    /// Applies a peer's advertised groups to its session on this node.
    pub(super) fn on_group_advertisement(
        &mut self,
        peer: NodeId,
        all: bool,
        groups: &[(ByteString, Option<MemberAvailability>)],
        gateway: &mut Gateway,
    ) {
        let Some(conn) = self.link(peer).conn() else { return };
        let is_group = |text| TopicFilter::parse(text).is_ok_and(|filter| filter.share().is_some());
        if !groups.iter().all(|(text, _)| is_group(text)) {
            return gateway.event(Event::PeerFrameRefused { peer });
        }
        let with = |wanted| -> Vec<ByteString> {
            groups.iter().filter(|(_, presence)| *presence == wanted).map(|(text, _)| text.clone()).collect()
        };
        for presence in MemberAvailability::ALL {
            let id = Some(presence as u32);
            for filters in with(Some(presence)).chunks(FILTERS_PER_PACKET_MAX) {
                // A shared subscription must not have No Local. [MQTT-3.8.3-4]
                subscribe_with_id(conn, filters.to_vec(), false, RetainHandling::Never, id, gateway);
            }
        }
        let mut ended = with(None);
        if all && let Some(session) = self.local.shard_state().session_of(&self.name_of(peer)) {
            let listed: BTreeSet<&ByteString> = groups.iter().map(|(text, _)| text).collect_btree();
            let known = session.subscriptions.keys().filter(|filter| filter.share().is_some());
            ended.extend(known.map(text_of).filter(|text| !listed.contains(text)));
        }
        unsubscribe(conn, &ended, gateway);
    }

    /// Removes a migrated session from its shared subscriptions on this node, once the routes to its new node
    /// exist. Messages that still arrive for them are forwarded.
    pub(super) fn leave_groups_after_migration(&mut self, key: (NodeId, u64), gateway: &Gateway) {
        let Some(outbound) = self.migrations.outbound.update(key) else { return };
        let is_returning = self.migrations.inbound.of_client(&outbound.client_id).next().is_some()
            || self.migrations.pending_connects.of_client(&outbound.client_id).next().is_some();
        if gateway.is_open(outbound.conn) && !is_returning {
            self.local.leave_groups(&outbound.client_id, gateway);
        }
    }
}

pub(super) fn groups_frame(all: bool, groups: &GroupChanges) -> Frame {
    Frame::Groups {
        all,
        groups: groups.iter().map(|(group, presence)| (text_of(group), *presence)).collect(),
    }
}

fn text_of(group: &TopicFilter) -> ByteString {
    group.to_string().into()
}
