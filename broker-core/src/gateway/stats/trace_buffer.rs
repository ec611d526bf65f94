//! The buffer that holds traced packets until the driver takes them.

use crate::topic::TopicName;
use crate::view::{TraceBatch, TraceFilter, TracedPacket};
use std::mem;

/// The capacity of the trace buffer. Further packets are only counted.
const KEPT_MAX: usize = 1_000;

/// The active trace filters and the packets that they have captured.
#[derive(Debug)]
pub(crate) struct Trace {
    wanted: Vec<TraceFilter>,
    seen: TraceBatch,
}

impl Trace {
    pub(crate) fn new(wanted: Vec<TraceFilter>, seen: TraceBatch) -> Self {
        Trace { wanted, seen }
    }

    /// Whether a trace filter matches this client or topic.
    pub(crate) fn includes(&self, client: &str, topic: Option<&TopicName>) -> bool {
        self.wanted.iter().any(|wanted| wanted.includes(client, topic))
    }

    pub(crate) fn see(&mut self, packet: TracedPacket) {
        if self.seen.packets.len() < KEPT_MAX {
            self.seen.packets.push(packet);
        } else {
            self.seen.left_out += 1;
        }
    }

    /// Takes the packets captured since the last call.
    pub(crate) fn take(&mut self) -> TraceBatch {
        mem::take(&mut self.seen)
    }
}
