//! Connections between clients and nodes, and the network that carries them.

use crate::history::ClientNo;
use crate::scenario::{Direction, Span};
use crate::stage::{Happening, Life, NodeIx, Stage};
use broker_core::ids::ConnId;
use bytes::Bytes;
use sans_io_sim::parts::dice::Dice;
pub(crate) use sans_io_sim::parts::link::{Piece, Pipe};
use sans_io_sim::{Duration, Instant};
use std::collections::VecDeque;

/// How many bytes the sockets and the network between them hold for a client that does not read.
const WINDOW: usize = 64 << 10;
/// The same for a client that reads slowly. Such a client has a small receive buffer.
const WINDOW_SMALL: usize = 4 << 10;
/// How often a slow reader reads.
const SIP: Duration = Duration::from_millis(10);

/// The state of the network between one client and its node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Weather {
    /// How much longer each direction takes.
    pub extra: Duration,
    /// The longest chunk in bytes.
    pub fragment: Option<u32>,
    /// Nothing arrives at the broker.
    pub stalled_to_broker: bool,
    /// Nothing arrives at the client.
    pub stalled_to_client: bool,
    /// How many bytes the client reads every 10 ms.
    pub sip_bytes: Option<u32>,
    /// New connections are not answered.
    pub black_hole: bool,
}

/// The network between one client and its node.
#[derive(Debug)]
pub(crate) struct Road {
    pub(crate) weather: Weather,
    latency_us: Span,
    dice: Dice,
    /// The node that the client has last closed a connection to, and when the end of that arrives.
    left: Option<(NodeIx, Instant)>,
}

impl Road {
    pub(crate) fn new(seed: u64, client: ClientNo, latency_us: Span) -> Self {
        let dice = Dice::new(seed, &format!("road {client}"));
        Road { weather: Weather::default(), latency_us, dice, left: None }
    }

    /// See [`Dice::reseed`].
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.dice.reseed(seed);
    }

    /// How long something takes that is sent now.
    pub(crate) fn delay(&mut self) -> Duration {
        self.dice.micros(self.latency_us) + self.weather.extra
    }

    /// How many of `pieces` in transit still arrive when the connection breaks.
    fn survivors(&mut self, pieces: usize) -> usize {
        match self.dice.below(3) {
            0 => 0,
            1 => pieces,
            _ => self.dice.index(pieces + 1),
        }
    }

    fn put(&mut self, now: Instant, pipe: &mut Pipe<Bytes>, mut bytes: Bytes) {
        let Some(max) = self.weather.fragment else {
            return pipe.put(now, self.delay(), Piece::Data(bytes));
        };
        while !bytes.is_empty() {
            let len = self.dice.span(Span { min: 1, max: u64::from(max.max(1)) });
            let len = usize::try_from(len).map_or(bytes.len(), |len| len.min(bytes.len()));
            pipe.put(now, self.delay(), Piece::Data(bytes.split_to(len)));
        }
    }
}

/// All connections of a run. They are numbered from 1 on, so a number is a place in a list.
#[derive(Debug, Default)]
pub(crate) struct Links(Vec<Link>);

impl Links {
    /// Adds the connection with the next number.
    pub(crate) fn push(&mut self, link: Link) {
        assert_eq!(link.conn.0, self.0.len() as u64 + 1, "connections are opened in order");
        self.0.push(link);
    }

    pub(crate) fn get_mut(&mut self, conn: ConnId) -> Option<&mut Link> {
        self.0.get_mut(usize::try_from(conn.0.checked_sub(1)?).ok()?)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Link> {
        self.0.iter_mut()
    }
}

/// One connection.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) conn: ConnId,
    pub(crate) client: ClientNo,
    pub(crate) node: NodeIx,
    /// The life of the node's process that accepted the connection. `None` before that.
    pub(crate) accepted: Option<Life>,
    to_broker: Pipe<Bytes>,
    to_client: Pipe<Bytes>,
    /// Bytes that the broker sent, and that the socket has not taken yet.
    waiting: VecDeque<Bytes>,
    /// The broker closes once `waiting` is empty.
    closing: bool,
    /// The broker has forgotten the connection. It gets no more input from there.
    pub(crate) broker_done: bool,
    /// The broker reads.
    reading: bool,
    /// A router forgot the connection. Nothing arrives any more, and nobody is told.
    forgotten: bool,
    /// A slow reader does not read before this time.
    next_sip: Instant,
}

impl Link {
    /// A connection on its way to a node.
    pub(crate) fn open(
        stage: &mut Stage,
        road: &mut Road,
        conn: ConnId,
        client: ClientNo,
        node: NodeIx,
    ) -> Self {
        let mut link = Link {
            conn,
            client,
            node,
            accepted: None,
            to_broker: Pipe::default(),
            to_client: Pipe::default(),
            waiting: VecDeque::new(),
            closing: false,
            broker_done: false,
            reading: true,
            forgotten: road.weather.black_hole,
            next_sip: Instant::ZERO,
        };
        // Its handshake takes longer than the end of the connection before.
        let left =
            road.left.filter(|(left, _)| *left == node).map(|(_, at)| at.saturating_since(stage.agenda.now));
        link.to_broker.put(stage.agenda.now, road.delay().max(left.unwrap_or(Duration::ZERO)), Piece::Open);
        link.look(stage, Direction::ToBroker);
        link
    }

    /// The client writes.
    pub(crate) fn client_writes(&mut self, stage: &mut Stage, road: &mut Road, bytes: Bytes) {
        if !self.forgotten {
            road.put(stage.agenda.now, &mut self.to_broker, bytes);
            self.look(stage, Direction::ToBroker);
        }
    }

    /// The client closes the connection, in order or with a reset. What is in transit to the client
    /// is dropped.
    pub(crate) fn client_closes(&mut self, stage: &mut Stage, road: &mut Road, in_order: bool) {
        self.waiting.clear();
        self.to_client.break_after(stage.agenda.now, Duration::ZERO, 0);
        if in_order {
            self.to_broker.put(stage.agenda.now, road.delay(), Piece::End);
            road.left = self.to_broker.last_arrival().map(|at| (self.node, at));
        } else {
            let keep = road.survivors(self.to_broker.pieces());
            self.to_broker.break_after(stage.agenda.now, road.delay(), keep);
        }
        self.look(stage, Direction::ToBroker);
    }

    /// The broker sends bytes. Returns how many bytes the socket took.
    pub(crate) fn broker_writes(&mut self, stage: &mut Stage, road: &mut Road, bytes: Bytes) -> usize {
        self.waiting.push_back(bytes);
        self.fill(stage, road)
    }

    /// The broker closes the connection, after everything that it has sent.
    pub(crate) fn broker_closes(&mut self, stage: &mut Stage, road: &mut Road) {
        self.closing = true;
        self.broker_done = true;
        self.fill(stage, road);
    }

    /// The broker stops or resumes reading.
    pub(crate) fn broker_reads(&mut self, stage: &mut Stage, on: bool) {
        self.reading = on;
        self.look(stage, Direction::ToBroker);
    }

    /// The broker's end is gone without an orderly close. Some of the data in transit may still
    /// arrive.
    pub(crate) fn broker_breaks(&mut self, stage: &mut Stage, road: &mut Road) {
        self.broker_done = true;
        self.waiting.clear();
        let keep = road.survivors(self.to_client.pieces());
        self.to_client.break_after(stage.agenda.now, road.delay(), keep);
        self.look(stage, Direction::ToClient);
    }

    /// The network resets both ends.
    pub(crate) fn reset(&mut self, stage: &mut Stage, road: &mut Road) {
        self.forgotten = false;
        self.waiting.clear();
        self.to_broker.break_after(stage.agenda.now, road.delay(), 0);
        self.to_client.break_after(stage.agenda.now, road.delay(), 0);
        self.look(stage, Direction::ToBroker);
        self.look(stage, Direction::ToClient);
    }

    /// A router forgets the connection.
    pub(crate) fn forget(&mut self) {
        self.forgotten = true;
    }

    /// Whether a router forgot the connection.
    pub(crate) fn is_forgotten(&self) -> bool {
        self.forgotten
    }

    /// Checks for waiting data again, now that the state of the network has changed.
    pub(crate) fn look_again(&mut self, stage: &mut Stage) {
        self.look(stage, Direction::ToBroker);
        self.look(stage, Direction::ToClient);
    }

    /// What arrives at the broker now.
    pub(crate) fn arrive_at_broker(&mut self, stage: &mut Stage, road: &Road) -> Option<Piece<Bytes>> {
        self.to_broker.looked(stage.agenda.now);
        let held = self.forgotten || road.weather.stalled_to_broker || !self.reading;
        let piece = if held { None } else { self.to_broker.take(stage.agenda.now) };
        if !held {
            self.look(stage, Direction::ToBroker);
        }
        piece
    }

    /// What arrives at the client now.
    pub(crate) fn arrive_at_client(&mut self, stage: &mut Stage, road: &Road) -> Option<Piece<Bytes>> {
        self.to_client.looked(stage.agenda.now);
        if self.forgotten || road.weather.stalled_to_client {
            return None;
        }
        let max = match road.weather.sip_bytes {
            None => usize::MAX,
            Some(_) if stage.agenda.now < self.next_sip => {
                stage.agenda.schedule(self.next_sip, Happening::Arrive(self.conn, Direction::ToClient));
                return None;
            }
            Some(bytes) => {
                self.next_sip = stage.agenda.now + SIP;
                bytes.max(1) as usize
            }
        };
        let piece = self.to_client.take_part(stage.agenda.now, max, Bytes::split_to);
        self.look(stage, Direction::ToClient);
        piece
    }

    /// Lets the socket take as many bytes as fit. Returns their number.
    pub(crate) fn fill(&mut self, stage: &mut Stage, road: &mut Road) -> usize {
        let window = if road.weather.sip_bytes.is_some() { WINDOW_SMALL } else { WINDOW };
        let mut taken = 0;
        while let Some(bytes) = self.waiting.front_mut() {
            let room = window.saturating_sub(self.to_client.bytes());
            if room == 0 {
                break;
            }
            let part = bytes.split_to(room.min(bytes.len()));
            if bytes.is_empty() {
                self.waiting.pop_front();
            }
            taken += part.len();
            road.put(stage.agenda.now, &mut self.to_client, part);
        }
        if self.closing && self.waiting.is_empty() {
            self.to_client.put(stage.agenda.now, road.delay(), Piece::End);
        }
        self.look(stage, Direction::ToClient);
        taken
    }

    fn look(&mut self, stage: &mut Stage, direction: Direction) {
        let pipe = match direction {
            Direction::ToBroker => &mut self.to_broker,
            Direction::ToClient | Direction::Both => &mut self.to_client,
        };
        if let Some(at) = pipe.look_at(stage.agenda.now) {
            stage.agenda.schedule(at, Happening::Arrive(self.conn, direction));
        }
    }
}
