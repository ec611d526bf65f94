//! The simulated system: nodes with Raft groups, a workload of proposals, leadership transfers and replica
//! moves, and the final checks.

use super::node::{NodeProcess, RaftFrame, ShardAssignments, node_id};
use super::state_machine::SafetyChecker;
use broker_core::ids::ShardId;
use broker_core::internal::raft::TICK;
use broker_core::membership::ReplicaAssignment;
use sans_io_sim::disk::CrashModel;
use sans_io_sim::rng::RandomRange;
use sans_io_sim::world::{ExitReason, HistoryEvent, PeerEvent, RunEnd, SimConfig, System, TraceHash, World};
use sans_io_sim::{Duration, Node, Rng};

const SHARDS: [ShardId; 2] = [ShardId(0), ShardId(1)];

pub(crate) enum Event {
    Tick(Node),
    Synced(Node),
    Receive {
        node: Node,
        from: Node,
        frame: RaftFrame,
    },
    Propose(ShardId),
    Transfer(ShardId),
    Move(ShardId),
    /// A node learns the current assignments.
    Learn(Node),
    /// Ends the run if the replicas have converged on a command with this or a higher number.
    CheckConvergence(u64),
}

/// Statistics of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RunSummary {
    pub(crate) trace: TraceHash,
    pub(crate) acknowledged: usize,
    pub(crate) elections: usize,
    /// Snapshots that were installed from a leader.
    pub(crate) installs: usize,
    /// Files that lost writes in a power loss.
    pub(crate) losses: usize,
    /// Replicas that joined an existing group.
    pub(crate) joins: usize,
    pub(crate) moves: usize,
}

pub(crate) struct RaftTestCluster {
    seed: u64,
    rng: Rng,
    /// Frames lost per thousand, in addition to the 5 % that the simulator's datagrams lose.
    lost: u64,
    /// Each frame has its own delay, so frames are reordered.
    delay_ms_max: u64,
    sync_us: RandomRange,
    proposal_interval_ms_max: u64,
    moves_replicas: bool,
    processes: Vec<Option<NodeProcess>>,
    assignments: ShardAssignments,
    /// Each node's copy of `assignments`. It may be stale, and it survives crashes.
    views: Vec<ShardAssignments>,
    next_command: u64,
    /// The checker of each shard.
    checkers: [SafetyChecker; SHARDS.len()],
    summary: RunSummary,
}

impl RaftTestCluster {
    /// If `replicas` is given, each group has that many replicas, and they are moved. Otherwise a group has
    /// a replica on every node.
    pub(crate) fn new(config: &SimConfig, replicas: Option<usize>) -> Self {
        let (mut rng, nodes) = (Rng::from_seed(config.seed).fork("cluster"), config.nodes.len());
        let first = (0..replicas.unwrap_or(nodes)).map(Node).map(node_id).collect();
        let assignment = ReplicaAssignment { replicas: first, epoch: 0, settled: true };
        let assignments = ShardAssignments::from(SHARDS.map(|shard| (shard, assignment.clone())));
        RaftTestCluster {
            seed: config.seed,
            lost: if rng.chance(1, 2) { rng.between(0, 210) } else { 0 },
            delay_ms_max: rng.between(2, 120),
            sync_us: RandomRange { min: 1_000, max: rng.between(1_000, 40_000) },
            proposal_interval_ms_max: rng.between(20, 200),
            rng,
            moves_replicas: replicas.is_some(),
            processes: (0..nodes).map(|_| None).collect(),
            views: vec![assignments.clone(); nodes],
            assignments,
            next_command: 1,
            checkers: Default::default(),
            summary: RunSummary::default(),
        }
    }

    /// # Panics
    /// If an invariant is violated, or if the replicas do not converge after the faults.
    pub(crate) fn run(mut self, config: &SimConfig) -> RunSummary {
        let mut world = World::new(config.clone());
        let ending = world.run(&mut self);
        assert_eq!(ending, RunEnd::Requested, "the replicas did not converge: {:?}", self.states());
        for (shard, checker) in SHARDS.iter().zip(&self.checkers) {
            // The replicas of a shard have converged, so any of them stands for all.
            let replica = self.processes.iter().flatten().find_map(|process| process.replicas.get(shard));
            checker.check_complete(&replica.expect("a shard has a replica").machine);
            self.summary.acknowledged += checker.acknowledged.len();
            self.summary.elections += checker.leaders.len();
        }
        let run = world.finish();
        let losses = run.history.iter().filter(|it| matches!(it.event, HistoryEvent::DataLost(..))).count();
        RunSummary { trace: run.hash, losses, ..self.summary }
    }

    /// Runs one event-loop turn of `node`, unless it is down.
    fn turn(&mut self, world: &mut World<Self>, node: Node, input: impl FnOnce(&mut NodeProcess)) {
        let Some(process) = &mut self.processes[node.0] else { return };
        input(process);
        let turn = process.end_turn(&mut self.checkers, world.now());
        self.summary.installs += turn.installs;
        for _ in 0..turn.syncs {
            let at = world.now() + world.host_mut(node).0.sync_time(self.sync_us);
            world.context.schedule_for(world.process(node), at, Event::Synced(node));
        }
        for (to, frame) in turn.frames {
            world.context.trace("send", &[to.0 as u64, crc32c::crc32c(&frame.bytes).into()], b"");
            world.send(node, to, frame);
        }
    }

    fn tick(&mut self, world: &mut World<Self>, node: Node) {
        world.context.schedule_for(world.process(node), world.now() + TICK, Event::Tick(node));
        let process = self.processes[node.0].as_mut().expect("a process that ticks is running");
        let reached = process.tick(&self.views[node.0]);
        self.turn(world, node, |_| {});
        for shard in reached {
            let assignment = self.assignments.get_mut(&shard).expect("each shard has an assignment");
            if assignment.epoch == self.views[node.0][&shard].epoch && !assignment.settled {
                assignment.settled = true;
                self.summary.moves += 1;
                self.announce_assignments(world);
            }
        }
    }

    /// Proposes a command at every node that considers itself the leader, including stale leaders.
    fn propose(&mut self, world: &mut World<Self>, shard: ShardId) {
        for node in self.leaders(shard) {
            let command = self.next_command.to_be_bytes();
            self.next_command += 1;
            self.turn(world, node, |process| process.propose(shard, command));
        }
    }

    /// Reassigns a replica to another node, sometimes before the previous move has completed.
    fn move_replica(&mut self, world: &mut World<Self>, shard: ShardId) {
        let to = node_id(Node(self.rng.index(self.processes.len())));
        let ReplicaAssignment { replicas, epoch, settled } =
            self.assignments.get_mut(&shard).expect("each shard has an assignment");
        if !replicas.contains(&to) && (*settled || self.rng.chance(1, 4)) {
            let from = self.rng.index(replicas.len());
            replicas[from] = to;
            replicas.sort_unstable();
            (*epoch, *settled) = (*epoch + 1, false);
            self.announce_assignments(world);
        }
    }

    fn announce_assignments(&mut self, world: &mut World<Self>) {
        for node in (0..self.processes.len()).map(Node) {
            self.schedule(world, 1, 1_000, Event::Learn(node));
        }
    }

    /// Whether the shard's move is complete and its replicas have applied the same commands, including one
    /// numbered `first` or higher. That implies that they applied every earlier acknowledged command.
    fn has_converged(&self, shard: ShardId, first: u64) -> bool {
        let (nodes, states): (Vec<_>, Vec<_>) = (self.processes.iter().flatten())
            .filter_map(|process| Some((process.id, process.replicas.get(&shard)?)))
            .map(|(id, replica)| (id, (replica.group.applied(), &replica.machine)))
            .unzip();
        self.assignments[&shard].settled
            && nodes == self.assignments[&shard].replicas
            && states.iter().all(|state| *state == states[0])
            && self.checkers[usize::from(shard.0)]
                .acknowledged
                .iter()
                .any(|it| u64::from_be_bytes(*it) >= first)
    }

    fn states(&self) -> Vec<String> {
        let replicas = self.processes.iter().flatten().flat_map(|process| &process.replicas);
        let groups = replicas.map(|(shard, replica)| (shard, &replica.group));
        groups
            .map(|(shard, it)| {
                format!("node {} shard {shard}: {:?} at {}", it.node(), it.role(), it.applied())
            })
            .collect()
    }

    fn leaders(&self, shard: ShardId) -> Vec<Node> {
        let leads = |node: &usize| self.processes[*node].as_ref().is_some_and(|process| process.leads(shard));
        (0..self.processes.len()).filter(leads).map(Node).collect()
    }

    fn schedule(&mut self, world: &mut World<Self>, min_ms: u64, max_ms: u64, event: Event) {
        world.context.schedule(world.now() + Duration::from_millis(self.rng.between(min_ms, max_ms)), event);
    }
}

impl System for RaftTestCluster {
    type Message = RaftFrame;
    type Event = Event;
    type Record = ();

    fn begin(&mut self, world: &mut World<Self>) {
        for shard in SHARDS {
            self.schedule(world, 1_000, 1_000, Event::Propose(shard));
            self.schedule(world, 4_000, 4_000, Event::Transfer(shard));
            if self.moves_replicas {
                self.schedule(world, 1_500, 4_000, Event::Move(shard));
            }
        }
    }

    fn start(&mut self, world: &mut World<Self>, node: Node) -> Result<(), ExitReason> {
        world.host(node).disk.set_crash_model(CrashModel::HARSH);
        let mut process = NodeProcess::open(node, self.seed, world.host(node).disk.clone());
        self.summary.joins += process.reconcile_replicas(&self.views[node.0]);
        self.processes[node.0] = Some(process);
        // Snapshots in the first turn come from the node's own disk, so do not count them as installs.
        let installs = self.summary.installs;
        self.turn(world, node, |_| {});
        self.summary.installs = installs;
        let first_tick = world.now() + TICK * self.rng.below(100) as u32 / 100;
        world.context.schedule_for(world.process(node), first_tick, Event::Tick(node));
        Ok(())
    }

    fn on_stopped(&mut self, node: Node) {
        self.processes[node.0] = None;
        for replica in self.processes.iter_mut().flatten().flat_map(|process| process.replicas.values_mut()) {
            replica.group.unreachable(node_id(node));
        }
    }

    fn on_peer_event(
        &mut self,
        world: &mut World<Self>,
        node: Node,
        from: Node,
        event: PeerEvent<RaftFrame>,
    ) {
        let PeerEvent::Message(frame) = event else { unreachable!("datagrams have no link events") };
        if world.context.is_healed() || !self.rng.chance(self.lost, 1_000) {
            self.schedule(world, 0, self.delay_ms_max, Event::Receive { node, from, frame });
        }
    }

    fn handle_process_event(
        &mut self,
        world: &mut World<Self>,
        _: Node,
        event: Event,
    ) -> Result<(), ExitReason> {
        self.handle_event(world, event);
        Ok(())
    }

    fn handle_event(&mut self, world: &mut World<Self>, event: Event) {
        match event {
            Event::Tick(node) => self.tick(world, node),
            Event::Synced(node) => self.turn(world, node, NodeProcess::complete_sync),
            Event::Receive { node, from, frame } => self.turn(world, node, |it| it.receive(from, &frame)),
            Event::Propose(_) | Event::Move(_) if world.context.is_healed() => {}
            Event::Propose(shard) => {
                self.schedule(world, 1, self.proposal_interval_ms_max, event);
                self.propose(world, shard);
            }
            Event::Move(shard) => {
                self.schedule(world, 200, 5_000, event);
                self.move_replica(world, shard);
            }
            Event::Transfer(shard) => {
                self.schedule(world, 2_000, 8_000, event);
                let to = node_id(Node(self.rng.index(self.processes.len())));
                for node in self.leaders(shard) {
                    self.turn(world, node, |process| process.group(shard).transfer_leader(to));
                }
            }
            Event::Learn(node) => {
                self.views[node.0] = self.assignments.clone();
                if let Some(process) = &mut self.processes[node.0] {
                    self.summary.joins += process.reconcile_replicas(&self.assignments);
                }
                self.turn(world, node, |_| {});
            }
            Event::CheckConvergence(first) if SHARDS.iter().all(|it| self.has_converged(*it, first)) => {
                world.end_run();
            }
            Event::CheckConvergence(_) => {
                self.schedule(world, 500, 500, event);
                SHARDS.into_iter().for_each(|shard| self.propose(world, shard));
            }
        }
    }

    fn on_healed(&mut self, world: &mut World<Self>) {
        world.context.schedule(world.now(), Event::CheckConvergence(self.next_command));
    }
}
