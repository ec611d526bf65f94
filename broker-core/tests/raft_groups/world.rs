//! A small discrete-event simulator with nodes, lossy links, disks and crashes.

use super::machine::SafetyChecker;
use super::node::{Node, Turn};
use broker_core::ids::{NodeId, ShardId};
use broker_core::internal::base::rng::{Rng, mix};
use broker_core::membership::Assignment;
use broker_core::time::{Duration, Instant};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const GROUPS: u16 = 2;
const TICK_MS: u64 = 100;

/// The fault configuration of one run, derived from its seed.
#[derive(Clone, Copy, Debug)]
struct FaultConfig {
    /// Frames lost per thousand.
    lost: u64,
    /// Maximum frame delay, in milliseconds.
    delay_ms_max: u64,
    /// Maximum sync duration, in milliseconds.
    sync_ms_max: u64,
    /// Syncs per thousand that stall for one second.
    stalls: u64,
    crashes: bool,
    partitions: bool,
    /// Whether one node starts out isolated, so that it falls far behind.
    starts_isolated: bool,
    /// Whether replicas are moved between nodes.
    moves: bool,
    /// Maximum interval between proposals to a group, in milliseconds.
    pace_ms_max: u64,
}

#[derive(Debug)]
enum Event {
    Tick(usize),
    Frame { to: usize, from: NodeId, shard: ShardId, frame: Bytes },
    Synced { node: usize, life: u32 },
    Propose(ShardId),
    Crash(usize),
    Start(usize),
    Partition,
    Transfer(ShardId),
    Move(ShardId),
    Learn(usize),
}

/// Statistics of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    /// A hash of all events, in order.
    pub(crate) trace: u64,
    pub(crate) acknowledged: usize,
    pub(crate) elections: usize,
    pub(crate) installs: usize,
    pub(crate) losses: usize,
    pub(crate) joins: usize,
    pub(crate) moves: usize,
}

pub(crate) struct World {
    rng: Rng,
    faults: FaultConfig,
    nodes: Vec<Node>,
    /// The replica assignment of each group.
    assignments: BTreeMap<ShardId, Assignment>,
    moves: usize,
    /// Each node's boot epoch. It is incremented on a crash, so that stale sync completions are
    /// ignored.
    boot_epochs: Vec<u32>,
    checker: SafetyChecker,
    now: Instant,
    events: BTreeMap<(Instant, u64), Event>,
    next_event: u64,
    /// Blocked links, as (sender, receiver) pairs.
    cut: BTreeSet<(usize, usize)>,
    healed: bool,
    next_command: u64,
    trace: u64,
}

impl World {
    /// Creates a cluster of `size` nodes. If `replicas` is given, each group has that many
    /// replicas, and they are moved. Otherwise a group has either three replicas that are moved, or
    /// one on every node.
    pub(crate) fn new(seed: u64, size: u32, replicas: Option<usize>) -> Self {
        let root = Rng::from_seed(seed);
        let mut rng = root.fork("weather");
        let often = |rng: &mut Rng, most: u64| if rng.chance(1, 2) { rng.below(most + 1) } else { 0 };
        let faults = FaultConfig {
            lost: often(&mut rng, 250),
            delay_ms_max: rng.between(2, 120),
            sync_ms_max: rng.between(1, 40),
            stalls: often(&mut rng, 20),
            crashes: rng.chance(2, 3),
            partitions: rng.chance(2, 3),
            starts_isolated: rng.chance(1, 2),
            moves: replicas.is_some() || (size > 3 && rng.chance(2, 3)),
            pace_ms_max: rng.between(20, 200),
        };
        let members: Vec<NodeId> = (0..size).map(NodeId).collect();
        // Without moves, every node replicates every group.
        let count = if faults.moves { replicas.unwrap_or(3) } else { members.len() };
        let first: Vec<NodeId> = members.iter().copied().take(count).collect();
        let assignment = Assignment { replicas: first, epoch: 0, settled: true };
        let assignments: BTreeMap<ShardId, Assignment> =
            (0..GROUPS).map(|shard| (ShardId(shard), assignment.clone())).collect();
        let node = |id: &NodeId| Node::new(*id, assignments.clone(), seed);
        let mut world = World {
            rng: root.fork("events"),
            faults,
            nodes: members.iter().map(node).collect(),
            assignments: assignments.clone(),
            moves: 0,
            boot_epochs: vec![0; members.len()],
            checker: SafetyChecker::default(),
            now: Instant::ZERO,
            events: BTreeMap::new(),
            next_event: 0,
            cut: BTreeSet::new(),
            healed: false,
            next_command: 1,
            trace: seed,
        };
        for node in 0..world.nodes.len() {
            let at = world.rng.below(TICK_MS);
            world.schedule(at, Event::Start(node));
            world.schedule(at, Event::Tick(node));
        }
        for shard in (0..GROUPS).map(ShardId) {
            world.schedule(1_000, Event::Propose(shard));
            world.schedule(4_000, Event::Transfer(shard));
            if faults.moves {
                let at = world.rng.between(1_500, 4_000);
                world.schedule(at, Event::Move(shard));
            }
        }
        world.plan_faults();
        world
    }

    /// Injects faults for `faults_ms`, then runs without faults until all replicas converge.
    ///
    /// # Panics
    /// If an invariant is violated, or if the replicas do not converge within a minute.
    pub(crate) fn run(mut self, faults_ms: u64) -> Summary {
        self.run_until(Instant::from_millis(faults_ms));
        self.heal();
        let limit = self.now + Duration::from_secs(60);
        let first = self.next_command;
        while !self.is_settled(first) {
            for shard in (0..GROUPS).map(ShardId) {
                self.propose_to_leaders(shard);
            }
            assert!(self.now < limit, "the replicas did not converge: {}", self.state());
            let next = self.now + Duration::from_millis(500);
            self.run_until(next);
        }
        for shard in (0..GROUPS).map(ShardId) {
            for node in &self.assignments[&shard].replicas {
                let (_, machine) =
                    self.nodes[index(*node)].applied(shard).expect("the assigned node has a replica");
                self.checker.check_complete(shard, machine);
            }
        }
        Summary {
            trace: self.trace,
            acknowledged: self.checker.acknowledged(),
            elections: self.checker.elections(),
            installs: self.nodes.iter().map(|node| node.installs).sum(),
            losses: self.nodes.iter().map(|node| node.losses).sum(),
            joins: self.nodes.iter().map(|node| node.joins).sum(),
            moves: self.moves,
        }
    }

    fn plan_faults(&mut self) {
        if self.faults.crashes {
            let at = self.rng.between(1_500, 4_000);
            let node = self.any_node();
            self.schedule(at, Event::Crash(node));
        }
        if self.faults.partitions {
            let at = self.rng.between(1_500, 4_000);
            self.schedule(at, Event::Partition);
        }
        if self.faults.starts_isolated {
            let node = self.any_node();
            let others: Vec<usize> = (0..self.nodes.len()).filter(|other| *other != node).collect();
            self.cut.extend(others.iter().flat_map(|other| [(*other, node), (node, *other)]));
        }
    }

    fn heal(&mut self) {
        self.healed = true;
        self.cut.clear();
        self.faults.lost = 0;
        self.faults.stalls = 0;
        for node in 0..self.nodes.len() {
            if !self.nodes[node].is_up() {
                self.schedule(1, Event::Start(node));
            }
        }
    }

    fn run_until(&mut self, end: Instant) {
        while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= end) {
            let ((at, _), event) = entry.remove_entry();
            self.now = at;
            self.note(&event);
            self.handle(event);
        }
        self.now = end;
    }

    fn handle(&mut self, event: Event) {
        let now = self.now;
        match event {
            Event::Tick(node) => {
                self.schedule(TICK_MS, Event::Tick(node));
                self.turn(node, |node, checker| node.tick(checker, now));
            }
            Event::Frame { to, from, shard, frame } => {
                self.turn(to, |node, checker| node.receive(from, shard, &frame, checker, now));
            }
            Event::Synced { node, life } if life == self.boot_epochs[node] => {
                self.turn(node, |node, checker| node.synced(checker, now));
            }
            Event::Synced { .. } => {}
            Event::Propose(shard) => self.propose(shard),
            Event::Crash(node) => self.crash(node),
            Event::Start(node) if self.nodes[node].is_up() => {}
            Event::Start(node) => {
                self.turn(node, |node, checker| node.start(checker, now));
            }
            Event::Partition => self.partition(),
            Event::Move(shard) => self.move_replica(shard),
            Event::Learn(node) => {
                let view = self.assignments.clone();
                self.turn(node, |node, checker| {
                    node.learn(view);
                    node.end_turn(checker, now)
                });
            }
            Event::Transfer(shard) => {
                let after = self.rng.between(2_000, 8_000);
                self.schedule(after, Event::Transfer(shard));
                let to = self.any_node();
                let to = self.nodes[to].id;
                for node in self.leaders(shard) {
                    self.turn(node, |node, checker| node.transfer(shard, to, checker, now));
                }
            }
        }
    }

    fn propose(&mut self, shard: ShardId) {
        if self.healed {
            return;
        }
        let after = self.rng.between(1, self.faults.pace_ms_max);
        self.schedule(after, Event::Propose(shard));
        self.propose_to_leaders(shard);
    }

    /// Proposes a command at every node that considers itself the leader, including stale leaders.
    fn propose_to_leaders(&mut self, shard: ShardId) {
        let now = self.now;
        for node in self.leaders(shard) {
            let command = self.next_command;
            self.next_command += 1;
            self.turn(node, |node, checker| node.propose(shard, command, checker, now));
        }
    }

    fn crash(&mut self, node: usize) {
        if self.healed {
            return;
        }
        let kept = usize::try_from(self.rng.below(4)).expect("a few");
        self.boot_epochs[node] += 1;
        self.nodes[node].crash(kept);
        let down = self.rng.between(10, 4_000);
        self.schedule(down, Event::Start(node));
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            let id = self.nodes[node].id;
            self.nodes[other].unreachable(id);
        }
        let (after, next) = (self.rng.between(200, 5_000), self.any_node());
        self.schedule(after, Event::Crash(next));
    }

    /// Reassigns a replica to another node, sometimes before the previous move has completed. Each
    /// node learns of the new assignment after a random delay.
    fn move_replica(&mut self, shard: ShardId) {
        if self.healed {
            return;
        }
        let after = self.rng.between(200, 5_000);
        self.schedule(after, Event::Move(shard));
        let assignment = self.assignments[&shard].clone();
        let to = NodeId(u32::try_from(self.any_node()).expect("a small number"));
        let waits = !assignment.settled && self.rng.chance(3, 4);
        if assignment.replicas.contains(&to) || waits {
            return;
        }
        let from = usize::try_from(self.rng.below(assignment.replicas.len() as u64)).expect("a small number");
        let mut replicas = assignment.replicas;
        replicas[from] = to;
        replicas.sort_unstable();
        self.assignments.insert(shard, Assignment { replicas, epoch: assignment.epoch + 1, settled: false });
        self.announce_assignments();
    }

    fn announce_assignments(&mut self) {
        for node in 0..self.nodes.len() {
            let after = self.rng.between(1, 1_000);
            self.schedule(after, Event::Learn(node));
        }
    }

    fn note_settled(&mut self, settled: Vec<(ShardId, u64)>) {
        for (shard, epoch) in settled {
            let assignment = self.assignments.get_mut(&shard).expect("a group");
            if assignment.epoch == epoch && !assignment.settled {
                assignment.settled = true;
                self.moves += 1;
                self.announce_assignments();
            }
        }
    }

    /// Heals the current partition and may create a new one, which is symmetric or one-way.
    fn partition(&mut self) {
        if self.healed {
            return;
        }
        self.cut.clear();
        if self.rng.chance(1, 2) {
            let size = self.nodes.len();
            let sides: Vec<bool> = (0..size).map(|_| self.rng.chance(1, 2)).collect();
            let one_way = self.rng.chance(1, 4);
            for (from, to) in (0..size).flat_map(|from| (0..size).map(move |to| (from, to))) {
                if sides[from] != sides[to] && (sides[from] || !one_way) {
                    self.cut.insert((from, to));
                }
            }
        }
        let after = self.rng.between(300, 6_000);
        self.schedule(after, Event::Partition);
    }

    /// Runs one event-loop turn of a node, and schedules the resulting frames and disk operations.
    fn turn(&mut self, node: usize, act: impl FnOnce(&mut Node, &mut SafetyChecker) -> Turn) {
        let turn = act(&mut self.nodes[node], &mut self.checker);
        self.sync(node, turn.disk_jobs);
        self.note_settled(turn.settled);
        let from = self.nodes[node].id;
        for (to, shard, frame) in turn.frames {
            let to = usize::try_from(to.0).expect("a small number");
            let lost = self.rng.chance(self.faults.lost, 1_000) || self.cut.contains(&(node, to));
            if !lost {
                let delay = self.rng.between(1, self.faults.delay_ms_max);
                self.schedule(delay, Event::Frame { to, from, shard, frame });
            }
        }
    }

    fn sync(&mut self, node: usize, jobs: usize) {
        for _ in 0..jobs {
            let stall = if self.rng.chance(self.faults.stalls, 1_000) { 1_000 } else { 0 };
            let takes = stall + self.rng.between(1, self.faults.sync_ms_max);
            let life = self.boot_epochs[node];
            self.schedule(takes, Event::Synced { node, life });
        }
    }

    /// Whether all moves are complete and each group's replicas have applied the same commands,
    /// including one numbered `first` or higher. That implies that they applied every earlier
    /// acknowledged command.
    fn is_settled(&self, first: u64) -> bool {
        (0..GROUPS).map(ShardId).all(|shard| {
            let assignment = &self.assignments[&shard];
            let states: Vec<_> =
                assignment.replicas.iter().map(|node| self.nodes[index(*node)].applied(shard)).collect();
            let others = self.nodes.iter().filter(|node| !assignment.replicas.contains(&node.id));
            if !assignment.settled || others.into_iter().any(|node| node.applied(shard).is_some()) {
                return false;
            }
            let same = states.windows(2).all(|pair| pair[0].is_some() && pair[0] == pair[1]);
            same && self.checker.has_acknowledged_from(shard, first)
        })
    }

    fn state(&self) -> String {
        let replica = |node: &Node, shard: ShardId| {
            let applied = node.applied(shard).map(|(index, _)| index);
            format!("node {} shard {shard}: leads {}, applied {applied:?}", node.id, node.leads(shard))
        };
        let all =
            self.nodes.iter().flat_map(|node| (0..GROUPS).map(move |shard| replica(node, ShardId(shard))));
        all.collect::<Vec<_>>().join("; ")
    }

    fn leaders(&self, shard: ShardId) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].leads(shard)).collect()
    }

    fn any_node(&mut self) -> usize {
        usize::try_from(self.rng.below(self.nodes.len() as u64)).expect("a small number")
    }

    fn schedule(&mut self, after_ms: u64, event: Event) {
        let at = self.now + Duration::from_millis(after_ms);
        self.events.insert((at, self.next_event), event);
        self.next_event += 1;
    }

    /// Mixes an event into the trace hash.
    fn note(&mut self, event: &Event) {
        let content = match event {
            Event::Frame { to, from, frame, .. } => {
                let bytes = frame.iter().fold(0, |hash, byte| mix(hash ^ u64::from(*byte)));
                bytes ^ ((*to as u64) << 8) ^ u64::from(from.0)
            }
            other => format!("{other:?}").bytes().fold(0, |hash, byte| mix(hash ^ u64::from(byte))),
        };
        self.trace = mix(self.trace ^ mix(self.now.as_nanos()) ^ content);
    }
}

fn index(node: NodeId) -> usize {
    usize::try_from(node.0).expect("a small number")
}
