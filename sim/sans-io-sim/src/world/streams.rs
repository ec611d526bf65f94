//! The socket calls of clients and nodes, and the delivery of stream events to both.

use super::config::SimConfig;
use super::engine::World;
use super::system::{ClientEvent, ServerEvent, System};
use crate::fault::ClientFault;
use crate::host::{BootEpoch, Node};
use crate::net::{
    NetPath, PipeSegment, SharedLink, SimPipe, SimStream, StreamDirection, StreamId, StreamPoll,
};
use bytes::Bytes;
use std::rc::Rc;

/// All client connections (byte streams) of a run, and the network path of each client.
pub(super) struct ClientStreams {
    streams: Vec<SimStream>,
    paths: Vec<NetPath>,
}

impl ClientStreams {
    pub(super) fn new(config: &SimConfig) -> Self {
        let paths =
            (0..config.clients).map(|client| NetPath::new(config.seed, client, config.client_latency_us));
        ClientStreams { streams: Vec::new(), paths: paths.collect() }
    }

    pub(super) fn reseed(&mut self, seed: u64) {
        self.paths.iter_mut().for_each(|path| path.rng.reseed(seed));
    }

    fn get(&mut self, id: StreamId) -> (&mut SimStream, &mut NetPath) {
        let stream = &mut self.streams[id.0];
        let path = &mut self.paths[stream.client];
        (stream, path)
    }

    fn for_each(
        &mut self,
        select: impl Fn(&SimStream) -> bool,
        mut action: impl FnMut(&mut SimStream, &mut NetPath),
    ) {
        for stream in self.streams.iter_mut().filter(|stream| select(stream)) {
            action(stream, &mut self.paths[stream.client]);
        }
    }
}

/// Byte streams. Each method panics if its stream or client does not exist.
impl<S: System> World<S> {
    /// Opens a stream from a client to a node. The client may write at once.
    pub fn connect(&mut self, client: usize, node: Node) -> StreamId {
        self.connect_over(client, node, [None, None])
    }

    /// Like [`World::connect`], with a shared link towards the node and one towards the client.
    pub fn connect_over(
        &mut self,
        client: usize,
        node: Node,
        links: [Option<Rc<dyn SharedLink>>; 2],
    ) -> StreamId {
        let (id, path) = (StreamId(self.streams.streams.len()), &mut self.streams.paths[client]);
        let stream =
            SimStream::open(&mut self.context.queue, path, id, client, node, links.map(SimPipe::over));
        self.streams.streams.push(stream);
        id
    }

    /// Writes at the client's end.
    pub fn client_write(&mut self, id: StreamId, bytes: Bytes) {
        let (stream, path) = self.streams.get(id);
        stream.client_write(&mut self.context.queue, path, bytes);
    }

    /// Closes the client's end: after all written data if `orderly`, otherwise with a reset.
    pub fn client_close(&mut self, id: StreamId, orderly: bool) {
        let (stream, path) = self.streams.get(id);
        stream.client_close(&mut self.context.queue, path, orderly);
    }

    /// Writes at the node's end, and returns the number of bytes that the socket accepted. The remainder is
    /// queued, and [`ServerEvent::Written`] reports when more of it is accepted, unless the socket is closed.
    pub fn server_write(&mut self, id: StreamId, bytes: Bytes) -> usize {
        let (stream, path) = self.streams.get(id);
        let written = stream.server_write(&mut self.context.queue, path, bytes);
        if self.is_open_at_server(id) { written } else { 0 }
    }

    /// Closes the node's end after all written data.
    pub fn server_close(&mut self, id: StreamId) {
        let (stream, path) = self.streams.get(id);
        stream.server_close(&mut self.context.queue, path);
    }

    /// Stops or resumes reading at the node's end.
    pub fn set_server_reads(&mut self, id: StreamId, reads: bool) {
        self.streams.streams[id.0].set_server_reads(&mut self.context.queue, reads);
    }

    pub(super) fn poll_stream(&mut self, system: &mut S, StreamPoll(id, toward): StreamPoll) {
        loop {
            let (stream, path) = self.streams.get(id);
            let segment = match toward {
                StreamDirection::Server => stream.poll_server(&mut self.context.queue, path),
                StreamDirection::Client => stream.poll_client(&mut self.context.queue, path),
            };
            match (segment, toward) {
                (None, _) => return,
                (Some(segment), StreamDirection::Server) => self.deliver_to_server(system, id, segment),
                (Some(segment), StreamDirection::Client) => self.deliver_to_client(system, id, segment),
            }
        }
    }

    /// Resets the open streams of `node` that were accepted by a process whose boot epoch passes `select`.
    pub(super) fn abort_streams(&mut self, node: Node, select: impl Fn(BootEpoch) -> bool) {
        self.streams.for_each(
            |stream| stream.node == node && !stream.server_closed && stream.accepted_by.is_some_and(&select),
            |stream, path| stream.server_abort(&mut self.context.queue, path),
        );
    }

    /// Resets the streams that earlier processes of a restarted node accepted.
    pub(super) fn abort_stale_streams(&mut self, node: Node) {
        let current = self.host(node).epoch();
        self.abort_streams(node, |accepted_by| accepted_by != current);
    }

    /// Resets the streams that are black-holed or lead to a node that is permanently down.
    pub(super) fn reset_dead_streams(&mut self) {
        self.streams.for_each(
            |stream| stream.black_holed || self.nodes[stream.node.0].retired,
            |stream, path| stream.reset(&mut self.context.queue, path),
        );
    }

    pub(super) fn apply_path_faults(&mut self, client: usize) {
        self.streams.paths[client].faults = self.context.faults().path_faults(client);
        self.streams.for_each(
            |stream| stream.client == client,
            |stream, _| stream.schedule_polls(&mut self.context.queue),
        );
    }

    pub(super) fn inject_into_streams(&mut self, client: usize, fault: ClientFault) {
        let of_client = |stream: &SimStream| stream.client == client;
        match fault {
            ClientFault::Reset => {
                self.streams.for_each(of_client, |stream, path| stream.reset(&mut self.context.queue, path));
            }
            ClientFault::HalfOpen => self.streams.for_each(of_client, |stream, _| stream.black_holed = true),
            // These faults need no action here: streams read their effect from the client's `PathFaults`.
            ClientFault::Latency { .. }
            | ClientFault::Stall { .. }
            | ClientFault::SlowReader { .. }
            | ClientFault::Fragment { .. } => {}
        }
    }

    fn is_open_at_server(&self, id: StreamId) -> bool {
        let stream = &self.streams.streams[id.0];
        !stream.server_closed
            && stream.accepted_by.is_some()
            && stream.accepted_by == self.nodes[stream.node.0].running
    }

    fn deliver_to_server(&mut self, system: &mut S, id: StreamId, segment: PipeSegment<Bytes>) {
        let is_open = self.is_open_at_server(id);
        let (stream, path) = self.streams.get(id);
        let (node, slot) = (stream.node, &self.nodes[stream.node.0]);
        let event = match segment {
            PipeSegment::Open if slot.running.is_some() => {
                stream.accepted_by = slot.running;
                ServerEvent::Accepted(stream.client)
            }
            PipeSegment::Open if slot.host.is_powered_off() => return,
            PipeSegment::Open => return stream.server_abort(&mut self.context.queue, path),
            _ if !is_open => return,
            PipeSegment::Data(bytes) => ServerEvent::Data(bytes),
            PipeSegment::End | PipeSegment::Broken => {
                stream.server_closed = true;
                ServerEvent::Closed
            }
        };
        system.on_server_event(self, node, id, event);
    }

    fn deliver_to_client(&mut self, system: &mut S, id: StreamId, segment: PipeSegment<Bytes>) {
        let (stream, path) = self.streams.get(id);
        let (client, node) = (stream.client, stream.node);
        let event = match segment {
            PipeSegment::Open => return,
            PipeSegment::Data(bytes) => {
                let written = stream.fill_window(&mut self.context.queue, path);
                if written > 0 && self.is_open_at_server(id) {
                    system.on_server_event(self, node, id, ServerEvent::Written(written));
                }
                ClientEvent::Data(bytes)
            }
            PipeSegment::End => ClientEvent::Closed,
            PipeSegment::Broken => ClientEvent::Reset,
        };
        system.on_client_event(self, client, id, event);
    }
}
