//! The engine `madsim`: runs the same asynchronous code under a scheduler that runs tasks in random
//! order. madsim also controls the clock and the randomness of the C library.

use super::clients::connect_client;
use super::run_context::{RunContext, SharedRunContext};
use super::sim_node::{ListenAddresses, SimNode};
use super::socket_faults::SocketFaults;
use super::supervisor::{HostControl, NodeSupervisor};
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use madsim::net::NetSim;
use madsim::runtime::{Handle, NodeHandle, Runtime};
use madsim::time::TimeHandle;
use quorate_node::transport::madsim::MadsimNet;
use sim::RunOutcome;
use sim::history::ClientIndex;
use sim::scenario::Scenario;
use sim::scenario_driver::LinkFaults;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

/// How often the supervisor runs.
const TICK: Duration = Duration::from_millis(1);
/// The range of a message's latency; the upper bound is exclusive.
const LATENCY: (Duration, Duration) = (Duration::from_micros(100), Duration::from_millis(5));

/// State shared by the tasks of a run. They all run on one thread, but madsim requires `Send` task
/// constructors, so the state is passed through a thread-local variable.
struct SharedRunState {
    run_context: SharedRunContext,
    sim_nodes: BTreeMap<NodeId, Rc<SimNode>>,
    addresses: Rc<BTreeMap<NodeId, ListenAddresses>>,
    socket_faults: Rc<SocketFaults>,
}

thread_local! {
    static PARTICIPANTS: RefCell<Option<SharedRunState>> = const { RefCell::new(None) };
}

/// Runs a scenario.
pub(super) fn run(scenario: &Scenario, events: bool) -> RunOutcome {
    let mut config = madsim::Config::default();
    config.net.send_latency = LATENCY.0..LATENCY.1;
    let runtime = Runtime::with_seed_and_config(scenario.seed, config);
    let time = runtime.block_on(async { TimeHandle::current() });
    let run_context = RunContext::new(scenario.clone(), events, move || Instant::ZERO + time.elapsed());
    let mut supervisor = NodeSupervisor::new(scenario);
    let addresses = supervisor.sim_nodes().keys().map(|node| (*node, ListenAddresses::at(node_ip(*node))));
    let socket_faults = SocketFaults::new(scenario.seed);
    let participants = SharedRunState {
        run_context: run_context.clone(),
        sim_nodes: supervisor.sim_nodes().clone(),
        addresses: Rc::new(addresses.collect()),
        socket_faults: socket_faults.clone(),
    };
    PARTICIPANTS.set(Some(participants));
    // A task that panics ends the whole run.
    let hosts = RefCell::new(Vec::new());
    let ended = catch_unwind(AssertUnwindSafe(|| {
        runtime.block_on(drive(&run_context, &mut supervisor, socket_faults, &hosts))
    }));
    let crash = ended
        .unwrap_or_else(|_| super::panics::take().or_else(|| Some("a panic without a message".to_owned())));
    // Dropping the tasks releases the shared state. Killed tasks are dropped on the scheduler's next pass.
    let kill_hosts = || {
        runtime.block_on(async {
            hosts.take().into_iter().for_each(|host: NodeHandle| Handle::current().kill(host.id()));
            madsim::time::sleep(TICK).await;
        });
    };
    if catch_unwind(AssertUnwindSafe(kill_hosts)).is_err() {
        eprintln!("a task panicked again during teardown");
    }
    PARTICIPANTS.set(None);
    drop((runtime, supervisor));
    RunContext::finish(run_context, crash)
}

async fn drive(
    run_context: &SharedRunContext,
    supervisor: &mut NodeSupervisor,
    socket_faults: Rc<SocketFaults>,
    hosts: &RefCell<Vec<NodeHandle>>,
) -> Option<String> {
    let handle = Handle::current();
    let nodes = supervisor.sim_nodes().keys().map(|node| (*node, host(&handle, *node)));
    let mut network = MadsimNetwork { handle: handle.clone(), nodes: nodes.collect(), socket_faults };
    hosts.borrow_mut().extend(network.nodes.values().cloned());
    hosts.borrow_mut().extend(run_context.clients().map(|client| client_host(&handle, client)));
    supervisor.started();
    while !supervisor.tick(run_context, &mut network) {
        madsim::time::sleep(TICK).await;
    }
    supervisor.crash()
}

/// Creates the host of a node. Its process starts immediately, and again at every restart.
fn host(handle: &Handle, node: NodeId) -> NodeHandle {
    let process = move || {
        PARTICIPANTS.with_borrow(|participants| {
            let participants = participants.as_ref().expect("a run is in progress");
            participants.sim_nodes[&node].clone().run(
                participants.run_context.clone(),
                participants.socket_faults.wrap(MadsimNet, node_ip(node)),
                participants.addresses.clone(),
            )
        })
    };
    let name = format!("node {node}");
    handle.create_node().name(name).ip(node_ip(node)).init(process).build()
}

/// Creates the host of a client.
fn client_host(handle: &Handle, client: ClientIndex) -> NodeHandle {
    let process = move || {
        PARTICIPANTS.with_borrow(|participants| {
            let participants = participants.as_ref().expect("a run is in progress");
            let addresses = participants.addresses.clone();
            let address_of = move |node: NodeId| addresses[&node].clients;
            connect_client(participants.run_context.clone(), MadsimNet, client, address_of, Duration::ZERO)
        })
    };
    handle.create_node().name(client.to_string()).ip(ip(1, client.0)).init(process).build()
}

fn node_ip(node: NodeId) -> IpAddr {
    ip(0, node.0)
}

fn ip(net: u8, number: u32) -> IpAddr {
    let [.., high, low] = (number + 1).to_be_bytes();
    Ipv4Addr::new(10, net, high, low).into()
}

/// Controls the hosts and the links between them.
struct MadsimNetwork {
    handle: Handle,
    nodes: BTreeMap<NodeId, NodeHandle>,
    socket_faults: Rc<SocketFaults>,
}

impl HostControl for MadsimNetwork {
    fn start(&mut self, node: NodeId) {
        self.handle.restart(self.nodes[&node].id());
    }

    fn tear_down(&mut self, node: NodeId, silently: bool) {
        // madsim resets the connections of a killed host. After a power loss, its peers must not notice.
        if silently {
            self.nodes.keys().for_each(|peer| self.socket_faults.sever(node_ip(node), node_ip(*peer)));
        }
        self.handle.kill(self.nodes[&node].id());
    }

    fn pause(&mut self, node: NodeId, on: bool) {
        match on {
            true => self.handle.pause(self.nodes[&node].id()),
            false => self.handle.resume(self.nodes[&node].id()),
        }
    }

    fn set_link_faults(&mut self, from: NodeId, to: NodeId, faults: LinkFaults) {
        // A clogged link delivers everything later. A blocked link loses its connections, as behind a firewall.
        if faults.blocked {
            self.socket_faults.sever(node_ip(from), node_ip(to));
        }
        let (from, to) = (self.nodes[&from].id(), self.nodes[&to].id());
        match faults.blocked || faults.clogged {
            true => NetSim::current().clog_link(from, to),
            false => NetSim::current().unclog_link(from, to),
        }
    }
}
