//! Starts and kills nodes, and runs their event-loop turns.

use super::disk::TestDisk;
use super::{DiskContents, NodeScheduling, Testbed, TestbedEvent};
use broker_core::auth::Decision;
use broker_core::broker::{self, Node, OpenError, OpenOptions};
use broker_core::ids::NodeId;
use broker_core::internal::backlog::BacklogOptions;
use broker_core::internal::bridge::BridgeHandle;
use broker_core::time::Duration;
use broker_core::{Broker, Input, Output};
use std::collections::VecDeque;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct TestHost {
    /// The running process.
    pub(super) node: Option<Node>,
    pub(super) inputs: VecDeque<Input>,
    /// The nodes to which a link is up.
    pub(super) peers: Vec<u32>,
    pub(super) disk: TestDisk,
}

impl Testbed {
    /// Starts a node on its disk, and links it to all running nodes.
    pub fn start(&mut self, node: u32) {
        let seed = self.config.seed + self.wall().as_millis() + u64::from(node);
        self.try_start(node, seed).expect("the node opens");
    }

    /// Like [`Testbed::start`], with the node's seed.
    ///
    /// # Errors
    /// If the node refuses the data on its disk.
    pub fn try_start(&mut self, node: u32, seed: u64) -> Result<(), OpenError> {
        let (setup, storage) = (self.config.setup(node, seed, self.wall_of(node)), self.config.storage);
        let recovered = self.host(node).disk.open(NodeId(node), storage);
        let config = &self.config;
        let options = OpenOptions {
            max_level: config.max_level,
            founding_key: config.key,
            federation: config.federation,
            ..OpenOptions::default()
        };
        let mut opened = broker::open_with(options, setup, recovered, self.now)?;
        config.messages.iter().for_each(|options| opened.annotate_messages(options.clone()));
        if let Some(wal) = &mut self.hosts[node as usize - 1].disk.wal {
            let options = BacklogOptions {
                policy: config.backlog,
                margin_bytes: 1 << 30,
                memory_budget_bytes: config.memory_budget_bytes,
            };
            let segments = wal.recover_message_segments().expect("the disk works");
            opened.segment_port().expect("a node has a port").connect(options, segments);
            let bridges = BridgeHandle::of(&mut opened).expect("a node has a port");
            bridges.configure(config.bridges.clone(), wal.data_id());
        }
        let others = self.running();
        self.host(node).node = Some(opened);
        if self.config.schedule != NodeScheduling::Stepwise {
            self.input(node, Input::Wake);
        }
        others.into_iter().for_each(|other| self.link(node, other));
        Ok(())
    }

    /// Kills a node's process, if it is running. Its links and connections end, and its disk stays.
    pub fn kill(&mut self, node: u32) {
        let host = self.host(node);
        host.node = None;
        host.inputs.clear();
        host.disk.close();
        self.connections.close_all_at(node);
        self.isolate(node);
    }

    /// Kills a node and starts it again.
    pub fn restart_node(&mut self, node: u32) {
        self.kill(node);
        self.start(node);
    }

    /// Kills all founders, starts them again, and waits for their elections.
    pub fn restart(&mut self) {
        self.config.shape.nodes().for_each(|node| self.kill(node));
        self.config.shape.nodes().for_each(|node| self.start(node));
        self.advance(Duration::from_secs(5));
    }

    /// Suspends a node while `action` runs. Its peers see their links fail, but the node notices nothing.
    pub fn while_suspended(&mut self, node: u32, action: impl FnOnce(&mut Self)) {
        let suspended = self.host(node).node.take();
        for other in self.running() {
            self.input(other, Input::PeerDown { peer: NodeId(node) });
        }
        action(self);
        self.host(node).node = suspended;
    }

    /// The running nodes, with their numbers.
    pub fn nodes(&self) -> impl Iterator<Item = (u32, &Node)> {
        (1..).zip(&self.hosts).filter_map(|(number, host)| Some((number, host.node.as_ref()?)))
    }

    /// The numbers of the running nodes.
    pub fn running(&self) -> Vec<u32> {
        self.nodes().map(|(number, _)| number).collect()
    }

    /// A running node.
    pub fn node(&self, node: u32) -> &Node {
        self.hosts[node as usize - 1].node.as_ref().expect("the node is running")
    }

    /// A running node. After a call that causes outputs, [`Testbed::wake`] executes them.
    pub fn node_mut(&mut self, node: u32) -> &mut Node {
        self.host(node).node.as_mut().expect("the node is running")
    }

    /// Checks the invariants of every replica.
    pub fn check(&self) {
        self.nodes().flat_map(|(_, node)| node.shard_states()).for_each(|state| state.check());
    }

    pub(super) fn host(&mut self, node: u32) -> &mut TestHost {
        if self.hosts.len() < node as usize {
            self.hosts.resize_with(node as usize, TestHost::default);
        }
        &mut self.hosts[node as usize - 1]
    }

    /// Passes the first `count` queued inputs to a node, and executes its outputs.
    pub(super) fn turn(&mut self, number: u32, count: usize) {
        let (now, wall, mut outputs) = (self.now, self.wall_of(number), Vec::new());
        let host = self.host(number);
        let node = host.node.as_mut().expect("only running nodes get inputs");
        for _ in 0..count {
            node.handle(now, host.inputs.pop_front().expect("the input is queued"));
        }
        node.set_wall(now, wall);
        node.drain(&mut outputs);
        if self.config.storage == DiskContents::Files {
            self.execute_bridge_commands(number);
            self.execute_segment_requests(number);
        }
        self.work.turns += 1;
        for output in outputs {
            self.execute_output(number, output);
        }
    }

    fn execute_output(&mut self, node: u32, output: Output) {
        match output {
            Output::SendClient { conn, bytes } => self.on_client_bytes(node, conn, bytes),
            Output::CloseClient { conn } => {
                if std::mem::take(&mut self.connections.get(conn).is_open) {
                    self.observe(node, TestbedEvent::Closed(conn));
                }
            }
            // A read pause is only recorded: test clients keep writing, as if their bytes had been read
            // before the pause.
            Output::ReadClient { conn, on } => self.observe(node, TestbedEvent::Reading(conn, on)),
            Output::Authenticate { conn, credentials } => {
                self.observe(node, TestbedEvent::Authenticate(credentials));
                let decision = Decision::Allowed(Arc::new(self.permissions.clone()));
                self.host(node).inputs.push_back(Input::Authenticated { conn, decision });
            }
            Output::Persist { write, records, urgent } => self.persist(node, write, records, urgent),
            Output::Snapshot(snapshot) => self.store_snapshot(node, snapshot),
            Output::SendPeer { peer, frame } => self.send_frame(node, peer.0, frame),
            Output::Event(event) => self.observe(node, TestbedEvent::Event(event)),
            Output::Members { .. } | Output::MembersChanged { .. } | Output::Archive(_) => {}
        }
    }
}
