//! The [`Architecture`] implementation of a federated node: a standalone broker plus links to its
//! peers.

use super::peer_link::LinkStage;
use super::{Federated, is_stand_in};
use crate::api::{Availability, DiskSpace, Forward, Output};
use crate::architecture::Architecture;
use crate::base::ids::{NodeId, WriteId};
use crate::base::time::{Instant, WallTime};
use crate::gateway::{Gateway, Intent, LeaderTotals};
use crate::message::Message;
use crate::shard::ShardState;
use crate::view::health::Health;
use bytes::Bytes;

impl Architecture for Federated {
    fn machines(&self) -> Vec<&ShardState> {
        self.home.machines()
    }

    fn life(&self) -> u64 {
        self.life
    }

    fn on_intent(&mut self, intent: Intent, gateway: &mut Gateway) {
        let Some(intent) = self.apply_partition_policy(intent, gateway) else { return };
        match intent {
            Intent::Attach { receipt, claim, attach }
                if self.migrates_sessions() && !is_stand_in(receipt.conn()) =>
            {
                self.on_arrival(receipt, claim, attach, gateway);
            }
            intent => {
                self.note_subscriptions(&intent);
                self.home.on_intent(intent, gateway);
            }
        }
    }

    fn on_persisted(&mut self, write: WriteId, gateway: &mut Gateway) {
        self.home.on_persisted(write, gateway);
    }

    fn on_snapshot(&mut self, is_stored: bool) {
        self.home.on_snapshot(is_stored);
    }

    fn on_timer(&mut self, now: Instant, gateway: &mut Gateway) {
        self.home.on_timer(now, gateway);
        self.maintain_links(now, gateway);
    }

    fn on_peer_up(&mut self, peer: NodeId, gateway: &mut Gateway) {
        self.road(peer).is_linked = true;
        if !self.is_stopping {
            self.greet(peer, gateway);
            self.ask_again(peer, gateway);
        }
    }

    fn on_peer_frame(&mut self, peer: NodeId, frame: &Bytes, gateway: &mut Gateway) {
        if !self.is_stopping {
            self.on_frame(peer, frame, gateway);
        }
    }

    fn on_peer_down(&mut self, peer: NodeId, gateway: &mut Gateway) {
        let road = self.road(peer);
        road.is_linked = false;
        road.leave(LinkStage::Apart).into_iter().for_each(|conn| gateway.lost(conn));
        self.abort_migrations(peer, gateway);
    }

    fn set_wall(&mut self, now: Instant, wall: WallTime, gateway: &Gateway) {
        Architecture::set_wall(&mut self.home, now, wall, gateway);
    }

    fn set_room(&mut self, now: Instant, room: DiskSpace, gateway: &mut Gateway) {
        Architecture::set_room(&mut self.home, now, room, gateway);
    }

    fn advance(&mut self, gateway: &mut Gateway) {
        Architecture::advance(&mut self.home, gateway);
        self.close_bootstrap_connections(gateway);
        self.take_packets(gateway);
        self.update_tree(gateway);
        self.advance_migrations(gateway);
    }

    fn drain(&mut self, now: Instant, gateway: &mut Gateway) {
        self.report_consumed_bytes(false, gateway);
        self.home.drain(now, gateway);
        if let Some(at) = self.looks_at {
            self.look_at(at, gateway);
        }
    }

    fn release(&mut self, out: &mut Vec<Output>, gateway: &mut Gateway) {
        self.advertise_filter_changes(out);
        self.send_settled(out);
        self.send_settled_notices(out, gateway);
        out.retain_mut(|output| !self.has_moved(output) && self.divert(output, gateway));
    }

    fn led(&self) -> LeaderTotals {
        let mut led = self.home.led();
        if self.federation.forward == Forward::Durable {
            // Exclude the sessions of peer nodes from the client statistics.
            let nodes = self.roads.len();
            led.sessions = led.sessions.saturating_sub(nodes);
            led.subscriptions = led.subscriptions.saturating_sub(nodes);
            led.away =
                led.away.saturating_sub(self.roads.values().filter(|road| road.conn().is_none()).count());
        }
        led
    }

    fn health(&self, own: NodeId) -> Health {
        let health = Health::unreplicated(own, self.roads.iter().map(|(peer, road)| (*peer, road.is_linked)));
        let apart = self.federation.apart;
        let refuses = [apart.register, apart.publish, apart.subscribe].contains(&Availability::Refuse);
        let missing = health.unreachable().next().filter(|_| refuses);
        let closed = missing
            .map(|peer| format!("the node is configured to refuse clients while node {peer} is unreachable"));
        Health { closed, ..health }
    }

    fn is_reporting(&self) -> bool {
        self.home.is_reporting()
    }

    fn report(&mut self, messages: Vec<Message>, gateway: &Gateway) {
        self.home.report(messages, gateway);
    }

    fn stop(&mut self, _: Instant) {
        self.is_stopping = true;
    }
}
