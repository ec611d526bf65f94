//! Turns the answers of shards into packets for clients. This is the last step of a request.

use super::ShardClient;
use super::ack_order::PublishSequence;
use super::client::RefusedPublish;
use super::gather::GatherPart;
use super::stream::OnAnswer;
use super::stream::deferred::DeferredSubscription;
use crate::architecture::admin::Response;
use crate::architecture::effects;
use crate::architecture::ownership::peer::frame::OutgoingFrame;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::{ConnId, PacketId, ShardId};
use crate::codec::ReasonCode;
use crate::gateway::Gateway;
use crate::gateway::inbound::acknowledge::Answer;
use crate::replication::Committed;
use crate::shard::{GatewayId, Verdict};

impl ShardClient {
    /// Handles a shard's answer to a request.
    pub(crate) fn on_answer(
        &mut self,
        shard: ShardId,
        from: GatewayId,
        sequence: u64,
        verdict: Verdict,
        gateway: &mut Gateway,
        out: &mut Vec<OutgoingFrame>,
    ) {
        let stream = self.stream(shard);
        if stream.gateway != from {
            return;
        }
        match verdict {
            Verdict::OutOfTurn { expected } => return stream.requests.resend_from(expected),
            Verdict::UnknownProducer => return self.on_lease_lost(shard, gateway),
            Verdict::AnsweredBefore => return,
            _ => {}
        }
        let Some((ticket, committed)) = stream.requests.on_answer(sequence) else { return };
        self.admission.on_dequeued(shard, sequence);
        self.yields.on_answer(ticket.sessions());
        if let (OnAnswer::Publish { conn, .. }, Verdict::QueueFull) = (&ticket, &verdict) {
            gateway.on_queue_full(*conn);
        }
        self.on_verdict(ticket, committed, verdict, shard, gateway, out);
    }

    fn on_verdict(
        &mut self,
        ticket: OnAnswer,
        committed: Committed,
        verdict: Verdict,
        shard: ShardId,
        gateway: &mut Gateway,
        out: &mut Vec<OutgoingFrame>,
    ) {
        match ticket {
            OnAnswer::Silent | OnAnswer::Report => {}
            OnAnswer::Admin { number } => self.admin_responses.push((number, Ok(Response::Shard(verdict)))),
            OnAnswer::Attach { receipt, claim, named, attach } => match verdict {
                // The attach's precondition failed: another connection attached first, or this
                // request was the probe that precedes an attach with a will (see `attach`). Retry
                // with the session's current attachment as the precondition.
                Verdict::AttachedSince { .. } if gateway.is_attaching(receipt.conn()) => {
                    gateway.set_will_in_doubt(receipt.conn(), false);
                    self.begin_attach(receipt, claim, attach, out);
                }
                Verdict::NotOwner { owner } => {
                    gateway.refuse_non_owner(receipt, committed, &owner);
                    // While the cluster's feature level is being raised, this CONNECT may have
                    // paused the owner's connection in preparation for a takeover. The takeover has
                    // failed, so close that connection instead of leaving it paused.
                    gateway.abandon_attach(&attach.client_id);
                }
                Verdict::Admin(_) => gateway.refuse_during_restore(receipt, committed),
                Verdict::AttachedSince { .. } => gateway.abandon_attach(&attach.client_id),
                verdict => {
                    self.on_attached(receipt, committed, &attach, &verdict, gateway, out);
                    if let Verdict::Attached { session, .. } = verdict
                        && !named
                        && self.level >= FeatureLevel::OWNED_SESSIONS
                    {
                        self.record_owner(session, claim.user, gateway.now());
                    }
                }
            },
            OnAnswer::Detach { receipt, .. } => {
                if let Some(receipt) = receipt {
                    gateway.confirm(receipt, committed, Answer::Reason(ReasonCode::Success));
                }
            }
            OnAnswer::Publish { conn, session, ack_slot, id, unlogged_id } => {
                self.stream(shard).settled(unlogged_id);
                match publish_reason(&verdict) {
                    Some(reason) => {
                        self.on_published(conn, (ack_slot, id), committed, reason, shard, gateway);
                    }
                    None => self.evict(session, gateway),
                }
            }
            OnAnswer::Refusal { conn, session, ack_slot } => match verdict {
                Verdict::Released { known } => self.on_refused(conn, ack_slot, known, committed, gateway),
                _ => self.evict(session, gateway),
            },
            OnAnswer::Touch { conn, session, shard } => match verdict {
                Verdict::Touched => {
                    if let Some(client) = self.clients.get_mut(&conn) {
                        client.touched.insert(shard);
                    }
                    self.send_held_publishes(conn, gateway.now());
                }
                _ => self.evict(session, gateway),
            },
            OnAnswer::Part { gather, part } => {
                let is_hub_request = part.is_hub_request();
                match (part, verdict) {
                    (GatherPart::HubSubscribe { filter, tag }, Verdict::HubBusy { tail, retained }) => {
                        let subscription = DeferredSubscription { gather, filter, tag, retained };
                        self.defer_hub_subscription(shard, subscription, tail, gateway.now());
                    }
                    (part, verdict) => self.on_part(gather, part, committed, verdict, shard, gateway, out),
                }
                if is_hub_request {
                    self.on_hub_subscription_answered(shard, out);
                }
            }
            OnAnswer::ProgressBatch(_) => {
                if let Verdict::PartlyFenced(fenced) = verdict {
                    fenced.into_iter().for_each(|session| self.evict(session, gateway));
                }
            }
            OnAnswer::Progress { session, receipt } => match (verdict, receipt) {
                (Verdict::Fenced, _) => self.evict(session, gateway),
                (_, Some(receipt)) => {
                    gateway.confirm(receipt, committed, Answer::Reason(ReasonCode::Success));
                }
                (_, None) => {}
            },
        }
    }

    /// Records a shard's verdict on a publish. The acknowledgement is sent after those of the
    /// connection's earlier publishes.
    fn on_published(
        &mut self,
        conn: ConnId,
        (ack_slot, id): (Option<PublishSequence>, Option<PacketId>),
        committed: Committed,
        reason: ReasonCode,
        shard: ShardId,
        gateway: &mut Gateway,
    ) {
        let (_, term) = self.stream(shard).requests.leadership();
        let Some(client) = self.clients.get_mut(&conn) else { return };
        client.path(shard).on_logged_answer(term);
        if let Some(id) = id.filter(|_| reason.is_error()) {
            client.inbound.remove(&id);
        }
        match ack_slot {
            Some(ack_slot) => {
                client.acks.finish(ack_slot, Some((committed, Answer::Reason(reason))));
                self.flush_publish_acks(conn, gateway);
            }
            // QoS 0 is not acknowledged.
            None => {
                client.answered_qos0(shard);
                gateway.remove_uncommitted(conn);
            }
        }
        self.send_held_publishes(conn, gateway.now());
    }

    /// Handles a shard's answer to the query whether it already holds a QoS 2 publish that the
    /// gateway is about to refuse. `was_taken` means that the shard accepted the publish on an
    /// earlier connection.
    fn on_refused(
        &mut self,
        conn: ConnId,
        ack_slot: PublishSequence,
        was_taken: bool,
        committed: Committed,
        gateway: &mut Gateway,
    ) {
        let Some(client) = self.clients.get_mut(&conn) else { return };
        let Some(refused) = client.refusals.get_mut(&ack_slot) else { return };
        refused.remaining -= 1;
        if was_taken {
            refused.reason = ReasonCode::Success;
        }
        if refused.remaining > 0 {
            return;
        }
        if let Some(RefusedPublish { reason, .. }) = client.refusals.remove(&ack_slot) {
            client.acks.finish(ack_slot, Some((committed, Answer::Reason(reason))));
            self.flush_publish_acks(conn, gateway);
        }
    }

    /// Sends a connection's publish acknowledgements in order, up to the first unanswered publish.
    pub(super) fn flush_publish_acks(&mut self, conn: ConnId, gateway: &mut Gateway) {
        while let Some((receipt, answer)) = self.clients.get_mut(&conn).and_then(|client| client.acks.next())
        {
            gateway.remove_uncommitted(conn);
            self.admission.on_answered(&receipt);
            if let Some((committed, answer)) = answer {
                gateway.confirm(receipt, committed, answer);
            }
        }
    }
}

/// The reason code for the publisher, or `None` if another connection has taken over its session.
fn publish_reason(verdict: &Verdict) -> Option<ReasonCode> {
    match verdict {
        Verdict::Accepted { matched } => Some(effects::accepted(*matched)),
        Verdict::Duplicate => Some(ReasonCode::Success),
        Verdict::RetainedFull | Verdict::QueueFull => Some(ReasonCode::QuotaExceeded),
        _ => None,
    }
}
