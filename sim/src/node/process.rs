//! The process of a node: the core, its log, and the work that a driver does around them.

use super::Node;
use super::flush::{Flush, Next};
use super::health::HealthSampler;
use super::rights::Rights;
use crate::disk::SimDisk;
use crate::history::What;
use crate::moment;
use crate::run::Opener;
use crate::scenario::Scenario;
use crate::stage::{Happening, Life, NodeIx, Stage};
use broker_core::auth::Credentials;
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId, ShardId};
use broker_core::time::{Duration, Instant};
use broker_core::wal::{Backlog, DataId, DiskSpace, Snapshot, Wal, WalError, WalOptions};
use broker_core::{Broker, FeatureLevel, Input, Output, Setup};
use sans_io_sim::parts::clock::Clock;
use sans_io_sim::parts::panics;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;

/// How long to wait before looking for room again, if the disk has none for the next segment.
const ROOM_AGAIN: Duration = Duration::from_secs(1);

/// Why a process cannot go on.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The log failed: the disk fails, or the log is damaged.
    Wal(WalError),
    /// The core refused to open the recovered data.
    Open(String),
    /// The core panicked.
    Panic(String),
}

/// A running process.
pub(super) struct Process {
    pub(super) life: Life,
    pub(super) program: FeatureLevel,
    pub(super) inbox: VecDeque<Input>,
    pub(super) turn_planned: bool,
    broker: Box<dyn Broker>,
    wal: Wal<SimDisk>,
    /// The writes that wait for the end of a sync, or for room in the log.
    backlog: Backlog,
    /// The room that the core was last told about.
    room: DiskSpace,
    /// Whether a look for room is scheduled.
    looks: bool,
    flush: Flush,
    /// The snapshot that is being written.
    snapshot: Option<Snapshot>,
    /// The credentials that are being checked.
    checks: BTreeMap<ConnId, Credentials>,
    rights: Rights,
    /// The version of the cluster's directory that was last looked at.
    directory: u64,
    health: HealthSampler,
    wake_at: Option<Instant>,
    outputs: Vec<Output>,
}

impl Process {
    /// Reads the disk, and opens the core as a program whose newest level is `program`. The disk is
    /// changed only if the core can use its contents.
    pub(super) fn open(
        node: &mut Node,
        stage: &mut Stage,
        opener: &dyn Opener,
        program: FeatureLevel,
    ) -> Result<Self, Failure> {
        let data_id = DataId(node.host.dice.next_u64());
        let options = WalOptions { node: node.spec.node, data_id, segment_bytes: node.spec.segment_bytes };
        let (found, recovered) =
            Wal::read(SimDisk::from(node.host.disk.clone()), options).map_err(Failure::Wal)?;
        // If the disk cuts the start short, the node's dice stay as they were.
        let mut dice = node.host.dice.clone();
        let setup = Setup {
            node: node.spec.node,
            seed: dice.next_u64(),
            limits: node.spec.limits.clone(),
            durability: node.spec.durability,
            snapshot_log_bytes: node.spec.snapshot_log_bytes,
            report_every: node.spec.report_every_ms.map(Duration::from_millis),
            wall: node.wall(stage),
            cluster: node.cluster.clone(),
        };
        let now = node.local(stage);
        let records = recovered.records.len() as u64;
        let broker = guarded(|| match node.federation {
            Some(federation) => opener.open_federated(federation, setup, recovered, now),
            None => opener.open_as(program, setup, recovered, now),
        });
        let broker = broker?.map_err(Failure::Open)?;
        let wal = found.repair().map_err(Failure::Wal)?;
        node.host.dice = dice;
        let report = wal.report();
        stage.record(What::LogRead {
            node: node.spec.node,
            records,
            torn_tail: report.torn.is_some(),
            unreadable_snapshots: u32::try_from(report.unreadable.len()).unwrap_or(u32::MAX),
        });
        Ok(Process {
            life: node.host.life(),
            program,
            inbox: VecDeque::new(),
            turn_planned: false,
            broker,
            wal,
            backlog: Backlog::default(),
            room: DiskSpace::AMPLE,
            looks: false,
            flush: Flush::default(),
            snapshot: None,
            checks: BTreeMap::new(),
            rights: Rights::default(),
            directory: 0,
            health: HealthSampler::default(),
            wake_at: None,
            outputs: Vec::new(),
        })
    }

    pub(super) fn happen(
        &mut self,
        node: &mut Node,
        stage: &mut Stage,
        happening: Happening,
        scenario: &Scenario,
        out: &mut Vec<Output>,
    ) -> Result<(), Failure> {
        match happening {
            Happening::Turn(..) => self.turn_planned = false,
            Happening::Wake(..) => {
                if self.wake_at.is_none_or(|at| at > stage.now()) {
                    return Ok(());
                }
                self.wake_at = None;
                self.inbox.push_back(Input::Wake);
            }
            Happening::SyncDone(..) => self.sync_done(node, stage)?,
            Happening::SyncDue(..) => {
                self.plan_sync(node, stage);
                return Ok(());
            }
            Happening::LookForRoom(..) => {
                self.looks = false;
                self.wal.prepare().map_err(Failure::Wal)?;
                self.append(node, stage, true)?;
            }
            Happening::SnapshotDone(..) => self.snapshot_done(node, stage)?,
            Happening::Checked(_, _, conn) => self.checked(stage, conn, scenario),
            _ => return Ok(()),
        }
        let (rights, broker, inbox) = (&mut self.rights, &mut self.broker, &mut self.inbox);
        guarded(|| rights.review(&mut **broker, inbox, scenario, stage.now()))?;
        self.turn(node, stage, out)
    }

    /// What the process holds, with one description for each shard.
    pub(super) fn states(&self) -> BTreeMap<ShardId, String> {
        self.broker.states()
    }

    /// Whether the process may stop: all writes are on disk, nothing is left to do, and other
    /// members have taken over what it led.
    pub(super) fn is_idle(&self) -> bool {
        self.broker.may_stop() && self.flush.is_idle() && self.snapshot.is_none() && self.inbox.is_empty()
    }

    /// Schedules the next wake-up for the core's deadline.
    pub(super) fn plan_wake(&mut self, clock: &Clock, ix: NodeIx, stage: &mut Stage) {
        let Some((deadline, _)) = self.broker.deadline() else {
            self.wake_at = None;
            return;
        };
        // If a deadline were still due after its turn, time would stand still.
        let at = clock.world(moment::of_world(deadline)).max(stage.agenda.now + Duration::from_micros(1));
        let at = moment::of_core(at);
        if self.wake_at != Some(at) {
            self.wake_at = Some(at);
            stage.schedule(at, Happening::Wake(ix, self.life));
        }
    }

    /// Hands the inputs to the core, and carries out what the core asks for.
    fn turn(&mut self, node: &mut Node, stage: &mut Stage, out: &mut Vec<Output>) -> Result<(), Failure> {
        let (now, wall) = (node.local(stage), node.wall(stage));
        let ix = node.ix.0 as u64;
        for input in &self.inbox {
            note_input(stage, ix, input);
        }
        let (broker, inbox, outputs) = (&mut self.broker, &mut self.inbox, &mut self.outputs);
        guarded(|| {
            for input in inbox.drain(..) {
                broker.handle(now, input);
            }
            broker.set_wall(now, wall);
            broker.drain(outputs);
        })?;
        let mut outputs = std::mem::take(&mut self.outputs);
        for output in outputs.drain(..) {
            if let Some(output) = self.carry_out(node, stage, output)? {
                out.push(output);
            }
        }
        self.outputs = outputs;
        self.tell_cluster(node, stage);
        guarded(|| self.health.sample(&*self.broker, stage))?;
        self.tell_room(now)?;
        self.plan_sync(node, stage);
        guarded(|| self.plan_wake(&node.host.clock, node.ix, stage))
    }

    /// Records the node's view of its cluster when that has changed.
    fn tell_cluster(&mut self, node: &Node, stage: &mut Stage) {
        let Some(directory) = self.broker.directory().filter(|known| known.version() != self.directory)
        else {
            return;
        };
        self.directory = directory.version();
        let (node, level) = (node.spec.node, directory.level());
        if !directory.members().contains_key(&node) {
            return;
        }
        let members: Vec<NodeId> = directory.members().keys().copied().collect();
        if stage.clusters.get(&node) != Some(&(level, members.clone())) {
            stage.clusters.insert(node, (level, members.clone()));
            stage.record(What::Cluster { node, level, members });
        }
    }

    /// Carries out one output. An output for the network is returned instead.
    fn carry_out(
        &mut self,
        node: &mut Node,
        stage: &mut Stage,
        output: Output,
    ) -> Result<Option<Output>, Failure> {
        let ix = node.ix.0 as u64;
        match output {
            Output::Persist { write, records, urgent } => {
                for record in &records {
                    stage.note("persist", &[ix, write.0, record.lsn.0, urgent.into()], &record.body);
                }
                self.backlog.push(write, records);
                // The running sync would save this write too. On a real disk it does not.
                if self.flush.is_syncing() {
                    self.flush.held_back(urgent);
                } else {
                    self.append(node, stage, urgent)?;
                }
            }
            Output::Snapshot(snapshot) => {
                stage.note("snapshot", &[ix, snapshot.upto.0], b"");
                if self.snapshot.replace(snapshot).is_none() {
                    stage.after(2 * node.sync_time(), Happening::SnapshotDone(node.ix, self.life));
                }
            }
            Output::Authenticate { conn, credentials } => {
                self.checks.insert(conn, credentials);
                let delay = node.host.dice.micros(node.spec.auth_us);
                stage.after(delay, Happening::Checked(node.ix, self.life, conn));
            }
            Output::Event(event) => {
                note_event(stage, ix, &event);
                if let Event::Leading { shard, .. } = &event {
                    stage.leaders.insert(*shard, node.spec.node);
                }
                stage.record(What::Broker { node: node.spec.node, event });
            }
            Output::SendClient { .. }
            | Output::CloseClient { .. }
            | Output::ReadClient { .. }
            | Output::SendPeer { .. }
            | Output::Members { .. }
            | Output::MembersChanged { .. } => return Ok(Some(output)),
        }
        Ok(None)
    }

    /// Appends the writes that the log has room for.
    fn append(&mut self, node: &Node, stage: &mut Stage, urgent: bool) -> Result<(), Failure> {
        let (wal, backlog) = (&mut self.wal, &mut self.backlog);
        if let Some(write) = guarded(|| backlog.append_to(wal))?.map_err(Failure::Wal)? {
            let patience = Duration::from_millis(node.spec.lazy_sync_ms);
            self.flush.appended(stage.now(), write, urgent, patience);
        }
        let is_short = self.wal.is_low_on_space() || !self.backlog.is_empty();
        if is_short && !std::mem::replace(&mut self.looks, true) {
            stage.after(ROOM_AGAIN, Happening::LookForRoom(node.ix, self.life));
        }
        Ok(())
    }

    /// Appends what has come during a sync.
    fn append_held(&mut self, node: &Node, stage: &mut Stage) -> Result<(), Failure> {
        if self.backlog.is_empty() { Ok(()) } else { self.append(node, stage, false) }
    }

    /// Tells the core how much room the log has left.
    fn tell_room(&mut self, now: Instant) -> Result<(), Failure> {
        self.wal.refresh_free_space();
        let room = self.wal.disk_space().less(self.backlog.bytes());
        if std::mem::replace(&mut self.room, room) != room {
            let broker = &mut self.broker;
            guarded(|| broker.set_room(now, room))?;
        }
        Ok(())
    }

    fn plan_sync(&mut self, node: &mut Node, stage: &mut Stage) {
        match self.flush.next(stage.now()) {
            Some(Next::Sync) => {
                let time = node.sync_time();
                stage.after(time, Happening::SyncDone(node.ix, self.life));
            }
            Some(Next::Later(at)) => stage.schedule(at, Happening::SyncDue(node.ix, self.life)),
            None => {}
        }
    }

    /// Syncs the disk when the time of the sync is over. Therefore, a crash during that time finds
    /// nothing synced.
    fn sync_done(&mut self, node: &mut Node, stage: &mut Stage) -> Result<(), Failure> {
        self.wal.sync().map_err(Failure::Wal)?;
        let write = self.flush.done();
        self.inbox.push_back(Input::Persisted { write });
        self.append_held(node, stage)?;
        // Now and then, do what a disk thread does when it has nothing else to do.
        if self.flush.is_idle() && node.host.dice.percent(25) {
            self.wal.attest().map_err(Failure::Wal)?;
            self.wal.prepare().map_err(Failure::Wal)?;
        }
        Ok(())
    }

    fn snapshot_done(&mut self, node: &Node, stage: &mut Stage) -> Result<(), Failure> {
        let Some(snapshot) = self.snapshot.take() else {
            return Ok(());
        };
        self.append_held(node, stage)?;
        let now = node.local(stage);
        let (wal, broker, upto) = (&mut self.wal, &mut self.broker, snapshot.upto);
        // The snapshot may cover records that are themselves waiting for room.
        let stored =
            if self.backlog.is_empty() { Some(guarded(|| wal.store_snapshot(&snapshot))?) } else { None };
        match stored {
            Some(Err(error)) if !error.is_refusal() => return Err(Failure::Wal(error)),
            Some(Ok(())) => self.inbox.push_back(Input::SnapshotStored { upto }),
            _ => guarded(|| broker.snapshot_given_up(now, upto))?,
        }
        Ok(())
    }

    fn checked(&mut self, stage: &Stage, conn: ConnId, scenario: &Scenario) {
        if let Some(credentials) = self.checks.remove(&conn) {
            let decision = self.rights.decide(conn, &credentials, scenario, stage.now());
            self.inbox.push_back(Input::Authenticated { conn, decision });
        }
    }
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Process")
            .field("life", &self.life)
            .field("flush", &self.flush)
            .finish_non_exhaustive()
    }
}

fn guarded<T>(code: impl FnOnce() -> T) -> Result<T, Failure> {
    panics::guarded(code).map_err(Failure::Panic)
}

fn note_event(stage: &mut Stage, ix: u64, event: &Event) {
    match event {
        // Durable events are frequent, and dropped ones have long descriptions.
        Event::Durable { write } => stage.note("durable", &[ix, write.0], b""),
        Event::Dropped { reason, payload, .. } => stage.note("dropped", &[ix, *reason as u64], payload),
        event => stage.note("event", &[ix], format!("{event:?}").as_bytes()),
    }
}

fn note_input(stage: &mut Stage, ix: u64, input: &Input) {
    match input {
        Input::Wake => stage.note("wake", &[ix], b""),
        Input::ClientOpened { conn, .. } => stage.note("opened", &[ix, conn.0], b""),
        Input::ClientBytes { conn, bytes } => stage.note("bytes", &[ix, conn.0], bytes),
        Input::ClientSent { conn, bytes } => stage.note("sent", &[ix, conn.0, *bytes as u64], b""),
        Input::ClientClosed { conn } => stage.note("closed", &[ix, conn.0], b""),
        Input::Authenticated { conn, .. } => stage.note("authenticated", &[ix, conn.0], b""),
        Input::PeerUp { peer } => stage.note("peer up", &[ix, peer.0.into()], b""),
        Input::PeerFrame { peer, frame } => stage.note("frame", &[ix, peer.0.into()], frame),
        Input::PeerDown { peer } => stage.note("peer down", &[ix, peer.0.into()], b""),
        Input::Persisted { write } => stage.note("persisted", &[ix, write.0], b""),
        Input::SnapshotStored { upto } => stage.note("snapshot stored", &[ix, upto.0], b""),
        Input::ChangeMembers { request, .. } => stage.note("change members", &[ix, *request], b""),
        Input::Shutdown => stage.note("shutdown", &[ix], b""),
    }
}
