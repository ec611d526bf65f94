//! Switches the routes of a migrated session to its new node, the *requester*, with `Settled` frames.
//!
//! | from | to | meaning |
//! |---|---|---|
//! | the requester | each node | The session has arrived, and its filters have been advertised. |
//! | each node | the requester | The routes are committed. CONNACK waits briefly for these frames, because the holder cannot pass on QoS 0 messages. |
//! | each node | the holder | Earlier messages are sent, and later messages go to the requester. |
//! | each node, again | the holder | The earlier messages are acknowledged. A holder that has refused or buffered messages waits for this repetition. |
//!
//! Older versions send only the first and the third kind.

use super::FederatedNode;
use super::frame::{Frame, send_frame};
use super::migration_state::{PendingRouteNotice, RouteConfirmation};
use crate::api::Output;
use crate::base::ids::NodeId;
use crate::base::time::Duration;
use crate::gateway::Gateway;

/// How long to wait for a peer's second `Settled` frame, which confirms that its earlier messages were
/// accepted. A link that stays open this long proves the same, because a refused message closes the link.
const REPETITION_TIMEOUT: Duration = Duration::from_secs(5);

impl FederatedNode {
    pub(super) fn on_settled(
        &mut self,
        from: NodeId,
        requester: NodeId,
        holder: NodeId,
        number: u64,
        gateway: &Gateway,
    ) {
        let (is_caught_up, conn) = (self.is_caught_up_with(from, gateway), self.link(from).conn());
        let mut is_arrival = from == requester;
        if requester == self.own {
            if let Some(connect) = self.migrations.pending_connects.update(number) {
                connect.unconfirmed_peers.remove(&from);
            }
        } else if holder == self.own {
            let Some(outbound) = self.migrations.outbound.update((requester, number)) else { return };
            // Confirm the session's arrival only once: an older version answers each confirmation with
            // another `Settled` frame.
            is_arrival = is_arrival && !std::mem::replace(&mut outbound.has_arrived, true);
            if outbound.settled_early.remove(&from).is_some() || is_caught_up {
                // Messages that the peer forwarded earlier may not be in the session's queue yet. So record
                // that the peer routes to the new node only once all WAL records proposed so far are
                // applied.
                outbound.settling.push((from, self.local.proposed()));
            } else {
                outbound.settled_early.insert(from, (conn, gateway.now()));
            }
        }
        if is_arrival {
            self.migrations.awaiting_routes.entry(requester).or_default().push((holder, number));
        }
    }

    /// Stops waiting for a peer's second `Settled` frame once its link has been open for the timeout.
    pub(super) fn expire_early_settled(&mut self, gateway: &Gateway) {
        for key in self.migrations.outbound.keys() {
            let Some(outbound) = self.migrations.outbound.poll(key) else { continue };
            outbound.settled_early.retain(|node, (conn, since)| {
                let current =
                    self.links.get(node).and_then(|link| link.conn()).filter(|conn| gateway.is_open(*conn));
                if current.is_none() || current != *conn {
                    (*conn, *since) = (current, gateway.now());
                }
                let has_expired = gateway.now() >= *since + REPETITION_TIMEOUT
                    && current.is_some_and(|conn| gateway.has_no_pending_packets(conn));
                outbound.settling.extend(has_expired.then(|| (*node, self.local.proposed())));
                !has_expired
            });
        }
    }

    /// Tells the new and the old node of each migrated session that this node now has routes for the
    /// session's subscriptions.
    pub(super) fn confirm_routes(&mut self, gateway: &mut Gateway) {
        let requesters = self.migrations.awaiting_routes.keys().copied();
        let ready: Vec<NodeId> = requesters.filter(|node| self.is_caught_up_with(*node, gateway)).collect();
        for requester in ready {
            for (holder, number) in self.migrations.awaiting_routes.remove(&requester).unwrap_or_default() {
                if holder == self.own {
                    self.leave_groups_after_migration((requester, number), gateway);
                }
                let written = self.local.proposed();
                self.migrations.uncommitted_routes.push_back(RouteConfirmation {
                    requester,
                    holder,
                    number,
                    written,
                });
                if holder != self.own {
                    self.note_settled(requester, holder, number);
                } else if let Some(outbound) = self.migrations.outbound.update((requester, number)) {
                    outbound.settling.push((self.own, written));
                }
            }
        }
        while let Some(RouteConfirmation { requester, holder, number, .. }) =
            self.migrations.uncommitted_routes.pop_front_if(|routes| self.local.has_applied(routes.written))
        {
            send_frame(requester, &Frame::Settled { requester, holder, number }, gateway);
        }
    }

    pub(super) fn note_settled(&mut self, requester: NodeId, holder: NodeId, number: u64) {
        let written = self.local.proposed();
        let notice = PendingRouteNotice { requester, holder, number, written, behind: None, is_sent: false };
        self.migrations.notices.entry((requester, holder, number)).or_insert(notice);
    }

    /// Tells the source node of each migration, with a `Settled` frame, that this node now routes
    /// to the session's new node. Each frame waits until the messages queued earlier for the source
    /// node are sent.
    pub(super) fn send_settled_notices(&mut self, out: &mut Vec<Output>, gateway: &Gateway) {
        for (key, mut notice) in std::mem::take(&mut self.migrations.notices) {
            if notice.behind.is_none() && self.local.has_applied(notice.written) {
                notice.behind = Some(self.local.queue_end(&self.name_of(notice.holder)));
            }
            let conn = self.link(notice.holder).conn().filter(|conn| gateway.is_open(*conn));
            if let Some((end, conn)) = notice.behind.zip(conn) {
                let PendingRouteNotice { requester, holder, number, .. } = notice;
                let settled = || Output::SendPeer {
                    peer: holder,
                    frame: Frame::Settled { requester, holder, number }.encode(&[]),
                };
                if !notice.is_sent && gateway.has_sent(conn, end) {
                    notice.is_sent = true;
                    out.push(settled());
                }
                if gateway.conns.has_acknowledged(conn, end) {
                    out.push(settled());
                    continue;
                }
            }
            self.migrations.notices.insert(key, notice);
        }
    }
}
