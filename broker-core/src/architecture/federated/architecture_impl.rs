//! The [`Architecture`] implementation of a federated node: a standalone broker plus links to its
//! peers.

use super::FederatedNode;
use super::peer_link::LinkStage;
use crate::api::{Availability, DiskSpace, ForwardPolicy, Output};
use crate::architecture::Architecture;
use crate::architecture::admin::AdminBackend;
use crate::architecture::inspect::NodeInspector;
use crate::base::ids::{NodeId, WriteId};
use crate::base::time::{Instant, WallTime};
use crate::extension::RoutingOptions;
use crate::gateway::{ClientIntent, Gateway, LedShardTotals};
use crate::message::Message;
use crate::shard::ShardState;
use crate::view::health::Health;
use crate::wal::message_files::SegmentIoQueues;
use bytes::Bytes;

impl Architecture for FederatedNode {
    fn machines(&self) -> Vec<&ShardState> {
        self.local.machines()
    }

    fn boot_epoch(&self) -> u64 {
        self.boot_epoch
    }

    fn segment_port(&mut self) -> &mut SegmentIoQueues {
        self.local.segment_port()
    }

    fn advance_backlog(&mut self, gateway: &mut Gateway) -> bool {
        self.local.advance_backlog(gateway)
    }

    fn admin(&self) -> &dyn AdminBackend {
        &self.local
    }

    fn admin_mut(&mut self) -> &mut dyn AdminBackend {
        &mut self.local
    }

    fn inspect(&self) -> &dyn NodeInspector {
        &self.local
    }

    fn configure_routing(&mut self, options: RoutingOptions, gateway: &Gateway) {
        self.configure(options, gateway);
    }

    fn on_intent(&mut self, intent: ClientIntent, gateway: &mut Gateway) {
        if let Some(intent) = self.hold_if_paused(intent, gateway) {
            self.accept_intent(intent, gateway);
        }
    }

    fn on_persisted(&mut self, write: WriteId, gateway: &mut Gateway) {
        self.local.on_persisted(write, gateway);
    }

    fn request_snapshot(&mut self) {
        self.local.request_snapshot();
    }

    fn on_snapshot(&mut self, is_stored: bool) {
        self.local.on_snapshot(is_stored);
    }

    fn on_timer(&mut self, now: Instant, gateway: &mut Gateway) {
        self.local.on_timer(now, gateway);
        self.maintain_links(now, gateway);
        self.router.iter_mut().for_each(|router| router.on_timer(now));
    }

    fn on_peer_up(&mut self, peer: NodeId, gateway: &mut Gateway) {
        self.link(peer).is_linked = true;
        if !self.is_stopping {
            self.start_handshake(peer, gateway);
            self.resend_migration_requests(peer, gateway);
        }
    }

    fn on_peer_frame(&mut self, peer: NodeId, frame: &Bytes, gateway: &mut Gateway) {
        if !self.is_stopping {
            self.on_frame(peer, frame, gateway);
        }
    }

    fn on_peer_down(&mut self, peer: NodeId, gateway: &mut Gateway) {
        let link = self.link(peer);
        link.is_linked = false;
        link.reset(LinkStage::Down).into_iter().for_each(|conn| gateway.on_connection_lost(conn));
        self.abort_migrations(peer, gateway);
        self.router.iter_mut().for_each(|router| router.on_peer_down(peer, gateway.now()));
    }

    fn set_wall(&mut self, now: Instant, wall: WallTime, gateway: &Gateway) {
        self.local.set_wall(now, wall, gateway);
    }

    fn set_room(&mut self, now: Instant, space: DiskSpace, gateway: &mut Gateway) {
        self.local.set_room(now, space, gateway);
    }

    fn advance(&mut self, gateway: &mut Gateway) {
        Architecture::advance(&mut self.local, gateway);
        self.close_bootstrap_connections(gateway);
        self.take_packets(gateway);
        self.update_tree(gateway);
        self.advance_migrations(false, gateway);
    }

    fn advance_turn(&mut self, gateway: &mut Gateway) {
        self.advance_migrations(true, gateway);
    }

    fn drain(&mut self, now: Instant, gateway: &mut Gateway) {
        self.report_consumed_bytes(false, gateway);
        self.local.drain(now, gateway);
        if let Some(at) = self.maintenance_at {
            self.schedule_maintenance(at, gateway);
        }
    }

    fn release(&mut self, out: &mut Vec<Output>, gateway: &mut Gateway) {
        // Send filter changes before `Settled`, which announces a migrated session: a peer confirms that
        // frame once it has committed the routes for the filters that it has received so far.
        self.advertise_filter_changes(out);
        self.release_router(out, gateway);
        self.send_settled(out);
        self.send_settled_notices(out, gateway);
        out.retain_mut(|output| {
            !self.is_migrated_session_end(output) && self.route_internal_output(output, gateway)
        });
    }

    fn led(&self) -> LedShardTotals {
        let mut totals = self.local.led();
        if self.federation.forward == ForwardPolicy::Durable {
            // Exclude the sessions of peer nodes from the client statistics.
            let nodes = self.links.len();
            totals.sessions = totals.sessions.saturating_sub(nodes);
            totals.subscriptions = totals.subscriptions.saturating_sub(nodes);
            totals.away =
                totals.away.saturating_sub(self.links.values().filter(|link| link.conn().is_none()).count());
        }
        totals
    }

    fn health(&self, own: NodeId) -> Health {
        let health = Health::unreplicated(own, self.links.iter().map(|(peer, link)| (*peer, link.is_linked)));
        let policy = self.federation.partition_policy;
        let refuses = [policy.register, policy.publish, policy.subscribe].contains(&Availability::Refuse);
        let missing = health.unreachable().next().filter(|_| refuses);
        let closed = missing
            .map(|peer| format!("the node is configured to refuse clients while node {peer} is unreachable"));
        Health { closed, backlog: self.local.backlog_usage(), ..health }
    }

    fn is_reporting(&self) -> bool {
        self.local.is_reporting()
    }

    fn report(&mut self, messages: Vec<Message>, gateway: &Gateway) {
        self.local.report(messages, gateway);
    }

    fn stop(&mut self, _: Instant) {
        self.is_stopping = true;
    }
}
