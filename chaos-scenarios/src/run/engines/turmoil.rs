//! The engine `turmoil`: runs all asynchronous code of the runtime over simulated TCP. Each node
//! and each client is a host of its own.
//!
//! Each run needs a process of its own: after crashes, two runs in one process differ, while runs
//! in separate processes do not.

pub(super) mod net;

use super::clients::connect_client;
use super::run_context::{RunContext, SharedRunContext};
use super::sim_node::{ListenAddresses, PEERS_PORT, SimNode};
use super::socket_faults::SocketFaults;
use super::supervisor::{HostControl, NodeSupervisor};
use super::tls::{Certificates, is_encrypted};
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::{Duration, Instant};
use net::TurmoilNet;
use quorate_node::transport::Net;
use sim::RunOutcome;
use sim::history::ClientIndex;
use sim::scenario::Scenario;
use sim::scenario_driver::LinkFaults;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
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
/// How long a client's closed socket lingers. Otherwise turmoil answers a node's late segments with a reset
/// that can overtake the client's last bytes, which real TCP would not accept.
const LINGER: Duration = Duration::from_millis(20);

/// The hosts and the network between them.
struct Network<'sim> {
    sim: turmoil::Sim<'sim>,
    net: TurmoilNet,
    /// Nodes that are powered off.
    powered_off: BTreeSet<NodeId>,
    /// The state of the network from one node to another, where it was ever set.
    links: BTreeMap<(NodeId, NodeId), LinkFaults>,
    nodes: Vec<NodeId>,
    clients: Vec<ClientIndex>,
}

impl Network<'_> {
    /// Applies the state of the network between two nodes. Most of turmoil's settings count for
    /// both directions and replace the earlier ones, so this sets all of them again.
    fn apply_link(&self, a: NodeId, b: NodeId) {
        let link = |from, to| self.links.get(&(from, to)).copied().unwrap_or_default();
        let (there, back) = (link(a, b), link(b, a));
        let is_powered_off = self.powered_off.contains(&a) || self.powered_off.contains(&b);
        let (a, b) = (name(a), name(b));
        let (a, b) = (a.as_str(), b.as_str());
        if is_powered_off {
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

    /// Isolates a powered-off node from all hosts. Otherwise restores its links, subject to the active
    /// faults.
    fn apply_links_of(&self, node: NodeId) {
        self.nodes.iter().filter(|other| **other != node).for_each(|other| self.apply_link(node, *other));
        for client in &self.clients {
            match self.powered_off.contains(&node) {
                true => self.sim.partition(name(node), client.to_string()),
                false => self.sim.repair(name(node), client.to_string()),
            }
        }
    }
}

impl HostControl for Network<'_> {
    fn start(&mut self, node: NodeId) {
        if self.powered_off.remove(&node) {
            self.apply_links_of(node);
        }
        self.net.without_process.borrow_mut().remove(&self.sim.lookup(name(node)));
        self.sim.bounce(name(node));
    }

    fn tear_down(&mut self, node: NodeId, silently: bool) {
        if silently {
            self.powered_off.insert(node);
            self.apply_links_of(node);
        } else {
            self.net.without_process.borrow_mut().insert(self.sim.lookup(name(node)));
        }
        self.sim.crash(name(node));
    }

    fn pause(&mut self, _: NodeId, _: bool) {
        unreachable!("turmoil cannot pause hosts, and `Engine::adapted` removes pause faults")
    }

    fn set_link_faults(&mut self, from: NodeId, to: NodeId, faults: LinkFaults) {
        self.links.insert((from, to), faults);
        self.apply_link(from, to);
    }
}

/// Runs a scenario.
pub(super) fn run(scenario: &Scenario, events: bool) -> RunOutcome {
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
    let run_context = RunContext::new(scenario.clone(), events, now);
    let mut supervisor = NodeSupervisor::new(scenario);

    let addresses =
        supervisor.sim_nodes().keys().map(|node| (*node, ListenAddresses::at(sim.lookup(name(*node)))));
    let addresses: Rc<BTreeMap<NodeId, ListenAddresses>> = Rc::new(addresses.collect());
    let clients = (0..).map(ClientIndex).take(scenario.clients.len());
    let participants = SharedRunState {
        run_context: &run_context,
        sim_nodes: supervisor.sim_nodes(),
        addresses: &addresses,
        socket_faults: SocketFaults::new(scenario.seed),
    };
    if is_encrypted(scenario.seed) {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let ips = addresses.values().map(|own| own.clients.ip());
        let secure =
            Certificates::make(folder.path(), ips).and_then(|made| made.net(net.clone(), PEERS_PORT));
        participants.add_hosts(&mut sim, &secure.expect("the new certificates are valid"), clients.clone());
    } else {
        participants.add_hosts(&mut sim, &net, clients.clone());
    }
    supervisor.started();
    let nodes = addresses.keys().copied().collect();
    let (powered_off, links) = (BTreeSet::new(), BTreeMap::new());
    let mut network = Network { sim, net, powered_off, links, nodes, clients: clients.collect() };
    let mut crash = None;
    let mut over = false;
    while !over {
        if let Err(error) = network.sim.step() {
            crash = Some(error.to_string());
            break;
        }
        reached.set(network.sim.elapsed());
        over = supervisor.tick(&run_context, &mut network);
        crash = super::panics::take().or_else(|| supervisor.crash());
        over |= crash.is_some();
    }
    // Dropping the tasks releases the state that they share.
    drop(network);
    drop((supervisor, addresses));
    RunContext::finish(run_context, crash)
}

/// The nodes of a run and their shared state.
struct SharedRunState<'a> {
    run_context: &'a SharedRunContext,
    sim_nodes: &'a BTreeMap<NodeId, Rc<SimNode>>,
    addresses: &'a Rc<BTreeMap<NodeId, ListenAddresses>>,
    socket_faults: Rc<SocketFaults>,
}

impl SharedRunState<'_> {
    /// Adds a host for each node and each client. They communicate over `net`.
    fn add_hosts<N: Net + Clone + 'static>(
        &self,
        sim: &mut turmoil::Sim<'_>,
        net: &N,
        clients: impl Iterator<Item = ClientIndex>,
    ) {
        for sim_node in self.sim_nodes.values() {
            let (run_context, sim_node) = (self.run_context.clone(), sim_node.clone());
            let addresses = self.addresses.clone();
            let net = self.socket_faults.wrap(net.clone(), addresses[&sim_node.spec.node].peers.ip());
            sim.host(name(sim_node.spec.node), move || {
                let process = sim_node.clone().run(run_context.clone(), net.clone(), addresses.clone());
                async move {
                    process.await;
                    Ok(())
                }
            });
        }
        for client in clients {
            let (run_context, net, addresses) =
                (self.run_context.clone(), net.clone(), self.addresses.clone());
            let address_of = move |node: NodeId| addresses[&node].clients;
            sim.client(client.to_string(), async move {
                connect_client(run_context, net, client, address_of, LINGER).await;
                Ok(())
            });
        }
    }
}

fn name(node: NodeId) -> String {
    format!("node-{node}")
}
