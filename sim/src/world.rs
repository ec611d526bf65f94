//! The world. It passes each event to the part that the event concerns. The part decides what to
//! do.

mod healing;
mod network;
mod operator;
mod peering;
mod weather;

use crate::active::Active;
use crate::client::{Ask, Client, Desk};
use crate::crowd::Crowd;
use crate::history::{ClientNo, What};
use crate::link::{Links, Road};
use crate::moment;
use crate::node::{Failure, Node, Start};
use crate::run::{Opener, Outcome, RunOptions};
use crate::scenario::Scenario;
use crate::script::Script;
use crate::stage::{Happening, NodeIx, Stage};
use broker_core::Output;
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use bytes::Bytes;
use operator::Operator;
use sans_io_sim::parts::link::Net;
use sans_io_sim::parts::trace::Trace;

/// Everything in a run.
pub(crate) struct World<'a> {
    scenario: &'a Scenario,
    opener: &'a dyn Opener,
    options: RunOptions,
    stage: Stage,
    nodes: Vec<Node>,
    crowd: Crowd,
    roads: Vec<Road>,
    links: Links,
    net: Net<Bytes>,
    active: Active,
    operator: Operator,
    healed: bool,
    rested: bool,
    crash: Option<String>,
    asks: Vec<Ask>,
    outputs: Vec<Output>,
}

impl<'a> World<'a> {
    pub(crate) fn new(scenario: &'a Scenario, opener: &'a dyn Opener, options: RunOptions) -> Self {
        let latency = scenario.topology.latency_us;
        let nodes = (0..scenario.topology.nodes.len()).map(|place| Node::new(scenario, NodeIx(place)));
        let mut stage = Stage::new(Trace::new(options.events));
        let crowd = Crowd::new(scenario, &mut stage);
        World {
            scenario,
            opener,
            options,
            nodes: nodes.collect(),
            roads: crowd.numbers().map(|number| Road::new(scenario.seed, number, latency)).collect(),
            links: Links::default(),
            crowd,
            net: peering::net(scenario),
            active: Active::new(scenario),
            operator: Operator::default(),
            healed: false,
            rested: false,
            crash: None,
            asks: Vec::new(),
            outputs: Vec::new(),
            stage,
        }
    }

    pub(crate) fn run(mut self) -> Outcome {
        self.begin();
        let end = self.scenario.phases.end_at();
        let end = self.options.until.map_or(end, |until| until.min(end));
        while self.crash.is_none() && !self.rested {
            let Some(happening) = self.stage.agenda.next(moment::of_world(end)) else {
                break;
            };
            if let Some((_, seed)) = self.options.reseed.take_if(|(at, _)| *at <= self.stage.now()) {
                self.reseed(seed);
            }
            self.happen(happening);
            if self.stage.trace.count() > self.options.events_max {
                self.crash =
                    Some("time does not pass: the broker and its driver keep each other busy".to_owned());
            }
        }
        self.finish()
    }

    /// From now on, everything random happens as if the run had another seed.
    fn reseed(&mut self, seed: u64) {
        self.crowd.reseed(seed);
        self.roads.iter_mut().for_each(|road| road.reseed(seed));
        self.net.reseed(seed);
        self.nodes.iter_mut().for_each(|node| node.reseed(seed));
    }

    fn begin(&mut self) {
        for place in 0..self.nodes.len() {
            self.stage.schedule(Instant::ZERO, Happening::Start(NodeIx(place)));
        }
        self.stage.schedule_faults(self.scenario);
        for number in self.crowd.numbers() {
            self.crowd.plan_timer(&mut self.stage, number);
        }
    }

    fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::Start(ix) => self.start(ix),
            Happening::Turn(ix, _)
            | Happening::Wake(ix, _)
            | Happening::SyncDone(ix, _)
            | Happening::SyncDue(ix, _)
            | Happening::LookForRoom(ix, _)
            | Happening::SnapshotDone(ix, _)
            | Happening::Checked(ix, _, _) => self.node_happens(ix, happening),
            Happening::StopCheck(ix, life) => self.stop_check(ix, life),
            Happening::Arrive(conn, direction) => self.arrive(conn, direction),
            Happening::Link(event) => self.peer_happens(event),
            Happening::Flap(fault) => self.flap(fault),
            Happening::Operate(request) => self.operate(request),
            Happening::ClientTimer(client) => {
                self.crowd.timer_fired(client, self.stage.now());
                self.with_client(client, |client, desk| client.on_time(desk));
            }
            Happening::Step(step) => {
                let step = Script::step(self.scenario, step).filter(|_| !self.healed);
                if let Some(step) = step {
                    self.with_client(step.client, |client, desk| client.act(desk, step.id, &step.action));
                }
            }
            Happening::FaultStart(fault) => self.fault_start(fault),
            Happening::FaultEnd(fault) => self.fault_end(fault),
            Happening::Heal => self.heal(),
            Happening::RestCheck => self.rest_check(),
        }
    }

    /// Lets a client do something, and serves its requests.
    fn with_client(&mut self, number: ClientNo, action: impl FnOnce(&mut Client, &mut Desk<'_>)) {
        let mut asks = std::mem::take(&mut self.asks);
        self.crowd.with(&mut self.stage, number, &mut asks, action);
        for ask in asks.drain(..) {
            self.serve(number, ask);
        }
        self.asks = asks;
        self.crowd.plan_timer(&mut self.stage, number);
    }

    fn node_happens(&mut self, ix: NodeIx, happening: Happening) {
        let mut outputs = std::mem::take(&mut self.outputs);
        let done = self.nodes[ix.0].happen(&mut self.stage, happening, self.scenario, &mut outputs);
        for output in outputs.drain(..) {
            self.carry_out(ix, output);
        }
        self.outputs = outputs;
        if let Err(failure) = done {
            self.node_failed(ix, failure);
        }
    }

    fn start(&mut self, ix: NodeIx) {
        let program = self.active.program(self.nodes[ix.0].spec.node);
        match self.nodes[ix.0].start(&mut self.stage, self.opener, program) {
            Start::Up => {
                self.cut_off_strangers(ix);
                self.net.process_up(&mut self.stage.agenda, ix);
            }
            Start::Failed(failure) => self.node_failed(ix, failure),
            Start::Refused(why) => {
                let node = self.nodes[ix.0].spec.node;
                self.stage.record(What::NodeRefused { node, why });
            }
            Start::Nothing => {}
        }
    }

    fn node_failed(&mut self, ix: NodeIx, failure: Failure) {
        if let Failure::Panic(words) = &failure {
            self.crash = Some(words.clone());
        }
        let node = &mut self.nodes[ix.0];
        let (why, supervised) = node.failed(failure);
        let restart = Duration::from_millis(node.spec.restart_ms);
        self.node_down(ix, why);
        if supervised {
            self.stage.after(restart, Happening::Start(ix));
        }
    }

    fn node_ix(&self, node: NodeId) -> NodeIx {
        let place = self.nodes.iter().position(|one| one.spec.node == node);
        NodeIx(place.unwrap_or_else(|| panic!("the scenario has no node {node}")))
    }

    fn finish(mut self) -> Outcome {
        let restless = self.crowd.restless().collect();
        self.stage.record(What::End { restless });
        for node in &self.nodes {
            self.stage.note("end", &[node.host.dice.draws()], b"");
        }
        for draws in self.net.draws() {
            self.stage.note("wire", &[draws], b"");
        }
        let states = self.nodes.iter().filter(|_| self.options.states);
        let states = states.map(|node| (node.spec.node, node.states())).collect();
        Outcome { states, ..Outcome::of(self.stage, self.crash) }
    }
}
