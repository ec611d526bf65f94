//! The simulated system: the nodes, the driver of their endpoints, and the final checks.

use super::checker::{Link, LinkChecker, LinkInvariant, links};
use super::faults::{FaultPlan, FaultSet, LinkFault, PlannedFault};
use super::sockets::{SimSocket, SimSockets, SocketId};
use crate::peer::frames::KEEP_ALIVE;
use crate::peer::handshake::{DUPLEX_KEEP_ALIVE_MARKER, Identity, Nonce};
use crate::peer::links::established::EARLY_BYTES_MAX;
use crate::peer::links::member::OutboundState;
use crate::peer::links::{CloseReason, ConnectionId, LinkAction, LinkManager, ReadInterest};
use broker_core::ids::NodeId;
use broker_core::time::Instant as NodeTime;
use bytes::Bytes;
use quorate_common::secret::Secret;
use sans_io_sim::fault::{ClientFault, FaultId};
use sans_io_sim::parts::PipeSegment;
use sans_io_sim::world::{
    ClientEvent, ExitReason, FaultPhase, NetworkConfig, RunEnd, ServerEvent, StreamId, System, World,
};
use sans_io_sim::{Duration, Instant, Node, Rng, panics};
use std::collections::BTreeMap;
use std::io;

/// How long links must stay up after recovering from the faults. Longer than every connection
/// timeout.
const QUIET: Duration = Duration::from_secs(5);

/// Far more connections than a link needs in a run. Each connection uses one simulated client.
const DIALS_PER_LINK_MAX: usize = 50;

/// The acceptor's first byte. It stands in for the SYN-ACK, which the simulator's streams do not report.
const SYN_ACK: Bytes = Bytes::from_static(&[0]);

#[derive(Clone, Copy, Debug)]
pub(super) struct LinkScenario {
    pub(super) nodes: usize,
    pub(super) faults: FaultSet,
    /// How long each address lookup takes.
    pub(super) lookup: Duration,
    /// How long after the last fault a link may still go up or down.
    pub(super) recovery_max: Duration,
}

impl LinkScenario {
    pub(super) fn plan(&self, seed: u64) -> FaultPlan {
        let mut plan = FaultPlan::draw(seed, self.nodes, self.faults);
        (plan.config.network, plan.config.clients) =
            (NetworkConfig::None, DIALS_PER_LINK_MAX * links(self.nodes).len());
        plan.config.end_at = plan.end + self.recovery_max + QUIET;
        // The simulator resets half-open connections at `heal_at`. Move that time past the end of the run,
        // because the nodes must detect such connections themselves.
        plan.config.heal_at = plan.config.end_at + QUIET;
        plan
    }
}

pub(super) enum SimEvent {
    Timer(Node),
    Resolved(Link, ConnectionId),
    Readable(SocketId),
    WriteFailed(SocketId),
    /// Every link that is up sends a frame.
    Traffic,
}

struct SimProcess {
    endpoint: LinkManager,
    /// The socket of each connection. `None` during the address lookup.
    sockets: BTreeMap<ConnectionId, Option<SocketId>>,
    timer_at: Option<Instant>,
}

pub(super) struct SimCluster<'a> {
    scenario: &'a LinkScenario,
    plan: &'a FaultPlan,
    rng: Rng,
    sockets: SimSockets<'a>,
    processes: Vec<Option<SimProcess>>,
    checker: LinkChecker,
    records_actions: bool,
}

/// Returns the time from the end of the faults to the last link change, or the violation. Fills `history`
/// with one line for each event.
pub(super) fn run(
    scenario: &LinkScenario,
    plan: &FaultPlan,
    history: Option<&mut Vec<String>>,
) -> Result<Duration, String> {
    let mut cluster = SimCluster {
        scenario,
        plan,
        rng: Rng::from_seed(plan.config.seed).fork("cluster"),
        sockets: SimSockets::new(plan),
        processes: (0..scenario.nodes).map(|_| None).collect(),
        checker: LinkChecker::default(),
        records_actions: history.is_some(),
    };
    let mut world = World::new(plan.config.clone());
    panics::listen();
    let result = panics::guarded(|| {
        assert_eq!(world.run(&mut cluster), RunEnd::TimeUp);
        cluster.check_end()
    });
    if let Some(lines) = history {
        lines.extend(
            world.context.history().iter().map(|it| format!("{:>9} us {:?}", it.at.as_micros(), it.event)),
        );
    }
    result
}

/// ID 0 is reserved for admin clients.
fn node_id(node: Node) -> NodeId {
    NodeId(node.0 as u32 + 1)
}

fn node_of(id: NodeId) -> Node {
    Node(id.0 as usize - 1)
}

/// A member's nonce that is unique for `number`.
fn nonce(number: u64) -> Nonce {
    let mut nonce = Nonce::default();
    nonce[..8].copy_from_slice(&number.to_le_bytes());
    nonce[16..].copy_from_slice(&DUPLEX_KEEP_ALIVE_MARKER);
    nonce
}

fn node_time(world: &World<SimCluster>) -> NodeTime {
    NodeTime::from_nanos(world.now().as_nanos())
}

impl System for SimCluster<'_> {
    type Message = Bytes;
    type Event = SimEvent;
    type Record = String;

    fn begin(&mut self, world: &mut World<Self>) {
        // Send frames just before each fault starts, so that the fault hits frames in transit.
        for injection in &self.plan.injections {
            world.context.schedule(Instant::from_nanos(injection.at.as_nanos() - 1), SimEvent::Traffic);
        }
        world.context.schedule(self.plan.end + self.scenario.recovery_max, SimEvent::Traffic);
    }

    fn start(&mut self, world: &mut World<Self>, node: Node) -> Result<(), ExitReason> {
        let identity = Identity {
            cluster: "lab".to_owned(),
            node: node_id(node),
            boot_epoch: world.host(node).epoch().0,
            secret: Secret::from_bytes("secret"),
        };
        let mut endpoint = LinkManager::new(identity, self.rng.next_u64());
        let peers = (0..self.processes.len()).map(Node).filter(|it| *it != node);
        peers.for_each(|peer| endpoint.add_member(node_id(peer)));
        self.processes[node.0] = Some(SimProcess { endpoint, sockets: BTreeMap::new(), timer_at: None });
        self.run_actions(world, node);
        Ok(())
    }

    fn handle_process_event(
        &mut self,
        world: &mut World<Self>,
        _: Node,
        event: SimEvent,
    ) -> Result<(), ExitReason> {
        self.handle_event(world, event);
        Ok(())
    }

    fn handle_event(&mut self, world: &mut World<Self>, event: SimEvent) {
        let now = node_time(world);
        match event {
            SimEvent::Timer(node) => {
                let process = self.process(node);
                if process.timer_at.take_if(|planned| *planned == world.now()).is_some() {
                    for id in Vec::from_iter(process.endpoint.connections.keys().copied()) {
                        process.endpoint.on_connection_timer(now, id);
                    }
                    process.endpoint.on_timer(now);
                    self.run_actions(world, node);
                }
            }
            SimEvent::Resolved(link, id) if self.process(link.0).sockets.contains_key(&id) => {
                self.process(link.0).endpoint.on_resolved(now, id);
                let socket = self.sockets.connect(world, link);
                self.adopt(world, socket, id);
                self.run_actions(world, link.0);
            }
            SimEvent::Resolved(..) => {}
            SimEvent::Readable(socket) => self.read(world, socket),
            SimEvent::WriteFailed(socket) => {
                let node = self.sockets.get(socket).node;
                let Some(id) = self.sockets.get(socket).owner else { return };
                let why = CloseReason::Failed(io::ErrorKind::BrokenPipe.into());
                self.process(node).endpoint.on_closed(now, id, why);
                self.run_actions(world, node);
            }
            SimEvent::Traffic => {
                links(self.processes.len()).into_iter().for_each(|it| self.send_frame(world, it));
            }
        }
    }

    fn on_server_event(&mut self, world: &mut World<Self>, node: Node, stream: StreamId, event: ServerEvent) {
        let socket = SocketId { stream, is_dialler: false };
        match event {
            ServerEvent::Accepted(_) if self.sockets.draw(world.now(), self.plan.packets.refuse) => {
                self.sockets.close(world, socket);
            }
            ServerEvent::Accepted(_) => {
                let nonce = nonce(self.rng.next_u64());
                let id = self.process(node).endpoint.on_accepted(node_time(world), 0, nonce);
                self.sockets.write(world, socket, SYN_ACK);
                self.adopt(world, socket, id);
            }
            ServerEvent::Data(bytes) => self.sockets.receive(world.now(), socket, Some(bytes)),
            ServerEvent::Closed => self.sockets.receive(world.now(), socket, None),
            _ => return,
        }
        self.read(world, socket);
    }

    fn on_client_event(&mut self, world: &mut World<Self>, _: usize, stream: StreamId, event: ClientEvent) {
        let socket = SocketId { stream, is_dialler: true };
        let data = if let ClientEvent::Data(bytes) = event { Some(bytes) } else { None };
        self.sockets.receive(world.now(), socket, data);
        self.read(world, socket);
    }

    fn on_fault(&mut self, world: &mut World<Self>, id: FaultId, phase: FaultPhase) {
        // Ignore the faults that are not in `injections`: packet faults, and the nodes' first starts.
        let Some(&PlannedFault { fault, link, at, duration }) = self.plan.injections.get(id.0 as usize)
        else {
            return;
        };
        let (now, node, peer) = (node_time(world), link.0, node_id(link.1));
        let links = self.processes[node.0].as_mut().map(|process| &mut process.endpoint);
        match (fault, links, self.sockets.pick_recent()) {
            (LinkFault::Removal, Some(links), _) if phase == FaultPhase::Ended => {
                links.add_member(peer);
                self.checker.forget_dials(link);
            }
            _ if phase == FaultPhase::Ended => {}
            (LinkFault::Removal, Some(links), _) => links.remove_member(now, peer),
            (LinkFault::AddressChange, Some(links), _) => {
                links.on_address_changed(now, peer);
                self.checker.forget_dials(link);
            }
            (LinkFault::Kill | LinkFault::PowerLoss, ..) => {
                let Some(process) = self.processes[node.0].take() else { return };
                process.sockets.into_values().flatten().for_each(|socket| self.sockets.close(world, socket));
                self.checker.on_crash(node);
            }
            (LinkFault::Stall, ..) => drop(self.sockets.stalls.insert(link, at + duration)),
            (LinkFault::Reset, _, Some(stream)) => self.sockets.reset(world, stream),
            (LinkFault::BlackHole, _, Some(stream)) => {
                self.sockets.inject(world, stream, ClientFault::HalfOpen, Duration::ZERO);
            }
            (LinkFault::OneWayBlackHole, _, Some(stream)) => self.sockets.mute(stream),
            (LinkFault::Duplicate, _, Some(stream)) => self.sockets.duplicate(world, stream),
            (LinkFault::Removal | LinkFault::AddressChange, None, _)
            | (
                LinkFault::Reset | LinkFault::BlackHole | LinkFault::OneWayBlackHole | LinkFault::Duplicate,
                _,
                None,
            ) => {}
        }
        self.run_actions(world, node);
    }
}

impl SimCluster<'_> {
    fn check_end(&mut self) -> Duration {
        let recovery = self.checker.changed_at.saturating_since(self.plan.end);
        let is_in_time = recovery <= self.scenario.recovery_max;
        LinkInvariant::Convergence
            .require(is_in_time, || format!("a link changed {recovery:?} after the faults"));
        let nodes = self.processes.len();
        links(nodes).into_iter().for_each(|link| self.checker.at_end(link));
        for node in (0..nodes).map(Node) {
            let open = self.process(node).sockets.len();
            LinkInvariant::NoLeak
                .require(open == 2 * (nodes - 1), || format!("node {node} has {open} connections"));
        }
        recovery
    }

    /// Makes `socket` the socket of its node's connection `id`.
    fn adopt(&mut self, world: &World<Self>, socket: SocketId, id: ConnectionId) {
        let state = self.sockets.get(socket);
        let node = state.node;
        (state.owner, state.boot_epoch) = (Some(id), world.host(node).epoch().0);
        self.process(node).sockets.insert(id, Some(socket));
    }

    /// Delivers the data that has arrived at `socket`, as far as its process is willing to read.
    fn read(&mut self, world: &mut World<Self>, socket: SocketId) {
        let node = self.sockets.get(socket).node;
        while let state @ &mut SimSocket { owner: Some(id), .. } = self.sockets.get(socket)
            && state.unread.segments() > 0
        {
            let endpoint =
                &mut self.processes[node.0].as_mut().expect("an owned socket has a process").endpoint;
            let mut bytes_max = match endpoint.interest(id) {
                _ if state.is_connecting => SYN_ACK.len(),
                ReadInterest::Paused => break,
                ReadInterest::Handshake(bytes) => bytes,
                ReadInterest::Frames | ReadInterest::Liveness => EARLY_BYTES_MAX,
            };
            if self.rng.chance(1, 8) {
                bytes_max = bytes_max.min(1 + self.rng.index(20));
            }
            match state.unread.take_part(world.now(), bytes_max, Bytes::split_to) {
                Some(PipeSegment::Data(_)) if std::mem::take(&mut state.is_connecting) => {
                    endpoint.on_connected(id, nonce(self.rng.next_u64()));
                }
                Some(PipeSegment::Data(bytes)) => endpoint.on_bytes(node_time(world), id, bytes),
                Some(_) => endpoint.on_closed(node_time(world), id, CloseReason::Closed),
                None => break,
            }
            self.poll_actions(world, node);
        }
        self.run_actions(world, node);
    }

    fn poll_actions(&mut self, world: &mut World<Self>, node: Node) {
        while let Some(action) = self.processes[node.0].as_mut().and_then(|it| it.endpoint.poll_action()) {
            self.run_action(world, node, action);
        }
    }

    /// Executes the pending actions of `node` and sets its timer, unless the node is down.
    fn run_actions(&mut self, world: &mut World<Self>, node: Node) {
        self.poll_actions(world, node);
        let Some(process) = &mut self.processes[node.0] else { return };
        let links = &process.endpoint;
        let deadlines = links.connections.keys().filter_map(|id| links.connection_deadline(*id));
        let Some(deadline) = deadlines.chain(links.deadline()).min() else { return };
        let at = Instant::from_nanos(deadline.as_nanos()).max(world.now());
        if process.timer_at.is_none_or(|planned| at < planned) {
            process.timer_at = Some(at);
            world.context.schedule_for(world.process(node), at, SimEvent::Timer(node));
        }
    }

    fn run_action(&mut self, world: &mut World<Self>, node: Node, action: LinkAction) {
        let is_traffic = matches!(
            action,
            LinkAction::Send { .. } | LinkAction::KeepAlive { .. } | LinkAction::Frame { .. }
        );
        if self.records_actions && !is_traffic {
            world.context.record(format!("node {node}: {action:?}"));
        }
        let now = world.now();
        match action {
            LinkAction::Dial { id, peer } => self.dial(world, (node, node_of(peer)), id),
            LinkAction::Send { id, message } => self.write(world, node, id, message.into()),
            LinkAction::KeepAlive { id } => self.write(world, node, id, Bytes::from_static(&KEEP_ALIVE)),
            LinkAction::Resume { id } => {
                world.context.schedule(now, SimEvent::Readable(self.socket(node, id)));
            }
            LinkAction::Release { id, .. } => {
                let socket = self.process(node).sockets.remove(&id).expect("a connection is released once");
                socket.into_iter().for_each(|socket| self.sockets.close(world, socket));
            }
            LinkAction::Up { peer } => {
                let member = &self.process(node).endpoint.members[&peer];
                let (OutboundState::Established(outbound), Some(inbound)) = (member.outbound, member.inbound)
                else {
                    panic!("a link has two connections");
                };
                let sockets = [outbound, inbound].map(|id| self.socket(node, id));
                let boot_epochs = sockets.map(|socket| self.sockets.get(socket.remote()).boot_epoch);
                self.checker.on_up(now, (node, node_of(peer)), sockets, boot_epochs);
                (0..self.rng.below(4)).for_each(|_| self.send_frame(world, (node, node_of(peer))));
            }
            LinkAction::Frame { peer, frame } => self.checker.on_frame((node, node_of(peer)), frame),
            LinkAction::Down { peer, why } => {
                let inbound = self.checker.on_down(now, (node, node_of(peer)));
                let is_in_use = self.sockets.get(inbound.remote()).owner.is_some();
                let holds = !(matches!(why, CloseReason::Replaced) && is_in_use);
                LinkInvariant::NoStaleReplacement.require(holds, || format!("node {node} drops {inbound:?}"));
            }
            LinkAction::DialFailed { .. } | LinkAction::AcceptFailed { .. } => {}
        }
    }

    fn dial(&mut self, world: &mut World<Self>, link @ (node, peer): Link, id: ConnectionId) {
        self.process(node).sockets.insert(id, None);
        let resolved_at = world.now() + self.scenario.lookup + self.sockets.delay(world.now(), 2_000);
        world.context.schedule_for(world.process(node), resolved_at, SimEvent::Resolved(link, id));
        self.checker.on_dial(world.now(), link, world.host(peer).epoch().0.saturating_sub(1));
    }

    fn send_frame(&mut self, world: &mut World<Self>, link: Link) {
        let padding = if self.rng.chance(1, 10) { EARLY_BYTES_MAX + 100 } else { 0 };
        let Some(frame) = self.checker.next_frame(link, padding) else { return };
        let Some(id) = self.process(link.0).endpoint.send_connection(node_id(link.1)) else { return };
        self.write(world, link.0, id, frame);
    }

    fn write(&mut self, world: &mut World<Self>, node: Node, id: ConnectionId, bytes: Bytes) {
        let socket = self.socket(node, id);
        self.sockets.write(world, socket, bytes);
    }

    fn socket(&mut self, node: Node, id: ConnectionId) -> SocketId {
        self.process(node).sockets[&id].expect("the address is resolved")
    }

    fn process(&mut self, node: Node) -> &mut SimProcess {
        self.processes[node.0].as_mut().expect("the node runs")
    }
}
