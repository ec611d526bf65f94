//! The partition policy: refuses client requests while a peer is unreachable, if so configured.

use super::{FederatedNode, is_internal};
use crate::api::Availability;
use crate::architecture::centralized::admission::PublishRefusal;
use crate::base::ids::{ConnId, NodeId};
use crate::codec::ReasonCode;
use crate::event::DropReason;
use crate::gateway::{ClientIntent, Gateway};
use std::collections::BTreeSet;

const PARTITION_REASON: &str = "this node cannot reach all other nodes";

/// MQTT has no specific reason code for a network partition.
const REFUSED: ReasonCode = ReasonCode::ImplementationSpecificError;

const PARTITIONED: PublishRefusal =
    PublishRefusal { reason: REFUSED, dropped: DropReason::Partition, text: PARTITION_REASON };

impl FederatedNode {
    /// Applies the partition policy to a client request. Returns the intent to process, or `None`
    /// if it was refused here.
    pub(super) fn apply_partition_policy(
        &mut self,
        intent: ClientIntent,
        gateway: &mut Gateway,
    ) -> Option<ClientIntent> {
        let policy = self.federation.partition_policy;
        let refuses = |service: Availability, conn: ConnId| {
            service == Availability::Refuse
                && !is_internal(conn)
                && self.links.values().any(|link| !link.is_linked)
        };
        match intent {
            ClientIntent::Attach { receipt, attach, .. } if refuses(policy.register, receipt.conn()) => {
                gateway.close_unavailable(receipt.conn(), PARTITION_REASON);
                gateway.abandon_attach(&attach.client_id);
                None
            }
            ClientIntent::Publish { conn, session, durable, receipt, inbound, message }
                if refuses(policy.publish, conn) =>
            {
                let taken = inbound.filter(|_| durable).map(|id| (session.session_id, id));
                self.local.refuse_publish(conn, receipt, taken, &message, &PARTITIONED, gateway);
                None
            }
            ClientIntent::Subscribe { session, durable, receipt, subscription_id, filters }
                if refuses(policy.subscribe, receipt.conn()) =>
            {
                let filters =
                    filters.into_iter().map(|filter| Err(filter.err().unwrap_or(REFUSED))).collect();
                Some(ClientIntent::Subscribe { session, durable, receipt, subscription_id, filters })
            }
            // The UNSUBACK of MQTT 3.1.1 cannot carry an error, so close the connection.
            ClientIntent::Unsubscribe { receipt, .. }
                if refuses(policy.unsubscribe, receipt.conn())
                    && !gateway.conns.can_refuse_in_ack(receipt.conn()) =>
            {
                gateway.refuse_to_serve(receipt.conn(), REFUSED, PARTITION_REASON);
                None
            }
            ClientIntent::Unsubscribe { session, durable, receipt, filters }
                if refuses(policy.unsubscribe, receipt.conn()) =>
            {
                let filters =
                    filters.into_iter().map(|filter| Err(filter.err().unwrap_or(REFUSED))).collect();
                Some(ClientIntent::Unsubscribe { session, durable, receipt, filters })
            }
            intent => Some(intent),
        }
    }

    /// Returns the CONNACK error, if the policy refuses a client because the `silent` peers have
    /// not responded to its migration request.
    pub(super) fn refusal_for_unresponsive(&self, silent: &BTreeSet<NodeId>) -> Option<ReasonCode> {
        let refuses = self.federation.partition_policy.register == Availability::Refuse && !silent.is_empty();
        refuses.then_some(ReasonCode::ServerUnavailable)
    }
}
