//! Buffers for the active packet traces of a node. A trace starts when it is first read, and
//! expires after a few seconds without a read.

use super::request::RequestError;
use broker_core::time::{Duration, Instant};
use broker_core::view::{TraceBatch, TraceFilter, TracedPacket};
use quorate_common::admin_types::node::{TimedPacket, TracePage};
use std::collections::VecDeque;

/// Maximum number of concurrent traces.
const TRACES_MAX: usize = 8;
/// Maximum number of buffered packets per trace.
const BUFFERED_MAX: usize = 1_000;
/// A trace expires after this time without a read.
const TRACE_EXPIRY: Duration = Duration::from_secs(5);

/// All traces of a node.
#[derive(Debug, Default)]
pub(crate) struct TraceBuffers(Vec<TraceBuffer>);

#[derive(Debug)]
struct TraceBuffer {
    filter: TraceFilter,
    last_read_at: Instant,
    /// The sequence number of the next packet, starting at 1.
    next: u64,
    packets: VecDeque<BufferedPacket>,
}

#[derive(Debug)]
struct BufferedPacket {
    number: u64,
    time_ms: u64,
    packet: TracedPacket,
}

impl TraceBuffers {
    /// Whether no trace is active.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The clients and topic filters that are currently traced.
    pub(crate) fn filters(&self) -> Vec<TraceFilter> {
        self.0.iter().map(|trace| trace.filter.clone()).collect()
    }

    /// Appends packets to the matching traces and removes expired traces. Returns true if any trace
    /// expired.
    pub(crate) fn add(&mut self, traced: TraceBatch, time_ms: u64, now: Instant) -> bool {
        for packet in traced.packets {
            let topic = packet.message.as_ref().map(|message| &message.topic);
            for trace in self.0.iter_mut().filter(|trace| trace.filter.includes(&packet.client, topic)) {
                trace.packets.push_back(BufferedPacket {
                    number: trace.next,
                    time_ms,
                    packet: packet.clone(),
                });
                trace.next += 1;
            }
        }
        for trace in &mut self.0 {
            // Dropped packets leave a gap in the sequence numbers.
            trace.next += traced.left_out;
            let surplus = trace.packets.len().saturating_sub(BUFFERED_MAX);
            trace.packets.drain(..surplus);
        }
        let before = self.0.len();
        self.0.retain(|trace| now.saturating_since(trace.last_read_at) < TRACE_EXPIRY);
        self.0.len() < before
    }

    /// Returns the packets after the sequence number `after`, and the latest sequence number.
    /// Starts the trace if it does not exist; the returned flag is true in that case.
    ///
    /// # Errors
    /// If there are too many traces.
    pub(crate) fn read(
        &mut self,
        filter: &TraceFilter,
        after: u64,
        now: Instant,
    ) -> Result<(TracePage<TimedPacket>, bool), RequestError> {
        // On an idle node `add` is not called, so expire the other traces here too.
        self.0.retain(|trace| {
            trace.filter == *filter || now.saturating_since(trace.last_read_at) < TRACE_EXPIRY
        });
        let known = self.0.iter().position(|trace| trace.filter == *filter);
        let is_new = known.is_none();
        let index = match known {
            Some(index) => index,
            None if self.0.len() >= TRACES_MAX => {
                return Err(RequestError::TooManyTraces(TRACES_MAX));
            }
            None => {
                self.0.push(TraceBuffer {
                    filter: filter.clone(),
                    last_read_at: now,
                    next: 1,
                    packets: VecDeque::new(),
                });
                self.0.len() - 1
            }
        };
        let trace = &mut self.0[index];
        trace.last_read_at = now;
        let last = trace.next - 1;
        // A cursor beyond the newest packet dates from before the trace expired and restarted, so
        // read from the start.
        let after = if after > last { 0 } else { after };
        let unread = trace.packets.iter().filter(|buffered| buffered.number > after);
        let packets: Vec<TimedPacket> = unread
            .map(|buffered| TimedPacket { packet: buffered.packet.clone(), time_ms: buffered.time_ms })
            .collect();
        let dropped = last - after - packets.len() as u64;
        Ok((TracePage { last: Some(last), dropped, packets }, is_new))
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, TraceBuffers, TraceFilter};
    use broker_core::view::{Direction, TraceBatch, TracedPacket};

    fn packets(count: usize) -> TraceBatch {
        let packet = TracedPacket {
            client: "a".into(),
            direction: Direction::In,
            packet: "PINGREQ",
            id: None,
            reason: None,
            message: None,
            detail: None,
        };
        TraceBatch { packets: vec![packet; count], left_out: 0 }
    }

    #[test]
    fn reader_gets_each_packet_once_and_a_count_of_dropped_packets() {
        let (mut traces, filter) = (TraceBuffers::default(), TraceFilter::Client("a".into()));
        let at = Instant::from_millis;
        assert!(traces.read(&filter, 0, at(0)).expect("the buffer has space").1, "a new trace");
        traces.add(packets(3), 7, at(1));
        let (page, is_new) = traces.read(&filter, 0, at(2)).expect("the trace exists");
        assert_eq!((page.last, page.packets.len(), is_new), (Some(3), 3, false));
        assert_eq!(page.packets[0].time_ms, 7);
        traces.add(packets(1_500), 8, at(3));
        let (page, _) = traces.read(&filter, 3, at(4)).expect("the trace exists");
        assert_eq!((page.dropped, page.packets.len()), (500, 1_000));
        traces.add(TraceBatch { left_out: 9, ..packets(1) }, 8, at(4));
        let (page, _) = traces.read(&filter, 1_503, at(4)).expect("the trace exists");
        assert_eq!((page.dropped, page.packets.len()), (9, 1));
        assert!(
            !traces.add(packets(0), 8, at(5_003)) && traces.add(packets(0), 8, at(5_004)),
            "an unread trace expires"
        );
        assert!(traces.is_empty());
    }
}
