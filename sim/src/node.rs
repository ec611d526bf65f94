//! A node: a machine with a disk and clocks. While the node is up, a process runs on the machine.

mod flush;
mod health;
mod process;
mod rights;

pub(crate) use process::Failure;

use crate::history::{NodeDown, What};
use crate::moment;
use crate::run::Opener;
use crate::scenario::{Architecture, NodeSpec, Scenario};
use crate::stage::{Happening, Life, NodeIx, Stage};
use broker_core::ids::ShardId;
use broker_core::time::{Duration, Instant, WallTime};
use broker_core::wal::WalError;
use broker_core::{ClusterSetup, FeatureLevel, Federation, Input, Output};
use process::Process;
use sans_io_sim::parts::dice::Dice;
pub use sans_io_sim::parts::host::Ground;
use sans_io_sim::parts::host::Host;
use sans_io_sim::parts::link::Presence;
use std::collections::BTreeMap;

/// One node.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) spec: NodeSpec,
    cluster: Option<ClusterSetup>,
    federation: Option<Federation>,
    ix: NodeIx,
    pub(crate) host: Host,
    process: Option<Box<Process>>,
    /// The node's disk is damaged or lost, or the node has left its cluster. It is not started
    /// again.
    refused: bool,
    /// Whether the node was a member of its cluster, as far as it knew.
    member: bool,
    /// What was due for the process while it was suspended.
    postponed: Vec<Happening>,
}

/// How an attempt to start ended.
#[derive(Debug)]
pub(crate) enum Start {
    /// The process serves clients.
    Up,
    /// The process could not start; see [`Node::failed`].
    Failed(Failure),
    /// The process refused its disk. The node stays down.
    Refused(String),
    /// There was nothing to do: the node is up already, or it will never be up again.
    Nothing,
}

impl Node {
    pub(crate) fn new(scenario: &Scenario, ix: NodeIx) -> Self {
        let spec = scenario.topology.nodes[ix.0].clone();
        let dice = Dice::new(scenario.seed, &format!("node {}", spec.node));
        Node {
            ix,
            cluster: scenario.cluster_setup(&spec),
            federation: match scenario.architecture {
                Architecture::Federated(federation) => Some(federation),
                _ => None,
            },
            host: Host::new(dice, spec.wall_ms),
            process: None,
            refused: false,
            member: false,
            postponed: Vec::new(),
            spec,
        }
    }

    /// See [`Dice::reseed`].
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.host.dice.reseed(seed);
    }

    /// What the node's process holds, with one description for each shard. Empty while the process
    /// is down.
    pub(crate) fn states(&self) -> BTreeMap<ShardId, String> {
        self.process.as_deref().map_or_else(BTreeMap::new, Process::states)
    }

    /// The life of the node's process, while it is up.
    pub(crate) fn life(&self) -> Option<Life> {
        self.process.as_ref().map(|process| process.life)
    }

    /// From now on, the node is not started any more.
    pub(crate) fn retire(&mut self) {
        self.refused = true;
    }

    /// Whether the node is not started any more.
    pub(crate) fn is_retired(&self) -> bool {
        self.refused
    }

    /// Records whether the node is a member. Returns true if it was a member until now, and is not
    /// any more.
    pub(crate) fn note_member(&mut self, member: bool) -> bool {
        std::mem::replace(&mut self.member, member) && !member
    }

    /// What the links to other nodes need to know.
    pub(crate) fn presence(&self) -> Presence {
        Presence { life: self.life(), paused: self.host.is_paused() }
    }

    /// The newest level of the program that runs; `None` while it is down.
    pub(crate) fn program(&self) -> Option<FeatureLevel> {
        self.process.as_ref().map(|process| process.program)
    }

    /// Starts the process if it is down. The newest level of its program is `program`.
    pub(crate) fn start(&mut self, stage: &mut Stage, opener: &dyn Opener, program: FeatureLevel) -> Start {
        if self.process.is_some() || self.refused {
            return Start::Nothing;
        }
        let life = self.host.begin_life(stage.agenda.now);
        let opened = Process::open(self, stage, opener, program);
        stage.note("start", &[self.ix.0 as u64, life.0, self.host.dice.draws()], b"");
        match opened {
            Ok(process) => {
                self.host.disarm();
                self.process = Some(Box::new(process));
                stage.record(What::NodeUp { node: self.spec.node });
                self.plan_turn(stage);
                Start::Up
            }
            Err(Failure::Wal(damage)) if !matches!(damage, WalError::Disk(_)) => {
                self.refuse(damage.to_string())
            }
            Err(Failure::Open(words)) => self.refuse(words),
            Err(failure) => Start::Failed(failure),
        }
    }

    /// Hands `input` to the process, if it is up.
    pub(crate) fn input(&mut self, stage: &mut Stage, input: Input) {
        if let Some(process) = &mut self.process {
            process.inbox.push_back(input);
            self.plan_turn(stage);
        }
    }

    /// Lets something happen to the process. What the process sends to the network is put in `out`.
    ///
    /// # Errors
    /// Why the process cannot go on.
    pub(crate) fn happen(
        &mut self,
        stage: &mut Stage,
        happening: Happening,
        scenario: &Scenario,
        out: &mut Vec<Output>,
    ) -> Result<(), Failure> {
        let Some(mut process) = self.process.take_if(|process| Some(process.life) == life_of(happening))
        else {
            return Ok(());
        };
        if self.host.is_paused() {
            self.postponed.push(happening);
            self.process = Some(process);
            return Ok(());
        }
        let done = process.happen(self, stage, happening, scenario, out);
        self.process = Some(process);
        done
    }

    /// Whether the process has finished what it must do before it stops.
    pub(crate) fn is_idle(&self) -> bool {
        self.process.as_deref().is_none_or(Process::is_idle)
    }

    /// The process is gone.
    pub(crate) fn down(&mut self, stage: &mut Stage, why: NodeDown) {
        self.process = None;
        stage.clusters.remove(&self.spec.node);
        self.postponed.clear();
        self.host.end_life(why == NodeDown::PowerLost);
        stage.note("down", &[self.ix.0 as u64, self.host.life().0, self.host.dice.draws()], b"");
        stage.record(What::NodeDown { node: self.spec.node, why });
    }

    /// What a failure does to the node. The flag tells whether a supervisor starts the process
    /// again. If not, the end of the fault starts it.
    pub(crate) fn failed(&mut self, failure: Failure) -> (NodeDown, bool) {
        let words = match failure {
            Failure::Wal(error) => error.to_string(),
            Failure::Open(words) => words,
            Failure::Panic(words) => return (NodeDown::Panicked(words), false),
        };
        if !self.host.disk.is_crashed() {
            return (NodeDown::DiskFailed(words), true);
        }
        let (power, supervised) = self.host.ambushed();
        (if power { NodeDown::PowerLost } else { NodeDown::Killed }, supervised)
    }

    /// The effect of the active faults on the node changes.
    pub(crate) fn set_ground(&mut self, stage: &mut Stage, ground: Ground) {
        let before = self.host.set_ground(stage.agenda.now, ground);
        if let Some(process) = self.process.as_mut().filter(|_| before.ppm != ground.ppm) {
            process.plan_wake(&self.host.clock, self.ix, stage);
        }
        if before.paused && !ground.paused {
            for happening in std::mem::take(&mut self.postponed) {
                stage.schedule(stage.now(), happening);
            }
        }
    }

    fn refuse(&mut self, words: String) -> Start {
        self.refused = true;
        Start::Refused(words)
    }

    fn plan_turn(&mut self, stage: &mut Stage) {
        let Some(process) = &mut self.process else {
            return;
        };
        if !process.turn_planned {
            process.turn_planned = true;
            let delay = Duration::from_micros(5 + self.host.dice.below(50));
            stage.after(delay, Happening::Turn(self.ix, process.life));
        }
    }

    fn sync_time(&mut self) -> Duration {
        self.host.sync_time(self.spec.sync_us)
    }

    /// What the node's monotonic clock shows.
    fn local(&self, stage: &Stage) -> Instant {
        moment::of_core(self.host.clock.local(stage.agenda.now))
    }

    /// What the node's wall clock shows.
    fn wall(&self, stage: &Stage) -> WallTime {
        WallTime::from_millis(self.host.clock.wall(stage.agenda.now))
    }
}

const fn life_of(happening: Happening) -> Option<Life> {
    match happening {
        Happening::Turn(_, life)
        | Happening::Wake(_, life)
        | Happening::SyncDone(_, life)
        | Happening::SyncDue(_, life)
        | Happening::LookForRoom(_, life)
        | Happening::SnapshotDone(_, life)
        | Happening::Checked(_, life, _) => Some(life),
        _ => None,
    }
}
