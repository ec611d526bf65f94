//! Gateway leases. A shard keeps a gateway's state only while the gateway renews its lease there.

use super::ShardClient;
use super::stream::{PublishContext, RequestContext};
use crate::admin::AdminError;
use crate::architecture::ownership::LEASE_RENEWAL_INTERVAL;
use crate::architecture::ownership::peer::frame::{Frame, Frames, OutgoingFrame};
use crate::base::ids::{ConnId, ShardId};
use crate::base::time::{Duration, Instant};
use crate::event::Event;
use crate::gateway::Gateway;
use crate::probe::ProbeEvent;
use crate::shard::GatewayId;
use std::collections::BTreeSet;

/// How long a gateway's lease with a shard is valid, measured from the send time of the last
/// confirmed renewal. When it expires, the gateway disconnects the clients that depend on the
/// shard. The shard waits two seconds longer before it drops the gateway's state.
const GATEWAY_LEASE: Duration = Duration::from_secs(8);

impl ShardClient {
    /// Handles a leader's confirmation of the lease renewal that was sent at `at`. `has_overtaken` says
    /// whether the renewal may have reached the leader before earlier requests.
    pub(crate) fn on_renewed(
        &mut self,
        shard: ShardId,
        from: GatewayId,
        at: Instant,
        now: Instant,
        last: u64,
        has_overtaken: bool,
    ) {
        let stream = self.stream(shard);
        // `last` is 0 if the shard has no state for this gateway: either it dropped the state, or the first
        // request is still on its way. While the lease is valid, only the latter is possible.
        let is_trusted = match stream.applied {
            0 => stream.used_since.max(stream.renewed_at).is_some_and(|since| now <= since + GATEWAY_LEASE),
            _ => last > 0,
        };
        if stream.gateway == from && is_trusted && (last > 0 || stream.requests.answered() == 1) {
            stream.renewed_at = stream.renewed_at.max(Some(at));
            stream.note_applied(last, has_overtaken);
        }
    }

    /// Checks all leases, and closes the clients that depend on a shard whose lease has expired.
    pub(crate) fn expire_leases(&mut self, gateway: &mut Gateway) {
        for shard in self.placement.clone().all() {
            let stream = self.stream(shard);
            let Some(used_since) = stream.used_since else { continue };
            let renewed_at = stream.renewed_at.map_or(used_since, |renewed_at| renewed_at.max(used_since));
            if gateway.now().saturating_since(renewed_at) > GATEWAY_LEASE {
                self.on_lease_lost(shard, gateway);
            }
        }
    }

    /// Renews the lease with each shard in use. Also reports the delivery progress of clean
    /// sessions, and resends the session queries of pending CONNECTs.
    pub(crate) fn renew(&mut self, gateway: &mut Gateway, out: &mut Frames) {
        let at = gateway.now();
        self.retry_pending_attaches(gateway, out);
        for shard in self.placement.clone().all() {
            let stream = self.stream(shard);
            if stream.used_since.is_none() {
                continue;
            }
            if stream.clean_next.is_some_and(|next| next > stream.clean_reported) {
                stream.report_clean_progress(at);
            }
            let gateway = stream.gateway;
            if let Some(to) = stream.requests.leader() {
                out.push(OutgoingFrame { to, frame: Frame::Renew { shard, gateway, at } });
            }
        }
    }

    /// Handles an expired or rejected lease. Closes every client that depends on the shard (for its
    /// session, a subscription or a pending answer), and starts a new generation of the request
    /// stream.
    pub(super) fn on_lease_lost(&mut self, shard: ShardId, gateway: &mut Gateway) {
        marker!(GatewayLeaseLost);
        let mut lost: BTreeSet<ConnId> = BTreeSet::new();
        for (conn, client) in &self.clients {
            let is_subscribed = client
                .clean_filters
                .iter()
                .any(|filter| self.placement.filter_shards(filter).contains(shard));
            let held = client.held.iter().any(|held| held.shard == shard);
            if client.session.session_id.shard() == shard
                || is_subscribed
                || held
                || gateway.conns.has_shard_queue(*conn, shard)
            {
                lost.insert(*conn);
            }
        }
        for ((_, multi_ack), _) in std::mem::take(&mut self.stream(shard).ending) {
            lost.extend(self.multi_acks.abandon(multi_ack));
        }
        for subscription in std::mem::take(&mut self.stream(shard).deferred).iter() {
            lost.extend(self.multi_acks.abandon(subscription.multi_ack));
        }
        lost.extend(self.stream(shard).unlogged.take_all().iter().map(|(_, pending)| pending.conn));
        lost.extend(self.stream(shard).cursors.values());
        self.admission.on_stream_restart(shard);
        for on_commit in self.stream(shard).start_next_generation() {
            self.yields.on_answer(on_commit.sessions());
            match on_commit {
                RequestContext::Silent | RequestContext::Report => {}
                RequestContext::Admin { number } => {
                    self.admin_responses.push((number, Err(AdminError::Undecided)));
                }
                RequestContext::Attach { receipt, .. }
                | RequestContext::Detach { receipt: Some(receipt), .. } => {
                    lost.insert(receipt.conn());
                }
                RequestContext::Publish(PublishContext { conn, .. })
                | RequestContext::Refusal { conn, .. }
                | RequestContext::Retained { conn, .. }
                | RequestContext::Touch { conn, .. } => {
                    lost.insert(conn);
                }
                RequestContext::Part { multi_ack, .. } => lost.extend(self.multi_acks.abandon(multi_ack)),
                RequestContext::CleanBatch(parts) => {
                    lost.extend(parts.into_iter().filter_map(|(number, _)| self.multi_acks.abandon(number)));
                }
                RequestContext::Progress { session, .. } => lost.extend(self.conns.get(&session.session_id)),
                RequestContext::ProgressBatch(sessions) => {
                    lost.extend(sessions.iter().filter_map(|session| self.conns.get(&session.session_id)));
                }
                RequestContext::Detach { receipt: None, .. } => {}
            }
        }
        gateway.turn().event(Event::LeaseLost { shard });
        probe!(ProbeEvent::LeaseLost { shard, closed: lost.iter().copied().collect() });
        for conn in lost {
            gateway.close_unavailable(conn, "this node's lease with a shard has expired");
        }
    }

    /// Renews the lease at once if recent renewals are unconfirmed, because the shard's new leader may fail
    /// before the next periodic renewal.
    pub(super) fn renew_if_overdue(&mut self, shard: ShardId, at: Instant, out: &mut Frames) {
        let stream = self.stream(shard);
        let is_overdue = stream
            .used_since
            .max(stream.renewed_at)
            .is_some_and(|since| at >= since + 2 * LEASE_RENEWAL_INTERVAL);
        if let Some(to) = stream.requests.leader().filter(|_| is_overdue) {
            out.push(OutgoingFrame { to, frame: Frame::Renew { shard, gateway: stream.gateway, at } });
        }
    }
}
