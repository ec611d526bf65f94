//! Client behavior: issuing requests and handling their responses.

use super::client::{ClientAction, ModelConn, PendingAction, PendingPublish};
use super::gateway::{ModelGateway, Requester};
use super::history::{PublishRecord, QueueOwner, SubscribeRecord};
use super::world::{ClusterModel, NUMBERS, at_most, gateway_id};
use super::{FILTERS, GATEWAYS, TOPICS, WATCHER};
use broker_core::codec::packet::QoS;
use broker_core::ids::ShardId;
use broker_core::internal::shard::entry::{AttachPrecondition, StoredWill, TakeoverDeliveryState};
use broker_core::internal::shard::session::NEVER_S;
use broker_core::internal::shard::{ApplyResult, AttachOp, DetachOp, FencingToken, Op, PublishOp};
use quorate_testbed::packets::{topic_filter, topic_name};
use std::collections::BTreeMap;
use std::rc::Rc;

impl ClusterModel {
    pub(super) fn act(&mut self, client: usize) {
        let this = &mut self.clients[client];
        if this.in_progress.is_none() {
            let act = this.script.pop_front().expect("a ready client has an action left");
            self.begin(client, act);
        }
        let this = &self.clients[client];
        match (&this.in_progress, &this.conn) {
            (None, _) => {}
            (Some(PendingAction::Disconnect { .. } | PendingAction::Unsubscribe { .. }), None)
                if !this.durable =>
            {
                self.clients[client].in_progress = None;
            }
            (Some(PendingAction::Disconnect { .. }), None) => self.clients[client].in_progress = None,
            (Some(PendingAction::Connect { gateway, clean_start, will }), _) => {
                let (gateway, clean_start, will) = (*gateway, *clean_start, *will);
                self.connect(client, gateway, clean_start, will);
            }
            (Some(_), None) => {
                let gateway = self.draw(GATEWAYS);
                self.connect(client, gateway, false, false);
            }
            (Some(_), Some(_)) => self.issue(client),
        }
    }

    fn begin(&mut self, client: usize, act: ClientAction) {
        let this = &self.clients[client];
        let own = format!("own/{}", this.name);
        let will = format!("will/{}", this.name);
        let in_progress = match act {
            ClientAction::Connect { gateway, clean_start, will } => {
                PendingAction::Connect { gateway, clean_start, will }
            }
            ClientAction::Disconnect { discard_will } => PendingAction::Disconnect { discard_will },
            ClientAction::Subscribe { filter, retained } => {
                PendingAction::Subscribe { filter, retained: retained || this.durable, record: None, left: 0 }
            }
            ClientAction::Unsubscribe { filter } => PendingAction::Unsubscribe { filter, left: 0 },
            ClientAction::Publish { topic, exactly_once, moves } => {
                self.publishing(client, TOPICS[topic], exactly_once, false, moves)
            }
            ClientAction::Retain { moves } => self.publishing(client, &own, false, true, moves),
            ClientAction::AnnounceOnline => self.publishing(client, &will, false, true, None),
        };
        self.clients[client].in_progress = Some(in_progress);
    }

    fn publishing(
        &mut self,
        client: usize,
        topic: &str,
        exactly_once: bool,
        retain: bool,
        moves: Option<usize>,
    ) -> PendingAction {
        let this = &mut self.clients[client];
        // The message number depends only on the script, because final states of different runs are compared
        // by it.
        this.numbers += 1;
        let topic = topic_name(topic);
        let record = self.history.published.len();
        self.history.published.push(PublishRecord {
            number: this.numbers,
            topic,
            exactly_once,
            retain,
            sent: None,
            acked: None,
            sends: 0,
        });
        let moves = moves.filter(|_| this.durable);
        PendingAction::Publish(PendingPublish { record, id: this.next_id(), moves, received: false, left: 0 })
    }

    /// Sends CONNECT. Any previous connection is abandoned; its gateway may notice that late, or
    /// never.
    fn connect(&mut self, client: usize, slot: usize, clean_start: bool, will: bool) {
        self.abandon(client);
        if clean_start || !self.clients[client].durable {
            self.end_subscriptions(client);
        }
        let gateway = self.slots[slot];
        let this = &mut self.clients[client];
        this.conns += 1;
        let number = this.conns;
        let will = will.then_some(NUMBERS * client as u64 + NUMBERS / 2 + number);
        this.connecting = Some((number, gateway));
        this.waits = true;
        let attach = self.attach_of(client, clean_start, will);
        let home = self.home(client);
        self.gateways[gateway].request(
            home,
            Op::Attach(Box::new(attach)),
            Some(Requester { client, conn: number }),
        );
    }

    pub(super) fn attach_of(&self, client: usize, clean_start: bool, will: Option<u64>) -> AttachOp {
        let this = &self.clients[client];
        let will = will.map(|number| {
            let message =
                self.message(client, &format!("will/{}", this.name), QoS::ExactlyOnce, true, number);
            StoredWill { delay_s: 0, expiry_s: None, message }
        });
        AttachOp {
            client_id: this.name.clone(),
            clean_start: clean_start || !this.durable,
            expiry_s: if this.durable { NEVER_S } else { 0 },
            window: 8,
            will,
            old: TakeoverDeliveryState::Unknown,
            expected: AttachPrecondition::Anything,
        }
    }

    fn abandon(&mut self, client: usize) {
        let home = self.home(client);
        let this = &mut self.clients[client];
        let Some(conn) = this.conn.take() else { return };
        this.waits = false;
        if self.gateways[conn.gateway].alive {
            if self.rng.chance(1, 2) {
                let detach = DetachOp {
                    session: conn.fencing_token,
                    expiry_s: None,
                    discard_will: false,
                    sent: conn.sent(),
                    grace_ms: 0,
                };
                self.gateways[conn.gateway].request(home, Op::Detach(detach), None);
            }
            if !self.clients[client].durable {
                self.unsubscribe_all_at_gateway(client, conn.gateway);
            }
        }
        if !self.clients[client].durable {
            self.end_subscriptions(client);
        }
    }

    fn unsubscribe_all_at_gateway(&mut self, client: usize, gateway: usize) {
        let step = self.step;
        let of_conn = |subscribed: &&mut SubscribeRecord| {
            subscribed.client == client && subscribed.answered.is_some() && subscribed.end_asked.is_none()
        };
        for subscribed in self.history.subscribed.iter_mut().filter(of_conn) {
            subscribed.end_asked = Some(step);
            let filter = &subscribed.filter;
            for shard in self.shards.of_filter(filter) {
                self.gateways[gateway].request(shard, Op::UnsubscribeClean { filter: filter.clone() }, None);
            }
        }
    }

    /// Records that a request is in flight that may end all of the client's subscriptions.
    fn end_subscriptions(&mut self, client: usize) {
        for subscribed in self.history.subscribed.iter_mut().filter(|subscribed| subscribed.client == client)
        {
            subscribed.end_asked.get_or_insert(self.step);
        }
    }

    /// Handles a connection loss that the client has noticed.
    fn disconnected(&mut self, client: usize) {
        let this = &mut self.clients[client];
        this.conn = None;
        this.connecting = None;
        this.waits = false;
        if !this.durable {
            // A clean session does not retry unacknowledged requests.
            if !matches!(this.in_progress, Some(PendingAction::Connect { .. })) {
                this.in_progress = None;
            }
            self.end_subscriptions(client);
        }
    }

    pub(super) fn evicted(&mut self, fencing_token: FencingToken) {
        let found = self.clients[..WATCHER]
            .iter()
            .position(|client| client.conn.as_ref().is_some_and(|conn| conn.fencing_token == fencing_token));
        if let Some(client) = found {
            self.close(client);
        }
    }

    /// Ends a connection at its gateway and at its client.
    fn close(&mut self, client: usize) {
        let gateway = self.clients[client].gateway().expect("the client is connected");
        if !self.clients[client].durable && self.gateways[gateway].alive {
            self.unsubscribe_all_at_gateway(client, gateway);
        }
        self.disconnected(client);
    }

    pub(super) fn crash(&mut self, slot: usize) {
        self.crashes_left -= 1;
        let (dead, in_flight_arrives) = (self.slots[slot], self.rng.chance(1, 2));
        self.gateways[dead].crash(in_flight_arrives);
        let id = self.gateways[dead].id;
        self.lost.extend(self.shards.all().map(|shard| (shard, id)));
        self.slots[slot] = self.gateways.len();
        self.gateways.push(ModelGateway::new(gateway_id(slot, id.boot_epoch + 1)));
        for client in 0..WATCHER {
            if self.clients[client].gateway() == Some(dead) {
                self.disconnected(client);
            }
        }
    }

    /// Sends the requests for the client's current action. The client must be connected.
    fn issue(&mut self, client: usize) {
        let (step, home) = (self.step, self.home(client));
        let this = &mut self.clients[client];
        let conn = this.conn.as_ref().expect("the client is connected");
        let (gateway, session, requester) =
            (conn.gateway, conn.fencing_token, Requester { client, conn: conn.number });
        this.waits = true;
        let mut requests = Vec::new();
        match this.in_progress.as_mut().expect("the client has an action in progress") {
            PendingAction::Connect { .. } => panic!("a connect needs no connection"),
            PendingAction::Disconnect { discard_will } => {
                let (sent, discard_will) = (conn.sent(), *discard_will);
                let detach = DetachOp { session, expiry_s: None, discard_will, sent, grace_ms: 0 };
                requests.push((home, Op::Detach(detach)));
            }
            PendingAction::Subscribe { filter: at, retained, record, left } => {
                let wanted = topic_filter(FILTERS[*at]);
                let tag = self.history.subscribed.len() as u64;
                let holder = if this.durable {
                    QueueOwner::Session(session.session_id)
                } else {
                    QueueOwner::CleanQueue(self.gateways[gateway].id, BTreeMap::new(), tag)
                };
                *record = Some(self.history.subscribed.len());
                self.history.subscribed.push(SubscribeRecord {
                    client,
                    filter: wanted.clone(),
                    with_retained: *retained,
                    asked: step,
                    answered: None,
                    end_asked: None,
                    ended: None,
                    holder,
                });
                if this.durable {
                    let filters = vec![(wanted, at_most(QoS::ExactlyOnce))];
                    requests.push((home, Op::Subscribe { session, subscription_id: None, filters }));
                } else {
                    let subscribe = Op::SubscribeClean { filter: wanted.clone(), retained: *retained, tag };
                    requests.extend(
                        self.shards.of_filter(&wanted).into_iter().map(|shard| (shard, subscribe.clone())),
                    );
                }
                *left = requests.len();
            }
            PendingAction::Unsubscribe { filter: at, left } => {
                let filter = topic_filter(FILTERS[*at]);
                let mut count = 0;
                for subscribed in self.history.subscribed.iter_mut() {
                    if subscribed.client == client
                        && subscribed.filter == filter
                        && subscribed.end_asked.is_none()
                    {
                        subscribed.end_asked = Some(step);
                        count += 1;
                    }
                }
                if this.durable {
                    requests.push((home, Op::Unsubscribe { session, filters: vec![filter] }));
                } else {
                    for _ in 0..count {
                        let unsubscribe = Op::UnsubscribeClean { filter: filter.clone() };
                        let shards = self.shards.of_filter(&filter);
                        requests.extend(shards.into_iter().map(|shard| (shard, unsubscribe.clone())));
                    }
                }
                *left = requests.len();
            }
            PendingAction::Publish(publishing) => {
                let published = &mut self.history.published[publishing.record];
                let shard = self.shards.placement.topic_shard(&published.topic);
                if publishing.received {
                    // Only a gateway that saw the PUBLISH knows its shard. Any other gateway sends the PUBREL
                    // to all shards that the session has used.
                    let knows = self.rng.chance(1, 2) && conn.touched.contains(shard) && published.sends == 1;
                    let shards: Vec<ShardId> =
                        if knows { vec![shard] } else { conn.touched.iter().collect() };
                    let release = Op::Release { session, id: publishing.id };
                    requests.extend(shards.into_iter().map(|shard| (shard, release.clone())));
                    publishing.left = requests.len();
                } else {
                    let touched = this.durable && published.exactly_once;
                    if touched && !conn.touched.contains(shard) {
                        requests.push((home, Op::Touch { session, shard }));
                    } else {
                        published.sent.get_or_insert(step);
                        published.sends += 1;
                        let inbound = Some(publishing.id).filter(|_| this.durable && published.exactly_once);
                        let qos = if published.exactly_once { QoS::ExactlyOnce } else { QoS::AtLeastOnce };
                        let (topic, retain, number) =
                            (published.topic.clone(), published.retain, published.number);
                        let message = Rc::new(self.message(client, topic.as_str(), qos, retain, number));
                        requests.push((shard, Op::Publish(PublishOp { session, inbound, message })));
                    }
                }
            }
        }
        if requests.is_empty() {
            self.done(client);
        }
        let is_sent = requests.iter().any(|(_, op)| matches!(op, Op::Publish(_)));
        for (shard, op) in requests {
            self.gateways[gateway].request(shard, op, Some(requester));
        }
        if let Some(PendingAction::Publish(publishing)) = &mut self.clients[client].in_progress
            && is_sent
            && let Some(slot) = publishing.moves.take()
        {
            self.connect(client, slot, false, false);
        }
    }

    fn done(&mut self, client: usize) {
        self.clients[client].in_progress = None;
        self.clients[client].waits = false;
    }

    pub(super) fn on_answer(&mut self, client: usize, shard: ShardId, op: &Op, verdict: ApplyResult) {
        let step = self.step;
        let this = &mut self.clients[client];
        match (op, verdict) {
            (_, ApplyResult::Fenced) => self.close(client),
            (Op::Attach(_), ApplyResult::Attached { session, touched, .. }) => {
                let (number, gateway) = this.connecting.take().expect("the client is connecting");
                this.conn = Some(ModelConn::new(number, gateway, session, touched));
                this.waits = false;
                if matches!(this.in_progress, Some(PendingAction::Connect { .. })) {
                    this.in_progress = None;
                }
            }
            (Op::Detach(_), ApplyResult::Applied) => {
                self.done(client);
                self.close(client);
            }
            (Op::Subscribe { .. }, ApplyResult::Subscribed(answers)) => {
                assert_eq!(answers, [Ok(QoS::ExactlyOnce)]);
                let Some(PendingAction::Subscribe { record: Some(record), .. }) = this.in_progress else {
                    panic!("the client is not subscribing")
                };
                self.history.subscribed[record].answered = Some(step);
                self.done(client);
            }
            (Op::SubscribeClean { .. }, ApplyResult::Hearing { from }) => {
                let Some(PendingAction::Subscribe { record: Some(record), left, .. }) = &mut this.in_progress
                else {
                    panic!("the client is not subscribing")
                };
                let subscribed = &mut self.history.subscribed[*record];
                if let QueueOwner::CleanQueue(_, positions, _) = &mut subscribed.holder {
                    positions.insert(shard, from);
                }
                *left -= 1;
                if *left == 0 {
                    subscribed.answered = Some(step);
                    self.done(client);
                }
            }
            (Op::Unsubscribe { .. }, ApplyResult::Unsubscribed(_))
            | (Op::UnsubscribeClean { .. }, ApplyResult::Applied) => {
                let Some(PendingAction::Unsubscribe { filter: at, left }) = &mut this.in_progress else {
                    panic!("the client is not unsubscribing")
                };
                *left -= 1;
                if *left == 0 {
                    let filter = topic_filter(FILTERS[*at]);
                    for subscribed in self.history.subscribed.iter_mut() {
                        if subscribed.client == client && subscribed.filter == filter {
                            subscribed.ended.get_or_insert(step);
                        }
                    }
                    self.done(client);
                }
            }
            (Op::Touch { shard, .. }, ApplyResult::Touched) => {
                let conn = this.conn.as_mut().expect("a client that gets a response is connected");
                conn.touched.insert(*shard);
                this.waits = false;
            }
            (Op::Publish(_), ApplyResult::Accepted { .. } | ApplyResult::Duplicate) => {
                let fencing_token =
                    this.conn.as_ref().expect("a client that gets a response is connected").fencing_token;
                let Some(PendingAction::Publish(publishing)) = &mut this.in_progress else {
                    panic!("the client is not publishing")
                };
                let published = &mut self.history.published[publishing.record];
                published.acked.get_or_insert(step);
                if published.topic.as_str().starts_with("will/") {
                    self.online.insert(client, (fencing_token, published.number));
                }
                if published.exactly_once && this.durable {
                    publishing.received = true;
                    this.waits = false;
                } else {
                    self.done(client);
                }
            }
            (Op::Release { .. }, ApplyResult::Released { .. }) => {
                let Some(PendingAction::Publish(publishing)) = &mut this.in_progress else {
                    panic!("the client is not publishing")
                };
                publishing.left -= 1;
                if publishing.left == 0 {
                    self.done(client);
                }
            }
            (op, verdict) => panic!("unexpected response {verdict:?} to {op:?}"),
        }
    }
}
