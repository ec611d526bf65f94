//! The state shared by the clients of one run.

pub(crate) mod send_credit;
pub(crate) mod stats;

use crate::endpoint::Endpoint;
use crate::plan::{LoadPlan, PublishRate, Workload};
use crate::schedule_timer::nanos;
use quorate_ledger::SequenceTracker;
use send_credit::SendCredit;
use stats::RunStats;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RunPhase {
    /// Probe messages verify that every publisher reaches its subscribers.
    Probing,
    /// The warm-up and the measurement.
    Publishing,
    /// No new messages are scheduled, and publishers send their overdue messages.
    CatchingUp,
    /// Publishers have stopped, and subscribers wait for in-flight messages.
    Draining,
    /// The run is over, and the subscribers disconnect.
    Finished,
}

/// The sequence numbers that a subscriber or shared subscription group has received, by publisher.
/// A publisher has no entry until its first message arrives.
pub(crate) type ReceivedSequences = Rc<RefCell<HashMap<u32, SequenceTracker>>>;

/// The state shared by all clients during one benchmark run against a broker or cluster.
#[derive(Debug)]
pub(crate) struct BenchRun {
    pub(crate) plan: LoadPlan,
    /// The endpoints: one per cluster node, or one for a single broker.
    pub(crate) endpoints: Vec<Endpoint>,
    /// The prefix of this run's topics.
    prefix: String,
    /// The random last level of this run's topics.
    suffix: String,
    /// The prefix of this run's client identifiers.
    name: String,
    started: Instant,
    /// When the `Publishing` stage began, in nanoseconds since the start of the run.
    publishing_since: Cell<u64>,
    /// For each publisher, its send credit: how many messages it is allowed to send.
    pub(crate) credits: Vec<SendCredit>,
    /// The sequence numbers that each subscriber has received. The members of a shared subscription
    /// share a single entry.
    pub(crate) received: Vec<ReceivedSequences>,
    /// The number of publisher-subscriber pairs that have not had a delivery yet.
    pub(crate) unconfirmed_streams: Cell<u64>,
    pub(crate) stats: RefCell<RunStats>,
    stage: watch::Sender<RunPhase>,
}

impl BenchRun {
    /// Creates a run whose topics are under `prefix` and end in a random level, to keep runs apart.
    ///
    /// # Errors
    /// If the OS random number generator fails.
    pub(crate) fn new(plan: &LoadPlan, endpoints: Vec<Endpoint>, prefix: &str) -> io::Result<Self> {
        let number = getrandom::u32().map_err(io::Error::other)?;
        let groups = if plan.workload == Workload::Shared { 1 } else { plan.subscribers };
        Ok(BenchRun {
            plan: plan.clone(),
            endpoints,
            prefix: prefix.to_owned(),
            suffix: format!("{number:08x}"),
            name: format!("bench{number:08x}"),
            started: Instant::now(),
            publishing_since: Cell::new(0),
            credits: (0..plan.publishers).map(|_| SendCredit::default()).collect(),
            received: (0..groups).map(|_| ReceivedSequences::default()).collect(),
            unconfirmed_streams: Cell::new(plan.streams()),
            stats: RefCell::default(),
            stage: watch::Sender::new(RunPhase::Probing),
        })
    }

    /// The current time, in nanoseconds since the start of the run.
    pub(crate) fn now(&self) -> u64 {
        nanos(self.started.elapsed())
    }

    /// Enters the `Publishing` stage, and schedules the measurement window to follow the warm-up.
    pub(crate) fn start_publishing(&self) {
        let (now, LoadPlan { warm_up, time, .. }) = (self.now(), &self.plan);
        self.publishing_since.set(now);
        let begin = now + nanos(*warm_up);
        self.stats.borrow_mut().window = begin..begin + nanos(*time);
        self.enter(RunPhase::Publishing);
    }

    /// The scheduled send time of the run's first message.
    pub(crate) fn first_due(&self) -> Instant {
        self.started + Duration::from_nanos(self.publishing_since.get())
    }

    /// The scheduled send time of a message, or the current time if there is no schedule.
    pub(crate) fn due(&self, publisher: u32, sequence: u64) -> u64 {
        match self.plan.schedule() {
            Some(schedule) => self.publishing_since.get() + schedule.due(publisher, sequence),
            None => self.now(),
        }
    }

    pub(crate) fn stage(&self) -> RunPhase {
        *self.stage.borrow()
    }

    /// Enters `stage` and wakes the tasks that wait for it.
    pub(crate) fn enter(&self, stage: RunPhase) {
        self.stage.send_replace(stage);
        self.credits.iter().for_each(SendCredit::wake);
    }

    /// Waits until the run is in `stage`, or beyond it.
    pub(crate) async fn until(&self, stage: RunPhase) {
        let mut stages = self.stage.subscribe();
        // This cannot fail, because `self` owns the sender.
        let _ = stages.wait_for(|now| *now >= stage).await;
    }

    /// Waits for a send credit of publisher `index`, and returns its sequence number. Returns `None` once
    /// publishing has ended.
    pub(crate) async fn next_sequence(&self, index: u32) -> Option<u64> {
        let credit = &self.credits[index as usize];
        while self.stage() < RunPhase::Draining {
            match credit.next() {
                Some(sequence) => return Some(sequence),
                None => credit.changed().await,
            }
        }
        None
    }

    /// The number of messages scheduled during the run, including the warm-up. `None` without a
    /// schedule.
    pub(crate) fn all_due(&self) -> Option<u64> {
        let due = self.plan.schedule()?.total(self.last_due());
        Some(if self.plan.workload == Workload::Idle { due.min(self.plan.publishers.into()) } else { due })
    }

    /// Grants every publisher credit for all its messages that were scheduled during the run.
    pub(crate) fn grant_all_due_credit(&self) {
        let Some(schedule) = self.plan.schedule() else { return };
        for (publisher, credit) in (0..).zip(&self.credits) {
            credit.grant_until(schedule.count(publisher, self.last_due()));
        }
    }

    /// The last nanosecond of the measurement window, counted from the scheduled send time of the
    /// first message.
    fn last_due(&self) -> u64 {
        (self.stats.borrow().window.end - self.publishing_since.get()).saturating_sub(1)
    }

    /// The topic of publisher `index`.
    pub(crate) fn topic(&self, index: u32) -> String {
        // The index comes early, so that a broker that shards by the leading levels spreads the load.
        format!("{}/{index}/{}", self.prefix, self.suffix)
    }

    /// The topic filter of subscriber `index`.
    pub(crate) fn filter(&self, index: u32) -> String {
        match self.plan.workload {
            Workload::Pairs | Workload::Persistent => self.topic(index),
            Workload::Shared => format!("$share/{}/{}/+/{}", self.name, self.prefix, self.suffix),
            Workload::FanIn
            | Workload::FanOut
            | Workload::Connect
            | Workload::Logger
            | Workload::Wake
            | Workload::WakeDurable
            | Workload::Idle => {
                format!("{}/+/{}", self.prefix, self.suffix)
            }
        }
    }

    /// The client identifier of publisher `index`.
    pub(crate) fn publisher_id(&self, index: u32) -> String {
        format!("{}p{index}", self.name)
    }

    /// The client identifier of subscriber `index`.
    pub(crate) fn subscriber_id(&self, index: u32) -> String {
        format!("{}s{index}", self.name)
    }

    /// The endpoint for connection number `attempt` of publisher `index`. Clients are spread over the
    /// nodes, and move to the next node each time they reconnect.
    pub(crate) fn publisher_endpoint(&self, index: u32, attempt: u32) -> &Endpoint {
        &self.endpoints[(index as usize + attempt as usize) % self.endpoints.len()]
    }

    /// The endpoint for connection number `attempt` of subscriber `index`. Subscribers are spread
    /// over the nodes in a different order than publishers, so that some publisher-subscriber pairs
    /// share a node and most do not.
    pub(crate) fn subscriber_endpoint(&self, index: u32, attempt: u32) -> &Endpoint {
        let round = index as usize / self.endpoints.len();
        &self.endpoints[(index as usize + round + 1 + attempt as usize) % self.endpoints.len()]
    }

    /// Grants publisher `index` send credit for `copies` deliveries that arrived or are presumed
    /// lost. Applies only in a closed loop, where deliveries set the pace instead of a fixed rate.
    pub(crate) fn settle(&self, index: u32, copies: u64) {
        if matches!(self.plan.speed, PublishRate::Window(_))
            && self.stage() == RunPhase::Publishing
            && let Some(credit) = self.credits.get(index as usize)
        {
            credit.settle(copies, self.plan.copies());
        }
    }

    /// How many messages were published.
    pub(crate) fn sent(&self) -> u64 {
        self.credits.iter().map(SendCredit::sent).sum()
    }

    /// How many deliveries are missing.
    pub(crate) fn lost(&self) -> u64 {
        let publishers: Vec<u32> = (0..self.plan.publishers).collect();
        let publishers_of = |index: usize| match self.plan.workload {
            Workload::Pairs | Workload::Persistent => &publishers[index..=index],
            _ => &publishers[..],
        };
        let missing = self.received.iter().enumerate().flat_map(|(index, received)| {
            let received = received.borrow();
            let lost = |publisher: &u32| {
                let sent = self.credits[*publisher as usize].sent();
                received.get(publisher).map_or(sent, |arrivals| arrivals.missing_count(0..sent))
            };
            publishers_of(index).iter().map(lost).collect::<Vec<_>>()
        });
        missing.sum::<u64>() + self.stats.borrow().forgotten
    }
}
