//! All clients of a run, their session stores, and the script that they follow. This part is the
//! same in every engine.

use crate::client::{Ask, Client, Desk, Mood, Store};
use crate::history::ClientNo;
use crate::scenario::{ClientSpec, Milestone, Scenario, StepId};
use crate::script::Script;
use crate::stage::{Happening, Stage};
use broker_core::FeatureLevel;
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use std::collections::{BTreeMap, BTreeSet};

/// A run is over when all clients have been silent for this long. Pings do not count.
const SILENCE: Duration = Duration::from_millis(1_500);
/// The same for a cluster. Its nodes must first find each other and agree on leaders before they
/// can continue.
const SILENCE_OF_CLUSTER: Duration = Duration::from_secs(5);

/// The clients of a run.
#[derive(Debug)]
pub(crate) struct Crowd {
    clients: Vec<Client>,
    /// When each client's next timer is scheduled.
    timers: Vec<Option<Instant>>,
    stores: Vec<Store>,
    /// The store that each client uses. Clients with the same client identifier share a store.
    store_of: Vec<usize>,
    /// The clients that use each store, in order.
    users: Vec<Vec<ClientNo>>,
    script: Script,
}

impl Crowd {
    pub(crate) fn new(scenario: &Scenario, stage: &mut Stage) -> Self {
        let numbers = (0..scenario.clients.len()).map(|place| ClientNo(place as u32));
        let strangers = scenario.strangers();
        let store_of = stores(scenario, &strangers);
        let mut users = vec![Vec::new(); store_of.len()];
        numbers.clone().for_each(|number| users[store_of[number.index()]].push(number));
        Crowd {
            clients: numbers
                .map(|number| Client::new(scenario, number, strangers.contains(&number)))
                .collect(),
            timers: vec![None; scenario.clients.len()],
            stores: store_of.iter().map(|_| Store::default()).collect(),
            store_of,
            users,
            script: Script::begin(scenario, stage),
        }
    }

    /// All clients.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = ClientNo> + use<> {
        (0..self.clients.len()).map(|place| ClientNo(place as u32))
    }

    /// Lets a client do something, and puts its requests in `asks`. The caller must serve them, and
    /// then plan the client's timer.
    pub(crate) fn with(
        &mut self,
        stage: &mut Stage,
        number: ClientNo,
        asks: &mut Vec<Ask>,
        action: impl FnOnce(&mut Client, &mut Desk<'_>),
    ) {
        let client = &mut self.clients[number.index()];
        let store = &mut self.stores[self.store_of[number.index()]];
        action(client, &mut Desk { stage, store, asks });
        stage.note("client", &[u64::from(number.0), client.draws()], b"");
    }

    /// From now on, all clients draw as if the run had another seed.
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.clients.iter_mut().for_each(|client| client.reseed(seed));
    }

    /// Schedules the next thing that a client does on its own.
    pub(crate) fn plan_timer(&mut self, stage: &mut Stage, number: ClientNo) {
        let Some(at) = self.clients[number.index()].deadline() else {
            return;
        };
        let at = at.max(stage.now());
        let planned = &mut self.timers[number.index()];
        if planned.is_none_or(|planned| at < planned) {
            *planned = Some(at);
            stage.schedule(at, Happening::ClientTimer(number));
        }
    }

    /// A timer of a client has fired. It is either the planned one, or one that was planned before
    /// an earlier one.
    pub(crate) fn timer_fired(&mut self, number: ClientNo, now: Instant) {
        self.timers[number.index()].take_if(|planned| *planned <= now);
    }

    /// A step reached a milestone.
    pub(crate) fn reached(&mut self, stage: &mut Stage, step: StepId, milestone: Milestone) {
        self.script.reached(stage, step, milestone);
    }

    /// A client received its `count`-th PUBLISH.
    pub(crate) fn received(&mut self, stage: &mut Stage, number: ClientNo, count: u32) {
        self.script.received(stage, number, count);
    }

    /// The effect of the active faults on a client changes.
    pub(crate) fn set_mood(&mut self, number: ClientNo, mood: Mood) {
        self.clients[number.index()].set_mood(mood);
    }

    /// The node where a client is connected, or was connected last.
    pub(crate) fn node_of(&self, number: ClientNo) -> NodeId {
        self.clients[number.index()].node()
    }

    /// The client that continues after the heal, among the clients that share the store of
    /// `number`. It is the client whose connection owns the store. If there is none, it is the
    /// first client.
    pub(crate) fn keeper(&self, number: ClientNo) -> ClientNo {
        let store = self.store_of[number.index()];
        let users = &self.users[store];
        let owner = users.iter().find(|user| self.clients[user.index()].owns(&self.stores[store]));
        *owner.or(users.first()).expect("a store belongs to a client")
    }

    /// Whether a run can end early. All clients must be at rest, and nothing may move any more. The
    /// members must use everything that their programs support. If the scenario waits for leaders,
    /// the right members must lead.
    pub(crate) fn has_come_to_rest(&self, stage: &Stage, scenario: &Scenario) -> bool {
        let enough = if scenario.nodes_have_links() { SILENCE_OF_CLUSTER } else { SILENCE };
        let silent = stage.now().saturating_since(stage.last_traffic) >= enough;
        let led = !scenario.phases.until_led || stage.leaders == scenario.leaders();
        let risen = stage.clusters.values().all(|(level, _)| *level == FeatureLevel::NEWEST);
        silent && led && risen && self.restless().next().is_none()
    }

    /// The clients that know of something unfinished.
    pub(crate) fn restless(&self) -> impl Iterator<Item = ClientNo> {
        let is_restless =
            |client: &&Client| !client.is_at_rest(&self.stores[self.store_of[client.number.index()]]);
        self.clients.iter().filter(is_restless).map(|client| client.number)
    }
}

/// The position of each client's store. Clients with the same client identifier use the store of the
/// first of them. A client without an identifier has its own store, and so has a stranger: another user
/// means another device.
fn stores<'a>(scenario: &'a Scenario, strangers: &BTreeSet<ClientNo>) -> Vec<usize> {
    let mut first: BTreeMap<&'a str, usize> = BTreeMap::new();
    let store = |(place, spec): (usize, &'a ClientSpec)| {
        let is_alone = spec.client_id.is_empty() || strangers.contains(&ClientNo(place as u32));
        if is_alone { place } else { *first.entry(&spec.client_id).or_insert(place) }
    };
    scenario.clients.iter().enumerate().map(store).collect()
}
