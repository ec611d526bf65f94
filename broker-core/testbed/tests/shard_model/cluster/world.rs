//! The simulation loop, which picks each step with a seeded RNG.

use super::client::{ClientAction, ModelClient, ModelConn};
use super::gateway::{ModelGateway, is_answer};
use super::history::ModelHistory;
use super::shards::{ModelShards, number};
use super::{DURABLE, GATEWAYS, WATCHER};
use broker_core::codec::packet::{QoS, SubscriptionOptions};
use broker_core::ids::{NodeId, QueuePos, ShardId};
use broker_core::internal::base::rng::Rng;
use broker_core::internal::message::Message;
use broker_core::internal::shard::state::read::PendingPacket;
use broker_core::internal::shard::{
    ApplyResult, DeliveryStep, FencingToken, GatewayId, Op, RequestSender, SideEffect,
};
use quorate_testbed::packets::{stored_message, topic_filter};
use std::collections::BTreeMap;

/// The step at which fault injection stops. After it, only steps that make progress are chosen.
const FAULTS_UNTIL_STEP: u64 = 900;

/// The maximum number of steps. A longer run counts as stuck.
const STEPS_MAX: u64 = 60_000;

/// The size of each client's range of message numbers. Its wills use the upper half.
pub(super) const NUMBERS: u64 = 1_000_000;

/// A possible step of the simulation.
#[derive(Clone, Copy, Debug)]
enum ModelStep {
    Arrive(usize, ShardId),
    Answer(usize),
    Forward(ShardId, ShardId),
    Confirm(ShardId, ShardId),
    Action(usize),
    Notice(usize),
    Lose(usize),
    // Faults and background activity, chosen only before `FAULTS_UNTIL_STEP`.
    SendAgain(usize, ShardId),
    ChangeLeader(ShardId),
    Crash(usize),
    Read(usize),
    Trim(usize, ShardId),
}

pub(super) struct ClusterModel {
    pub(super) rng: Rng,
    pub(super) step: u64,
    pub(super) shards: ModelShards,
    pub(super) gateways: Vec<ModelGateway>,
    /// For each node, the index in `gateways` of its running gateway.
    pub(super) slots: Vec<usize>,
    /// Responses that leaders have yet to send: shard, gateway and request sequence number.
    pub(super) pending_responses: Vec<(ShardId, GatewayId, u64)>,
    /// Connections that a shard has evicted, and whose gateway has not been notified yet.
    pub(super) notices: Vec<FencingToken>,
    /// Crashed gateways that a shard has not dropped yet.
    pub(super) lost: Vec<(ShardId, GatewayId)>,
    pub(super) clients: Vec<ModelClient>,
    pub(super) history: ModelHistory,
    /// For each client, the attachment and message number of its last retained "online" message.
    pub(super) online: BTreeMap<usize, (FencingToken, u64)>,
    pub(super) crashes_left: u32,
    /// The node whose requests are delayed.
    pub(super) slow: NodeId,
    /// The shard whose incoming operations from other shards are delayed.
    pub(super) slow_towards: ShardId,
}

impl ClusterModel {
    /// Runs the scripts to completion and checks the invariants.
    pub(super) fn run(scripts: &[Vec<ClientAction>], shards: u16, seed: u64) -> ClusterModel {
        let client = |(index, script): (usize, &Vec<ClientAction>)| {
            let durable = index < DURABLE;
            let name = format!("{}{index}", if durable { "durable" } else { "clean" });
            ModelClient::new(index, name, durable, script)
        };
        let mut clients: Vec<ModelClient> = scripts.iter().enumerate().map(client).collect();
        clients.push(ModelClient::new(WATCHER, "watcher".to_owned(), true, &[]));
        let gateways = (0..GATEWAYS).map(|slot| ModelGateway::new(gateway_id(slot, 1))).collect();
        let mut rng = Rng::from_seed(seed);
        let slow = gateway_id(usize::try_from(rng.below(2 * GATEWAYS as u64)).expect("small"), 1).node;
        let slow_towards = ShardId(u16::try_from(rng.below(2 * u64::from(shards))).expect("small"));
        let mut world = ClusterModel {
            rng,
            step: 0,
            shards: ModelShards::new(shards),
            gateways,
            slots: (0..GATEWAYS).collect(),
            pending_responses: Vec::new(),
            notices: Vec::new(),
            lost: Vec::new(),
            clients,
            history: ModelHistory::default(),
            online: BTreeMap::new(),
            crashes_left: 2,
            slow,
            slow_towards,
        };
        world.watch_wills();
        while let Some(next) = world.choose() {
            world.step += 1;
            assert!(world.step < STEPS_MAX, "the run does not terminate: {:?}", world.clients);
            world.execute(next);
        }
        world.check_invariants();
        world
    }

    /// Sets up the watcher's session and its subscription to all wills, before the run starts.
    fn watch_wills(&mut self) {
        let home = self.home(WATCHER);
        let attach = self.attach_of(WATCHER, false, None);
        let (verdict, _) = self.shards.apply(home, None, Op::Attach(Box::new(attach)));
        let ApplyResult::Attached { session, .. } = verdict else { panic!("{verdict:?}") };
        let filters = vec![(topic_filter("will/#"), at_most(QoS::ExactlyOnce))];
        self.shards.apply(home, None, Op::Subscribe { session, subscription_id: None, filters });
        for to in self.shards.all() {
            while self.shards.may_forward(home, to) {
                self.shards.forward(home, to, &mut self.rng);
            }
        }
        self.clients[WATCHER].conn = Some(ModelConn::new(0, 0, session, Default::default()));
    }

    fn choose(&mut self) -> Option<ModelStep> {
        let all: Vec<ShardId> = self.shards.all().collect();
        let (mut moves, mut late) = (Vec::new(), Vec::new());
        for (index, gateway) in self.gateways.iter().enumerate() {
            let moves = if gateway.id.node == self.slow { &mut late } else { &mut moves };
            moves.extend(gateway.sending().map(|shard| ModelStep::Arrive(index, shard)));
        }
        moves.extend(
            (0..self.pending_responses.len()).filter(|at| self.may_answer(*at)).map(ModelStep::Answer),
        );
        for from in &all {
            let others = all.iter().filter(|to| *to != from);
            for to in others {
                if self.shards.may_forward(*from, *to) {
                    let moves = if *to == self.slow_towards { &mut late } else { &mut moves };
                    moves.push(ModelStep::Forward(*from, *to));
                }
                if self.shards.may_confirm(*from, *to) {
                    moves.push(ModelStep::Confirm(*from, *to));
                }
            }
        }
        moves.extend((0..WATCHER).filter(|client| self.clients[*client].is_ready()).map(ModelStep::Action));
        moves.extend((0..self.notices.len()).map(ModelStep::Notice));
        moves.extend((0..self.lost.len()).map(ModelStep::Lose));
        if moves.is_empty() || self.rng.chance(1, 25) {
            moves.append(&mut late);
        }
        if moves.is_empty() {
            return None;
        }
        if self.step < FAULTS_UNTIL_STEP {
            moves.push(ModelStep::Read(self.draw(DURABLE)));
            let target = (self.draw(GATEWAYS), all[self.draw(all.len())]);
            match self.rng.below(8) {
                0 => moves.push(ModelStep::SendAgain(self.slots[target.0], target.1)),
                1 => moves.push(ModelStep::ChangeLeader(target.1)),
                2 => moves.push(ModelStep::Trim(self.slots[target.0], target.1)),
                3 if self.crashes_left > 0 && self.rng.chance(1, 4) => moves.push(ModelStep::Crash(target.0)),
                _ => {}
            }
        }
        Some(moves[self.draw(moves.len())])
    }

    fn execute(&mut self, next: ModelStep) {
        match next {
            ModelStep::Arrive(gateway, shard) => self.arrive(gateway, shard),
            ModelStep::Answer(at) => {
                let (shard, gateway, sequence) = self.pending_responses.swap_remove(at);
                self.answer(shard, gateway, sequence);
            }
            ModelStep::Forward(from, to) => {
                let effects = self.shards.forward(from, to, &mut self.rng);
                self.take(effects);
            }
            ModelStep::Confirm(from, to) => self.shards.confirm(from, to),
            ModelStep::Action(client) => self.act(client),
            ModelStep::Notice(at) => {
                let evicted = self.notices.swap_remove(at);
                if self.rng.chance(3, 4) {
                    self.evicted(evicted);
                }
            }
            ModelStep::Lose(at) => {
                let (shard, gateway) = self.lost.swap_remove(at);
                let (_, effects) = self.shards.apply(shard, None, Op::GatewayLost(gateway));
                self.take(effects);
            }
            ModelStep::SendAgain(gateway, shard) => {
                let is_lost = self.rng.chance(1, 2);
                self.gateways[gateway].send_again(shard, is_lost);
            }
            ModelStep::ChangeLeader(shard) => {
                self.shards.change_leader(shard);
                self.pending_responses.retain(|(responder, ..)| *responder != shard);
                for slot in 0..GATEWAYS {
                    self.gateways[self.slots[slot]].send_again(shard, true);
                }
            }
            ModelStep::Crash(slot) => self.crash(slot),
            ModelStep::Read(client) => self.read(client),
            ModelStep::Trim(gateway, shard) => self.trim(gateway, shard),
        }
    }

    // Requests that arrive at shards.

    pub(super) fn arrive(&mut self, gateway: usize, shard: ShardId) {
        let Some((stamp, op)) = self.gateways[gateway].arrives(shard) else { return };
        let (verdict, effects) = self.shards.apply(shard, Some(stamp), op);
        self.take(effects);
        if self.gateways[gateway].alive {
            assert!(is_answer(&verdict), "a running gateway's requests are in sequence: {verdict:?}");
            self.pending_responses.push((shard, self.gateways[gateway].id, stamp.sequence));
        }
    }

    pub(super) fn take(&mut self, effects: Vec<SideEffect>) {
        for effect in effects {
            if let SideEffect::Evicted { session, .. } = effect {
                self.notices.push(session);
            }
        }
    }

    fn may_answer(&self, at: usize) -> bool {
        let (shard, gateway, sequence) = self.pending_responses[at];
        let answer = self.shards.state(shard).cached_response(RequestSender::Gateway(gateway), sequence);
        answer.is_none_or(|answer| {
            let applied = |to| self.shards.state(to).last_sequence(RequestSender::Shard(shard));
            answer.awaits.iter().all(|(to, upto)| applied(*to) >= *upto)
        })
    }

    pub(super) fn answer(&mut self, shard: ShardId, gateway: GatewayId, sequence: u64) {
        let state = self.shards.state(shard);
        let Some(answer) = state.cached_response(RequestSender::Gateway(gateway), sequence) else { return };
        let verdict = answer.verdict.clone();
        let Some(gateway) = self.gateways.iter_mut().find(|other| other.id == gateway && other.alive) else {
            return;
        };
        let Some((op, Some(requester))) = gateway.answered(shard, sequence) else { return };
        if self.clients[requester.client].current() == Some(requester.conn) {
            self.on_answer(requester.client, shard, &op, verdict);
        }
    }

    // Background work of gateways.

    /// Delivers the next message from one of the client's queues, and reports the progress to the
    /// shard.
    fn read(&mut self, client: usize) {
        let all: Vec<ShardId> = self.shards.all().collect();
        let shard = all[self.draw(all.len())];
        let step = if self.rng.chance(1, 3) { DeliveryStep::Received } else { DeliveryStep::Done };
        let Some(conn) = &mut self.clients[client].conn else { return };
        let session = conn.fencing_token;
        let state = self.shards.state(shard);
        let Some(session_state) =
            state.session_state(session.session_id).filter(|session_state| session_state.is_bound(session))
        else {
            return;
        };
        let next = conn.read.entry(shard).or_insert(session_state.queue.base());
        let position = *next;
        if position >= session_state.send_end() {
            return;
        }
        let seen = &self.shards.seen.queued[&(session.session_id, shard)];
        match state.pending(session_state, position) {
            None => return,
            Some(PendingPacket::Message { message, .. }) => {
                let index = usize::try_from(position.0).expect("small");
                assert_eq!(number(message), seen[index], "the message at a queue index never changes");
            }
            Some(PendingPacket::Release | PendingPacket::Done) => {}
        }
        *next = position.next();
        let gateway = conn.gateway;
        let steps = vec![(position, step)];
        self.gateways[gateway].request(shard, Op::Progress { session, steps }, None);
    }

    fn trim(&mut self, gateway: usize, shard: ShardId) {
        let Some(clean_queue) = self.shards.state(shard).clean_queue(self.gateways[gateway].id) else {
            return;
        };
        let (base, tail) = (clean_queue.base().0, clean_queue.tail().0);
        let upto = QueuePos(self.rng.between(base, tail));
        self.gateways[gateway].request(shard, Op::CleanProgress { upto }, None);
    }

    pub(super) fn home(&self, client: usize) -> ShardId {
        self.shards.placement.session_shard(&self.clients[client].name)
    }

    pub(super) fn message(&self, client: usize, topic: &str, qos: QoS, retain: bool, number: u64) -> Message {
        let publisher = self.clients[client].name.clone();
        Message { retain, publisher, ..stored_message(topic, number.to_be_bytes().to_vec(), qos) }
    }

    pub(super) fn draw(&mut self, bound: usize) -> usize {
        usize::try_from(self.rng.below(bound as u64)).expect("below a usize")
    }
}

pub(super) fn gateway_id(slot: usize, boot_epoch: u64) -> GatewayId {
    GatewayId { node: NodeId(1 + u32::try_from(slot).expect("small")), boot_epoch, generation: 0 }
}

pub(super) fn at_most(qos: QoS) -> SubscriptionOptions {
    SubscriptionOptions { qos, ..SubscriptionOptions::default() }
}
