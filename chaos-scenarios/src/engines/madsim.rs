//! The engine `madsim`: runs the same asynchronous code under a scheduler that runs tasks in random
//! order. madsim also controls the clock and the randomness of the C library.

use super::clients::connect_client;
use super::machine::{Addresses, Machine};
use super::stage::{SharedStage, Stage};
use super::supervisor::{Hosts, Supervisor};
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use madsim::net::NetSim;
use madsim::runtime::{Handle, NodeHandle, Runtime};
use madsim::time::TimeHandle;
use real_runtime::TokioNet;
use sim::Outcome;
use sim::conductor::PeerWeather;
use sim::history::ClientNo;
use sim::scenario::Scenario;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

/// How often the supervisor looks after the nodes.
const TICK: Duration = Duration::from_millis(1);
/// The least latency of a message, and the limit that its latency stays below.
const LATENCY: (Duration, Duration) = (Duration::from_micros(100), Duration::from_millis(5));
const CLIENTS_PORT: u16 = 1883;
const PEERS_PORT: u16 = 7001;

/// What the tasks of a run share. All of them run on one thread, but madsim does not know that. It
/// accepts only tasks that could start on any thread, so they find this state in a thread-local
/// variable.
struct Cast {
    stage: SharedStage,
    machines: BTreeMap<NodeId, Rc<Machine>>,
    addresses: Rc<BTreeMap<NodeId, Addresses>>,
}

thread_local! {
    static CAST: RefCell<Option<Cast>> = const { RefCell::new(None) };
}

/// Runs a scenario.
pub(super) fn perform(scenario: &Scenario, events: bool) -> Outcome {
    let mut config = madsim::Config::default();
    config.net.send_latency = LATENCY.0..LATENCY.1;
    let runtime = Runtime::with_seed_and_config(scenario.seed, config);
    let time = runtime.block_on(async { TimeHandle::current() });
    let stage = Stage::new(scenario.clone(), events, move || Instant::ZERO + time.elapsed());
    let mut supervisor = Supervisor::new(scenario);
    let addresses = supervisor.machines().keys().map(|node| (*node, addresses_of(*node)));
    let cast = Cast {
        stage: stage.clone(),
        machines: supervisor.machines().clone(),
        addresses: Rc::new(addresses.collect()),
    };
    CAST.set(Some(cast));
    // A task that panics ends the whole run.
    let hosts = RefCell::new(Vec::new());
    let ended = catch_unwind(AssertUnwindSafe(|| runtime.block_on(conduct(&stage, &mut supervisor, &hosts))));
    let crash =
        ended.unwrap_or_else(|_| super::panics::take().or_else(|| Some("a panic without words".to_owned())));
    // The shared state is free once the tasks are gone. Killed tasks go when the scheduler looks at
    // them once more.
    let parting = || {
        runtime.block_on(async {
            hosts.take().into_iter().for_each(|host: NodeHandle| Handle::current().kill(host.id()));
            madsim::time::sleep(TICK).await;
        });
    };
    if catch_unwind(AssertUnwindSafe(parting)).is_err() {
        eprintln!("a task panicked again when it was to end");
    }
    CAST.set(None);
    drop((runtime, supervisor));
    Stage::finish(stage, crash)
}

async fn conduct(
    stage: &SharedStage,
    supervisor: &mut Supervisor,
    hosts: &RefCell<Vec<NodeHandle>>,
) -> Option<String> {
    let handle = Handle::current();
    let nodes = supervisor.machines().keys().map(|node| (*node, host(&handle, *node)));
    let mut network = Network { handle: handle.clone(), nodes: nodes.collect() };
    hosts.borrow_mut().extend(network.nodes.values().cloned());
    hosts.borrow_mut().extend(stage.clients().map(|client| visitor(&handle, client)));
    supervisor.started();
    while !supervisor.tend(stage, &mut network) {
        madsim::time::sleep(TICK).await;
    }
    supervisor.crash()
}

/// Creates the machine of a node. Its process starts at once, and again at every restart.
fn host(handle: &Handle, node: NodeId) -> NodeHandle {
    let life = move || {
        CAST.with_borrow(|cast| {
            let cast = cast.as_ref().expect("a run is under way");
            cast.machines[&node].clone().live(cast.stage.clone(), TokioNet, cast.addresses.clone())
        })
    };
    let name = format!("node {node}");
    handle.create_node().name(name).ip(addresses_of(node).clients.ip()).init(life).build()
}

/// The machine of a client.
fn visitor(handle: &Handle, client: ClientNo) -> NodeHandle {
    let life = move || {
        CAST.with_borrow(|cast| {
            let cast = cast.as_ref().expect("a run is under way");
            let addresses = cast.addresses.clone();
            let address_of: Rc<dyn Fn(NodeId) -> SocketAddr> = Rc::new(move |node| addresses[&node].clients);
            connect_client(cast.stage.clone(), TokioNet, client, address_of, Duration::ZERO)
        })
    };
    handle.create_node().name(client.to_string()).ip(ip(1, client.0)).init(life).build()
}

fn addresses_of(node: NodeId) -> Addresses {
    let ip = ip(0, node.0);
    Addresses { clients: (ip, CLIENTS_PORT).into(), peers: (ip, PEERS_PORT).into() }
}

fn ip(net: u8, number: u32) -> IpAddr {
    let [.., high, low] = (number + 1).to_be_bytes();
    Ipv4Addr::new(10, net, high, low).into()
}

/// Controls the hosts and the links between them.
struct Network {
    handle: Handle,
    nodes: BTreeMap<NodeId, NodeHandle>,
}

impl Hosts for Network {
    fn start(&mut self, node: NodeId) {
        self.handle.restart(self.nodes[&node].id());
    }

    fn tear_down(&mut self, node: NodeId, _silently: bool) {
        // madsim always tells connected peers. It has no machine that vanishes silently.
        self.handle.kill(self.nodes[&node].id());
    }

    fn pause(&mut self, node: NodeId, on: bool) {
        match on {
            true => self.handle.pause(self.nodes[&node].id()),
            false => self.handle.resume(self.nodes[&node].id()),
        }
    }

    fn set_road(&mut self, from: NodeId, to: NodeId, weather: PeerWeather) {
        let (from, to) = (self.nodes[&from].id(), self.nodes[&to].id());
        match weather.blocked || weather.clogged {
            true => NetSim::current().clog_link(from, to),
            false => NetSim::current().unclog_link(from, to),
        }
    }
}
