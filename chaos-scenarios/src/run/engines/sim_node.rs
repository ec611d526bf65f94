//! An in-process node: the production runtime on a simulated host and disk.

use super::run_context::SharedRunContext;
use broker_core::broker::{self, OpenOptions};
use broker_core::event::Event;
use broker_core::ids::NodeId;
use broker_core::internal::architecture::ownership::FoundingKey;
use broker_core::internal::backlog::BacklogOptions;
use broker_core::time::{Duration, Instant, WallTime};
use broker_core::wal::{DataDirId, Recovered, RecoveryReport, ScannedWal, Wal, WalError, WalOptions};
use broker_core::{Broker, ClusterSetup, Input, Output, Setup};
use quorate_common::secret::Secret;
use quorate_node::auth::AnonymousAuth;
use quorate_node::node::MemberConfig;
use quorate_node::node::run::{NodeHandles, RunError, ShutdownSignal, run_node};
use quorate_node::node::{Authenticator, EventLoopLimits, Node, NodeParts};
use quorate_node::peer::handshake::Identity;
use quorate_node::storage::SimulatedLatencyStorage;
use quorate_node::storage::{DiskQueueLimits, StorageError};
use quorate_node::transport::Net;
use quorate_node::util::clock::Clock;
use sans_io_sim::disk::CrashModel;
use sans_io_sim::rng::RngStream;
use sans_io_sim::world::SimHost;
use sim::disk::SimDisk;
use sim::history::EventKind;
use sim::scenario::{NodeSpec, Scenario};
use sim::scenario_driver::NodeFaults;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// The timeout of a graceful shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a closing connection may take to accept its last bytes.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Disk queue limits above which the node stops reading from its connections. The seed picks one, so that
/// some runs exercise disk backpressure.
const DISK_QUEUE_BYTES_MAX: [u64; 3] = [4 << 10, 64 << 10, 4 << 20];
/// When more bytes than this wait to be sent to one member, the node closes the link to it.
const PEER_QUEUE_BYTES_MAX: u64 = 64 << 20;
const CLIENTS_PORT: u16 = 1883;
pub(super) const PEERS_PORT: u16 = 7001;

/// Where a node listens.
#[derive(Clone, Copy, Debug)]
pub(super) struct ListenAddresses {
    /// The listener for clients.
    pub(super) clients: SocketAddr,
    /// The listener for other members.
    pub(super) peers: SocketAddr,
}

impl ListenAddresses {
    /// The listeners of the host with this address.
    pub(super) fn at(ip: IpAddr) -> Self {
        ListenAddresses { clients: (ip, CLIENTS_PORT).into(), peers: (ip, PEERS_PORT).into() }
    }
}

/// An in-process node. It outlives the crashes and restarts of its simulated process.
pub(super) struct SimNode {
    pub(super) spec: NodeSpec,
    cluster: Option<ClusterSetup>,
    key: FoundingKey,
    backlog: BacklogOptions,
    /// The disk, the clocks and the randomness.
    pub(super) host: RefCell<SimHost>,
    disk_queue_bytes_max: u64,
    /// Whether a shutdown was requested, and the waker of the task that waits for the request.
    stop: RefCell<(bool, Waker)>,
    /// Why the process exited, unless the engine killed it.
    exit: RefCell<Option<NodeExit>>,
}

/// Why a process exited without being killed.
#[derive(Clone, Debug)]
pub(super) enum NodeExit {
    /// A graceful shutdown was requested.
    Stopped,
    /// The node refused the data on its disk.
    Refused(String),
    /// The disk failed.
    DiskFailed(String),
    /// The program has a bug.
    Bug(String),
}

impl SimNode {
    pub(super) fn new(scenario: &Scenario, spec: &NodeSpec) -> Rc<Self> {
        let rng = RngStream::new(scenario.seed, &format!("machine {}", spec.node));
        let disk_queue_bytes_max = *rng.fork("queue").pick(&DISK_QUEUE_BYTES_MAX);
        let host = SimHost::new(rng, spec.wall_ms);
        host.disk.set_crash_model(CrashModel::HARSH);
        Rc::new(SimNode {
            cluster: scenario.cluster_setup(spec),
            key: scenario.founding_key(),
            backlog: scenario.backlog_options(spec),
            disk_queue_bytes_max,
            host: RefCell::new(host),
            stop: RefCell::new((false, Waker::noop().clone())),
            exit: RefCell::new(None),
            spec: spec.clone(),
        })
    }

    /// Requests a graceful shutdown.
    pub(super) fn stop(&self) {
        let mut stop = self.stop.borrow_mut();
        stop.0 = true;
        stop.1.wake_by_ref();
    }

    /// Makes the disk full, or lifts the limit again.
    pub(super) fn set_disk_full(&self, full: bool) {
        let disk = &self.host.borrow().disk;
        match (full, disk.free_bytes()) {
            (true, None) => disk.set_capacity(Some(disk.used_bytes())),
            (false, Some(_)) => disk.set_capacity(None),
            _ => {}
        }
    }

    /// Takes the reason for the process's exit, if it exited since the last call.
    pub(super) fn take_exit(&self) -> Option<NodeExit> {
        self.exit.take()
    }

    /// Runs the process until it exits, then waits for the engine to tear down all its tasks.
    pub(super) async fn run<N>(
        self: Rc<Self>,
        run_context: SharedRunContext,
        net: N,
        addresses: Rc<BTreeMap<NodeId, ListenAddresses>>,
    ) where
        N: Net + Clone + 'static,
    {
        self.stop.borrow_mut().0 = false;
        let exit = match self.serve(&run_context, &net, &addresses).await {
            Ok(()) => NodeExit::Stopped,
            Err(exit) => exit,
        };
        self.exit.replace(Some(exit));
        std::future::pending::<()>().await;
    }

    async fn serve<N>(
        self: &Rc<Self>,
        run_context: &SharedRunContext,
        net: &N,
        addresses: &BTreeMap<NodeId, ListenAddresses>,
    ) -> Result<(), NodeExit>
    where
        N: Net + Clone + 'static,
    {
        let node = self.spec.node;
        let (found, recovered) = self.read_log()?;
        let records = recovered.records.len() as u64;
        let clock = Clock::start();
        let seed = self.host.borrow_mut().rng.next_u64();
        let options = OpenOptions { founding_key: self.key, ..OpenOptions::default() };
        let mut broker = broker::open_with(options, self.setup(run_context, seed), recovered, clock.now())
            .map_err(|error| NodeExit::Refused(error.to_string()))?;
        let mut wal = found.repair().map_err(NodeExit::from)?;
        if let Some(port) = broker.segment_port() {
            port.connect(self.backlog, wal.recover_message_segments()?);
        }
        self.record_recovery(run_context, records, wal.report());
        let boot_epoch = broker.boot_epoch();
        let bounds = DiskQueueLimits {
            queue_bytes_max: self.disk_queue_bytes_max,
            sync_delay_max: Duration::from_millis(self.spec.lazy_sync_ms),
        };
        let (sim_node, context) = (self.clone(), run_context.clone());
        let sync_latency = move || sim_node.sync_latency(context.node_faults(node));
        let parts = NodeParts {
            broker: Box::new(RecordingBroker {
                broker: Box::new(broker),
                run_context: run_context.clone(),
                sim_node: self.clone(),
            }),
            storage: Box::new(SimulatedLatencyStorage::new(wal, bounds, sync_latency)),
            authenticator: Authenticator::anonymous(AnonymousAuth::new(Arc::from([]))),
            clock,
            bounds: EventLoopLimits {
                connections_max: self.spec.limits.connections_max,
                outbox_bytes_max: self.spec.limits.outbox_bytes_max,
                close_timeout: CLOSE_TIMEOUT,
            },
        };
        let own = addresses[&node];
        let bind_error = |error: std::io::Error| NodeExit::Bug(format!("cannot listen: {error}"));
        let listeners = vec![net.bind(own.clients).await.map_err(bind_error)?];
        let peers = match &self.cluster {
            None => None,
            Some(cluster) => {
                let membership = MemberConfig {
                    identity: Identity {
                        cluster: "sim".to_owned(),
                        node,
                        boot_epoch,
                        secret: Secret::none(),
                    },
                    addresses: addresses.iter().map(|(node, at)| (*node, at.peers.into())).collect(),
                    shards: cluster.shards,
                    queue_bytes_max: PEER_QUEUE_BYTES_MAX,
                    seed: self.host.borrow_mut().rng.next_u64(),
                };
                Some((net.bind(own.peers).await.map_err(bind_error)?, membership))
            }
        };
        let handles =
            NodeHandles { node: Node::new(parts), listeners, peers, shutdown_timeout: SHUTDOWN_TIMEOUT };
        run_context.record(EventKind::NodeUp { node });
        run_node(net, handles, &mut StopFlag(self.clone())).await.map_err(NodeExit::from)
    }

    fn read_log(&self) -> Result<(ScannedWal<SimDisk>, Recovered), NodeExit> {
        let data_id = DataDirId(self.host.borrow_mut().rng.next_u64());
        let options = WalOptions { node: self.spec.node, data_id, segment_bytes: self.spec.segment_bytes };
        Wal::read(SimDisk::from(self.host.borrow().disk.clone()), options).map_err(NodeExit::from)
    }

    fn record_recovery(&self, run_context: &SharedRunContext, records: u64, report: &RecoveryReport) {
        run_context.record(EventKind::LogRead {
            node: self.spec.node,
            records,
            torn_tail: report.torn.is_some(),
            unreadable_snapshots: u32::try_from(report.unreadable.len()).unwrap_or(u32::MAX),
        });
    }

    /// The simulated host's wall-clock time.
    fn wall(&self, run_context: &SharedRunContext) -> WallTime {
        let now = sans_io_sim::Instant::from_nanos(run_context.now().as_nanos());
        WallTime::from_millis(self.host.borrow().clock.wall(now))
    }

    fn setup(&self, run_context: &SharedRunContext, seed: u64) -> Setup {
        Setup {
            node: self.spec.node,
            seed,
            limits: self.spec.limits.clone(),
            durability: self.spec.durability,
            snapshot_log_bytes: self.spec.snapshot_log_bytes,
            report_every: self.spec.report_every_ms.map(Duration::from_millis),
            wall: self.wall(run_context),
            cluster: self.cluster.clone(),
        }
    }

    fn sync_latency(&self, node_faults: NodeFaults) -> Duration {
        let span = self.spec.sync_us;
        let drawn_us = self.host.borrow_mut().rng.stream().between(span.min, span.max.max(span.min));
        Duration::from_micros(drawn_us) + node_faults.slow_sync
    }
}

impl From<WalError> for NodeExit {
    fn from(error: WalError) -> Self {
        match error {
            WalError::Disk(error) => NodeExit::DiskFailed(error.to_string()),
            damage => NodeExit::Refused(damage.to_string()),
        }
    }
}

impl From<RunError> for NodeExit {
    fn from(ended: RunError) -> Self {
        match ended {
            RunError::Disk(StorageError::Wal(error)) => NodeExit::DiskFailed(error.to_string()),
            other => NodeExit::Bug(other.to_string()),
        }
    }
}

/// Delivers [`SimNode::stop`] to the runtime as a shutdown signal.
struct StopFlag(Rc<SimNode>);

impl ShutdownSignal for StopFlag {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<&'static str> {
        let mut stop = self.0.stop.borrow_mut();
        if std::mem::take(&mut stop.0) {
            return Poll::Ready("the scenario");
        }
        stop.1.clone_from(context.waker());
        Poll::Pending
    }
}

/// Wraps the core to record its events in the history and to give it the simulated wall clock.
struct RecordingBroker {
    broker: Box<dyn Broker>,
    run_context: SharedRunContext,
    sim_node: Rc<SimNode>,
}

impl Broker for RecordingBroker {
    fn handle(&mut self, now: Instant, input: Input) {
        let node = self.sim_node.spec.node;
        match input {
            Input::PeerUp { peer } => self.run_context.record(EventKind::PeerUp { node, peer }),
            Input::PeerDown { peer } => self.run_context.record(EventKind::PeerDown { node, peer }),
            _ => {}
        }
        self.broker.handle(now, input);
    }

    fn drain(&mut self, out: &mut Vec<Output>) {
        let before = out.len();
        self.broker.drain(out);
        for output in &out[before..] {
            if let Output::Event(event) = output {
                self.run_context
                    .record(EventKind::Broker { node: self.sim_node.spec.node, event: Event::clone(event) });
            }
        }
    }

    /// Ignores the given time, which the runtime read from the real wall clock.
    fn set_wall(&mut self, now: Instant, _: WallTime) {
        self.broker.set_wall(now, self.sim_node.wall(&self.run_context));
    }

    sim::forward_broker!(
        broker: deadline, set_room, snapshot_given_up, may_stop, metadata, prove_user, proven_user,
        take_auth_requests, answer_auth, connected, set_permissions, set_memory, segment_port
    );
}
