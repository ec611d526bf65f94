//! One side of the demonstration: the nodes of an architecture, the relays between them, and their clients.

use super::clients::{self, LOGGER, SharedClientState};
use super::controls::{DemoControls, NODES, NodeFault};
use super::ledger::WAITING_MAX;
use crate::run::engines::process::relay::LinkRelays;
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use quorate_common::config::ArchitectureOption;
use quorate_node::transport::{Net as _, TokioNet};
use quorate_process::loopback::free_address;
use quorate_process::{Cluster, Node, Signal, StartupStage, StatusLine, cluster_table, describe_exit};
use serde::Serialize;
use serde_json::{Value, json};
use sim::scenario_driver::LinkFaults;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::{JoinHandle, spawn_local};

/// The time span of the page's chart.
pub(super) const HISTORY_SPAN: Duration = Duration::from_secs(40);
const ANY_PORT: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0));

pub(super) struct DemoCluster {
    architecture: ArchitectureOption,
    nodes: Cluster,
    states: [NodeState; NODES],
    /// The nodes' addresses for clients.
    addresses: Vec<SocketAddr>,
    relays: LinkRelays,
    lab: Rc<RefCell<SharedClientState>>,
    client_tasks: Vec<JoinHandle<()>>,
    /// The time in milliseconds, the numbers of waiting, lost and unacknowledged readings, and
    /// [`DemoCluster::lacks_quorum`]. The oldest sample is first.
    history: VecDeque<(u64, u64, u64, u64, bool)>,
}

impl DemoCluster {
    /// Opens the relays, and writes the nodes' configurations to `directory`. Starts no process.
    pub(super) async fn new(
        architecture: ArchitectureOption,
        program: &Path,
        directory: &Path,
    ) -> io::Result<Self> {
        let ids: Vec<NodeId> = (1..).map(NodeId).take(NODES).collect();
        let relays = LinkRelays::between(&ids, &Rng::from_seed(0));
        let free_addresses = || (0..NODES).map(|_| free_address()).collect::<io::Result<Vec<_>>>();
        let (addresses, peer_addresses) = (free_addresses()?, free_addresses()?);
        let mut nodes = Cluster::new(program, directory)?;
        // These limits bound the disk usage. Only the queues for lost nodes and abandoned sessions can fill
        // up, because the sensors stop earlier.
        let options = format!(
            "log.level = 'error'\nlimits.queue_messages_max = {}\n\
             storage.segment_bytes = 1048576\nstorage.snapshot_log_bytes = 4194304\n",
            2 * WAITING_MAX
        );
        for (index, from) in ids.iter().enumerate() {
            let mut members = Vec::new();
            for (to, mut address) in ids.iter().zip(peer_addresses.iter().copied()) {
                if to != from {
                    let listener = TokioNet.bind(ANY_PORT).await?;
                    let target = std::mem::replace(&mut address, listener.local_addr()?);
                    relays.open(*from, *to, listener, target, None);
                }
                members.push(address);
            }
            let table = cluster_table("demo", index as u8 + 1, peer_addresses[index], (1..).zip(members));
            let config = format!("{options}{table}architecture = {}", json!(architecture));
            nodes.add_node(Some(addresses[index]), &config)?;
        }
        Ok(DemoCluster {
            architecture,
            nodes,
            states: Default::default(),
            addresses,
            relays,
            lab: Rc::new(RefCell::new(SharedClientState::new())),
            client_tasks: Vec::new(),
            history: VecDeque::new(),
        })
    }

    /// Brings the processes, relays and clients in line with `controls`.
    pub(super) fn apply(&mut self, controls: DemoControls) -> io::Result<()> {
        let is_partitioned = |node: NodeId| controls.faults[index_of(node)] == Some(NodeFault::Partitioned);
        self.relays.set(|from, to| {
            (LinkFaults { blocked: is_partitioned(from) || is_partitioned(to), ..LinkFaults::default() }, 0)
        });
        let lab = &mut *self.lab.borrow_mut();
        lab.is_logger_off = controls.is_logger_off;
        let mut is_disturbed = !lab.clients[LOGGER].is_connected || lab.is_logger_off;
        let mut is_ready = true;
        for (index, (state, fault)) in self.states.iter_mut().zip(controls.faults).enumerate() {
            let was_up = state.is_up;
            is_ready &= state.apply(&mut self.nodes[index], fault)? == StartupStage::Ready;
            lab.is_healthy[index] = fault.is_none() && state.is_up;
            // A lost node can deliver nothing later, so it disturbs only at the moment of its loss.
            is_disturbed |= if fault == Some(NodeFault::Lost) { was_up } else { !lab.is_healthy[index] };
        }
        if is_disturbed {
            lab.ledger.disturb(Instant::now());
        }
        if self.client_tasks.is_empty() && is_ready {
            let start = |client| spawn_local(clients::run(self.lab.clone(), client, self.addresses.clone()));
            self.client_tasks = (0..=LOGGER).map(start).collect();
        }
        Ok(())
    }

    /// Stops the clients and kills the nodes.
    pub(super) fn stop(&mut self) -> io::Result<()> {
        self.client_tasks.drain(..).for_each(|task| task.abort());
        self.states = Default::default();
        self.nodes.kill_all()
    }

    /// Deletes the data and the counts of a stopped side.
    pub(super) fn clear(&mut self) -> io::Result<()> {
        self.relays.traffic().for_each(|(from, to, _)| self.relays.reset(from, to));
        self.lab = Rc::new(RefCell::new(SharedClientState::new()));
        self.history.clear();
        self.nodes.iter_mut().try_for_each(Node::wipe)
    }

    /// Describes the first node that has exited without a fault.
    pub(super) fn failure(&self) -> Option<String> {
        let name = self.architecture.name();
        let mut nodes = (1..).zip(&self.states);
        nodes.find_map(|(number, node)| Some(format!("node {number} of {name} {}", node.failure.as_ref()?)))
    }

    /// Allows the nodes that have exited without a fault to start again.
    pub(super) fn clear_failures(&mut self) {
        self.states.iter_mut().for_each(|state| state.failure = None);
    }

    /// Whether the sensors can begin to take readings.
    pub(super) fn is_ready(&self) -> bool {
        self.lab.borrow().is_ready()
    }

    /// Takes a reading at each sensor, and records the counts for the chart.
    pub(super) fn take_readings(&mut self, now_ms: u64) {
        let lacks_quorum = self.lacks_quorum();
        let ledger = &mut self.lab.borrow_mut().ledger;
        let counts = ledger.counts();
        self.history.retain(|(at_ms, ..)| Duration::from_millis(now_ms - at_ms) <= HISTORY_SPAN);
        self.history.push_back((now_ms, counts.waiting, counts.lost, counts.unacknowledged, lacks_quorum));
        ledger.take_readings(Instant::now());
    }

    /// Whether the architecture needs a majority of the nodes, and fewer are up and linked.
    fn lacks_quorum(&self) -> bool {
        let healthy = self.lab.borrow().is_healthy.iter().filter(|is_healthy| **is_healthy).count();
        matches!(self.architecture, ArchitectureOption::Ownership | ArchitectureOption::SingleLog)
            && healthy <= NODES / 2
    }

    /// The side's state for the page.
    pub(super) fn to_json(&self) -> Value {
        let lab = self.lab.borrow();
        let link = |(from, to, bytes)| json!({ "from": index_of(from), "to": index_of(to), "bytes": bytes });
        json!({
            "architecture": self.architecture,
            "nodes": self.states,
            "links": self.relays.traffic().map(link).collect::<Value>(),
            "clients": lab.clients,
            "counts": lab.ledger.counts(),
            "is_settled": lab.ledger.is_settled(),
            "lacks_quorum": self.lacks_quorum(),
            "history": self.history,
        })
    }
}

/// The state of a node on the page.
#[derive(Default, Serialize)]
struct NodeState {
    pid: Option<u32>,
    /// Whether the node listens for clients.
    is_up: bool,
    /// The description of an exit that no fault explains. The node stays down until this is cleared.
    failure: Option<String>,
}

impl NodeState {
    /// Starts, signals or wipes `node` as `fault` requires, and records the result.
    fn apply(&mut self, node: &mut Node, fault: Option<NodeFault>) -> io::Result<StartupStage> {
        if let Some(how) = node.exit_status()?.map(describe_exit) {
            let log = node.log()?;
            self.failure =
                Some(match log.lines().rfind(|line| StatusLine::parse(line) == StatusLine::Other) {
                    None | Some("") => format!("ended {how}"),
                    Some(line) => format!("ended {how}, after logging: {line}"),
                });
            node.kill()?;
        }
        match fault {
            Some(NodeFault::Killed) => node.kill()?,
            Some(NodeFault::Lost) => node.wipe()?,
            Some(NodeFault::Paused) => node.signal(Signal::STOP)?,
            None | Some(NodeFault::Partitioned) if node.pid().is_none() && self.failure.is_none() => {
                node.start()
                    .map_err(|error| io::Error::other(format!("{error}; name the broker with --quorate")))?;
            }
            None | Some(NodeFault::Partitioned) => node.signal(Signal::CONT)?,
        }
        let stage = node.stage()?;
        self.pid = node.pid();
        self.is_up = stage >= StartupStage::Listening;
        Ok(stage)
    }
}

fn index_of(node: NodeId) -> usize {
    node.0 as usize - 1
}
