//! Opens the data directory and starts the core from the recovered state.

use broker_core::ids::NodeId;
use broker_core::internal::activity::{Diagnostics, TABLE_BYTES_MAX};
use broker_core::internal::admin::AdminApi as _;
use broker_core::internal::backlog::BacklogOptions;
use broker_core::internal::bridge::BridgeHandle;
use broker_core::membership::ClusterMetadata;
use broker_core::view::health::replacement_advice;
use broker_core::wal::disk::Disk as _;
use broker_core::wal::{DataDirId, ScannedWal, UnreadableSnapshot, WalOptions};
use broker_core::{Broker as _, Setup, broker};
use quorate_common::config::{AclRule, ClusterOptions, Config, Listeners};
use quorate_common::error::Failure;
use quorate_node::auth::{AnonymousAuth, PasswordAuth, Passwords, SCRAM};
use quorate_node::node::memory_monitor;
use quorate_node::node::{AuthLimits, Authenticator, EventLoopLimits, Node, NodeParts, SharedNode};
use quorate_node::production;
use quorate_node::simulation;
use quorate_node::storage::data_dir_identity;
use quorate_node::storage::data_dir_identity::PendingIdentity;
use quorate_node::storage::file_disk::FileDisk;
use quorate_node::storage::{DiskQueueLimits, DiskThread, last_segment};
use quorate_node::transport::Stream;
use quorate_node::util::clock;
use quorate_node::util::clock::Clock;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

/// The node ID of a standalone node.
const STANDALONE_NODE: NodeId = NodeId(1);

/// A node whose data directory is open and whose disk thread is running.
pub(super) struct OpenedNode<S> {
    pub(super) node: SharedNode<S>,
    /// `None` on a simulated host.
    pub(super) disk: Option<DiskThread>,
    /// The node's boot epoch, a number that increases at each start on the same data. 0 for a
    /// standalone node.
    pub(super) boot_epoch: u64,
}

/// A data directory whose identity has been checked against the configuration.
pub(super) struct VerifiedDataDir {
    disk: FileDisk,
    identity: PendingIdentity,
}

/// The broker core with the state recovered from the write-ahead log. Nothing on disk has changed
/// yet, so after a failed start the previous version can still use the data.
pub(super) struct LoadedBroker {
    broker: broker::Node,
    scanned: ScannedWal<FileDisk>,
    identity: PendingIdentity,
    clock: Clock,
    backlog: BacklogOptions,
}

impl LoadedBroker {
    /// The file names of the damaged snapshots that recovery has skipped.
    pub(super) fn damaged_snapshots(&self) -> Vec<String> {
        self.scanned.unreadable_snapshots().iter().map(|snapshot| snapshot.file.clone()).collect()
    }

    /// The members of the cluster and their replicas, if this node is a member.
    pub(super) fn metadata(&self) -> Option<&ClusterMetadata> {
        self.broker.metadata()
    }
}

/// Checks the identity of the data directory, and rejects another node's data.
pub(super) fn identify(config: &Config, mut disk: FileDisk) -> Result<VerifiedDataDir, Failure> {
    let identity = data_dir_identity::verify(&mut disk, config.cluster.as_ref())?;
    Ok(VerifiedDataDir { disk, identity })
}

/// Reads and replays the log without writing to disk.
pub(super) fn load(config: &Config, identified: VerifiedDataDir) -> Result<LoadedBroker, Failure> {
    let VerifiedDataDir { disk, identity } = identified;
    let node = config.cluster.as_ref().map_or(STANDALONE_NODE, |cluster| NodeId(cluster.node));
    let cannot_use = |error: &dyn Display, is_damage: bool| match is_damage {
        true => data_failure(config, &format_args!("{error}; {}", damage_advice(config))),
        false => data_failure(config, error),
    };
    let options =
        WalOptions { node, data_id: DataDirId(random_u64()?), segment_bytes: config.storage.segment_bytes };
    let (mut scanned, recovered) =
        production::read_wal(disk, options).map_err(|error| cannot_use(&error, error.is_damage()))?;
    // A member with replicas is checked by its peers, like one that starts from an older copy.
    if config.cluster.as_ref().is_none_or(|cluster| cluster.federation().is_some()) {
        let names = scanned.disk_mut().list().map_err(|error| data_failure(config, &error))?;
        last_segment::verify(&names).map_err(|missing| data_failure(config, &missing))?;
    }
    for UnreadableSnapshot { file, reason } in scanned.unreadable_snapshots() {
        tracing::warn!(
            name: "snapshot_damaged", target: "storage",
            "the snapshot {file} is damaged ({reason}), so the state is recovered from older files; no data is \
             lost, but check the disk and take a backup with `quorate backup`"
        );
    }
    let clock = Clock::start_with_system();
    let mut setup = Setup {
        node,
        seed: random_u64()?,
        limits: config.limits.clone(),
        durability: config.durability.into(),
        snapshot_log_bytes: config.storage.snapshot_log_bytes,
        report_every: report_every(config.sys_interval_s),
        wall: clock::wall(),
        cluster: config.cluster.as_ref().map(ClusterOptions::setup),
    };
    let mut backlog = config.backlog.options(config);
    if let Some(limit_bytes) = memory_monitor::limit_bytes(config.protection.memory_max_mib) {
        super::memory_shares::apply(limit_bytes, config, &mut setup, &mut backlog);
    }
    let mut key = config.sharding.founding_key();
    key.extension = config.cluster.as_ref().and_then(|cluster| cluster.architecture.extension());
    let federation = config.cluster.as_ref().and_then(ClusterOptions::federation);
    let open_options =
        broker::OpenOptions { founding_key: key, federation, ..broker::OpenOptions::default() };
    let broker = broker::open_with(open_options, setup, recovered, clock.now());
    let mut broker = broker.map_err(|error| cannot_use(&error, error.is_damage()))?;
    broker.annotate_messages(config.messages.options());
    broker.configure_routing(config.routing.options());
    broker.set_sync_delay(sync_delay_max(config));
    broker.refuse_control_characters(config.validation.refuse_control_characters);
    if let (Some(cluster), Some(metadata)) = (&config.cluster, broker_core::Broker::metadata(&broker)) {
        quorate_common::config::replica_count::warn_if_ignored(cluster.replicas, metadata);
        config.sharding.warn_if_ignored(metadata);
    }
    Ok(LoadedBroker { broker, scanned, identity, clock, backlog })
}

/// Takes ownership of the data directory, starts the disk thread, and builds the node.
pub(super) fn open<S: Stream>(
    config: &Config,
    listeners: &Listeners,
    loaded: LoadedBroker,
    passwords: Option<Passwords>,
) -> Result<OpenedNode<S>, Failure> {
    let LoadedBroker { mut broker, mut scanned, identity, clock, backlog } = loaded;
    broker.allow_anonymous(listeners.admit_anonymous(passwords.is_some()));
    broker.bind_client_ids(config.client_ids());
    broker.accept_wide_subscriptions(config.wide_subscriptions);
    broker.set_rate_limits(config.protection.rates());
    let memory_bytes = memory_monitor::limit_bytes(config.protection.memory_max_mib).unwrap_or(u64::MAX);
    let table_bytes_max = (memory_bytes / 32).min(TABLE_BYTES_MAX as u64) as usize;
    Diagnostics::of(&mut broker)
        .expect("a node has diagnostics")
        .record_activity(random_u64()?, table_bytes_max);
    if passwords.is_some() {
        broker.set_auth_methods(&[SCRAM]);
    }
    identity.write(scanned.disk_mut())?;
    let mut wal = scanned.repair().map_err(|error| data_failure(config, &error))?;
    BridgeHandle::of(&mut broker).expect("a node has a port").configure(Vec::new(), wal.data_id());
    if let Some(port) = broker.segment_port() {
        port.connect(backlog, wal.recover_message_segments().map_err(|error| data_failure(config, &error))?);
    }
    tracing::info!(
        name: "log_opened", target: "storage",
        data = %config.data.display(), report = %wal.report(), "log opened"
    );
    let boot_epoch = broker.boot_epoch();
    let queue_limits = DiskQueueLimits {
        queue_bytes_max: config.storage.queue_bytes_max,
        sync_delay_max: sync_delay_max(config),
    };
    let (storage, disk) = production::start_storage(wal, queue_limits).map_err(|error| {
        Failure::run(format!("cannot start the disk thread: {error}; check the resource limits (ulimit -a)"))
    })?;
    let parts = NodeParts {
        broker: Box::new(broker),
        storage,
        authenticator: authenticator(config, listeners, passwords),
        clock,
        bounds: EventLoopLimits {
            connections_max: config.limits.connections_max,
            outbox_bytes_max: config.limits.unsent_bytes_max(),
            close_timeout: Duration::from_millis(u64::from(config.net.close_timeout_ms)),
        },
    };
    Ok(OpenedNode { node: Node::new(parts), disk, boot_epoch })
}

/// How long a write that nobody waits for may stay unsynced. A single node has the shorter default, which
/// bounds its loss with `durability = "async"`.
fn sync_delay_max(config: &Config) -> Duration {
    const REPLICATED_DEFAULT_MS: u32 = 500;
    let configured_ms = config.storage.sync_delay_max_ms;
    let is_default = configured_ms == Config::default().storage.sync_delay_max_ms;
    let is_replicated = config.cluster.as_ref().is_some_and(|cluster| cluster.federation().is_none());
    Duration::from_millis(u64::from(if is_default && is_replicated {
        REPLICATED_DEFAULT_MS
    } else {
        configured_ms
    }))
}

fn data_failure(config: &Config, error: &dyn Display) -> Failure {
    Failure::run(format!("cannot use the data in {}: {error}", config.data.display()))
}

/// The remedy for a damaged data directory.
fn damage_advice(config: &Config) -> String {
    match config.cluster.as_ref().filter(|cluster| cluster.federation().is_none()) {
        Some(cluster) => replacement_advice(NodeId(cluster.node)),
        None => format!(
            "salvage the readable data with `quorate backup --data {} OUT`, move the directory away, start the \
             node, and run `quorate restore --config FILE OUT` (docs/guide/recovery.md)",
            config.data.display()
        ),
    }
}

fn report_every(seconds: u32) -> Option<Duration> {
    (seconds > 0).then(|| Duration::from_secs(u64::from(seconds)))
}

/// A random number from the operating system.
pub(super) fn random_u64() -> Result<u64, Failure> {
    if let Some(host) = simulation::host() {
        return Ok(host.random_u64());
    }
    getrandom::u64().map_err(|error| {
        Failure::run(format!("cannot get random numbers from the operating system: {error}"))
    })
}

fn authenticator(config: &Config, listeners: &Listeners, passwords: Option<Passwords>) -> Authenticator {
    let acl: Arc<[AclRule]> = Arc::from(config.acl.as_slice());
    match passwords {
        None if listeners.have_certificate_users() => {
            Authenticator::anonymous(AnonymousAuth::new(acl).reserve_user_names())
        }
        None => Authenticator::anonymous(AnonymousAuth::new(acl)),
        Some(passwords) => Authenticator::passwords(
            PasswordAuth::new(acl, Arc::new(passwords), config.allow_anonymous),
            AuthLimits::of(config),
        ),
    }
}
