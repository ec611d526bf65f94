//! The processes of a run. Applies the scenario's faults to them, and handles processes that end by
//! themselves.

use super::account::{self, Foreign};
use super::link_watch::LinkWatch;
use super::volume::Volume;
use super::wall::WallClock;
use crate::engines::stage::SharedStage;
use broker_core::ids::NodeId;
use broker_core::internal::base::rng::Rng;
use broker_core::time::{Duration, Instant};
use real_runtime::internal::os::child::{Child, ChildEvent};
use sim::conductor::Cue;
use sim::history::{NodeDown, What};
use sim::scenario::{FaultKind, NodeSpec, Scenario};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::rc::Rc;
use tokio::task::spawn_local;

/// How many of a process's last words are kept to explain its end, in lines.
const LAST_WORDS: usize = 12;
/// What a node logs when it has left its cluster.
const HAS_LEFT: &str = "it may be switched off";
/// What a node says when it refuses the data on its disk.
const REFUSES: &str = "cannot use the data in";

/// The processes of a run.
pub(super) struct Fleet {
    stage: SharedStage,
    program: PathBuf,
    berths: BTreeMap<NodeId, Rc<Berth>>,
    rng: RefCell<Rng>,
    links: Rc<RefCell<LinkWatch>>,
    finding: Rc<RefCell<Option<String>>>,
}

/// A node, with a process or without.
pub(super) struct Berth {
    pub(super) spec: NodeSpec,
    pub(super) config: PathBuf,
    pub(super) volume: RefCell<Volume>,
    /// Whether the node's disk may fill up in this run. Then the node may fail.
    pub(super) may_fail: bool,
    /// Whether the node has no other members to wait for.
    is_alone: bool,
    state: RefCell<BerthState>,
    is_ready: Cell<bool>,
}

#[derive(Default)]
struct BerthState {
    /// The process, until its end is noticed.
    process: Option<Rc<RefCell<Child>>>,
    /// Whether the node has said that it listens, and has not gone down since.
    serves: bool,
    /// Why the process is about to end.
    ending: Option<ProcessEnd>,
    /// When to start the node, provided that its earlier process is gone.
    start_at: Option<Instant>,
    is_paused: bool,
    /// Whether the node comes back with an empty disk.
    loses_data: bool,
    /// How many bits of the disk will flip before the node comes back.
    bits: u32,
    /// Whether bits of the disk have flipped.
    is_rotten: bool,
    /// Whether the node must not be started again.
    is_retired: bool,
    /// The node's wall clock, if the scenario changes it.
    wall: Option<WallClock>,
    words: VecDeque<String>,
}

/// Why a process is about to end.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ProcessEnd {
    /// It was told to stop.
    Stopped,
    /// It was killed, and that has been recorded.
    Killed,
}

impl Berth {
    pub(super) fn new(
        spec: &NodeSpec,
        config: PathBuf,
        volume: Volume,
        may_fail: bool,
        is_alone: bool,
        wall: Option<WallClock>,
    ) -> Rc<Self> {
        let state = RefCell::new(BerthState { start_at: Some(Instant::ZERO), wall, ..BerthState::default() });
        let (volume, is_ready) = (RefCell::new(volume), Cell::new(false));
        Rc::new(Berth { spec: spec.clone(), config, volume, may_fail, is_alone, state, is_ready })
    }
}

impl Fleet {
    pub(super) fn new(
        stage: SharedStage,
        program: PathBuf,
        berths: Vec<Rc<Berth>>,
        scenario: &Scenario,
    ) -> Self {
        let berths = berths.into_iter().map(|berth| (berth.spec.node, berth)).collect();
        let rng = RefCell::new(Rng::from_seed(scenario.seed).fork("disks"));
        let links = Rc::new(RefCell::new(LinkWatch::new(scenario)));
        Fleet { stage, program, berths, rng, links, finding: Rc::default() }
    }

    /// Whether every node has at some time been ready to serve all clients.
    pub(super) fn is_ready(&self) -> bool {
        self.berths.values().all(|berth| berth.is_ready.get())
    }

    /// Takes what the program under test did that it must never do, if there is anything.
    pub(super) fn finding(&self) -> Option<String> {
        self.finding.take()
    }

    /// Starts the nodes that are due. Pauses and resumes processes, and fills disks, as the
    /// scenario says.
    pub(super) fn tend(&self) -> io::Result<()> {
        let now = self.stage.now();
        for (node, berth) in &self.berths {
            berth.volume.borrow_mut().set_full(self.stage.is_full(*node))?;
            let state = &mut *berth.state.borrow_mut();
            if state.process.is_none() && state.start_at.take_if(|at| *at <= now).is_some() {
                if std::mem::take(&mut state.loses_data) {
                    berth.volume.borrow().wipe()?;
                }
                for _ in 0..std::mem::take(&mut state.bits) {
                    berth.volume.borrow().rot(&mut self.rng.borrow_mut())?;
                    state.is_rotten = true;
                }
                let program = || Command::new(&self.program);
                let command = state.wall.as_ref().map_or_else(program, |wall| wall.command(&self.program));
                let child = Rc::new(RefCell::new(Child::start_with(command.into(), &berth.config)?));
                state.process = Some(child.clone());
                spawn_local(hear(
                    self.stage.clone(),
                    berth.clone(),
                    child,
                    self.links.clone(),
                    self.finding.clone(),
                ));
            }
            let is_paused = self.stage.ground(*node).paused;
            if let Some(process) = state.process.as_ref().filter(|_| is_paused != state.is_paused) {
                process.borrow().pause(is_paused)?;
                state.is_paused = is_paused;
            }
        }
        Ok(())
    }

    /// Applies a cue of the scenario.
    pub(super) fn follow(&self, cue: &Cue) -> io::Result<()> {
        match cue {
            Cue::Begin(kind) => {
                let Some(berth) = kind.node().and_then(|node| self.berths.get(&node)) else { return Ok(()) };
                match kind {
                    FaultKind::Kill { .. } => self.kill(berth)?,
                    FaultKind::Wipe { .. } => {
                        self.kill(berth)?;
                        berth.state.borrow_mut().loses_data = true;
                    }
                    FaultKind::BitRot { bits, .. } => {
                        self.kill(berth)?;
                        berth.state.borrow_mut().bits = *bits;
                    }
                    FaultKind::Stop { .. } => berth.stop()?,
                    FaultKind::WallJump { by_ms, .. } => {
                        berth.state.borrow_mut().wall.iter_mut().try_for_each(|wall| wall.jump(*by_ms))?;
                    }
                    _ => {}
                }
            }
            Cue::End(
                FaultKind::Kill { node }
                | FaultKind::Wipe { node }
                | FaultKind::BitRot { node, .. }
                | FaultKind::Stop { node },
            ) => {
                if let Some(berth) = self.berths.get(node) {
                    berth.start_at(self.stage.now());
                }
            }
            Cue::Heal => self.berths.values().for_each(|berth| berth.start_at(self.stage.now())),
            _ => {}
        }
        Ok(())
    }

    /// Removes the machine of a node for good.
    pub(super) fn lose(&self, node: NodeId) -> io::Result<()> {
        let Some(berth) = self.berths.get(&node) else { return Ok(()) };
        self.kill(berth)?;
        berth.state.borrow_mut().is_retired = true;
        Ok(())
    }

    /// Ends all processes, and waits until they are gone.
    pub(super) async fn end(&self) {
        for berth in self.berths.values() {
            let state = &mut *berth.state.borrow_mut();
            state.ending = Some(ProcessEnd::Killed);
            if let Some(process) = &state.process {
                // Errors are ignored: dropping the process kills it again.
                let _ = process.borrow_mut().kill();
            }
        }
        while self.berths.values().any(|berth| berth.state.borrow().process.is_some()) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    fn kill(&self, berth: &Berth) -> io::Result<()> {
        let state = &mut *berth.state.borrow_mut();
        state.start_at = None;
        let Some(process) = &state.process else { return Ok(()) };
        process.borrow_mut().kill()?;
        state.ending = Some(ProcessEnd::Killed);
        if std::mem::take(&mut state.serves) {
            self.stage.node_down(berth.spec.node, NodeDown::Killed);
        }
        Ok(())
    }
}

impl Berth {
    fn stop(&self) -> io::Result<()> {
        let state = &mut *self.state.borrow_mut();
        state.start_at = None;
        if let Some(process) = state.process.as_ref().filter(|_| state.ending.is_none()) {
            process.borrow().terminate()?;
            state.ending = Some(ProcessEnd::Stopped);
        }
        Ok(())
    }

    /// Switches the node off for good, because it has left its cluster.
    fn retire(&self) {
        self.state.borrow_mut().is_retired = true;
        // If the process cannot be asked to stop, the end of the run kills it.
        let _ = self.stop();
    }

    /// Schedules a start of the node at `at`, unless its process is running and not about to end.
    fn start_at(&self, at: Instant) {
        let state = &mut *self.state.borrow_mut();
        if !state.is_retired && (state.process.is_none() || state.ending.is_some()) {
            state.start_at = Some(at);
        }
    }

    /// Handles a line that the node wrote to its standard output.
    fn said(&self, stage: &SharedStage, line: &str) {
        if line.starts_with("listening mqtt") {
            let mut state = self.state.borrow_mut();
            if state.ending != Some(ProcessEnd::Killed) {
                state.serves = true;
                stage.record(What::NodeUp { node: self.spec.node });
            }
            self.is_ready.set(self.is_ready.get() || self.is_alone || self.spec.joins);
        } else if line == "cluster ready" {
            self.is_ready.set(true);
        }
    }

    /// Handles the end of the node's process. Returns what the node did wrong, if anything.
    fn ended(&self, stage: &SharedStage, how: &str) -> Option<String> {
        let node = self.spec.node;
        let state = &mut *self.state.borrow_mut();
        (state.process, state.is_paused) = (None, false);
        let words = state.words.drain(..).collect::<Vec<_>>().join("\n");
        let served = std::mem::take(&mut state.serves);
        if state.is_rotten && words.contains(REFUSES) {
            state.is_retired = true;
            stage.record(What::NodeRefused { node, why: words });
            return None;
        }
        let (why, finding) = match state.ending.take() {
            _ if words.contains("panicked at") => (NodeDown::Panicked(words.clone()), true),
            Some(ProcessEnd::Killed) => return None,
            // A process that has just started may not handle signals yet, so SIGTERM may kill it.
            Some(ProcessEnd::Stopped) if ["with status 0", "by signal 15"].contains(&how) => {
                (NodeDown::Stopped, false)
            }
            _ => (NodeDown::DiskFailed(words.clone()), !self.may_fail),
        };
        if served {
            stage.node_down(node, why.clone());
        }
        if why != NodeDown::Stopped && !state.is_retired {
            state.start_at = Some(stage.now() + Duration::from_millis(self.spec.restart_ms));
        }
        finding.then(|| format!("node {node} ended {how}: {words}"))
    }
}

/// Handles everything that a process says, until it ends.
async fn hear(
    stage: SharedStage,
    berth: Rc<Berth>,
    child: Rc<RefCell<Child>>,
    links: Rc<RefCell<LinkWatch>>,
    finding: Rc<RefCell<Option<String>>>,
) {
    loop {
        match poll_fn(|context| child.borrow_mut().poll_event(context)).await {
            ChildEvent::Said(line) => berth.said(&stage, &line),
            ChildEvent::Logged(line) => match account::read(berth.spec.node, &line) {
                Ok(Some(what)) => {
                    if let What::PeerDown { node, peer } = what
                        && let Some(words) = links.borrow_mut().lost(stage.now(), node, peer)
                    {
                        finding.borrow_mut().get_or_insert(words);
                    }
                    stage.record(what);
                }
                Ok(None) if line.contains(HAS_LEFT) => berth.retire(),
                Ok(None) => {}
                Err(Foreign) => {
                    let words = &mut berth.state.borrow_mut().words;
                    words.push_back(line);
                    words.drain(..words.len().saturating_sub(LAST_WORDS));
                }
            },
            ChildEvent::Ended(how) => {
                if let Some(words) = berth.ended(&stage, &how) {
                    finding.borrow_mut().get_or_insert(words);
                }
                return;
            }
        }
    }
}
