//! Decides which node runs next, and moves the clock.

use super::{NodeScheduling, Testbed};
use broker_core::time::{Duration, Instant};
use broker_core::{Broker, Input};

/// The step of the clock under [`NodeScheduling::Stepwise`].
pub const TICK: Duration = Duration::from_millis(100);
/// More turns than this at one instant are a livelock.
const TURNS_MAX: u64 = 2_000_000;

impl Testbed {
    /// Passes an input to a node. No frame travels before the next [`Testbed::settle`].
    pub fn input(&mut self, node: u32, input: Input) {
        self.host(node).inputs.push_back(input);
        while self.config.schedule == NodeScheduling::Stepwise && !self.host(node).inputs.is_empty() {
            self.turn(node, 1);
        }
    }

    /// Runs one event-loop turn of a node, and then all nodes until they are idle.
    pub fn wake(&mut self, node: u32) {
        self.input(node, Input::Wake);
        self.settle();
    }

    /// Runs the nodes until they are idle. The clock does not move.
    pub fn settle(&mut self) {
        match self.config.schedule {
            NodeScheduling::Stepwise => self.deliver_frames(),
            NodeScheduling::Batched | NodeScheduling::Shuffled => {
                self.run_batches(!self.config.defers_timers, &|| false);
            }
        }
    }

    /// Lets `time` pass.
    pub fn advance(&mut self, time: Duration) {
        self.advance_to(self.now + time);
    }

    /// Runs the nodes until `end`. A stepwise schedule rounds the time up to whole ticks.
    pub fn advance_to(&mut self, end: Instant) {
        if self.config.schedule == NodeScheduling::Stepwise {
            while self.now < end {
                self.tick();
            }
            return;
        }
        self.advance_until(end, &|| false);
    }

    /// Runs the nodes in batches until `end`, or up to the turn after which `is_done` holds.
    pub fn advance_until(&mut self, end: Instant, is_done: &dyn Fn() -> bool) {
        self.run_batches(true, is_done);
        while self.now < end && !is_done() {
            let deadlines = self.hosts.iter().filter_map(|host| host.node.as_ref()?.deadline());
            self.now = deadlines.map(|(at, _)| at).fold(end, Instant::min);
            self.run_batches(true, is_done);
        }
    }

    fn tick(&mut self) {
        self.now = self.now + TICK;
        self.network.slow_links.on_tick();
        for node in 1..=self.hosts.len() as u32 {
            if self.host(node).node.is_some() {
                self.complete_due_writes(node);
                self.input(node, Input::Wake);
            }
        }
        self.settle();
    }

    fn run_batches(&mut self, fires_timers: bool, is_done: &dyn Fn() -> bool) {
        let (hosts, is_shuffled) = (self.hosts.len(), self.config.schedule == NodeScheduling::Shuffled);
        let mut first = 0;
        self.deliver_frames();
        for _ in 0..TURNS_MAX {
            if is_done() {
                return;
            }
            if is_shuffled {
                first = self.rng.below(hosts as u64) as usize;
            }
            let mut indexes = (0..hosts).map(|offset| (first + offset) % hosts);
            if let Some(index) = indexes.find(|index| !self.hosts[*index].inputs.is_empty()) {
                let queued = self.hosts[index].inputs.len();
                let count = if is_shuffled { self.rng.between(1, queued as u64) as usize } else { queued };
                self.turn(index as u32 + 1, count);
                self.deliver_frames();
                first = index + 1;
            } else if !self.queue_background_inputs(fires_timers) {
                return;
            }
        }
        panic!("livelock: the nodes are still busy after {TURNS_MAX} turns at one instant");
    }

    /// Completes lazy writes and fires due timers. Returns whether there were any.
    fn queue_background_inputs(&mut self, fires_timers: bool) -> bool {
        for node in 1..=self.hosts.len() as u32 {
            self.complete_due_writes(node);
            let deadline = self.host(node).node.as_ref().and_then(Broker::deadline);
            if fires_timers && deadline.is_some_and(|(at, _)| at <= self.now) {
                self.input(node, Input::Wake);
            }
        }
        self.hosts.iter().any(|host| !host.inputs.is_empty())
    }
}
