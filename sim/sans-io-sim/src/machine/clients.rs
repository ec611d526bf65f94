//! Closed-loop clients: each sends one request, and waits for its answer or its timeout.

use super::api::{Client, Input, Machine, RequestId};
use super::driver::{CampaignSetup, DriverEvent, LAST_REQUEST_TIMEOUT, SimulationDriver};
use super::history::Event;
use super::monitor::{BuiltInInvariant, InvariantFailure};
use super::plan::{RequestTime, RunPlan};
use super::violation::Violation;
use crate::fault::{FaultPoint, InlineLabel, PointKind};
use crate::host::Node;
use crate::rng::{RandomRange, Rng, RngStream};
use crate::time::Duration;
use crate::world::World;
use std::collections::{BTreeMap, VecDeque};

/// The one-way latency between a client and a node, in microseconds.
const LATENCY_US: RandomRange = RandomRange { min: 50, max: 1_000 };
/// The interval at which the simulator checks whether all clients are idle, before it sends the requests of
/// `Campaign::last`.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The state of all clients.
pub(super) struct ClientStates<M: Machine> {
    /// For each client, the requests that it has yet to send, as indexes into the run's planned requests.
    queued: BTreeMap<usize, VecDeque<usize>>,
    /// The clients that choose their own requests.
    stateful: BTreeMap<usize, Box<dyn Client<M>>>,
    /// The client that waits for each request. The requests of `Campaign::last` have no client.
    waiting: BTreeMap<RequestId, Option<usize>>,
    calls: BTreeMap<RequestId, PendingCall<M>>,
    last_requests_sent: bool,
}

/// A request that has been sent.
struct PendingCall<M: Machine> {
    node: Node,
    /// The request while it is in transit.
    request: Option<M::Request>,
    /// The answer while it is in transit.
    answer: Option<M::Answer>,
    is_answered: bool,
}

impl<M: Machine> ClientStates<M> {
    pub(super) fn new(setup: &CampaignSetup<M>, plan: &RunPlan<M::Request>) -> Self {
        let mut queued: BTreeMap<usize, VecDeque<usize>> = BTreeMap::new();
        for (index, planned) in plan.requests.iter().enumerate() {
            queued.entry(planned.client).or_default().push_back(index);
        }
        let stateful =
            setup.new_client.iter().flat_map(|new| queued.keys().map(|client| (*client, new(*client))));
        ClientStates {
            stateful: stateful.collect(),
            queued,
            waiting: BTreeMap::new(),
            calls: BTreeMap::new(),
            last_requests_sent: false,
        }
    }

    pub(super) fn numbers(&self) -> Vec<usize> {
        self.queued.keys().copied().collect()
    }

    /// Whether every node has answered its final request (see `Campaign::last`).
    pub(super) fn are_done(&self) -> bool {
        self.last_requests_sent && self.waiting.is_empty()
    }

    /// Reports a final request (see `Campaign::last`) that has no answer.
    pub(super) fn unanswered(&self) -> Option<InvariantFailure> {
        let id = *self.waiting.keys().find(|id| id.is_last())?;
        let message = format!(
            "the {id} got no answer in {} s, although all faults had ended",
            LAST_REQUEST_TIMEOUT.as_secs()
        );
        Some(
            BuiltInInvariant::Availability
                .violated(Violation::from(message).about([id]).at_nodes([self.calls[&id].node])),
        )
    }
}

impl<M: Machine> SimulationDriver<'_, M> {
    pub(super) fn schedule_next_request(&mut self, world: &mut World<Self>, client: usize) {
        if let Some(index) = self.clients.queued[&client].front() {
            let at = match self.plan.requests[*index].when {
                RequestTime::After(pause) => world.now() + pause,
                RequestTime::At(at) => at,
            };
            world.context.schedule(at, DriverEvent::SendRequest(client));
        }
    }

    pub(super) fn send_next_request(&mut self, world: &mut World<Self>, client: usize) {
        // Clients stop halfway between the end of the faults and the final requests, so the nodes can settle.
        if world.now() > self.plan.heal_at + self.setup.settle / 2 {
            return;
        }
        let Some(index) = self.clients.queued.get_mut(&client).and_then(VecDeque::pop_front) else { return };
        let planned = &self.plan.requests[index];
        let (node, request) = planned.request.clone().unwrap_or_else(|| {
            let mut rng = Rng::from_seed(self.plan.seed).fork(&format!("choice {}", planned.id.0));
            let stateful =
                self.clients.stateful.get_mut(&client).expect("a request without content has a `Client`");
            stateful.next_request(&mut rng, self.setup.nodes)
        });
        assert!(
            node.0 < self.setup.nodes,
            "client {client} chose node {node}, but there are {} nodes",
            self.setup.nodes
        );
        self.clients.waiting.insert(planned.id, Some(client));
        self.send_request(world, planned.id, client, node, request);
        world.context.schedule(world.now() + self.setup.request_timeout, DriverEvent::Timeout(planned.id));
    }

    /// Sends the final request of `Campaign::last` to each node, once no client waits for an answer.
    pub(super) fn send_last_requests(&mut self, world: &mut World<Self>) {
        if !self.clients.waiting.is_empty() {
            return world.context.schedule(world.now() + IDLE_CHECK_INTERVAL, DriverEvent::SendLastRequests);
        }
        self.clients.last_requests_sent = true;
        let Some(request) = &self.setup.last_request else { return };
        let client = self.clients.queued.last_key_value().map_or(0, |(client, _)| client + 1);
        for node in (0..self.setup.nodes).map(Node) {
            self.clients.waiting.insert(RequestId::last(node), None);
            self.send_request(world, RequestId::last(node), client, node, request.clone());
        }
    }

    pub(super) fn deliver_request(&mut self, world: &mut World<Self>, id: RequestId) {
        let call = self.clients.calls.get_mut(&id).expect("the request was sent");
        let (node, request) = (call.node, call.request.take().expect("a request arrives once"));
        world.context.trace("asked", &[node.0 as u64, id.0.into()], b"");
        if world.probe().is_enabled() && world.is_running(node) {
            world.probe().reach(FaultPoint::new(
                PointKind::Request,
                InlineLabel::of_debug(&format!("{request:?}")),
                node,
            ));
        }
        self.enqueue(world, node, Input::Request(id, request).into());
    }

    pub(super) fn send_answer(
        &mut self,
        world: &mut World<Self>,
        node: Node,
        id: RequestId,
        answer: M::Answer,
    ) {
        world.context.trace("answer", &[node.0 as u64, id.0.into()], format!("{answer:?}").as_bytes());
        let blame = |message: String| Violation::from(message).about([id]).at_nodes([node]);
        let Some(call) = self.clients.calls.get_mut(&id).filter(|call| call.node == node) else {
            let message = format!("node {node} answered {id}, which was not sent to it");
            return self.fail(world, BuiltInInvariant::AnswersOwnRequests.violated(blame(message)));
        };
        if std::mem::replace(&mut call.is_answered, true) {
            return self.fail(
                world,
                BuiltInInvariant::AnswersOnce.violated(blame(format!("node {node} answered {id} twice"))),
            );
        }
        if self.clients.waiting.contains_key(&id) {
            call.answer = Some(answer);
            world.context.schedule(world.now() + self.latency("answer", id), DriverEvent::DeliverAnswer(id));
        }
    }

    /// Completes a request with the answer that has arrived, or with a timeout.
    pub(super) fn complete(&mut self, world: &mut World<Self>, id: RequestId, timed_out: bool) {
        let Some(client) = self.clients.waiting.remove(&id) else { return };
        let answer =
            self.clients.calls.get_mut(&id).and_then(|call| call.answer.take()).filter(|_| !timed_out);
        if let Some(stateful) = client.and_then(|client| self.clients.stateful.get_mut(&client)) {
            stateful.on_answer(answer.as_ref());
        }
        world.context.record(answer.map_or(Event::GivenUp { id }, |answer| Event::Answered { id, answer }));
        if let Some(client) = client {
            self.schedule_next_request(world, client);
        }
    }

    fn send_request(
        &mut self,
        world: &mut World<Self>,
        id: RequestId,
        client: usize,
        node: Node,
        request: M::Request,
    ) {
        world.context.record(Event::Asked { id, client, node, request: request.clone() });
        self.clients
            .calls
            .insert(id, PendingCall { node, request: Some(request), answer: None, is_answered: false });
        world.context.schedule(world.now() + self.latency("request", id), DriverEvent::DeliverRequest(id));
    }

    /// The network latency of a request or its answer. It is derived from the request's id, so it stays the
    /// same when shrinking removes other requests.
    fn latency(&self, direction: &str, id: RequestId) -> Duration {
        RngStream::new(self.plan.seed, &format!("{direction} {}", id.0)).micros(LATENCY_US)
    }
}
