//! A running scenario. The conductor and the client connections share it. All their tasks run on
//! one thread.

use broker_core::ids::{ConnId, NodeId};
use broker_core::time::{Duration, Instant};
use bytes::Bytes;
use sim::Outcome;
use sim::conductor::{Conductor, Cue, Ground, PeerWeather, Weather};
use sim::history::{ClientNo, Closer, NodeDown, What};
use sim::scenario::{FaultKind, Scenario};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// A running scenario, shared between tasks.
pub(super) type SharedStage = Rc<Stage>;

/// A running scenario.
pub(super) struct Stage {
    now: Box<dyn Fn() -> Instant>,
    state: RefCell<State>,
}

struct State {
    conductor: Conductor,
    cues: Vec<Cue>,
    /// The connections that clients have, or are about to have.
    lines: BTreeMap<ConnId, Line>,
    /// For each client, the connections that it has yet to open, and the waker of the task that
    /// opens them.
    calls: BTreeMap<ClientNo, (VecDeque<(ConnId, NodeId)>, Waker)>,
    /// What the engine has yet to do to the nodes and the network between them.
    orders: VecDeque<Cue>,
    /// How often each node went down.
    downs: BTreeMap<NodeId, u64>,
}

/// A client connection, as its task sees it.
#[derive(Debug)]
struct Line {
    client: ClientNo,
    node: NodeId,
    /// How often the node had gone down when the connection was opened.
    downs: u64,
    outbox: VecDeque<(Instant, Bytes)>,
    state: LineState,
    waker: Waker,
    wake_at: Option<Instant>,
}

/// What a connection's task must do with the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LineState {
    /// Carry bytes both ways.
    Open,
    /// Carry nothing. A router forgot the connection, and neither side is told.
    Forgotten,
    /// Reset the connection and tell its client.
    Broken,
    /// Close the connection for its client, either after everything is sent or at once.
    Closing {
        /// Send everything first.
        in_order: bool,
    },
}

/// The current state of a connection and of the network that carries it.
#[derive(Clone, Copy, Debug)]
pub(super) struct LineView {
    pub(super) state: LineState,
    pub(super) weather: Weather,
}

impl Stage {
    /// Starts `scenario`. `now` returns the time that has passed since the start.
    pub(super) fn new(scenario: Scenario, events: bool, now: impl Fn() -> Instant + 'static) -> SharedStage {
        let state = State {
            conductor: Conductor::new(scenario, events),
            cues: Vec::new(),
            lines: BTreeMap::new(),
            calls: BTreeMap::new(),
            orders: VecDeque::new(),
            downs: BTreeMap::new(),
        };
        Rc::new(Stage { now: Box::new(now), state: RefCell::new(state) })
    }

    /// The current time of the run.
    pub(super) fn now(&self) -> Instant {
        (self.now)()
    }

    /// Does everything that is due. Returns true when the run is over.
    pub(super) fn advance(&self) -> bool {
        let now = self.now();
        let state = &mut *self.state.borrow_mut();
        state.conductor.advance(now, &mut state.cues);
        state.distribute(now);
        for line in state.lines.values_mut() {
            if line.wake_at.take_if(|at| *at <= now).is_some() {
                line.waker.wake_by_ref();
            }
        }
        state.conductor.is_over()
    }

    /// All clients.
    #[cfg(madsim)]
    pub(super) fn clients(&self) -> impl Iterator<Item = ClientNo> + use<> {
        (0..).map(ClientNo).take(self.state.borrow().conductor.scenario().clients.len())
    }

    /// Takes the next thing that the engine must do, if there is any.
    pub(super) fn order(&self) -> Option<Cue> {
        self.state.borrow_mut().orders.pop_front()
    }

    /// Records something that happened to a node.
    pub(super) fn record(&self, what: What) {
        let now = self.now();
        let state = &mut *self.state.borrow_mut();
        if state.conductor.is_over() {
            return;
        }
        match &what {
            What::NodeDown { node, .. } => *state.downs.entry(*node).or_default() += 1,
            What::NodeUp { node } => state.cut_off_strangers(*node),
            _ => {}
        }
        state.conductor.record(now, what);
    }

    /// Records that a node went down.
    pub(super) fn node_down(&self, node: NodeId, why: NodeDown) {
        self.record(What::NodeDown { node, why });
    }

    /// The current state of the network from one node to another.
    pub(super) fn peer_weather(&self, from: NodeId, to: NodeId) -> PeerWeather {
        self.state.borrow().conductor.peer_weather(from, to)
    }

    /// The share of the packets from one node to another that is currently lost, in percent.
    #[cfg(not(madsim))]
    pub(super) fn packet_loss(&self, from: NodeId, to: NodeId) -> u8 {
        self.state.borrow().conductor.packet_loss(from, to)
    }

    /// What the active faults currently do to a node.
    pub(super) fn ground(&self, node: NodeId) -> Ground {
        self.state.borrow().conductor.ground(node)
    }

    /// Whether the disk of a node is currently full.
    pub(super) fn is_full(&self, node: NodeId) -> bool {
        self.state.borrow().conductor.is_full(node)
    }

    /// Ends the run. No task may still use the stage.
    pub(super) fn finish(stage: SharedStage, crash: Option<String>) -> Outcome {
        let stage = Rc::into_inner(stage).expect("all tasks are gone");
        stage.state.into_inner().conductor.finish(crash)
    }

    /// Waits for the next connection that `client` must open. Returns the connection and its node.
    pub(super) async fn next_call(&self, client: ClientNo) -> (ConnId, NodeId) {
        poll_fn(|context| {
            let mut state = self.state.borrow_mut();
            let (calls, waker) =
                state.calls.entry(client).or_insert_with(|| (VecDeque::new(), Waker::noop().clone()));
            match calls.pop_front() {
                Some(call) => Poll::Ready(call),
                None => {
                    waker.clone_from(context.waker());
                    Poll::Pending
                }
            }
        })
        .await
    }

    /// What a connection must do now. Its task is woken when that changes, and at `wake_at`.
    pub(super) fn look(&self, conn: ConnId, wake_at: Option<Instant>, context: &Context<'_>) -> LineView {
        let state = &mut *self.state.borrow_mut();
        let line = state.lines.get_mut(&conn).expect("a connection is there until its task ends");
        line.waker.clone_from(context.waker());
        line.wake_at = wake_at;
        LineView { state: line.state, weather: state.conductor.weather(line.client) }
    }

    /// The next bytes that a connection must send, at most `bytes_max` of them. Latency holds all
    /// bytes back by `extra`.
    pub(super) fn to_send(&self, conn: ConnId, extra: Duration, bytes_max: usize) -> ToSend {
        let now = self.now();
        let state = self.state.borrow();
        match state.lines[&conn].outbox.front() {
            None => ToSend::Nothing,
            Some((at, _)) if *at + extra > now => ToSend::Later(*at + extra),
            Some((_, bytes)) => ToSend::Now(bytes.slice(..bytes.len().min(bytes_max))),
        }
    }

    /// Removes bytes from a connection's outbox that the network has accepted.
    pub(super) fn sent(&self, conn: ConnId, bytes: usize) {
        let mut state = self.state.borrow_mut();
        let outbox = &mut state.lines.get_mut(&conn).expect("it is there until its task ends").outbox;
        let (_, first) = outbox.front_mut().expect("it was just looked at");
        let _ = first.split_to(bytes);
        if first.is_empty() {
            outbox.pop_front();
        }
    }

    /// Hands bytes that a connection received to its client.
    pub(super) fn received(&self, conn: ConnId, bytes: &[u8]) {
        let now = self.now();
        let state = &mut *self.state.borrow_mut();
        state.conductor.received(now, conn, bytes, &mut state.cues);
        state.distribute(now);
    }

    /// Removes a connection whose task ends. `by` is who closed the connection, as the network
    /// reported it, or `None` if its client did. In all other cases the client is told.
    pub(super) fn ended(&self, conn: ConnId, by: Option<Closer>) {
        let now = self.now();
        let state = &mut *self.state.borrow_mut();
        let line = state.lines.remove(&conn).expect("it is there until its task ends");
        // After the run, the engine removes the nodes. What this does to connections is not part of
        // the run.
        let Some(by) = by.filter(|_| !state.conductor.is_over()) else { return };
        // When a process is killed, the operating system closes its connections in order. This is
        // not the broker's decision, so report the network as the closer.
        let node_went_down = state.downs_of(line.node) != line.downs;
        let by = if node_went_down { Closer::Network } else { by };
        state.conductor.ended(now, conn, by, &mut state.cues);
        state.distribute(now);
    }
}

/// What a connection has to send.
pub(super) enum ToSend {
    Nothing,
    Later(Instant),
    Now(Bytes),
}

impl State {
    /// Hands each cue to the connection, the client or the engine that it concerns.
    fn distribute(&mut self, now: Instant) {
        let mut cues = std::mem::take(&mut self.cues);
        for cue in cues.drain(..) {
            match cue {
                Cue::Open { conn, client, node } => self.open(conn, client, node),
                Cue::Write { conn, bytes } => self.tell(conn, |line| line.outbox.push_back((now, bytes))),
                Cue::Close { conn, in_order } => {
                    // A forgotten connection stays forgotten: the other side does not hear of its
                    // end either.
                    self.tell(conn, |line| {
                        if line.state != LineState::Forgotten {
                            line.state = LineState::Closing { in_order };
                        }
                    });
                }
                Cue::Begin(FaultKind::Reset { client }) => self.tell_all(client, LineState::Broken),
                Cue::Begin(FaultKind::HalfOpen { client }) => self.tell_all(client, LineState::Forgotten),
                Cue::Begin(kind) | Cue::End(kind) if kind.client().is_some() => {
                    for line in self.lines.values().filter(|line| Some(line.client) == kind.client()) {
                        line.waker.wake_by_ref();
                    }
                }
                Cue::Heal => {
                    let forgotten = |line: &&mut Line| line.state == LineState::Forgotten;
                    self.lines
                        .values_mut()
                        .filter(forgotten)
                        .for_each(|line| line.become_(LineState::Broken));
                    self.orders.push_back(cue);
                }
                Cue::Begin(_) | Cue::End(_) | Cue::ResetPeers(..) => self.orders.push_back(cue),
            }
        }
        self.cues = cues;
    }

    fn downs_of(&self, node: NodeId) -> u64 {
        self.downs.get(&node).copied().unwrap_or(0)
    }

    /// Breaks a restarted node's earlier connections, which the node no longer knows. Over real
    /// TCP, a client learns of this when it retransmits. Simulated networks never retransmit.
    fn cut_off_strangers(&mut self, node: NodeId) {
        let downs = self.downs_of(node);
        let strangers = self.lines.values_mut().filter(|line| line.node == node && line.downs != downs);
        strangers
            .filter(|line| line.state == LineState::Open)
            .for_each(|line| line.become_(LineState::Broken));
    }

    fn open(&mut self, conn: ConnId, client: ClientNo, node: NodeId) {
        let line = Line {
            client,
            node,
            downs: self.downs_of(node),
            outbox: VecDeque::new(),
            state: LineState::Open,
            waker: Waker::noop().clone(),
            wake_at: None,
        };
        self.lines.insert(conn, line);
        let (calls, waker) =
            self.calls.entry(client).or_insert_with(|| (VecDeque::new(), Waker::noop().clone()));
        calls.push_back((conn, node));
        waker.wake_by_ref();
    }

    /// Changes a connection and wakes its task, unless the task has already ended.
    fn tell(&mut self, conn: ConnId, change: impl FnOnce(&mut Line)) {
        if let Some(line) = self.lines.get_mut(&conn) {
            change(line);
            line.waker.wake_by_ref();
        }
    }

    fn tell_all(&mut self, client: ClientNo, state: LineState) {
        let open = |line: &&mut Line| line.client == client && line.state == LineState::Open;
        self.lines.values_mut().filter(open).for_each(|line| line.become_(state));
    }
}

impl Line {
    fn become_(&mut self, state: LineState) {
        self.state = state;
        self.waker.wake_by_ref();
    }
}
