//! Charges a process CPU time for each turn (event loop iteration), and delays the turn's outputs
//! accordingly.
//!
//! Inputs that arrive while the processor is busy wait for the next turn. So batches grow with the load, as
//! in the real runtime.

use super::cpu_counts::{forwarded_count, packet_count, queue_count};
use crate::measure::{CpuModel, PerCpuOperation};
use broker_core::broker::Node;
use broker_core::ids::{ConnId, NodeId, ShardId};
use broker_core::time::{Duration, Instant};
use broker_core::{Broker, Input, Output};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SocketKind {
    Client(ConnId),
    Peer(NodeId),
}

pub(crate) struct SimCpu {
    model: CpuModel,
    busy_until: Instant,
    /// The end of the current CPU quota period, and the CPU time that is left in that period.
    period_end: Instant,
    budget: Duration,
    /// The operations counted so far, whose CPU time is charged to the next event loop iteration.
    pending: PerCpuOperation,
    pub(crate) counted: PerCpuOperation,
    /// The CPU time of the work that began in each second of the run.
    pub(crate) time: Vec<Duration>,
    /// The last applied index of each replica.
    applied: BTreeMap<ShardId, u64>,
    /// Outputs, sorted by the time at which their write completes.
    delayed: VecDeque<(Instant, Output)>,
}

impl SimCpu {
    /// Creates an idle CPU. `seed` selects the offset at which the periods of the CPU quota begin.
    pub(crate) fn new(model: CpuModel, seed: u64) -> Self {
        let phase = model.quota.map_or(0, |(_, period)| seed % period.as_nanos() as u64);
        SimCpu {
            model,
            busy_until: Instant::ZERO,
            period_end: Instant::from_nanos(phase),
            budget: Duration::ZERO,
            pending: PerCpuOperation::default(),
            counted: PerCpuOperation::default(),
            time: Vec::new(),
            applied: BTreeMap::new(),
            delayed: VecDeque::new(),
        }
    }

    /// The time at which the CPU is free for the next event loop iteration.
    pub(super) fn busy_until(&self) -> Instant {
        self.busy_until
    }

    pub(super) fn has_delayed_outputs(&self) -> bool {
        !self.delayed.is_empty()
    }

    /// Counts a read or write on the socket of a bridge.
    pub(crate) fn count_bridge_io(&mut self, bytes: &[u8]) {
        self.pending.socket_calls += 1.0;
        self.pending.packets += packet_count(bytes);
    }

    pub(super) fn count_inputs(&mut self, inputs: &VecDeque<Input>) {
        let mut read = BTreeSet::new();
        for input in inputs {
            match input {
                // Costs no extra iteration: the real runtime reports a completed write in the iteration that
                // made it.
                Input::ClientSent { .. } => continue,
                Input::ClientBytes { conn, bytes } => {
                    self.pending.packets += packet_count(bytes);
                    read.insert(SocketKind::Client(*conn));
                }
                Input::PeerFrame { peer, frame } => {
                    self.count_frame(frame);
                    read.insert(SocketKind::Peer(*peer));
                }
                Input::ClientOpened { .. } | Input::ClientClosed { .. } => self.pending.socket_calls += 1.0,
                Input::Persisted { .. } => self.pending.syncs += 1.0,
                _ => {}
            }
            self.pending.turns = 1.0;
        }
        self.pending.socket_calls += read.len() as f64;
    }

    /// Counts the work in the log records among `outputs`.
    pub(super) fn count_writes(&mut self, outputs: &[Output]) {
        for output in outputs {
            if let Output::Persist { records, .. } = output {
                self.pending.queues += records.iter().map(queue_count).sum::<f64>();
            }
        }
    }

    /// Charges CPU time for the event loop iteration that began at `now`, and delays its network `outputs`.
    /// Returns the times at which [`SimCpu::release`] must be called.
    pub(super) fn finish_turn(
        &mut self,
        now: Instant,
        broker: &dyn Broker,
        outputs: Vec<Output>,
    ) -> Vec<Instant> {
        self.count_entries(broker);
        for output in &outputs {
            match output {
                Output::SendClient { bytes, .. } => self.pending.packets += packet_count(bytes),
                Output::SendPeer { frame, .. } => self.count_frame(frame),
                _ => {}
            }
        }
        let computation = std::mem::take(&mut self.pending);
        self.charge(now, computation);
        let write = PerCpuOperation { socket_calls: 1.0, ..PerCpuOperation::default() };
        let mut written = BTreeMap::new();
        for output in outputs {
            let socket = match &output {
                Output::SendClient { conn, .. } => Some(SocketKind::Client(*conn)),
                Output::SendPeer { peer, .. } => Some(SocketKind::Peer(*peer)),
                _ => None,
            };
            let at = socket.map(|socket| *written.entry(socket).or_insert_with(|| self.charge(now, write)));
            self.delayed.push_back((at.unwrap_or(self.busy_until), output));
        }
        self.delayed.make_contiguous().sort_by_key(|(at, _)| *at);
        let mut times: Vec<Instant> = self.delayed.iter().map(|(at, _)| *at).collect();
        times.dedup();
        times
    }

    /// Moves the outputs that are due to `network`.
    pub(super) fn release(&mut self, now: Instant, network: &mut Vec<Output>) {
        let due = self.delayed.partition_point(|(at, _)| *at <= now);
        network.extend(self.delayed.drain(..due).map(|(_, output)| output));
    }

    fn count_frame(&mut self, frame: &[u8]) {
        self.pending.frames += 1.0;
        self.pending.forwards += forwarded_count(frame);
    }

    fn count_entries(&mut self, broker: &dyn Broker) {
        let Some(core) = broker.inspect().and_then(|core| core.downcast_ref::<Node>()) else { return };
        core.internals().visit_replicas(&mut |replica| {
            let before = self.applied.insert(replica.group, replica.applied.0);
            self.pending.entries +=
                before.map_or(0, |before| replica.applied.0.saturating_sub(before)) as f64;
        });
    }

    /// Charges the CPU time of `operations`, queued after all earlier work, and returns their completion
    /// time.
    fn charge(&mut self, now: Instant, operations: PerCpuOperation) -> Instant {
        self.busy_until = self.busy_until.max(now);
        if self.model.counted.contains(&self.busy_until) {
            self.counted = self.counted + operations;
        }
        self.spend(now, operations.cost_us(self.model.costs_us))
    }

    /// Like [`SimCpu::charge`], for work that is not among the counted operations.
    pub(super) fn spend(&mut self, now: Instant, cost_us: f64) -> Instant {
        self.busy_until = self.busy_until.max(now);
        if now < self.model.charged_from {
            return self.busy_until;
        }
        let mut cost = Duration::from_nanos((cost_us * 1e3) as u64);
        let second = (self.busy_until.as_millis() / 1_000) as usize;
        self.time.resize(self.time.len().max(second + 1), Duration::ZERO);
        self.time[second] += cost;
        if let Some((quota, period)) = self.model.quota {
            loop {
                while self.period_end <= self.busy_until {
                    (self.period_end, self.budget) = (self.period_end + period, quota);
                }
                let available = self.budget.min(self.period_end.saturating_since(self.busy_until));
                if cost <= available {
                    break;
                }
                (cost, self.busy_until) = (cost - available, self.period_end);
            }
            self.budget -= cost;
        }
        self.busy_until = self.busy_until + cost;
        self.busy_until
    }
}

#[cfg(test)]
mod tests {
    use super::{CpuModel, Duration, Instant, PerCpuOperation, SimCpu, packet_count};

    /// The completion time of each job, given as its arrival time and its CPU time. All are in milliseconds.
    fn completions(quota: Option<(Duration, Duration)>, jobs: [(u64, f64); 3]) -> [u64; 3] {
        let syncs = |syncs| PerCpuOperation { syncs, ..PerCpuOperation::default() };
        let counted = Instant::ZERO..Instant::ZERO;
        let mut cpu = SimCpu::new(
            CpuModel { costs_us: syncs(1_000.0), quota, charged_from: Instant::ZERO, counted },
            0,
        );
        jobs.map(|(at, cost)| cpu.charge(Instant::from_millis(at), syncs(cost)).as_millis())
    }

    #[test]
    fn work_waits_for_earlier_work() {
        assert_eq!(completions(None, [(0, 5.0), (1, 1.0), (100, 3.0)]), [5, 6, 103]);
    }

    #[test]
    fn a_quota_throttles_and_does_not_accumulate() {
        let quota = Some((Duration::from_millis(2), Duration::from_millis(20)));
        assert_eq!(completions(quota, [(0, 5.0), (1, 1.0), (100, 3.0)]), [41, 42, 121]);
    }

    #[test]
    fn packets_are_counted_by_their_headers() {
        let bytes = [&[0xc0, 0][..], &[0x30, 0x80, 1], &[0; 128], &[0x40, 2, 0]].concat();
        assert_eq!((packet_count(&bytes), packet_count(&[])), (3.0, 0.0));
    }
}
