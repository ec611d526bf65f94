//! Drives the broker core and its write-ahead log, as the real runtime does.

use super::admin::AdminRequests;
use super::context::NodeContext;
use super::cpu::SimCpu;
use super::enhanced_auth::{AUTH_METHOD, EnhancedAuth};
use super::group_commit::{GroupCommit, GroupCommitStep};
use super::health::HealthSampler;
use super::logins::LoginModel;
use super::permissions::NodePermissions;
use super::protection::InjectedLimits;
use super::segment_audit::SegmentAudit;
use super::segment_io::SegmentIo;
use super::trace::{trace_archive_output, trace_event, trace_input};
use super::wal_maintenance::WalMaintenance;
use crate::broker_factory::BrokerFactory;
use crate::context::NodeEvent;
use crate::history::EventKind;
use crate::monitor::{MonitoredDisk, RunningNode};
use crate::scenario::{Architecture, BrokerOption, FaultKind, NodeSpec};
use crate::time;
use broker_core::auth::Credentials;
use broker_core::broker::OpenOptions;
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId, ShardId};
use broker_core::internal::activity::Diagnostics;
use broker_core::internal::admin::{self, Settings, SettingsChange};
use broker_core::internal::archive::ArchiveOutput;
use broker_core::internal::backup::BackupRequest;
use broker_core::internal::bridge::BridgeHandle;
use broker_core::internal::latency_budget::LoopPacer;
use broker_core::time::{Duration, Instant};
use broker_core::wal::{DataDirId, DiskSpace, PendingWrites, Snapshot, Wal, WalError, WalOptions};
use broker_core::{Broker, FeatureLevel, Input, Output, Setup};
use sans_io_sim::panics;
use sans_io_sim::world::ExitReason;
use std::collections::{BTreeMap, VecDeque};

/// The interval at which a node checks for free disk space while its next WAL segment does not fit.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The budget of a table of activity records. It is small, so that ordinary scenarios evict records.
const ACTIVITY_BYTES_MAX: usize = 4 << 10;

pub(crate) struct Process {
    inbox: VecDeque<Input>,
    turn_scheduled: bool,
    /// Whether the core has been given its inputs since the last call of `take_has_turned`.
    has_turned: bool,
    /// Set if the node has a latency budget.
    pacer: Option<LoopPacer>,
    /// The earliest time of the next turn that `pacer` allows.
    next_turn_at: Instant,
    broker: Box<dyn Broker>,
    wal: Wal<MonitoredDisk>,
    maintenance: WalMaintenance,
    /// The writes that wait for the end of a sync, or for disk space.
    backlog: PendingWrites,
    /// The disk space that was last reported to the core.
    disk_space: DiskSpace,
    space_check_scheduled: bool,
    commit: GroupCommit,
    /// The snapshot that is being written.
    snapshot: Option<Snapshot>,
    segment_io: SegmentIo,
    segment_audit: SegmentAudit,
    /// The credentials that are being verified.
    authenticating: BTreeMap<ConnId, Credentials>,
    enhanced_auth: EnhancedAuth,
    permissions: NodePermissions,
    protection: InjectedLimits,
    pub(crate) admin: AdminRequests,
    /// The version of the cluster metadata that was last recorded.
    metadata_version: u64,
    health: HealthSampler,
    wake_at: Option<Instant>,
    outputs: Vec<Output>,
    /// The CPU cost model. Set only in runs that measure performance.
    pub(crate) cpu: Option<SimCpu>,
    /// Set only if the CPU model charges for TLS and passwords.
    pub(crate) logins: Option<LoginModel>,
}

impl Process {
    /// Recovers the WAL, and starts the broker core as a build that supports feature levels up to `program`.
    /// The disk is changed only if the core accepts its contents.
    pub(crate) fn open(
        cx: &mut NodeContext<'_>,
        factory: &dyn BrokerFactory,
        program: FeatureLevel,
    ) -> Result<Self, ExitReason> {
        let recovery_error = |error: WalError| match error {
            WalError::Disk(_) => wal_error(error),
            damage => ExitReason::Refused(damage.to_string()),
        };
        let spec = cx.spec;
        let data_id = DataDirId(cx.host.rng.next_u64());
        let options = WalOptions { node: spec.node, data_id, segment_bytes: spec.segment_bytes };
        let read = Wal::read(cx.monitor.watch(cx.scenario.seed, spec, cx.host.disk.clone()), options);
        cx.monitor.on_recovery(cx.context, spec.node, read.as_ref().map(|(_, recovered)| recovered));
        let (found, recovered) = read.map_err(recovery_error)?;
        let monitored = recovered.clone();
        // A start that a disk fault interrupts must not advance the host's random stream.
        let mut rng = cx.host.rng.clone();
        let setup = Setup {
            node: spec.node,
            seed: rng.next_u64(),
            limits: spec.limits.clone(),
            durability: spec.durability,
            snapshot_log_bytes: spec.snapshot_log_bytes,
            report_every: spec.report_every_ms.map(Duration::from_millis),
            wall: cx.wall_now(),
            cluster: cx.scenario.cluster_setup(spec),
        };
        let monitored_setup = setup.clone();
        let (now, records) = (cx.local_now(), recovered.records.len() as u64);
        let federation = match cx.scenario.architecture {
            Architecture::Federated(federation) => Some(federation),
            _ => None,
        };
        let options = OpenOptions {
            max_level: program,
            founding_level: cx.scenario.founding_level(),
            founding_key: cx.scenario.founding_key(),
            federation,
        };
        let broker = guarded(|| factory.open(options, setup, recovered, now));
        let mut broker = broker?.map_err(ExitReason::Refused)?;
        broker.set_auth_methods(&[AUTH_METHOD]);
        if let Some(mut diagnostics) = Diagnostics::of(&mut *broker) {
            diagnostics.publish_presence(cx.scenario.annotates_messages());
            diagnostics.record_activity(monitored_setup.seed, ACTIVITY_BYTES_MAX);
        }
        if let Some(node) =
            broker.inspect_mut().and_then(|any| any.downcast_mut::<broker_core::broker::Node>())
        {
            if let Some(mut options) = cx.scenario.message_options(spec.node) {
                // `quorate topics upgrade-qos0` must have the same effect as the option.
                if spec.node.0.is_multiple_of(2) {
                    node.set_qos0_upgrades(std::mem::take(&mut options.upgrade_qos0));
                }
                node.annotate_messages(options);
            }
            let has = |option| cx.scenario.has_option_at(spec.node, option);
            node.refuse_control_characters(has(BrokerOption::RefuseControlCharacters));
            node.set_sync_delay(Duration::from_millis(spec.lazy_sync_ms));
            node.accept_wide_subscriptions(has(BrokerOption::WideSubscriptions));
            node.bind_client_ids(cx.scenario.client_ids(spec.node));
        }
        let mut wal = found.repair().map_err(recovery_error)?;
        wal.enable_sliced_preallocation();
        if let Some(port) = broker.segment_port() {
            port.connect(
                cx.scenario.backlog_options(spec),
                wal.recover_message_segments().map_err(wal_error)?,
            );
        }
        let segment_audit = SegmentAudit::start(cx, &mut *broker);
        if let Some(port) = BridgeHandle::of(&mut *broker) {
            port.configure(Vec::new(), wal.data_id());
        }
        cx.host.rng = rng;
        cx.monitor.on_start(cx.context, monitored_setup, &monitored, &*broker);
        cx.monitor.on_synced(cx.context, spec, &cx.host.disk, wal.durable_lsn(), None);
        let report = wal.report();
        cx.context.record(EventKind::LogRead {
            node: spec.node,
            records,
            torn_tail: report.torn.is_some(),
            unreadable_snapshots: u32::try_from(report.unreadable.len()).unwrap_or(u32::MAX),
        });
        Ok(Process {
            inbox: VecDeque::new(),
            turn_scheduled: false,
            has_turned: false,
            pacer: LoopPacer::new(cx.scenario.latency_budget())
                .filter(|_| cx.scenario.site_of(spec.node) == 0),
            next_turn_at: Instant::ZERO,
            broker,
            wal,
            maintenance: WalMaintenance::default(),
            backlog: PendingWrites::default(),
            disk_space: DiskSpace::AMPLE,
            space_check_scheduled: false,
            commit: GroupCommit::default(),
            snapshot: None,
            segment_io: SegmentIo::default(),
            segment_audit,
            authenticating: BTreeMap::new(),
            enhanced_auth: EnhancedAuth::default(),
            permissions: NodePermissions::default(),
            protection: InjectedLimits::default(),
            admin: AdminRequests::default(),
            metadata_version: 0,
            health: HealthSampler::default(),
            wake_at: None,
            outputs: Vec::new(),
            cpu: None,
            logins: None,
        })
    }

    /// Derives memory pressure and rate limits from the node's active faults, for the next event loop
    /// iteration on.
    pub(crate) fn set_faults<'a>(&mut self, active: impl Iterator<Item = &'a FaultKind>) {
        self.protection.set(active);
    }

    /// Queues an input for the next event loop iteration.
    pub(crate) fn enqueue(&mut self, cx: &mut NodeContext<'_>, input: Input) {
        self.inbox.push_back(input);
        self.schedule_turn(cx);
    }

    /// Queues a request of the operator's backup or restore command. `step` is the request's sequence number.
    pub(crate) fn submit(&mut self, cx: &mut NodeContext<'_>, step: u64, request: BackupRequest) {
        self.admin.queued.push((step, request));
        self.schedule_turn(cx);
    }

    /// Queues changes of the replicated settings.
    pub(crate) fn change_settings(&mut self, cx: &mut NodeContext<'_>, changes: Vec<SettingsChange>) {
        self.admin.queued_changes.extend(changes);
        self.schedule_turn(cx);
    }

    /// Takes the acknowledged settings changes: the first key that each writes, and the revision that
    /// includes it.
    pub(crate) fn take_changed_settings(&mut self) -> Vec<(String, u64)> {
        std::mem::take(&mut self.admin.changed)
    }

    /// The replicated settings, if the core can be administered.
    pub(crate) fn settings(&self) -> Option<&Settings> {
        admin::of(&*self.broker).map(|admin| admin.settings())
    }

    pub(crate) fn schedule_turn(&mut self, cx: &mut NodeContext<'_>) {
        if !std::mem::replace(&mut self.turn_scheduled, true) {
            let delay = Duration::from_micros(5 + cx.host.rng.below(50));
            cx.schedule_in(delay, NodeEvent::Turn);
        }
    }

    /// Handles an event, and appends the outputs for the network to `network`.
    pub(crate) fn handle(
        &mut self,
        cx: &mut NodeContext<'_>,
        event: NodeEvent,
        network: &mut Vec<Output>,
    ) -> Result<(), ExitReason> {
        match event {
            NodeEvent::Turn => self.turn_scheduled = false,
            NodeEvent::OutputsDue => {
                self.cpu.as_mut().expect("only a processor delays outputs").release(cx.now(), network);
                return Ok(());
            }
            NodeEvent::Wake => {
                if self.wake_at.take_if(|at| *at <= cx.now()).is_none() {
                    return Ok(());
                }
                self.inbox.push_back(Input::Wake);
            }
            NodeEvent::SyncDone => self.sync_done(cx)?,
            NodeEvent::SyncDue => {
                self.schedule_sync(cx);
                return Ok(());
            }
            NodeEvent::SpaceCheck => {
                self.space_check_scheduled = false;
                self.wal.prepare().map_err(wal_error)?;
                self.append(cx, true)?;
            }
            NodeEvent::SnapshotDone => self.snapshot_done(cx)?,
            NodeEvent::SegmentsDone | NodeEvent::SegmentsRead => {
                let port = self.broker.segment_port().expect("the requests came from this port");
                let only_reads = matches!(event, NodeEvent::SegmentsRead);
                self.segment_io.complete(cx, only_reads, &mut self.wal, port).map_err(wal_error)?;
            }
            NodeEvent::Authenticated(conn) => {
                if let Some(answer) = self.enhanced_auth.finish_step(conn) {
                    guarded(|| self.broker.answer_auth(cx.local_now(), conn, answer))?;
                } else if let Some(credentials) = self.authenticating.remove(&conn) {
                    let proven = self.enhanced_auth.take_password(conn);
                    let login = (&credentials, proven.as_deref());
                    let decision = self.permissions.decide(conn, login, cx.scenario, cx.now());
                    self.inbox.push_back(Input::Authenticated { conn, decision });
                }
            }
        }
        if cx.now() < self.next_turn_at {
            if !std::mem::replace(&mut self.turn_scheduled, true) {
                cx.schedule_at(self.next_turn_at, NodeEvent::Turn);
            }
            // The disk thread is not paced.
            self.schedule_sync(cx);
            return Ok(());
        }
        guarded(|| {
            self.permissions.review(
                &mut *self.broker,
                &mut self.inbox,
                cx.scenario,
                cx.now(),
                cx.local_now(),
            );
        })?;
        if let Some(at) = self.permissions.take_next_change(cx.scenario, cx.now()) {
            cx.schedule_at(at, NodeEvent::Turn);
        }
        match self.cpu.take() {
            None => self.turn(cx, None, network),
            Some(mut cpu) => {
                let result = self.timed_turn(cx, &mut cpu);
                self.cpu = Some(cpu);
                result
            }
        }
    }

    /// Runs an event loop iteration and charges it to `cpu`, or defers the iteration while `cpu` is busy.
    fn timed_turn(&mut self, cx: &mut NodeContext<'_>, cpu: &mut SimCpu) -> Result<(), ExitReason> {
        if cpu.busy_until() > cx.now() {
            if !std::mem::replace(&mut self.turn_scheduled, true) {
                cx.schedule_at(cpu.busy_until(), NodeEvent::Turn);
            }
            return Ok(());
        }
        let mut outputs = Vec::new();
        if let Some(logins) = &mut self.logins {
            cpu.spend(cx.now(), logins.run_handshakes(cx.now(), &mut self.inbox));
        }
        cpu.count_inputs(&self.inbox);
        self.turn(cx, Some(cpu), &mut outputs)?;
        for at in cpu.finish_turn(cx.now(), &*self.broker, outputs) {
            cx.schedule_at(at, NodeEvent::OutputsDue);
        }
        if let Some(logins) = &mut self.logins {
            let (cost_us, checked) = logins.run_checks();
            let at = cpu.spend(cx.now(), cost_us);
            if let Some(conn) = checked {
                cx.schedule_at(at, NodeEvent::Authenticated(conn));
            }
            if logins.has_work() {
                self.schedule_turn(cx);
            }
        }
        Ok(())
    }

    pub(crate) fn broker_mut(&mut self) -> &mut dyn Broker {
        &mut *self.broker
    }

    /// A description of each shard.
    pub(crate) fn states(&self) -> BTreeMap<ShardId, String> {
        self.broker.states()
    }

    /// The view of this process that the state monitor inspects. `spec` is the node's configuration.
    pub(crate) fn for_monitor<'a>(&'a self, spec: &'a NodeSpec) -> RunningNode<'a> {
        let is_low_on_space = self.wal.is_low_on_space();
        RunningNode {
            spec,
            broker: &*self.broker,
            is_low_on_space,
            written_segments: self.segment_io.written.len(),
        }
    }

    /// Whether the process may exit: all writes are durable, no work is pending, and it has handed over
    /// its leadership.
    pub(crate) fn is_idle(&self) -> bool {
        self.broker.may_stop()
            && self.commit.is_idle()
            && self.snapshot.is_none()
            && self.inbox.is_empty()
            && !self.cpu.as_ref().is_some_and(SimCpu::has_delayed_outputs)
    }

    pub(crate) fn take_has_turned(&mut self) -> bool {
        std::mem::take(&mut self.has_turned)
    }

    /// Whether a power loss could undo a write.
    pub(crate) fn has_unsynced_writes(&self) -> bool {
        !self.commit.is_idle()
    }

    /// Schedules a wake-up for the core's deadline.
    pub(crate) fn schedule_wake(&mut self, cx: &mut NodeContext<'_>) {
        let Some((deadline, _)) = self.broker.deadline() else {
            self.wake_at = None;
            return;
        };
        // The minimum delay lets simulated time advance even if the core's deadline is already in the past.
        let at = time::to_core(cx.host.clock.world(time::to_engine(deadline)))
            .max(cx.now() + Duration::from_micros(1));
        if self.wake_at.replace(at) != Some(at) {
            cx.schedule_at(at, NodeEvent::Wake);
        }
    }

    /// Passes the queued inputs to the core, and handles its outputs.
    fn turn(
        &mut self,
        cx: &mut NodeContext<'_>,
        cpu: Option<&mut SimCpu>,
        network: &mut Vec<Output>,
    ) -> Result<(), ExitReason> {
        let (now, wall, index) = (cx.local_now(), cx.wall_now(), cx.index());
        self.has_turned = true;
        self.inbox.iter().for_each(|input| trace_input(cx.context, index, input));
        self.inbox.iter().for_each(|input| cx.monitor.on_input(cx.spec.node, input));
        if let Some(pacer) = &mut self.pacer {
            self.inbox.iter().for_each(|input| pacer.on_input(now, input));
        }
        if self.backlog.is_empty() && guarded(|| self.wal.poll_erasure())?.map_err(wal_error)? {
            self.broker.request_snapshot();
        }
        guarded(|| {
            self.protection.report(&mut *self.broker, now);
            self.inbox.drain(..).for_each(|input| self.broker.handle(now, input));
            self.admin.submit(&mut *self.broker, now);
            self.broker.set_wall(now, wall);
            self.broker.drain(&mut self.outputs);
            self.admin.collect(&mut *self.broker);
        })?;
        cx.monitor.on_turn(cx.context, cx.spec.node, &*self.broker, &self.outputs, self.wal.durable_lsn());
        self.segment_audit.on_turn(cx, &mut *self.broker, &self.outputs);
        if let Some(pacer) = &mut self.pacer {
            self.next_turn_at = cx.now() + pacer.on_turn(now, &mut *self.broker, &self.outputs);
        }
        if let Some(cpu) = cpu {
            cpu.count_writes(&self.outputs);
        }
        let mut outputs = std::mem::take(&mut self.outputs);
        for output in outputs.drain(..) {
            self.handle_output(cx, output, network)?;
        }
        self.outputs = outputs;
        for request in self.broker.take_auth_requests() {
            let duration = cx.host.rng.micros(cx.spec.auth_us);
            cx.schedule_in(duration, NodeEvent::Authenticated(request.conn));
            self.enhanced_auth.begin_step(request);
        }
        if let Some(port) = self.broker.segment_port() {
            self.segment_io.submit(cx, port);
        }
        self.record_directory(cx);
        guarded(|| self.health.sample(&*self.broker, cx.context))?;
        if !self.commit.is_syncing() {
            guarded(|| self.maintenance.step(cx, &mut self.wal))?.map_err(wal_error)?;
        }
        self.report_disk_space(now, cx)?;
        self.schedule_sync(cx);
        guarded(|| self.schedule_wake(cx))
    }

    /// Records the node's view of its cluster if that view has changed.
    fn record_directory(&mut self, cx: &mut NodeContext<'_>) {
        let Some(metadata) = self.broker.metadata().filter(|known| known.version() != self.metadata_version)
        else {
            return;
        };
        self.metadata_version = metadata.version();
        let (node, level) = (cx.spec.node, metadata.level());
        if !metadata.members().contains_key(&node) {
            return;
        }
        let members: Vec<NodeId> = metadata.members().keys().copied().collect();
        let view = (level, members.clone());
        if cx.view.metadata_versions.insert(node, view.clone()) != Some(view) {
            cx.context.record(EventKind::Cluster { node, level, members });
        }
    }

    fn handle_output(
        &mut self,
        cx: &mut NodeContext<'_>,
        output: Output,
        network: &mut Vec<Output>,
    ) -> Result<(), ExitReason> {
        let index = cx.index();
        match output {
            Output::Persist { write, records, urgent } => {
                for record in &records {
                    cx.context.trace("persist", &[index, write.0, record.lsn.0, urgent.into()], &record.body);
                }
                self.backlog.push(write, records);
                // Defers the append during a sync. Otherwise the simulated sync would cover this write,
                // unlike a real one.
                if self.commit.is_syncing() {
                    self.commit.held_back(urgent);
                } else {
                    self.append(cx, urgent)?;
                }
            }
            Output::Snapshot(snapshot) => {
                cx.context.trace("snapshot", &[index, snapshot.upto.0], b"");
                if self.snapshot.replace(snapshot).is_none() {
                    let duration = 2 * cx.sync_time();
                    cx.schedule_in(duration, NodeEvent::SnapshotDone);
                }
            }
            Output::Authenticate { conn, credentials } => {
                let user = &credentials.client_id;
                if !self.logins.as_mut().is_some_and(|logins| logins.begin_check(cx.now(), conn, user)) {
                    let duration = cx.host.rng.micros(cx.spec.auth_us);
                    cx.schedule_in(duration, NodeEvent::Authenticated(conn));
                }
                self.authenticating.insert(conn, credentials);
            }
            Output::Event(event) => {
                trace_event(cx.context, index, &event);
                if let Event::Leading { shard, .. } = &event {
                    cx.view.leaders.insert(*shard, cx.spec.node);
                }
                let drops = cx.hooks.name_drops(cx.spec.node, &event);
                for event in std::iter::once(event).chain(drops) {
                    cx.context.record(EventKind::Broker { node: cx.spec.node, event });
                }
            }
            Output::Archive(output) => {
                trace_archive_output(cx.context, index, &output);
                if matches!(*output, ArchiveOutput::EraseLog) {
                    self.wal.request_erasure();
                } else {
                    network.push(Output::Archive(output));
                }
            }
            Output::SendClient { .. }
            | Output::CloseClient { .. }
            | Output::ReadClient { .. }
            | Output::SendPeer { .. }
            | Output::Members { .. }
            | Output::MembersChanged { .. } => network.push(output),
        }
        Ok(())
    }

    /// Appends as many of the waiting writes to the WAL as the disk has space for.
    fn append(&mut self, cx: &mut NodeContext<'_>, urgent: bool) -> Result<(), ExitReason> {
        if let Some(write) = guarded(|| self.backlog.append_to(&mut self.wal))?.map_err(wal_error)? {
            self.commit.appended(cx.now(), write, urgent, Duration::from_millis(cx.spec.lazy_sync_ms));
        }
        let is_short = self.wal.is_low_on_space() || !self.backlog.is_empty();
        if is_short && !std::mem::replace(&mut self.space_check_scheduled, true) {
            cx.schedule_in(SPACE_CHECK_INTERVAL, NodeEvent::SpaceCheck);
        }
        Ok(())
    }

    /// Appends the writes that arrived during a sync.
    fn append_backlog(&mut self, cx: &mut NodeContext<'_>) -> Result<(), ExitReason> {
        if self.backlog.is_empty() { Ok(()) } else { self.append(cx, false) }
    }

    fn report_disk_space(&mut self, now: Instant, cx: &mut NodeContext<'_>) -> Result<(), ExitReason> {
        self.wal.refresh_free_space();
        let space = self.wal.disk_space().less(self.backlog.bytes());
        if std::mem::replace(&mut self.disk_space, space) != space {
            self.health.on_disk_space(cx.spec.node, space, cx.context);
            guarded(|| self.broker.set_room(now, space))?;
        }
        Ok(())
    }

    fn schedule_sync(&mut self, cx: &mut NodeContext<'_>) {
        match self.commit.next(cx.now()) {
            Some(GroupCommitStep::Sync) => {
                let duration = cx.sync_time();
                cx.schedule_in(duration, NodeEvent::SyncDone);
            }
            Some(GroupCommitStep::Later(at)) => cx.schedule_at(at, NodeEvent::SyncDue),
            None => {}
        }
    }

    /// Completes a simulated sync. The data becomes durable only now, so a crash during the sync can lose it.
    fn sync_done(&mut self, cx: &mut NodeContext<'_>) -> Result<(), ExitReason> {
        self.wal.sync().map_err(wal_error)?;
        cx.monitor.on_synced(cx.context, cx.spec, &cx.host.disk, self.wal.durable_lsn(), None);
        self.inbox.push_back(Input::Persisted { write: self.commit.done() });
        self.append_backlog(cx)?;
        // The real disk thread does this maintenance when it is idle.
        if self.commit.is_idle() && cx.host.rng.percent(25) {
            self.wal.attest().map_err(wal_error)?;
            self.wal.prepare().map_err(wal_error)?;
        }
        Ok(())
    }

    fn snapshot_done(&mut self, cx: &mut NodeContext<'_>) -> Result<(), ExitReason> {
        let Some(snapshot) = self.snapshot.take() else { return Ok(()) };
        self.append_backlog(cx)?;
        let (now, upto) = (cx.local_now(), snapshot.upto);
        // The snapshot may cover records that still wait for disk space.
        let stored = if self.backlog.is_empty() {
            Some(guarded(|| self.wal.store_snapshot(&snapshot))?)
        } else {
            None
        };
        match stored {
            Some(Err(error)) if !error.is_refusal() => return Err(wal_error(error)),
            Some(Ok(())) => {
                let durable = self.wal.durable_lsn();
                cx.monitor.on_synced(cx.context, cx.spec, &cx.host.disk, durable, Some(&snapshot));
                self.inbox.push_back(Input::SnapshotStored { upto });
            }
            _ => guarded(|| self.broker.snapshot_given_up(now, upto))?,
        }
        Ok(())
    }
}

fn guarded<T>(code: impl FnOnce() -> T) -> Result<T, ExitReason> {
    panics::guarded(code).map_err(ExitReason::Panic)
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
fn wal_error(error: WalError) -> ExitReason {
    ExitReason::Error(error.to_string())
}
