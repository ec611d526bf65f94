//! The engine `turmoil`: runs all asynchronous code of the runtime over simulated TCP. Each node
//! and each client is a host of its own.
//!
//! Each run needs a process of its own: after crashes, two runs in one process differ, while runs
//! in separate processes do not.

mod net;

use super::clients::connect_client;
use super::encrypted::{Certificates, is_encrypted};
use super::machine::{Addresses, Machine};
use super::stage::{SharedStage, Stage};
use super::supervisor::{Hosts, Supervisor};
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::{Duration, Instant};
use net::TurmoilNet;
use real_runtime::Net;
use sim::Outcome;
use sim::conductor::PeerWeather;
use sim::history::ClientNo;
use sim::scenario::Scenario;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;

/// How far each host advances before the next host has its turn.
const TICK: Duration = Duration::from_millis(1);
/// The least and the greatest latency of a segment. The greatest must be well above the tick, or
/// the latency is not random.
const LATENCY: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(6));
/// How many segments a connection holds in each direction, and how many connections can wait to be
/// accepted. The seed picks the limit, so that sockets are always full in some runs and never in
/// others.
const SEGMENTS_MAX: [usize; 3] = [32, 128, 1_024];
/// How long a client's closed socket stays. Without it, turmoil answers what a node still sends to
/// it with a reset, which can overtake the client's last bytes. TCP does not accept such a reset.
const LINGER: Duration = Duration::from_millis(20);
const CLIENTS_PORT: u16 = 1883;
const PEERS_PORT: u16 = 7001;

/// The hosts and the network between them.
struct Network<'sim> {
    sim: turmoil::Sim<'sim>,
    net: TurmoilNet,
    /// Nodes whose machines have no power. Nobody hears from them.
    dark: BTreeSet<NodeId>,
    /// The state of the network from one node to another, where it was ever set.
    roads: BTreeMap<(NodeId, NodeId), PeerWeather>,
    nodes: Vec<NodeId>,
    clients: Vec<ClientNo>,
}

impl Network<'_> {
    /// Applies the state of the network between two nodes. Most of turmoil's settings count for
    /// both directions and replace the earlier ones, so this sets all of them again.
    fn lay(&self, a: NodeId, b: NodeId) {
        let road = |from, to| self.roads.get(&(from, to)).copied().unwrap_or_default();
        let (there, back) = (road(a, b), road(b, a));
        let is_dark = self.dark.contains(&a) || self.dark.contains(&b);
        let (a, b) = (name(a), name(b));
        let (a, b) = (a.as_str(), b.as_str());
        if is_dark {
            return self.sim.partition(a, b);
        }
        if there.clogged || back.clogged {
            return self.sim.hold(a, b);
        }
        self.sim.release(a, b);
        if there.blocked {
            self.sim.partition_oneway(a, b);
        }
        if back.blocked {
            self.sim.partition_oneway(b, a);
        }
        let extra = there.extra.max(back.extra);
        self.sim.set_link_latency(a, b, LATENCY.0 + extra);
        self.sim.set_link_max_message_latency(a, b, LATENCY.1 + extra);
    }

    /// Cuts a node off from everybody if it has no power. Otherwise reconnects the node, as far as
    /// the network between the nodes allows.
    fn lay_all(&self, node: NodeId) {
        self.nodes.iter().filter(|other| **other != node).for_each(|other| self.lay(node, *other));
        for client in &self.clients {
            match self.dark.contains(&node) {
                true => self.sim.partition(name(node), client.to_string()),
                false => self.sim.repair(name(node), client.to_string()),
            }
        }
    }
}

impl Hosts for Network<'_> {
    fn start(&mut self, node: NodeId) {
        if self.dark.remove(&node) {
            self.lay_all(node);
        }
        self.net.vacant.borrow_mut().remove(&self.sim.lookup(name(node)));
        self.sim.bounce(name(node));
    }

    fn tear_down(&mut self, node: NodeId, silently: bool) {
        if silently {
            self.dark.insert(node);
            self.lay_all(node);
        } else {
            self.net.vacant.borrow_mut().insert(self.sim.lookup(name(node)));
        }
        self.sim.crash(name(node));
    }

    fn pause(&mut self, _: NodeId, _: bool) {
        unreachable!("hosts of turmoil cannot stand still, and no scenario for it asks for that")
    }

    fn set_road(&mut self, from: NodeId, to: NodeId, weather: PeerWeather) {
        self.roads.insert((from, to), weather);
        self.lay(from, to);
    }
}

/// Runs a scenario.
pub(super) fn perform(scenario: &Scenario, events: bool) -> Outcome {
    let mut builder = turmoil::Builder::new();
    builder
        .rng_seed(scenario.seed)
        .tick_duration(TICK)
        .simulation_duration(Duration::MAX)
        .min_message_latency(LATENCY.0)
        .max_message_latency(LATENCY.1)
        .tcp_capacity(*Rng::from_seed(scenario.seed).fork("segments").pick(&SEGMENTS_MAX));
    let mut sim = builder.build();
    let net = TurmoilNet::default();
    // Between the hosts' turns, the clock shows the time that all hosts have reached.
    let reached = Rc::new(Cell::new(Duration::ZERO));
    let clock = reached.clone();
    let now = move || Instant::ZERO + turmoil::sim_elapsed().unwrap_or(clock.get()).max(clock.get());
    let stage = Stage::new(scenario.clone(), events, now);
    let mut supervisor = Supervisor::new(scenario);

    let address = |node: &NodeId| sim.lookup(name(*node));
    let addresses = supervisor.machines().keys().map(|node| {
        let ip = address(node);
        let own = Addresses { clients: (ip, CLIENTS_PORT).into(), peers: (ip, PEERS_PORT).into() };
        (*node, own)
    });
    let addresses: Rc<BTreeMap<NodeId, Addresses>> = Rc::new(addresses.collect());
    let clients = (0..).map(ClientNo).take(scenario.clients.len());
    let cast = Cast { stage: &stage, machines: supervisor.machines(), addresses: &addresses };
    if is_encrypted(scenario.seed) {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let ips = addresses.values().map(|own| own.clients.ip());
        let secure =
            Certificates::make(folder.path(), ips).and_then(|made| made.net(net.clone(), PEERS_PORT));
        cast.enter(&mut sim, &secure.expect("certificates that were just made"), clients.clone());
    } else {
        cast.enter(&mut sim, &net, clients.clone());
    }
    supervisor.started();
    let nodes = addresses.keys().copied().collect();
    let (dark, roads) = (BTreeSet::new(), BTreeMap::new());
    let mut network = Network { sim, net, dark, roads, nodes, clients: clients.collect() };
    let mut crash = None;
    let mut over = false;
    while !over {
        if let Err(error) = network.sim.step() {
            crash = Some(error.to_string());
            break;
        }
        reached.set(network.sim.elapsed());
        over = supervisor.tend(&stage, &mut network);
        crash = super::panics::take().or_else(|| supervisor.crash());
        over |= crash.is_some();
    }
    // Dropping the tasks releases the state that they share.
    drop(network);
    drop((supervisor, addresses));
    Stage::finish(stage, crash)
}

/// Who takes part in a run.
struct Cast<'a> {
    stage: &'a SharedStage,
    machines: &'a BTreeMap<NodeId, Rc<Machine>>,
    addresses: &'a Rc<BTreeMap<NodeId, Addresses>>,
}

impl Cast<'_> {
    /// Makes a host of each node and each client, which reach each other over `net`.
    fn enter<N: Net + Clone + 'static>(
        &self,
        sim: &mut turmoil::Sim<'_>,
        net: &N,
        clients: impl Iterator<Item = ClientNo>,
    ) {
        for machine in self.machines.values() {
            let (stage, machine) = (self.stage.clone(), machine.clone());
            let (net, addresses) = (net.clone(), self.addresses.clone());
            sim.host(name(machine.spec.node), move || {
                let life = machine.clone().live(stage.clone(), net.clone(), addresses.clone());
                async move {
                    life.await;
                    Ok(())
                }
            });
        }
        for client in clients {
            let (stage, net, addresses) = (self.stage.clone(), net.clone(), self.addresses.clone());
            let address_of: Rc<dyn Fn(NodeId) -> SocketAddr> = Rc::new(move |node| addresses[&node].clients);
            sim.client(client.to_string(), async move {
                connect_client(stage, net, client, address_of, LINGER).await;
                Ok(())
            });
        }
    }
}

fn name(node: NodeId) -> String {
    format!("node-{node}")
}
