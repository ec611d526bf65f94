//! Builds the CONNACK and the state of a connected client, once the attach to the session is
//! committed.

use super::session_takeover::{AttachResult, ResumePosition};
use crate::base::lazy_box::LazyBox;
use crate::base::limits::Limits;
use crate::codec::ReasonCode;
use crate::codec::packet::{ConnAck, Version};
use crate::gateway::client::SharedGatewayState;
use crate::gateway::connected_client::{ClientLimits, ColdClientState, ConnectedClient};
use crate::gateway::connection::PendingConnAck;
use crate::gateway::inbound::order::InboundOrder;
use crate::gateway::keep_alive::KeepAlive;
use crate::gateway::outbound::delivery_cursor::{DeliveryCursor, DeliveryCursors};
use crate::gateway::topic_alias;
use crate::shard::SessionOwner;
use std::num::{NonZeroU16, NonZeroU32};

impl PendingConnAck {
    /// Builds the successful CONNACK. `present` is its Session Present flag.
    pub(super) fn connack(&self, present: bool, limits: &Limits) -> ConnAck {
        let connect = &self.connect;
        let mut connack = ConnAck::new(present, ReasonCode::Success);
        if connect.version == Version::V5 {
            let properties = &mut connack.properties;
            let requested = connect.properties.session_expiry_s.unwrap_or(0);
            properties.session_expiry_s = (requested != self.expiry_s).then_some(self.expiry_s);
            properties.receive_max = NonZeroU16::new(limits.receive_max);
            properties.packet_bytes_max = NonZeroU32::new(limits.packet_bytes_max);
            properties.assigned_client_id = self.assigned.then(|| connect.client_id.clone());
            properties.topic_alias_max = Some(limits.topic_alias_max).filter(|max| *max > 0);
            let changed = self.keep_alive_s != connect.keep_alive_s;
            properties.server_keep_alive_s = changed.then_some(self.keep_alive_s);
            if let Some(method) = &connect.properties.auth_method {
                properties.auth_method = Some(method.clone());
                properties.auth_data.clone_from(&connect.properties.auth_data);
            }
        }
        connack
    }

    /// Builds the state of the connected client.
    pub(super) fn to_connected(
        &self,
        attached: &AttachResult<'_>,
        node_limits: &Limits,
        shared: &SharedGatewayState,
    ) -> ConnectedClient {
        let mut cursors = DeliveryCursors::default();
        for ResumePosition { shard, base, sent } in attached.from {
            cursors.add(DeliveryCursor::new(shared.id_ranges, *shard, *base, *sent));
        }
        let connect = &self.connect;
        let properties = &connect.properties;
        let limits = ClientLimits {
            receive_max: self.receive_max,
            topic_alias_max: properties.topic_alias_max.unwrap_or(0).min(node_limits.topic_alias_out_max),
            problem_information: properties.request_problem_information.unwrap_or(true),
        };
        let mut cold = LazyBox::<ColdClientState>::default();
        if limits.topic_alias_max > 0 {
            cold.aliases_out = LazyBox::new(topic_alias::OutgoingAliases::new(limits.topic_alias_max));
        }
        ConnectedClient {
            client_id: connect.client_id.clone(),
            user: LazyBox::of(SessionOwner::of(connect.user_name.as_ref())),
            session: attached.session,
            durable: attached.durable,
            is_resumed: attached.present,
            expiry_s: self.expiry_s,
            requested_expiry: properties.session_expiry_s.is_some_and(|seconds| seconds > 0),
            version: connect.version,
            permissions: self.permissions.clone(),
            will: self.will_topic.clone().map(Box::new),
            keep_alive: KeepAlive::new(self.keep_alive_s, shared.turn.now),
            limits,
            awaiting_pubrel: LazyBox::default(),
            unacknowledged: 0,
            uncommitted: 0,
            order: InboundOrder::default(),
            subscriptions: LazyBox::default(),
            local: None,
            local_queue: LazyBox::default(),
            local_queue_bytes: 0,
            cold,
            cursors,
        }
    }
}
