//! The state machine of the archive at one node. See `docs/internals/archive.md`.
//!
//! ```text
//!   gateway ──► feed ──► local_copy ◄── repair ◄─┐               the driver's store runs the jobs of `local_copy`
//!                ▲         ▲    ▲── maintenance  ├─ calls ◄──► other members
//!             barrier ◄── server ◄───────────────┤
//!   operator ──► operations, query ──► routing ──┘               `value_watch` checks the rows of `feed`
//! ```
//! Each task is an enum of steps. A *pass* polls all of them, and each continues as far as its results have arrived.
//! There is a pass only after an input, a result, a change of the settings, or a timer, so a publish costs none.

mod backpressure;
mod barrier;
mod calls;
mod comparison;
mod context;
mod coordinator;
mod feed;
mod filter_start;
mod flush;
mod frame;
mod holders;
mod local_copy;
mod log_erasure;
mod maintenance;
mod oneshot;
mod open_file;
mod operations;
mod query;
mod query_table;
mod queue_limits;
mod queue_rules;
mod repair;
mod requests;
mod routing;
mod server;
mod settings;
#[cfg(test)]
mod tests;
mod turn;
mod value_watch;

pub(crate) use turn::ID_RANGE;

use crate::api::{Output, TimerKind};
use crate::architecture::Architecture;
use crate::archive::api::{ArchiveInput, ArchiveOptions, ArchiveTimer};
use crate::archive::budget::BudgetRule;
use crate::archive::policy::ArchivePolicy;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::NodeId;
use crate::base::rng::Rng;
use crate::base::time::Instant;
use crate::event::Event;
use crate::gateway::Gateway;
use crate::values::{FiringTest, ValueReport};
use backpressure::Backpressure;
use calls::CallTable;
use context::{ArchiveContext, CommandResult, Findings, check_supported};
use coordinator::Coordinator;
use feed::Feed;
use frame::ArchiveFrame;
use local_copy::LocalCopy;
use log_erasure::LogErasure;
use maintenance::Maintenance;
use oneshot::Sender;
use queue_limits::QueueLimits;
use repair::Repair;
use requests::RequestTable;
use server::CallServer;
use std::collections::BTreeMap;
use std::rc::Rc;
use turn::ArchiveTurn;
use value_watch::ValueWatch;

pub(crate) struct Archiver {
    options: ArchiveOptions,
    turn: ArchiveTurn,
    /// The system time minus the monotonic time, at the last pass.
    clock_offset_ms: Option<i64>,
    /// The timer that is set at the gateway.
    timer: Option<(Instant, ArchiveTimer)>,
    /// The revision of the settings that `policy` was read from, and whether the cluster could keep an archive.
    version: Option<(u64, bool)>,
    policy: Option<Rc<ArchivePolicy>>,
    copy: LocalCopy,
    feed: Feed,
    calls: CallTable,
    commands: BTreeMap<u64, Sender<CommandResult>>,
    findings: Findings,
    tasks: Tasks,
}

struct Tasks {
    maintenance: Maintenance,
    repair: Repair,
    coordinator: Coordinator,
    queue_limits: QueueLimits,
    backpressure: Backpressure,
    log_erasure: LogErasure,
    server: CallServer,
    requests: RequestTable,
    values: ValueWatch,
}

impl Archiver {
    pub(crate) fn new(own: NodeId, options: ArchiveOptions, rng: Rng, now: Instant) -> Self {
        let mut turn = ArchiveTurn::new(own, rng);
        let tasks = Tasks {
            maintenance: Maintenance::new(now),
            repair: Repair::default(),
            coordinator: Coordinator::new(now),
            queue_limits: QueueLimits::Waiting(now),
            backpressure: Backpressure::default(),
            log_erasure: LogErasure::default(),
            server: CallServer::default(),
            requests: RequestTable::default(),
            values: ValueWatch::default(),
        };
        Archiver {
            options,
            clock_offset_ms: None,
            timer: None,
            version: None,
            policy: None,
            copy: LocalCopy::new(&mut turn),
            feed: Feed::default(),
            calls: CallTable::new(&mut turn),
            commands: BTreeMap::new(),
            findings: Findings::default(),
            tasks,
            turn,
        }
    }

    pub(crate) fn handle(&mut self, now: Instant, input: ArchiveInput) {
        match input {
            ArchiveInput::Start(options) => self.options = options,
            ArchiveInput::JobDone(job, result) => self.copy.on_job_done(now, job, result),
            ArchiveInput::Request(number, request) => self.tasks.requests.new.push((number, Some(request))),
            ArchiveInput::CancelQuery(number) => self.tasks.requests.new.push((number, None)),
        }
        self.turn.needs_pass = true;
    }

    /// Handles the response to the request `number` to a shard or to the settings.
    pub(crate) fn on_response(&mut self, number: u64, response: CommandResult) {
        if let Some(sender) = self.commands.remove(&number) {
            sender.send(response);
        }
        self.turn.needs_pass = true;
    }

    pub(crate) fn on_peer_up(&mut self, now: Instant) {
        self.turn.needs_pass |= self.tasks.values.on_link_change(now);
    }

    pub(crate) fn on_peer_down(&mut self, now: Instant, peer: NodeId) {
        self.calls.on_peer_down(peer);
        self.tasks.values.on_link_change(now);
        self.turn.needs_pass = true;
    }

    pub(crate) fn observe_values(&mut self, now: Instant, is_firing: FiringTest<'_>) -> ValueReport {
        self.tasks.values.observe(now, is_firing)
    }

    /// Runs the tasks, after the gateway has added its `outputs`. Takes those for the archive's connection, and adds
    /// the archive's own. Returns true if the gateway or the shards have new work.
    pub(crate) fn advance(
        &mut self,
        gateway: &mut Gateway,
        routing: &mut dyn Architecture,
        unreserved_log_bytes: u64,
        outputs: &mut Vec<Output>,
    ) -> bool {
        for output in
            outputs.extract_if(.., |output| output.conn().is_some_and(|it| ID_RANGE.contains(&it.0)))
        {
            self.feed.on_output(output);
            self.turn.needs_pass = true;
        }
        self.turn.now = gateway.now();
        for (from, bytes) in routing.admin_mut().take_archive_frames() {
            match ArchiveFrame::decode(&bytes) {
                Some(frame) => self.on_frame(from, frame),
                None => outputs.push(Output::Event(Event::PeerFrameRefused { peer: from })),
            }
        }
        self.read_policy(routing);
        let is_due = self.timer.is_some_and(|(at, _)| at <= self.turn.now);
        if !(gateway.archive_outbox().take_has_news() || self.turn.needs_pass || is_due)
            || gateway.admission.is_stopping()
        {
            return false;
        }
        let (now_ms, elapsed_ms) =
            (gateway.system_time().as_millis() as i64, self.turn.now.as_millis() as i64);
        if let Some(previous_ms) = self.clock_offset_ms.replace(now_ms - elapsed_ms) {
            self.copy.on_clock_set(now_ms - elapsed_ms - previous_ms);
        }
        self.turn.now_ms = now_ms;
        let queue_bytes = context::queues(routing).get(&self.turn.own).map_or(0, |(_, bytes)| *bytes);
        let budget =
            BudgetRule { size_max_bytes: self.options.size_max_bytes, unreserved_log_bytes, queue_bytes };
        self.turn.needs_pass = true;
        while std::mem::take(&mut self.turn.needs_pass) {
            self.pass(gateway, routing, budget);
        }
        if let Some((_, timer)) = std::mem::replace(&mut self.timer, self.turn.deadline) {
            gateway.timers().clear(TimerKind::Archive(timer));
        }
        if let Some((at, timer)) = self.timer {
            gateway.timers().set(TimerKind::Archive(timer), at);
        }
        outputs.extend(self.turn.outputs.drain(..).map(|output| Output::Archive(Box::new(output))));
        std::mem::take(&mut self.turn.has_node_work)
    }

    fn read_policy(&mut self, routing: &dyn Architecture) {
        let (settings, is_supported) = (routing.admin().settings(), check_supported(routing).is_ok());
        let version = Some((settings.revision(), is_supported));
        if std::mem::replace(&mut self.version, version) != version {
            let policy = ArchivePolicy::of(settings).filter(|_| is_supported);
            if policy.as_ref() != self.policy.as_deref() {
                self.policy = policy.map(Rc::new);
            }
            self.turn.needs_pass = true;
        }
    }

    fn pass(&mut self, gateway: &mut Gateway, routing: &mut dyn Architecture, budget: BudgetRule) {
        let Archiver { options, turn, policy, copy, feed, calls, commands, findings, tasks, .. } = self;
        let policy = policy.as_ref();
        let cx = &mut ArchiveContext {
            turn,
            options,
            policy,
            copy,
            feed,
            calls,
            commands,
            findings,
            gateway,
            routing,
        };
        cx.turn.deadline = None;
        if let Some(policy) = policy {
            let may_compress = cx.has_level(FeatureLevel::COMPRESSED_ARCHIVE);
            cx.copy.advance(cx.turn, policy, budget, may_compress);
        }
        let holder_policy = cx.holder_policy().map(|policy| &**policy);
        cx.feed.advance(cx.turn, cx.gateway, cx.copy, holder_policy, &mut |turn, rows| {
            tasks.values.on_rows(turn, rows);
        });
        if policy.is_some() {
            tasks.maintenance.advance(cx);
            tasks.repair.advance(cx);
            tasks.queue_limits.advance(cx);
            tasks.backpressure.advance(cx);
            tasks.log_erasure.advance(cx);
        }
        if policy.is_some() || (!options.initial_filters.is_empty() && check_supported(cx.routing).is_ok()) {
            tasks.coordinator.advance(cx);
        }
        tasks.values.advance(cx);
        tasks.server.advance(cx);
        tasks.requests.advance(cx);
        cx.copy.save(cx.turn);
        cx.calls.expire(cx.turn);
        for (to, frame) in std::mem::take(&mut self.calls.outbox) {
            if to == self.turn.own {
                self.on_frame(to, frame);
                continue;
            }
            self.turn.has_node_work = true;
            let result = routing.admin_mut().send_archive_frame(to, frame.encode(), gateway);
            if let (Err(error), ArchiveFrame::Call(id, _)) = (result, frame) {
                self.on_frame(to, ArchiveFrame::Reply(id, Err(error)));
            }
        }
    }

    fn on_frame(&mut self, from: NodeId, frame: ArchiveFrame) {
        match frame {
            ArchiveFrame::Call(id, call) => self.tasks.server.on_call(self.turn.now, from, id, call),
            ArchiveFrame::Reply(id, result) => self.calls.on_reply(from, id, result),
        }
        self.turn.needs_pass = true;
    }
}
