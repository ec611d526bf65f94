//! The broker cluster and its MQTT clients, as a [`System`] for the simulation engine.

mod admin;
mod alerts;
mod archive;
mod backup;
mod bridges;
mod points;
mod processors;
mod settings;
mod sockets;
mod streams;

use crate::backup::BackupState;
use crate::broker_factory::BrokerFactory;
use crate::clients::SimClients;
use crate::cluster_view::ClusterView;
use crate::context::{self, BrokerTimeScheduler, NodeEvent, SimContext, SimEvent};
use crate::history::{ClientIndex, ClosedBy, EventKind};
use crate::markers::CoreHooks;
use crate::measure::{CpuModel, Measurements, SecurityCosts};
use crate::monitor::{LoopDetector, RunningNode, StateMonitor};
use crate::nemesis::BrokerNemesis;
use crate::node::{DirectoryCopy, NodeContext, Process};
use crate::operator::SimOperator;
use crate::scenario::{BridgedSites, FaultKind, Scenario};
use crate::world_config::{engine_fault, engine_node, fault_kind};
use broker_core::extension::RoutingOptions;
use broker_core::ids::{NodeId, ShardId};
use broker_core::{FeatureLevel, Input, Output, broker};
use bytes::Bytes;
use sans_io_sim::fault::{Fault, FaultId};
use sans_io_sim::world::{
    ClientEvent, ExitReason, FaultPhase, PeerEvent, ServerEvent, StreamId, System, World,
};
use sans_io_sim::{Node, StopReason};
use sockets::SocketRecorder;
use std::collections::BTreeMap;
use std::rc::Rc;
use streams::{NetworkPaths, StreamTransport, conn_of, stream_of};

pub(crate) struct BrokerSystem<'a> {
    scenario: &'a Scenario,
    factory: &'a dyn BrokerFactory,
    /// The process of each node, by its index in the topology.
    processes: Vec<Option<Box<Process>>>,
    /// For each node, the latest version of the cluster metadata in which it reported itself as a member.
    member_in: Vec<Option<u64>>,
    pub(crate) clients: SimClients,
    paths: NetworkPaths<'a>,
    sockets: SocketRecorder,
    cpu: Option<CpuModel>,
    security: Option<SecurityCosts>,
    routing: RoutingOptions,
    /// The CPU usage of the terminated processes. Empty unless the run measures performance.
    measurements: Measurements,
    view: ClusterView,
    /// One state monitor for each site (a cluster or standalone node that bridges connect to others).
    monitors: Vec<StateMonitor>,
    loops: LoopDetector,
    sites: Option<BridgedSites<'a>>,
    bridges: bridges::BridgeDriver,
    archive: archive::ArchiveDriver,
    alerts: alerts::AlertDriver,
    operator: SimOperator,
    settings: settings::SettingsOracle,
    pub(crate) backup: BackupState,
    pub(crate) hooks: Rc<CoreHooks>,
    /// Set only in a guided run, which injects faults in reaction to the events that it observes.
    pub(crate) nemesis: Option<BrokerNemesis>,
    /// The active faults that concern the overload protection of a node.
    overloads: BTreeMap<FaultId, FaultKind>,
    /// The copy of a node's data directory that each active fault has taken, to be restored later.
    copies: BTreeMap<FaultId, DirectoryCopy>,
    /// For each node, the copy of its data directory to restore before its next start.
    restores: BTreeMap<NodeId, DirectoryCopy>,
    /// A reusable buffer for a process's outputs. It is empty between events.
    outputs: Vec<Output>,
    /// The number of frames between nodes.
    pub(crate) frames: u64,
    pub(crate) frame_bytes: u64,
}

impl<'a> System for BrokerSystem<'a> {
    type Message = Bytes;
    type Event = SimEvent;
    type Record = EventKind;

    fn begin(&mut self, world: &mut World<Self>) {
        self.clients.begin(&mut world.context);
        self.alerts.begin(&mut world.context);
    }

    fn start(&mut self, world: &mut World<Self>, node: Node) -> Result<(), ExitReason> {
        let program = FeatureLevel::new(world.version(node).try_into().expect("versions are feature levels"));
        self.hooks.enter(self.id(node), world.context.core_now());
        let id = self.id(node);
        self.hooks.on_start(id);
        self.archive.handle_stops(&mut world.context);
        if let Some(copy) = self.restores.get(&id) {
            copy.restore(&world.host_mut(node).0.disk)
                .map_err(|error| ExitReason::Error(error.to_string()))?;
            self.restores.remove(&id);
            self.archive.restore_copy(&mut world.context, node);
        }
        let site = self.site(node);
        let mut process = Process::open(
            &mut node_context(
                world,
                self.scenario,
                &mut self.view,
                &mut self.monitors[site],
                &self.hooks,
                node,
            ),
            self.factory,
            program,
        )?;
        process.set_faults(self.overloads.values().filter(|kind| kind.node() == Some(id)));
        if let Some(broker) =
            process.broker_mut().inspect_mut().and_then(|any| any.downcast_mut::<broker::Node>())
        {
            broker.configure_routing(self.routing.clone());
        }
        self.attach_processor(world, node, &mut process);
        self.processes[node.0] = Some(Box::new(process));
        Ok(())
    }

    fn on_started(&mut self, world: &mut World<Self>, node: Node) {
        self.configure_bridges(node);
        self.start_archive(world, node);
        self.start_alerts(world, node);
        self.with_process(world, node, Process::schedule_turn);
        self.observe_start(world, node);
    }

    fn on_stopped(&mut self, node: Node) {
        self.collect_cpu_usage(node.0);
        self.processes[node.0] = None;
        self.sockets.on_stopped(node);
        self.observe_stop(node);
        self.bridges.on_stopped(node);
        self.archive.on_stopped(node);
        self.alerts.on_stopped(node);
        self.monitors.iter_mut().for_each(StateMonitor::on_topology_change);
        self.view.metadata_versions.remove(&self.id(node));
    }

    fn request_shutdown(&mut self, world: &mut World<Self>, node: Node) {
        self.input(world, node, Input::Shutdown);
    }

    fn is_shut_down(&self, _: &World<Self>, node: Node) -> bool {
        self.processes[node.0].as_deref().is_none_or(Process::is_idle)
    }

    fn handle_event(&mut self, world: &mut World<Self>, event: SimEvent) {
        self.archive.handle_stops(&mut world.context);
        match event {
            SimEvent::Client(context::ClientEvent::Step(id))
                if let Some(step) = self.nemesis.as_ref().and_then(|nemesis| nemesis.step(id)) =>
            {
                self.clients.perform(&mut StreamTransport(world, &mut self.paths, &mut self.sockets), step);
            }
            SimEvent::Client(event) => {
                self.clients.handle(
                    &mut StreamTransport(world, &mut self.paths, &mut self.sockets),
                    self.scenario,
                    event,
                );
            }
            SimEvent::OperatorTimeout(request) => {
                if self.operator.awaits(request) {
                    self.send_operator_request(world);
                }
            }
            SimEvent::Backup(step) => self.poll_backup(world, step),
            SimEvent::QuiescenceCheck => {
                for (site, monitor) in self.monitors.iter_mut().enumerate() {
                    let running = running_nodes(self.scenario, &self.processes, self.sites.as_ref(), site);
                    monitor.check_progress(&mut world.context, self.scenario, &running);
                }
                let is_settled = self.run_final_exports(world)
                    && self.view.is_settled(self.scenario)
                    && self.backup.command.is_none()
                    && self.alerts.is_settled(world.context.core_now())
                    && self.are_values_settled(world)
                    && self.have_settings_converged()
                    && self.are_bridges_settled()
                    && self.paths.network.as_ref().is_none_or(|network| network.is_idle(world.now()));
                if self.clients.check_quiescence(&mut world.context, self.scenario, is_settled) {
                    world.end_run();
                }
            }
            SimEvent::AlertSample => self.alerts.sample(&mut world.context),
            SimEvent::Node(_) | SimEvent::Archive(_) | SimEvent::Alert(_) => {
                unreachable!("{event:?} is scheduled for a process")
            }
        }
    }

    fn handle_process_event(
        &mut self,
        world: &mut World<Self>,
        node: Node,
        event: SimEvent,
    ) -> Result<(), ExitReason> {
        self.archive.handle_stops(&mut world.context);
        match event {
            SimEvent::Node(event) => return self.step(world, node, event),
            SimEvent::Archive(wake) => self.on_archive_wake(world, node, wake),
            SimEvent::Alert(wake) => self.on_alert_wake(world, node, wake),
            _ => unreachable!("{event:?} is not scheduled for a process"),
        }
        Ok(())
    }

    fn on_clock_change(&mut self, world: &mut World<Self>, node: Node) {
        self.with_process(world, node, Process::schedule_wake);
    }

    fn on_peer_event(&mut self, world: &mut World<Self>, node: Node, peer: Node, event: PeerEvent<Bytes>) {
        let site = self.site(node);
        if site != self.site(peer) {
            return;
        }
        let (sites, peer, own) = (self.paths.crossing(peer, node), self.id(peer), self.id(node));
        if matches!(&event, PeerEvent::Message(frame) if self.on_alert_frame(world, node, peer, frame)) {
            return;
        }
        match (&event, &mut self.paths.network) {
            (PeerEvent::Message(frame), Some(network)) => {
                sites.into_iter().for_each(|sites| network.on_frame(world.now(), sites, frame));
            }
            (PeerEvent::Message(frame), None) => {
                if let Err(violation) = self.loops.on_frame(peer, own, frame) {
                    world.context.record(EventKind::StateViolation(Box::new(violation)));
                    world.end_run();
                }
            }
            _ => {
                self.monitors[site].on_topology_change();
                self.loops.on_topology_change();
            }
        }
        let input = match event {
            PeerEvent::Up => Input::PeerUp { peer },
            PeerEvent::Down => Input::PeerDown { peer },
            PeerEvent::Message(frame) => Input::PeerFrame { peer, frame },
            other => unreachable!("the broker has no input for {other:?}"),
        };
        self.input(world, node, input);
    }

    fn on_server_event(&mut self, world: &mut World<Self>, node: Node, stream: StreamId, event: ServerEvent) {
        let conn = conn_of(stream);
        self.sockets.on_server_event(world.context.core_now(), node, stream, &event);
        let input = match event {
            ServerEvent::Accepted(client) => {
                let client = ClientIndex(client as u32);
                self.observe_accept(conn, client);
                Input::ClientOpened { conn, peer: client.to_string() }
            }
            ServerEvent::Data(bytes) => {
                self.paths.on_data(world.now(), stream, false, &bytes);
                Input::ClientBytes { conn, bytes }
            }
            ServerEvent::Written(bytes) => Input::ClientSent { conn, bytes },
            ServerEvent::Closed => Input::ClientClosed { conn },
            other => unreachable!("the broker has no input for {other:?}"),
        };
        self.input(world, node, input);
    }

    fn on_client_event(
        &mut self,
        world: &mut World<Self>,
        client: usize,
        stream: StreamId,
        event: ClientEvent,
    ) {
        if let ClientEvent::Data(bytes) = &event {
            self.paths.on_data(world.now(), stream, true, bytes);
        }
        if self.bridges.sockets.contains_key(&stream) {
            return self.on_bridge_stream_event(world, stream, event);
        }
        let (client, conn) = (ClientIndex(client as u32), conn_of(stream));
        let streams = &mut StreamTransport(world, &mut self.paths, &mut self.sockets);
        match event {
            ClientEvent::Data(bytes) => self.clients.on_bytes(streams, client, conn, &bytes),
            ClientEvent::Closed => self.clients.on_closed(streams, client, conn, ClosedBy::Broker),
            ClientEvent::Reset => self.clients.on_closed(streams, client, conn, ClosedBy::Network),
            other => unreachable!("a client has no input for {other:?}"),
        }
    }

    fn resolve_fault(&mut self, id: FaultId, _: Fault) -> Fault {
        engine_fault(self.scenario, &self.view.resolve(self.fault_kind(id)))
    }

    fn fault_name(&self, id: FaultId, _: &Fault) -> &'static str {
        self.fault_kind(id).name()
    }

    fn on_fault(&mut self, world: &mut World<Self>, id: FaultId, phase: FaultPhase) {
        let kind = &self.fault_kind(id).clone();
        self.hooks.on_fault(id, kind, phase, self.scenario.seed, world.context.core_now());
        self.monitors.iter_mut().for_each(|monitor| monitor.on_fault(kind));
        self.clients.on_fault(
            &mut StreamTransport(world, &mut self.paths, &mut self.sockets),
            id,
            kind,
            phase,
        );
        if let FaultKind::PermanentFailure { node } | FaultKind::Replace { old: node, lost: true, .. } = *kind
            && phase == FaultPhase::Started
        {
            self.retire(world, engine_node(self.scenario, node), StopReason::PowerLost);
        }
        self.on_node_fault(world, id, kind, phase);
        self.on_fault_for_backup(world, id, kind, phase);
        self.on_fault_for_archive(world, id, kind, phase);
        self.alerts.on_fault(&mut world.context, id, kind, phase);
        if self.operator.on_fault(kind, phase) {
            self.send_operator_request(world);
        }
    }

    fn on_healed(&mut self, world: &mut World<Self>) {
        self.clients.on_healed(&mut StreamTransport(world, &mut self.paths, &mut self.sockets));
    }

    fn reseed(&mut self, seed: u64) {
        self.clients.reseed(seed);
        self.hooks.reseed(seed);
        self.archive.reseed(seed);
        self.alerts.reseed(seed);
    }
}

impl<'a> BrokerSystem<'a> {
    pub(crate) fn new(
        scenario: &'a Scenario,
        factory: &'a dyn BrokerFactory,
        context: &mut SimContext,
    ) -> Self {
        let nodes = &scenario.topology.nodes;
        BrokerSystem {
            scenario,
            factory,
            processes: nodes.iter().map(|_| None).collect(),
            member_in: vec![None; nodes.len()],
            clients: SimClients::new(scenario, context),
            paths: NetworkPaths::new(scenario),
            sockets: SocketRecorder::default(),
            cpu: None,
            security: None,
            routing: scenario.routing_options(),
            measurements: Measurements::default(),
            view: ClusterView::default(),
            monitors: (0..scenario.sites().map_or(1, |sites| sites.nodes.len()))
                .map(|_| StateMonitor::new(factory.is_monitored()))
                .collect(),
            loops: LoopDetector::default(),
            sites: scenario.sites(),
            bridges: bridges::BridgeDriver::default(),
            archive: archive::ArchiveDriver::new(scenario),
            alerts: alerts::AlertDriver::new(scenario),
            operator: SimOperator::default(),
            settings: settings::SettingsOracle::default(),
            backup: BackupState::default(),
            hooks: Rc::default(),
            nemesis: None,
            overloads: BTreeMap::new(),
            copies: BTreeMap::new(),
            restores: BTreeMap::new(),
            outputs: Vec::new(),
            frames: 0,
            frame_bytes: 0,
        }
    }

    /// The clients that have unfinished work.
    pub(crate) fn unfinished_clients(&self) -> Vec<ClientIndex> {
        self.clients.unfinished().chain(self.unsettled_bridge()).collect()
    }

    /// The record of the nodes' sockets.
    pub(crate) fn take_sockets(&mut self) -> EventKind {
        EventKind::Sockets(self.sockets.take())
    }

    /// Runs the state monitor's final checks.
    pub(crate) fn finish(&mut self, context: &mut SimContext) {
        self.archive.handle_stops(context);
        self.inspect_sites(context);
        for (site, monitor) in self.monitors.iter_mut().enumerate() {
            monitor
                .finish(context, &running_nodes(self.scenario, &self.processes, self.sites.as_ref(), site));
        }
    }

    /// A description of each shard on each node. A node that is down has none.
    pub(crate) fn states(&self) -> BTreeMap<NodeId, BTreeMap<ShardId, String>> {
        let nodes = self.scenario.topology.nodes.iter().zip(&self.processes);
        nodes
            .map(|(spec, process)| (spec.node, process.as_deref().map(Process::states).unwrap_or_default()))
            .collect()
    }

    /// Looks up a fault by `id`, among the scenario's faults and those that the nemesis has injected.
    fn fault_kind(&self, id: FaultId) -> &FaultKind {
        let injected = self.nemesis.as_ref().and_then(|nemesis| nemesis.fault(id));
        injected.map_or_else(|| fault_kind(self.scenario, id), |fault| &fault.kind)
    }

    fn id(&self, node: Node) -> NodeId {
        self.scenario.topology.nodes[node.0].node
    }

    /// Runs `action` on the node's process. Returns `None` if the node is down.
    fn with_process<T>(
        &mut self,
        world: &mut World<Self>,
        node: Node,
        action: impl FnOnce(&mut Process, &mut NodeContext<'_>) -> T,
    ) -> Option<T> {
        let site = self.site(node);
        let process = self.processes[node.0].as_deref_mut()?;
        Some(action(
            process,
            &mut node_context(
                world,
                self.scenario,
                &mut self.view,
                &mut self.monitors[site],
                &self.hooks,
                node,
            ),
        ))
    }

    fn input(&mut self, world: &mut World<Self>, node: Node, input: Input) {
        self.observe_input(world, node, &input);
        self.with_process(world, node, |process, cx| process.enqueue(cx, input));
    }

    /// Lets a process handle an event. Outputs that precede a failure are still sent.
    fn step(&mut self, world: &mut World<Self>, node: Node, event: NodeEvent) -> Result<(), ExitReason> {
        let mut outputs = std::mem::take(&mut self.outputs);
        self.hooks.enter(self.id(node), world.context.core_now());
        let result = self.with_process(world, node, |process, cx| process.handle(cx, event, &mut outputs));
        if self.processes[node.0].as_deref_mut().is_some_and(Process::take_has_turned) {
            self.sockets.on_turn(world.context.core_now(), node);
        }
        let site = self.site(node);
        if let Some(message) = self.hooks.take_failed_audit() {
            self.monitors[site].on_failed_audit(&mut world.context, message);
        }
        if matches!(result, Some(Ok(()))) {
            let id = self.id(node);
            self.monitors[site].check_links(&mut world.context, id, || {
                running_nodes(self.scenario, &self.processes, self.sites.as_ref(), site)
            });
        }
        self.observe_step(world, node, &outputs);
        self.record_policy(world, node);
        outputs.drain(..).for_each(|output| self.send_output(world, node, output));
        self.outputs = outputs;
        self.collect_backup_response(world, node);
        self.check_settings(world, node);
        self.record_commands(world, node);
        self.execute_bridge_commands(world, node);
        result.expect("the engine delivers events only to running processes")
    }

    fn send_output(&mut self, world: &mut World<Self>, node: Node, output: Output) {
        let index = node.0 as u64;
        let stream = |conn| self.clients.has_opened(conn).then(|| stream_of(conn));
        match output {
            Output::SendPeer { peer, frame } => {
                world.context.trace("send frame", &[index, peer.0.into()], &frame);
                if self.cpu.as_ref().is_none_or(|cpu| cpu.counted.contains(&world.context.core_now())) {
                    self.frames += 1;
                    self.frame_bytes += frame.len() as u64;
                }
                world.send(node, engine_node(self.scenario, peer), frame);
            }
            Output::SendClient { conn, bytes } => {
                world.context.trace("send", &[index, conn.0], &bytes);
                let written = stream(conn).map_or(0, |stream| world.server_write(stream, bytes));
                if written > 0 {
                    self.input(world, node, Input::ClientSent { conn, bytes: written });
                }
            }
            Output::CloseClient { conn } => {
                world.context.trace("close", &[index, conn.0], b"");
                if let Some(stream) = stream(conn) {
                    world.server_close(stream);
                    self.sockets.on_server_close(world.context.core_now(), stream);
                }
            }
            Output::ReadClient { conn, on } => {
                world.context.trace("read", &[index, conn.0, on.into()], b"");
                if let Some(stream) = stream(conn) {
                    world.set_server_reads(stream, on);
                }
            }
            Output::Members { version, members } => {
                // A node that has left its cluster is shut down. Only a newer directory without the node
                // proves that it has left: after a power loss, a new node may report an older directory from
                // before its join.
                if members.contains_key(&self.id(node)) {
                    self.member_in[node.0] = self.member_in[node.0].max(Some(version));
                } else if self.member_in[node.0].take_if(|listed| *listed < version).is_some() {
                    self.retire(world, node, StopReason::Stopped);
                }
            }
            Output::MembersChanged { request, .. } => {
                if self.operator.awaits(request) {
                    self.operator.complete();
                    self.send_operator_request(world);
                }
            }
            Output::Archive(output) => self.on_archive_output(world, node, *output),
            Output::Persist { .. } | Output::Snapshot(_) | Output::Authenticate { .. } | Output::Event(_) => {
                unreachable!("the process handles {output:?} itself")
            }
        }
    }

    /// Injects the broker-specific node faults, which the generic simulation engine does not implement.
    fn on_node_fault(&mut self, world: &mut World<Self>, id: FaultId, kind: &FaultKind, phase: FaultPhase) {
        let has_started = phase == FaultPhase::Started;
        match *kind {
            FaultKind::MemoryPressure { node, .. } | FaultKind::RateLimit { node, .. } => {
                match has_started {
                    true => self.overloads.insert(id, kind.clone()),
                    false => self.overloads.remove(&id),
                };
                let host = engine_node(self.scenario, node);
                if let Some(process) = &mut self.processes[host.0] {
                    process.set_faults(self.overloads.values().filter(|kind| kind.node() == Some(node)));
                }
                self.with_process(world, host, Process::schedule_turn);
            }
            FaultKind::ChangeSettings { .. } if has_started => self.change_settings(world, kind),
            FaultKind::AdministerBridges { command } => self.administer_bridges(world, id, command, phase),
            FaultKind::SegmentRot { node, bits } if has_started => {
                let (host, _) = world.host_mut(engine_node(self.scenario, node));
                (0..bits).for_each(|_| drop(host.disk.rot_random("messages-", host.rng.stream())));
            }
            FaultKind::Admin { .. } if has_started => self.administer(world, id, kind),
            FaultKind::RestoreCopy { node } if has_started => {
                let (host, _) = world.host_mut(engine_node(self.scenario, node));
                self.copies.insert(id, DirectoryCopy::take(&host.disk));
            }
            FaultKind::RestoreCopy { node } => {
                self.restores.extend(self.copies.remove(&id).map(|copy| (node, copy)));
            }
            _ => {}
        }
    }

    fn retire(&mut self, world: &mut World<Self>, node: Node, reason: StopReason) {
        world.stop_node(self, node, reason);
        world.retire(node);
    }
}

fn running_nodes<'a>(
    scenario: &'a Scenario,
    processes: &'a [Option<Box<Process>>],
    sites: Option<&BridgedSites<'_>>,
    site: usize,
) -> Vec<RunningNode<'a>> {
    let nodes = scenario.topology.nodes.iter().zip(processes);
    let nodes = nodes.filter(|(spec, _)| sites.is_none_or(|sites| sites.of(spec.node) == site));
    nodes.filter_map(|(spec, process)| Some(process.as_deref()?.for_monitor(spec))).collect()
}

fn node_context<'a>(
    world: &'a mut World<BrokerSystem<'_>>,
    scenario: &'a Scenario,
    view: &'a mut ClusterView,
    monitor: &'a mut StateMonitor,
    hooks: &'a CoreHooks,
    node: Node,
) -> NodeContext<'a> {
    let process = world.process(node);
    let (host, context) = world.host_mut(node);
    NodeContext {
        process,
        scenario,
        spec: &scenario.topology.nodes[node.0],
        host,
        context,
        view,
        monitor,
        hooks,
    }
}
