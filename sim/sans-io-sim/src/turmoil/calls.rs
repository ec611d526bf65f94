//! The campaign's clients: each starts one call on its client host, and waits until the call has finished.
//!
//! Unlike the clients of a state machine, they have no timeout: the program's own timeouts are under test.

use crate::host::Node;
use crate::machine::{
    BuiltInInvariant, CampaignSetup, Client, InvariantFailure, Machine, RequestId, RequestTime, RunPlan,
    Violation,
};
use crate::rng::Rng;
use crate::time::{Duration, Instant};
use std::collections::{BTreeMap, VecDeque};

const CALLS_FINISH: &str = "every call finishes after the heal";

#[derive(Clone, Copy)]
pub(super) struct ClientCall {
    pub(super) id: RequestId,
    pub(super) client: usize,
    /// The client host.
    pub(super) node: Node,
    started_at: Instant,
}

pub(super) struct ClientCalls<'a, M: Machine> {
    setup: &'a CampaignSetup<M>,
    plan: &'a RunPlan<M::Request>,
    client_hosts: Vec<Node>,
    timeout: Duration,
    /// For each client, the requests that it has yet to make, as indexes into the plan.
    queued: BTreeMap<usize, VecDeque<usize>>,
    /// The clients that choose their own requests.
    stateful: BTreeMap<usize, Box<dyn Client<M>>>,
    pending: BTreeMap<RequestId, ClientCall>,
    last_calls_started: bool,
}

impl<'a, M: Machine> ClientCalls<'a, M> {
    pub(super) fn new(
        setup: &'a CampaignSetup<M>,
        plan: &'a RunPlan<M::Request>,
        client_hosts: Vec<Node>,
        timeout: Duration,
    ) -> Self {
        let mut queued: BTreeMap<usize, VecDeque<usize>> = BTreeMap::new();
        for (index, planned) in plan.requests.iter().enumerate() {
            queued.entry(planned.client).or_default().push_back(index);
        }
        let stateful =
            setup.new_client.iter().flat_map(|new| queued.keys().map(|client| (*client, new(*client))));
        let (stateful, pending) = (stateful.collect(), BTreeMap::new());
        ClientCalls {
            setup,
            plan,
            client_hosts,
            timeout,
            queued,
            stateful,
            pending,
            last_calls_started: false,
        }
    }

    pub(super) fn clients(&self) -> Vec<usize> {
        self.queued.keys().copied().collect()
    }

    /// The time of the next call of a client that is idle from `now` on. Clients stop halfway between the
    /// heal and the final calls.
    pub(super) fn next_at(&self, client: usize, now: Instant) -> Option<Instant> {
        let at = match self.plan.requests[*self.queued.get(&client)?.front()?].when {
            RequestTime::After(pause) => now + pause,
            RequestTime::At(at) => at,
        };
        // At the same instant, the call would count as concurrent with the client's previous call.
        let at = at.max(now + Duration::from_nanos(1));
        (at <= self.plan.heal_at + self.setup.settle / 2).then_some(at)
    }

    pub(super) fn start_next(&mut self, client: usize, now: Instant) -> (ClientCall, M::Request) {
        let index = self.queued.get_mut(&client).and_then(VecDeque::pop_front);
        let planned = &self.plan.requests[index.expect("`next_at` has found a request")];
        let (_, request) = planned.request.clone().unwrap_or_else(|| {
            let mut rng = Rng::from_seed(self.plan.seed).fork(&format!("choice {}", planned.id.0));
            let stateful = self.stateful.get_mut(&client).expect("a request without content has a `Client`");
            stateful.next_request(&mut rng, self.setup.nodes)
        });
        let node = self.client_hosts[client % self.client_hosts.len()];
        let call = ClientCall { id: planned.id, client, node, started_at: now };
        self.pending.insert(call.id, call);
        (call, request)
    }

    /// Starts the calls of `Campaign::last`, once the hosts have had time to settle and all clients are idle.
    pub(super) fn start_last(&mut self, now: Instant) -> Vec<(ClientCall, M::Request)> {
        if self.last_calls_started || now < self.plan.heal_at + self.setup.settle || !self.pending.is_empty()
        {
            return Vec::new();
        }
        self.last_calls_started = true;
        let Some(request) = &self.setup.last_request else { return Vec::new() };
        let client = self.queued.last_key_value().map_or(0, |(client, _)| client + 1);
        for &node in &self.client_hosts {
            let id = RequestId::last(node);
            self.pending.insert(id, ClientCall { id, client, node, started_at: now });
        }
        self.pending.values().map(|call| (*call, request.clone())).collect()
    }

    pub(super) fn finish(&mut self, id: RequestId, answer: Option<&M::Answer>) -> ClientCall {
        let call = self.pending.remove(&id).expect("a call finishes once");
        if let Some(stateful) = self.stateful.get_mut(&call.client) {
            stateful.on_answer(answer);
        }
        call
    }

    pub(super) fn are_done(&self) -> bool {
        self.last_calls_started && self.pending.is_empty()
    }

    /// Reports a call that has exceeded its time after the heal.
    pub(super) fn overdue(&self, now: Instant) -> Option<InvariantFailure> {
        let is_overdue =
            |call: &&ClientCall| now.saturating_since(call.started_at.max(self.plan.heal_at)) > self.timeout;
        let call = self.pending.values().find(is_overdue)?;
        let message = format!(
            "{} did not finish in {:?} without faults; add a timeout to the client, or raise \
             `Program::call_timeout`",
            call.id, self.timeout
        );
        Some(call.violates(CALLS_FINISH, message))
    }
}

impl ClientCall {
    /// Reports that the client gave up on this call, if it is a final call.
    pub(super) fn unanswered(&self) -> Option<InvariantFailure> {
        let message = format!("the {} got no answer, although all faults had ended", self.id);
        self.id.is_last().then(|| self.violates(BuiltInInvariant::Availability.name(), message))
    }

    fn violates(&self, invariant: &'static str, message: String) -> InvariantFailure {
        InvariantFailure {
            invariant,
            violation: Violation::built_in(message).about([self.id]).at_nodes([self.node]),
        }
    }
}
