//! Records when the nodes accept, read and close their clients' connections.

use super::streams::{conn_of, stream_of};
use crate::history::SocketTimes;
use broker_core::ids::ConnId;
use broker_core::time::Instant;
use sans_io_sim::Node;
use sans_io_sim::world::{ServerEvent, StreamId};
use std::collections::{BTreeMap, VecDeque};

#[derive(Default)]
pub(super) struct SocketRecorder {
    /// The state of each stream, by its index. The streams of bridges have none.
    streams: Vec<Option<RecordedStream>>,
    /// The arrivals that each node's core has not been given yet.
    inboxes: BTreeMap<Node, Vec<(StreamId, SocketArrival)>>,
}

#[derive(Default)]
struct RecordedStream {
    socket: SocketTimes,
    /// The remaining bytes of each packet that the node has not read completely.
    unread: VecDeque<usize>,
}

enum SocketArrival {
    Bytes(usize),
    End,
}

impl SocketRecorder {
    pub(super) fn on_open(&mut self, stream: StreamId) {
        self.streams.resize_with(stream.0, || None);
        self.streams.push(Some(RecordedStream::default()));
    }

    pub(super) fn on_client_write(&mut self, now: Instant, conn: ConnId, bytes: usize) {
        if let Some(stream) = self.stream(stream_of(conn)) {
            stream.socket.packets.push((now, None));
            stream.unread.push_back(bytes);
        }
    }

    pub(super) fn on_server_event(&mut self, now: Instant, node: Node, id: StreamId, event: &ServerEvent) {
        let Some(stream) = self.stream(id) else { return };
        let arrival = match event {
            ServerEvent::Accepted(_) => return stream.socket.accepted_at = Some(now),
            ServerEvent::Data(bytes) => SocketArrival::Bytes(bytes.len()),
            ServerEvent::Closed => SocketArrival::End,
            _ => return,
        };
        self.inboxes.entry(node).or_default().push((id, arrival));
    }

    /// The core of `node` has been given all its inputs.
    pub(super) fn on_turn(&mut self, now: Instant, node: Node) {
        for (id, arrival) in self.inboxes.get_mut(&node).into_iter().flat_map(|inbox| inbox.drain(..)) {
            let stream = self.streams[id.0].as_mut().expect("only known streams have arrivals");
            match arrival {
                SocketArrival::Bytes(bytes) => stream.read(now, bytes),
                SocketArrival::End => stream.socket.eof_at = Some(now),
            }
        }
    }

    pub(super) fn on_server_close(&mut self, now: Instant, id: StreamId) {
        if let Some(RecordedStream { socket, .. }) = self.stream(id).filter(|it| it.socket.eof_at.is_none()) {
            socket.closed_at.get_or_insert(now);
        }
    }

    pub(super) fn on_stopped(&mut self, node: Node) {
        self.inboxes.remove(&node);
    }

    pub(super) fn take(&mut self) -> BTreeMap<ConnId, SocketTimes> {
        let streams = std::mem::take(&mut self.streams).into_iter().enumerate();
        streams.filter_map(|(index, stream)| Some((conn_of(StreamId(index)), stream?.socket))).collect()
    }

    fn stream(&mut self, id: StreamId) -> Option<&mut RecordedStream> {
        self.streams.get_mut(id.0)?.as_mut()
    }
}

impl RecordedStream {
    fn read(&mut self, now: Instant, mut bytes: usize) {
        while let Some(length) = self.unread.pop_front() {
            if bytes < length {
                return self.unread.push_front(length - bytes);
            }
            bytes -= length;
            let index = self.socket.packets.len() - self.unread.len() - 1;
            self.socket.packets[index].1 = Some(now);
        }
    }
}
