//! The context of an event-loop turn.

use super::annotator::ArrivalTimeAnnotator;
use super::stats::counters::GatewayStats;
use crate::activity::ActivityTracker;
use crate::api::{Output, TimerKind};
use crate::base::time::{Duration, Instant, WallTime};
use crate::base::timers::Timers;
use crate::event::Event;

/// Upper bound on the time that the process needs, after a suspension, to read the input that
/// accumulated in its sockets.
const SOCKET_DRAIN_TIME: Duration = Duration::from_secs(1);

/// The longest pause of a cluster's member that is not detected as a suspension, with a margin.
const UNDETECTED_PAUSE_MAX: Duration = Duration::from_millis(1_500);

/// The clock, timers, counters and output queue of a node. Replicas, leaders, links and the WAL code get this
/// instead of the [`Gateway`](super::Gateway), so they cannot access client connections.
#[derive(Debug, Default)]
pub(crate) struct LoopTurn {
    pub(super) now: Instant,
    pub(super) wall: WallTime,
    /// When the process last resumed from a suspension.
    resumed_at: Option<Instant>,
    pub(super) timers: Timers<TimerKind>,
    pub(super) out: Vec<Output>,
    pub(super) stats: GatewayStats,
    pub(crate) activity: Option<Box<ActivityTracker>>,
    pub(crate) annotator: ArrivalTimeAnnotator,
    /// Set by a step of work whose next step needs another turn, such as the delivery of a part of a long
    /// queue. Only the pacing of the event loop reads and clears it.
    pub(crate) has_backlog: bool,
    /// Set when a packet or a connection begins to wait for its client's earlier requests. A cluster's member
    /// clears it, and then no longer lets those requests be deferred.
    pub(crate) has_new_waiter: bool,
    /// For how long the driver lets a write wait that is not urgent.
    pub(crate) sync_delay: Duration,
}

impl LoopTurn {
    /// The monotonic time.
    pub(crate) fn now(&self) -> Instant {
        self.now
    }

    /// The time on the clock that expires sessions and messages.
    pub(crate) fn wall(&self) -> WallTime {
        self.wall
    }

    /// When the current input arrived. `None` just after a suspension, because the input may have
    /// waited in its socket for any part of that time.
    pub(crate) fn arrival_time(&self) -> Option<Instant> {
        let now = self.now;
        let is_buffered = |resumed_at| now.saturating_since(resumed_at) < SOCKET_DRAIN_TIME;
        (!self.resumed_at.is_some_and(is_buffered)).then_some(now)
    }

    /// An upper bound on the age of a socket that the driver accepted at `accepted_at`. It may have waited in
    /// the listener's queue while the process was paused.
    pub(super) fn socket_age_max(&self, accepted_at: Instant) -> Duration {
        match self.resumed_at {
            Some(at) if (at..at + SOCKET_DRAIN_TIME).contains(&accepted_at) => Duration::MAX,
            _ => self.now.saturating_since(accepted_at) + UNDETECTED_PAUSE_MAX,
        }
    }

    /// The activity records, if the node keeps them, and the cluster time in milliseconds.
    #[inline]
    pub(super) fn recorder(&mut self) -> Option<(&mut ActivityTracker, u64)> {
        let activity = self.activity.as_deref_mut()?;
        let now_ms = activity.clock.now_ms(self.now);
        Some((activity, now_ms))
    }

    /// Records that the process has just resumed from a suspension.
    pub(super) fn on_resumed(&mut self) {
        self.resumed_at = Some(self.now);
    }

    /// Sets the deadline of the architecture's timer.
    pub(crate) fn wake_at(&mut self, deadline: Instant) {
        self.timers.set(TimerKind::Expiry, deadline);
    }

    /// Queues an output for the driver.
    pub(crate) fn output(&mut self, output: Output) {
        self.out.push(output);
    }

    /// Emits an event of this node, and counts it.
    pub(crate) fn event(&mut self, event: Event) {
        self.count_event(event, false);
    }

    /// Emits an event that another node, or this node before a restart, has already counted.
    pub(crate) fn record(&mut self, event: Event) {
        self.out.push(Output::Event(event));
    }

    /// Emits an event, and counts it for a client or for another node.
    pub(super) fn count_event(&mut self, event: Event, is_peer: bool) {
        self.stats.record(&event, is_peer);
        if let Some((activity, now_ms)) = self.recorder() {
            activity.devices.on_event(&event, now_ms);
        }
        self.record(event);
    }

    /// Records the replication latency of an entry that was proposed at `proposed_at` and is now committed.
    pub(crate) fn note_replicated(&mut self, proposed_at: Instant) {
        self.stats.on_replicated(self.now.saturating_since(proposed_at));
    }
}
