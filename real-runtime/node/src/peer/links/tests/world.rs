//! One simulated run: the nodes, their driver, the injection of faults, and the final checks.

use super::checker::{Checker, Invariant, Link, Verdict, Violation};
use super::endpoint::{Endpoint, Program};
use super::faults::{Fault, FaultPlan, FaultSet};
use super::network::{Network, SocketId, SocketState};
use crate::peer::frames::{KEEP_ALIVE, put_header};
use crate::peer::links::established::EARLY_BYTES_MAX;
use crate::peer::links::{Action, CloseReason, ConnectionId, Interest};
use broker_core::ids::NodeId;
use broker_core::time::Instant as NodeTime;
use bytes::{Bytes, BytesMut};
use sans_io_sim::parts::Segment;
use sans_io_sim::{Duration, Instant, Rng};
use std::collections::BTreeMap;
use std::io;

/// How long links must stay up after recovering from the faults. Longer than every connection
/// timeout.
const QUIET: Duration = Duration::from_secs(5);

/// How many lines of a trace are shown, from its end.
const TRACE_LINES: usize = 200;

#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    /// The implementation that each node runs.
    pub(super) programs: &'static [Program],
    pub(super) faults: FaultSet,
    /// How long each address lookup takes.
    pub(super) lookup: Duration,
    /// How long after the last fault a link may still go up or down.
    pub(super) recovery_max: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Start(usize),
    Timer(usize),
    Resolved(SocketId),
    Readable(SocketId),
    Reset(SocketId),
    WriteFailed(SocketId),
    Inject(Fault),
    AddMember(Link),
    /// Every link that is up sends a frame.
    Traffic,
}

#[derive(Default)]
struct Host {
    boot_epoch: u64,
    is_powered_off: bool,
    process: Option<Process>,
}

struct Process {
    endpoint: Box<dyn Endpoint>,
    sockets: BTreeMap<ConnectionId, SocketId>,
    timer_at: Option<Instant>,
}

pub(super) struct World {
    scenario: Scenario,
    rng: Rng,
    network: Network,
    hosts: Vec<Host>,
    checker: Checker,
    trace: Option<Vec<String>>,
}

/// The ID of the node with this index. ID 0 is reserved for admin clients.
fn node_id(node: usize) -> NodeId {
    NodeId(u32::try_from(node).expect("a few nodes") + 1)
}

fn index(node: NodeId) -> usize {
    node.0 as usize - 1
}

impl World {
    pub(super) fn new(seed: u64, scenario: Scenario) -> Self {
        let mut rng = Rng::from_seed(seed);
        let plan = FaultPlan::draw(scenario.faults, &mut rng.fork("faults"));
        let mut network = Network::new(plan, rng.fork("network"));
        let Network { agenda, plan, .. } = &mut network;
        for node in 0..scenario.programs.len() {
            agenda.after(plan.duration(Instant::ZERO, 1_000, &mut rng), Event::Start(node));
        }
        for (at, fault) in &plan.faults {
            agenda.schedule(*at, Event::Traffic);
            agenda.schedule(*at, Event::Inject(*fault));
        }
        agenda.schedule(plan.end + scenario.recovery_max, Event::Traffic);
        let hosts = scenario.programs.iter().map(|_| Host::default()).collect();
        World { scenario, rng, network, hosts, checker: Checker::default(), trace: None }
    }

    /// Runs the simulation and returns the time from the end of the faults to the last link change.
    pub(super) fn run(&mut self) -> Result<Duration, Violation> {
        let (healed_at, recovery_max) = (self.network.plan.end, self.scenario.recovery_max);
        while let Some(event) = self.network.agenda.next(healed_at + recovery_max + QUIET) {
            self.handle(event)?;
        }
        let recovery = self.checker.changed_at.saturating_since(healed_at);
        Invariant::Convergence
            .require(recovery <= recovery_max, || format!("a link changed {recovery:?} after the faults"))?;
        for link in self.links() {
            self.checker.at_end(link)?;
        }
        let expected = 2 * (self.hosts.len() - 1);
        for node in 0..self.hosts.len() {
            let open = self.process(node).sockets.len();
            Invariant::NoLeak.require(open == expected, || format!("node {node} has {open} connections"))?;
        }
        Ok(recovery)
    }

    /// Runs the simulation and returns the end of its trace, the fault plan and the result.
    pub(super) fn trace(mut self) -> String {
        self.trace = Some(Vec::new());
        let verdict = self.run();
        let lines = self.trace.unwrap_or_default();
        let last = lines[lines.len().saturating_sub(TRACE_LINES)..].join("\n");
        format!("{last}\n{:?}\n{verdict:?}", self.network.plan)
    }

    fn handle(&mut self, event: Event) -> Verdict {
        let now = self.node_time();
        match event {
            Event::Start(node) => self.start(node),
            Event::Timer(node) => {
                let at = self.network.agenda.now;
                let Some(process) = &mut self.hosts[node].process else { return Ok(()) };
                if process.timer_at.take_if(|planned| *planned == at).is_some() {
                    process.endpoint.on_timers(now);
                }
                self.run_actions(node)
            }
            Event::Resolved(socket) => {
                let node = self.network.socket(socket).node;
                let SocketState::Connecting(id) = self.network.socket(socket).state else { return Ok(()) };
                self.process(node).endpoint.on_resolved(now, id);
                self.network.send(socket, Segment::Open);
                self.run_actions(node)
            }
            Event::Readable(socket) => self.read(socket),
            Event::Reset(socket) => {
                self.network.on_reset(socket);
                Ok(())
            }
            Event::WriteFailed(socket) => {
                let node = self.network.socket(socket).node;
                let SocketState::Open(id) = self.network.socket(socket).state else { return Ok(()) };
                self.process(node).endpoint.on_closed(
                    now,
                    id,
                    CloseReason::Failed(io::ErrorKind::BrokenPipe.into()),
                );
                self.run_actions(node)
            }
            Event::Inject(fault) => self.inject(fault),
            Event::AddMember((node, peer)) => {
                let Some(process) = &mut self.hosts[node].process else { return Ok(()) };
                process.endpoint.as_links().expect("only `Links` removes members").add_member(node_id(peer));
                self.checker.forget_dials((node, peer));
                self.run_actions(node)
            }
            Event::Traffic => self.links().into_iter().try_for_each(|link| {
                self.send_frame(link);
                self.run_actions(link.0)
            }),
        }
    }

    fn start(&mut self, node: usize) -> Verdict {
        self.note(|| format!("node {node} starts"));
        let peers: Vec<NodeId> = (0..self.hosts.len()).filter(|peer| *peer != node).map(node_id).collect();
        let boot_epoch = self.hosts[node].boot_epoch + 1;
        let endpoint =
            self.scenario.programs[node].start(node_id(node), boot_epoch, &peers, self.rng.next_u64());
        let process = Some(Process { endpoint, sockets: BTreeMap::new(), timer_at: None });
        self.hosts[node] = Host { boot_epoch, is_powered_off: false, process };
        self.run_actions(node)
    }

    fn inject(&mut self, fault: Fault) -> Verdict {
        let links = self.links();
        let (node, peer) = *self.rng.pick(&links);
        let (now, connection) = (self.node_time(), self.network.pick_connection());
        let lasts = self.network.plan.duration(self.network.agenda.now, 5_000, &mut self.rng);
        self.note(|| format!("{fault:?}: link {:?}, connection {connection:?}, {lasts:?}", (node, peer)));
        match fault {
            Fault::Kill | Fault::PowerLoss => {
                let Some(process) = self.hosts[node].process.take() else { return Ok(()) };
                let is_powered_off = matches!(fault, Fault::PowerLoss);
                self.hosts[node].is_powered_off = is_powered_off;
                process.sockets.into_values().for_each(|socket| self.network.close(socket, is_powered_off));
                self.checker.on_crash(node);
                self.network.agenda.after(lasts, Event::Start(node));
            }
            Fault::Reset => connection.into_iter().for_each(|it| self.network.reset_both(it)),
            Fault::BlackHole => connection.into_iter().for_each(|it| self.network.make_black_hole(it)),
            Fault::Duplicate => connection.into_iter().for_each(|it| self.network.duplicate(it)),
            Fault::Stall => self.network.stall(node, peer, self.network.agenda.now + lasts),
            Fault::AddressChange | Fault::Removal => {
                let process = self.hosts[node].process.as_mut();
                let Some(links) = process.and_then(|process| process.endpoint.as_links()) else {
                    return Ok(());
                };
                if matches!(fault, Fault::Removal) {
                    links.remove_member(now, node_id(peer));
                    self.network.agenda.after(lasts, Event::AddMember((node, peer)));
                } else {
                    links.on_address_changed(now, node_id(peer));
                    self.checker.forget_dials((node, peer));
                }
            }
        }
        self.run_actions(node)
    }

    /// Delivers the data that has arrived at `socket`, as far as its process is willing to read.
    fn read(&mut self, socket: SocketId) -> Verdict {
        let (now, at, node) = (self.node_time(), self.network.agenda.now, self.network.socket(socket).node);
        loop {
            let state = self.network.socket(socket).state;
            let interest = match state {
                SocketState::Open(id) => self.process(node).endpoint.interest(id),
                _ => Interest::Liveness,
            };
            let mut bytes_max = match interest {
                Interest::Paused => return Ok(()),
                Interest::Handshake(bytes) => bytes,
                Interest::Frames | Interest::Liveness => EARLY_BYTES_MAX,
            };
            if self.rng.chance(1, 8) {
                bytes_max = bytes_max.min(1 + self.rng.index(20));
            }
            let Some(piece) = self.network.socket(socket).incoming.take_part(at, bytes_max, Bytes::split_to)
            else {
                return Ok(());
            };
            match (state, piece) {
                (SocketState::Unowned, Segment::Open) if !socket.is_dialler => self.accept(socket),
                (SocketState::Connecting(id), Segment::Open) => {
                    self.network.socket(socket).state = SocketState::Open(id);
                    let nonce = self.scenario.programs[node].nonce(self.rng.next_u64());
                    self.process(node).endpoint.on_connected(id, nonce);
                }
                (SocketState::Open(id), Segment::Data(bytes)) => {
                    self.process(node).endpoint.on_bytes(now, id, bytes);
                }
                (SocketState::Open(id) | SocketState::Connecting(id), _) => {
                    self.process(node).endpoint.on_closed(now, id, CloseReason::Closed);
                }
                (SocketState::Closed, Segment::Open | Segment::Data(_))
                    if !self.hosts[node].is_powered_off =>
                {
                    self.network.reset(socket.remote());
                }
                (SocketState::Closed | SocketState::Unowned, _) => {}
            }
            self.run_actions(node)?;
        }
    }

    fn accept(&mut self, socket: SocketId) {
        let (now, node) = (self.node_time(), self.network.socket(socket).node);
        let is_refused = self.network.strikes(self.network.plan.packets.refuse);
        let host = &mut self.hosts[node];
        let Some(process) = host.process.as_mut().filter(|_| !is_refused) else {
            self.network.socket(socket).state = SocketState::Closed;
            if !host.is_powered_off {
                self.network.reset(socket.remote());
            }
            return;
        };
        let id = process.endpoint.on_accepted(now, self.scenario.programs[node].nonce(self.rng.next_u64()));
        process.sockets.insert(id, socket);
        let accepted = self.network.socket(socket);
        (accepted.state, accepted.boot_epoch) = (SocketState::Open(id), host.boot_epoch);
        self.network.send(socket, Segment::Open);
    }

    /// Executes the pending actions of `node` and sets its timer, unless the node is down.
    fn run_actions(&mut self, node: usize) -> Verdict {
        while let Some(process) = &mut self.hosts[node].process {
            if let Some(action) = process.endpoint.poll_action() {
                self.run_action(node, action)?;
                continue;
            }
            let Some(deadline) = process.endpoint.next_deadline() else { break };
            let at = Instant::from_nanos(deadline.as_nanos()).max(self.network.agenda.now);
            if process.timer_at.is_none_or(|planned| at < planned) {
                process.timer_at = Some(at);
                self.network.agenda.schedule(at, Event::Timer(node));
            }
            break;
        }
        Ok(())
    }

    fn run_action(&mut self, node: usize, action: Action) -> Verdict {
        if !matches!(action, Action::Send { .. } | Action::KeepAlive { .. } | Action::Frame { .. }) {
            self.note(|| format!("node {node}: {action:?}"));
        }
        let at = self.network.agenda.now;
        match action {
            Action::Dial { id, peer } => return self.dial((node, index(peer)), id),
            Action::Send { id, message } => self.write(node, id, message.into()),
            Action::KeepAlive { id } => self.write(node, id, Bytes::from_static(&KEEP_ALIVE)),
            Action::Resume { id } => {
                let socket = self.process(node).sockets[&id];
                self.network.agenda.schedule(at, Event::Readable(socket));
            }
            Action::Release { id, .. } => {
                let socket = self.process(node).sockets.remove(&id).expect("a connection is released once");
                self.network.close(socket, false);
            }
            Action::Up { peer } => {
                let process = self.process(node);
                let ids = process.endpoint.connections(peer).expect("a link has two connections");
                let sockets = ids.map(|id| process.sockets[&id]);
                let boot_epochs = sockets.map(|socket| self.network.socket(socket.remote()).boot_epoch);
                self.checker.on_up(at, (node, index(peer)), sockets, boot_epochs)?;
                (0..self.rng.below(4)).for_each(|_| self.send_frame((node, index(peer))));
            }
            Action::Frame { peer, frame } => return self.checker.on_frame((node, index(peer)), frame),
            Action::Down { peer, why } => {
                let inbound = self.checker.on_down(at, (node, index(peer)))?;
                let is_in_use = self.network.socket(inbound.remote()).state != SocketState::Closed;
                let holds = !(matches!(why, CloseReason::Replaced) && is_in_use);
                return Invariant::NoStaleReplacement
                    .require(holds, || format!("node {node} drops {inbound:?}"));
            }
            Action::DialFailed { .. } | Action::AcceptFailed { .. } => {}
        }
        Ok(())
    }

    fn dial(&mut self, (node, peer): Link, id: ConnectionId) -> Verdict {
        let programs = [node, peer].map(|node| self.scenario.programs[node]);
        let socket = self.network.create(node, peer, programs != [Program::Current; 2]);
        self.process(node).sockets.insert(id, socket);
        let dialled = self.network.socket(socket);
        (dialled.state, dialled.boot_epoch) = (SocketState::Connecting(id), self.hosts[node].boot_epoch);
        let lookup = self.scenario.lookup + self.network.delay(2_000);
        self.network.agenda.after(lookup, Event::Resolved(socket));
        // Skip the dial rate check for an older release whose peer runs the current version: it
        // redials whenever the peer dials, so the peer determines its rate.
        if programs[0] != Program::Current && programs[1] == Program::Current {
            return Ok(());
        }
        self.checker.on_dial(
            self.network.agenda.now,
            (node, peer),
            self.hosts[peer].boot_epoch.saturating_sub(1),
        )
    }

    fn send_frame(&mut self, link: Link) {
        let bytes = if self.rng.chance(1, 10) { EARLY_BYTES_MAX + 100 } else { 0 };
        let Some(frame) = self.checker.next_frame(link, bytes) else { return };
        let Some(id) = self.process(link.0).endpoint.send_connection(node_id(link.1)) else { return };
        let mut framed = BytesMut::new();
        put_header(frame.len(), &mut framed).expect("the frame is short");
        framed.extend_from_slice(&frame);
        self.write(link.0, id, framed.freeze());
    }

    fn write(&mut self, node: usize, id: ConnectionId, bytes: Bytes) {
        let socket = self.process(node).sockets[&id];
        if self.network.socket(socket).is_reset {
            self.network.agenda.after(Duration::ZERO, Event::WriteFailed(socket));
        } else {
            self.network.send(socket, Segment::Data(bytes));
        }
    }

    /// Each pair of nodes, in both orders.
    fn links(&self) -> Vec<Link> {
        let nodes = self.hosts.len();
        let all = (0..nodes).flat_map(|node| (0..nodes).map(move |peer| (node, peer)));
        all.filter(|(node, peer)| node != peer).collect()
    }

    fn process(&mut self, node: usize) -> &mut Process {
        self.hosts[node].process.as_mut().expect("the node runs")
    }

    fn node_time(&self) -> NodeTime {
        NodeTime::from_nanos(self.network.agenda.now.as_nanos())
    }

    fn note(&mut self, line: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!(
                "{:>12?} {}",
                self.network.agenda.now.saturating_since(Instant::ZERO),
                line()
            ));
        }
    }
}
