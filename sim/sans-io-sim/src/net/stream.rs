//! A TCP-like byte stream between a client and a node, with partial writes and backpressure.

use super::pipe::{PipeSegment, SimPipe};
use crate::event_queue::EventQueue;
use crate::host::{BootEpoch, Node};
use crate::rng::{RandomRange, RngStream};
use crate::time::{Duration, Instant};
use bytes::Bytes;
use std::collections::VecDeque;

/// The bytes that the socket buffers and the network hold for a client that does not read.
const WINDOW: usize = 64 << 10;
/// The window of a slow reader, whose receive buffer is small.
const WINDOW_SMALL: usize = 4 << 10;
/// The interval between the reads of a slow reader.
const SLOW_READ_INTERVAL: Duration = Duration::from_millis(10);

/// Identifies a stream. Streams are numbered from 0, in the order in which clients open them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub usize);

/// The combined effect of the active faults on the network path of one client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PathFaults {
    /// The extra latency in each direction.
    pub extra: Duration,
    /// The maximum size of a segment in bytes.
    pub fragment_bytes: Option<u32>,
    /// Data for the node is held back.
    pub stalled_to_server: bool,
    /// Data for the client is held back.
    pub stalled_to_client: bool,
    /// The number of bytes that the client reads every 10 ms.
    pub read_bytes: Option<u32>,
    /// New connections get no response.
    pub black_hole: bool,
}

/// A direction of a stream.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StreamDirection {
    Server,
    Client,
}

/// The event that checks one direction of a stream for segments that have arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamPoll(pub(crate) StreamId, pub(crate) StreamDirection);

/// The network path that all streams of one client share.
#[derive(Debug)]
pub(crate) struct NetPath {
    pub(crate) faults: PathFaults,
    pub(crate) rng: RngStream,
    latency_us: RandomRange,
    /// The node that the client last disconnected from, and the time at which that node sees the close.
    last_close: Option<(Node, Instant)>,
}

impl NetPath {
    pub(crate) fn new(seed: u64, client: usize, latency_us: RandomRange) -> Self {
        // Do not rename "road": the string seeds the random stream, so a change would alter every run.
        let rng = RngStream::new(seed, &format!("road c{client}"));
        NetPath { faults: PathFaults::default(), rng, latency_us, last_close: None }
    }

    fn delay(&mut self) -> Duration {
        self.rng.micros(self.latency_us) + self.faults.extra
    }

    /// Draws how many of the segments in transit still arrive after a reset.
    fn survivors(&mut self, segments: usize) -> usize {
        match self.rng.below(3) {
            0 => 0,
            1 => segments,
            _ => self.rng.index(segments + 1),
        }
    }

    fn put(&mut self, now: Instant, pipe: &mut SimPipe<Bytes>, mut bytes: Bytes) {
        let Some(max) = self.faults.fragment_bytes else {
            return pipe.put(now, self.delay(), PipeSegment::Data(bytes));
        };
        while !bytes.is_empty() {
            let len = self.rng.span(RandomRange { min: 1, max: u64::from(max.max(1)) });
            let len = usize::try_from(len).map_or(bytes.len(), |len| len.min(bytes.len()));
            pipe.put(now, self.delay(), PipeSegment::Data(bytes.split_to(len)));
        }
    }
}

/// One connection.
#[derive(Debug)]
pub(crate) struct SimStream {
    id: StreamId,
    pub(crate) client: usize,
    pub(crate) node: Node,
    /// The process that accepted the connection, if one has.
    pub(crate) accepted_by: Option<BootEpoch>,
    /// The server's socket is closed and gets no further events.
    pub(crate) server_closed: bool,
    /// A router dropped its state for the connection: no data arrives, and neither end is notified.
    pub(crate) black_holed: bool,
    to_server: SimPipe<Bytes>,
    to_client: SimPipe<Bytes>,
    /// Data that the server wrote and that does not fit into the window yet.
    unsent: VecDeque<Bytes>,
    /// The server's FIN follows once `unsent` is empty.
    closing: bool,
    server_reads: bool,
    /// The earliest time of a slow reader's next read.
    next_read: Instant,
}

impl SimStream {
    pub(crate) fn open<E: From<StreamPoll>>(
        queue: &mut EventQueue<E>,
        path: &mut NetPath,
        id: StreamId,
        client: usize,
        node: Node,
        [to_server, to_client]: [SimPipe<Bytes>; 2],
    ) -> Self {
        let mut stream = SimStream {
            id,
            client,
            node,
            accepted_by: None,
            server_closed: false,
            black_holed: path.faults.black_hole,
            to_server,
            to_client,
            unsent: VecDeque::new(),
            closing: false,
            server_reads: true,
            next_read: Instant::ZERO,
        };
        // A handshake cannot overtake the close of the client's previous connection to that node.
        let last_close = path.last_close.filter(|(closed, _)| *closed == node);
        let earliest = last_close.map_or(Duration::ZERO, |(_, at)| at.saturating_since(queue.now));
        stream.to_server.put(queue.now, path.delay().max(earliest), PipeSegment::Open);
        stream.schedule_poll(queue, StreamDirection::Server);
        stream
    }

    pub(crate) fn client_write<E: From<StreamPoll>>(
        &mut self,
        queue: &mut EventQueue<E>,
        path: &mut NetPath,
        bytes: Bytes,
    ) {
        if !self.black_holed {
            path.put(queue.now, &mut self.to_server, bytes);
            self.schedule_poll(queue, StreamDirection::Server);
        }
    }

    /// Closes the client's end with a FIN if `orderly`, otherwise with a reset. Data in transit to
    /// the client is dropped.
    pub(crate) fn client_close<E: From<StreamPoll>>(
        &mut self,
        queue: &mut EventQueue<E>,
        path: &mut NetPath,
        orderly: bool,
    ) {
        self.unsent.clear();
        self.to_client.break_after(queue.now, Duration::ZERO, 0);
        if orderly {
            self.to_server.put(queue.now, path.delay(), PipeSegment::End);
            path.last_close = self.to_server.last_arrival().map(|at| (self.node, at));
        } else {
            let keep = path.survivors(self.to_server.segments());
            self.to_server.break_after(queue.now, path.delay(), keep);
        }
        self.schedule_poll(queue, StreamDirection::Server);
    }

    /// Returns the number of bytes that the socket accepted.
    pub(crate) fn server_write<E: From<StreamPoll>>(
        &mut self,
        queue: &mut EventQueue<E>,
        path: &mut NetPath,
        bytes: Bytes,
    ) -> usize {
        self.unsent.push_back(bytes);
        self.fill_window(queue, path)
    }

    /// Closes the server's end after all data that the server wrote.
    pub(crate) fn server_close<E: From<StreamPoll>>(
        &mut self,
        queue: &mut EventQueue<E>,
        path: &mut NetPath,
    ) {
        self.closing = true;
        self.server_closed = true;
        self.fill_window(queue, path);
    }

    pub(crate) fn set_server_reads<E: From<StreamPoll>>(&mut self, queue: &mut EventQueue<E>, reads: bool) {
        self.server_reads = reads;
        self.schedule_poll(queue, StreamDirection::Server);
    }

    /// Resets the connection from the server's end. Some data in transit may still arrive.
    pub(crate) fn server_abort<E: From<StreamPoll>>(
        &mut self,
        queue: &mut EventQueue<E>,
        path: &mut NetPath,
    ) {
        self.server_closed = true;
        self.unsent.clear();
        let keep = path.survivors(self.to_client.segments());
        self.to_client.break_after(queue.now, path.delay(), keep);
        self.schedule_poll(queue, StreamDirection::Client);
    }

    /// Resets both ends, as a router would.
    pub(crate) fn reset<E: From<StreamPoll>>(&mut self, queue: &mut EventQueue<E>, path: &mut NetPath) {
        self.black_holed = false;
        self.unsent.clear();
        self.to_server.break_after(queue.now, path.delay(), 0);
        self.to_client.break_after(queue.now, path.delay(), 0);
        self.schedule_polls(queue);
    }

    /// Schedules a poll for arrived segments in both directions, after the client's network faults changed.
    pub(crate) fn schedule_polls<E: From<StreamPoll>>(&mut self, queue: &mut EventQueue<E>) {
        self.schedule_poll(queue, StreamDirection::Server);
        self.schedule_poll(queue, StreamDirection::Client);
    }

    /// Takes the next segment that has arrived at the server.
    pub(crate) fn poll_server<E: From<StreamPoll>>(
        &mut self,
        queue: &mut EventQueue<E>,
        path: &NetPath,
    ) -> Option<PipeSegment<Bytes>> {
        self.to_server.polled(queue.now);
        if self.black_holed || path.faults.stalled_to_server || !self.server_reads {
            return None;
        }
        let segment = self.to_server.take(queue.now);
        self.schedule_poll(queue, StreamDirection::Server);
        segment
    }

    /// Takes the next segment that has arrived at the client.
    pub(crate) fn poll_client<E: From<StreamPoll>>(
        &mut self,
        queue: &mut EventQueue<E>,
        path: &NetPath,
    ) -> Option<PipeSegment<Bytes>> {
        self.to_client.polled(queue.now);
        if self.black_holed || path.faults.stalled_to_client {
            return None;
        }
        let max = match path.faults.read_bytes {
            None => usize::MAX,
            Some(_) if queue.now < self.next_read => {
                queue.schedule(self.next_read, StreamPoll(self.id, StreamDirection::Client));
                return None;
            }
            Some(bytes) => {
                self.next_read = queue.now + SLOW_READ_INTERVAL;
                bytes.max(1) as usize
            }
        };
        let segment = self.to_client.take_part(queue.now, max, Bytes::split_to);
        self.schedule_poll(queue, StreamDirection::Client);
        segment
    }

    /// Moves the server's unsent data into the TCP send window. Returns the number of bytes moved.
    pub(crate) fn fill_window<E: From<StreamPoll>>(
        &mut self,
        queue: &mut EventQueue<E>,
        path: &mut NetPath,
    ) -> usize {
        let window = if path.faults.read_bytes.is_some() { WINDOW_SMALL } else { WINDOW };
        let mut moved = 0;
        while let Some(bytes) = self.unsent.front_mut() {
            let free = window.saturating_sub(self.to_client.bytes());
            if free == 0 {
                break;
            }
            let part = bytes.split_to(free.min(bytes.len()));
            if bytes.is_empty() {
                self.unsent.pop_front();
            }
            moved += part.len();
            path.put(queue.now, &mut self.to_client, part);
        }
        if self.closing && self.unsent.is_empty() {
            self.to_client.put(queue.now, path.delay(), PipeSegment::End);
        }
        self.schedule_poll(queue, StreamDirection::Client);
        moved
    }

    fn schedule_poll<E: From<StreamPoll>>(&mut self, queue: &mut EventQueue<E>, toward: StreamDirection) {
        let pipe = match toward {
            StreamDirection::Server => &mut self.to_server,
            StreamDirection::Client => &mut self.to_client,
        };
        if let Some(at) = pipe.schedule_poll(queue.now) {
            queue.schedule(at, StreamPoll(self.id, toward));
        }
    }
}
