//! `quorate serve`: opens the data directory and the listeners, and runs the node until a signal
//! arrives.

mod args;
mod await_restore;
mod config_reload;
mod dry_run;
mod join_bundle;
mod listen;
mod member_certificate;
mod memory_shares;
mod open;
mod probe_net;
mod protected_data;
mod rejoin;
pub mod reload;
mod renewal;
mod startup;
mod table_reload;
mod writable;

pub use args::ServeArgs;
pub use dry_run::{DryRunReport, dry_run};

use crate::output::{self, print_line};
use crate::runtime::{signals_failure, start_failure};
use broker_core::ids::NodeId;
use config_reload::OptionValues;
use futures_util::future::LocalBoxFuture;
use listen::BoundListeners;
use open::{OpenedNode, open, random_u64};
use quorate_admin::admin_api;
use quorate_admin::discovery::{MdnsAnnouncement, announce_listener, discover};
use quorate_admin::rejoin::{answer_surveys, find_members};
use quorate_common::address::Address;
use quorate_common::config::definitions::DestinationOptions;
use quorate_common::config::{
    ClusterOptions, Config, ConfigSource, DurabilityOption, ListenerConfig, Listeners,
};
use quorate_common::error::Failure;
use quorate_common::secret::Secret;
use quorate_node::access::users;
use quorate_node::node::member_calls::HandlersGuard;
use quorate_node::node::run::{NodeHandles, RunError, ShutdownSignal};
use quorate_node::node::{
    JoinBundleSource, MemberConfig, Node, SharedNode, memory_monitor, pacing, segment_monitor,
};
use quorate_node::observability::alert_source::AlertMetricsSource as _;
use quorate_node::observability::audit::AuditLog;
use quorate_node::observability::log;
use quorate_node::os::fd_budget::FdBudget;
use quorate_node::os::limits;
use quorate_node::os::signals::{ReloadSignal, StopSignals};
use quorate_node::os::systemd;
use quorate_node::peer::handshake::Identity;
use quorate_node::production::{self, ProductionNode};
use quorate_node::simulation;
use quorate_node::storage::data_dir_identity::adopt_rejoined_id;
use quorate_node::storage::{DiskThread, StorageError};
use quorate_node::transport::{HANDSHAKES_MAX, client_handshakes_max};
use quorate_node::transport::{Stream, TokioNet};
use startup::{PreparedStartup, StartupMode};
use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};
use tokio::task::spawn_local;

/// The status that `systemctl status` shows once the node serves clients.
const SERVING: &str = "serving clients";

/// Number of blocking threads for DNS lookups, in addition to those for password checks. Each
/// member needs at most one lookup at a time.
const LOOKUPS_MAX: usize = 64;

const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Serves until SIGINT or SIGTERM arrives or, with `--until-stdin-ends`, until standard input is
/// closed.
///
/// # Errors
/// If startup fails, which changes nothing on disk, or if the node stops because of an error.
pub fn run(args: &ServeArgs) -> Result<(), Failure> {
    let _flush_at_exit = output::start_queues(report_dropped_lines)?;
    let mut config = load_config(args)?;
    log::start(&config.log);
    // Joining nodes must inherit the configured limits, so copy the configuration before the limits
    // are lowered to fit this process's file descriptor limit.
    let in_file = config.clone();
    let descriptors = reserve_file_descriptors(&mut config);
    let runtime = runtime(&config)?;
    let serving = async {
        let mut signals = StopSignals::install().map_err(|error| signals_failure(&error))?;
        if args.until_stdin_ends {
            signals = signals.with_stdin_eof().map_err(|error| {
                Failure::usage(format!(
                    "cannot watch standard input for EOF: {error}; omit --until-stdin-ends"
                ))
            })?;
        }
        start(args, config, in_file, descriptors, &mut signals).await
    };
    let result = runtime.block_on(serving);
    // Do not wait for running password checks, whose results are no longer needed.
    runtime.shutdown_background();
    systemd::flush();
    result
}

/// Like [`run`], on a [simulated host](simulation). Serves until `stop` fires.
///
/// # Errors
/// As for [`run`].
pub fn run_simulated(
    args: ServeArgs,
    mut stop: Box<dyn ShutdownSignal>,
) -> LocalBoxFuture<'static, Result<(), Failure>> {
    Box::pin(async move {
        let config = load_config(&args)?;
        let descriptors = ReservedDescriptors { refused: None, handshakes: HANDSHAKES_MAX };
        start(&args, config.clone(), config, descriptors, &mut *stop).await
    })
}

/// Starts the node and runs it. `in_file` is `config` without the limits that this process has lowered.
async fn start(
    args: &ServeArgs,
    mut config: Config,
    mut in_file: Config,
    ReservedDescriptors { refused, handshakes }: ReservedDescriptors,
    signals: &mut dyn ShutdownSignal,
) -> Result<(), Failure> {
    if args.config.is_none() {
        protected_data::check_unconfigured(&config.data)?;
    }
    let bundle_source = join_bundle::source(&in_file, args.config.as_deref());
    if config.recovery.rejoin {
        if listen::unless_stopped(rejoin::run(&config), signals).await?.is_none() {
            return Ok(());
        }
        adopt_rejoined_id(&mut config);
        in_file.cluster.clone_from(&config.cluster);
    }
    let options = OptionValues::of(&in_file);
    let prepared = startup::prepare(TokioNet, &config, handshakes, StartupMode::Serve(signals)).await?;
    serve(prepared, &config, (args, options), bundle_source, refused, signals).await
}

fn report_dropped_lines(dropped: u64) {
    tracing::error!(
        name: "log_lines_dropped", target: "node",
        dropped, "dropped log lines, because standard error was not read fast enough; check its reader"
    );
}

/// File descriptor budgets for connections beyond `connections_max`.
struct ReservedDescriptors {
    /// Maximum number of connections above the limit that are accepted only to send a refusal.
    /// `None` if open files are not limited.
    refused: Option<u32>,
    /// Maximum number of concurrent handshakes per client listener. Other listeners have at most
    /// [`HANDSHAKES_MAX`] of them.
    handshakes: usize,
}

/// Raises the open file limit, and caps client connections so that the node keeps enough file
/// descriptors for itself.
fn reserve_file_descriptors(config: &mut Config) -> ReservedDescriptors {
    let files = limits::raise_open_files().unwrap_or_else(|error| {
        tracing::warn!(
            name: "open_files_not_raised", target: "node",
            %error, "cannot raise the open file limit, so fewer clients can connect; raise it with `ulimit \
                 -n`"
        );
        limits::open_files()
    });
    let clients: usize = Listeners::new(config).iter().map(handshake_pools).sum();
    let handshakes = client_handshakes_max(clients);
    let Some(files) = files else { return ReservedDescriptors { refused: None, handshakes } };
    let peers_use_tls = config.cluster.as_ref().is_some_and(|cluster| cluster.ca.is_some());
    // The connections of a monitoring listener count as one pool, and its TLS handshakes as another.
    let monitoring = config
        .monitoring
        .as_ref()
        .map_or(0, |options| listener_count(&options.listen) + 2 * listener_count(&options.listen_tls));
    let others = monitoring + usize::from(peers_use_tls);
    let eighth = usize::try_from(files / 8).unwrap_or(usize::MAX);
    let handshakes = handshakes.min(eighth / (clients + others).max(1));
    let reserved = handshakes * clients + handshakes.min(HANDSHAKES_MAX) * others;
    let share = FdBudget::new(files - reserved as u64, config.cluster.is_some());
    if share.served < config.limits.connections_max {
        tracing::warn!(
            name: "open_files_few", target: "node",
            files, clients = share.served, connections_max = config.limits.connections_max,
            "the open file limit is too low for `limits.connections_max`, so fewer clients can connect; \
             raise it with `ulimit -n`"
        );
        config.limits.connections_max = share.served;
    }
    ReservedDescriptors { refused: Some(share.refused), handshakes }
}

/// The number of handshake pools of `listener`. The PROXY header, TLS and the WebSocket upgrade each
/// have one for every address.
fn handshake_pools(listener: &ListenerConfig) -> usize {
    let stages =
        [!listener.proxies.is_empty(), listener.protocol.is_encrypted(), listener.protocol.is_websocket()];
    stages.into_iter().map(usize::from).sum::<usize>() * listener_count(&listener.addresses)
}

/// Estimates the number of listeners for `addresses`. A host name usually resolves to one IPv4 and
/// one IPv6 address.
fn listener_count(addresses: &[Address]) -> usize {
    addresses.iter().map(|address| if address.socket_addr().is_some() { 1 } else { 2 }).sum()
}

/// Loads the configuration file that `args` names, and applies the command-line overrides.
fn load_config(args: &ServeArgs) -> Result<Config, Failure> {
    let source = args.config.as_deref().map(ConfigSource::read).transpose()?;
    let mut config = match &source {
        Some(source) => source.parse()?,
        None => Default::default(),
    };
    if !args.listen.is_empty() {
        config.listen.clone_from(&args.listen);
    }
    if let Some(data) = &args.data {
        config.data.clone_from(data);
    }
    config.check().map_err(|error| match &source {
        Some(source) => source.failure(&error),
        None => Failure::usage(error.sentence),
    })?;
    adopt_rejoined_id(&mut config);
    Ok(config)
}

fn runtime(config: &Config) -> Result<LocalRuntime, Failure> {
    let mut builder = Builder::new_current_thread();
    if config.latency_budget_ms > 0 {
        pacing::install(&mut builder);
    }
    builder
        .enable_io()
        .enable_time()
        .max_blocking_threads(usize::from(config.auth.checks_at_once_max) + LOOKUPS_MAX)
        .build_local(LocalOptions::default())
        .map_err(|error| start_failure(&error))
}

/// The secret of the cluster, if this node is a member of one.
fn secret(config: &Config) -> Result<Secret, Failure> {
    let Some(cluster) = &config.cluster else { return Ok(Secret::none()) };
    if let Some(warning) = cluster.warning() {
        tracing::warn!(
            name: "few_replicas", target: "peers",
            "{warning}"
        );
    }
    if cluster.needs_plaintext_warning() {
        tracing::warn!(
            name: "not_encrypted", target: "peers",
            "traffic between members is not encrypted; set `cluster.ca`, or `cluster.in_the_clear = true` \
             to accept the risk"
        );
    }
    cluster.secret()
}

/// Takes ownership of the data directory and runs the node. Any step that can fail because of the
/// configuration belongs in [`startup::prepare`], where `quorate check` runs it too.
async fn serve(
    prepared: PreparedStartup<TokioNet>,
    config: &Config,
    (args, options): (&ServeArgs, OptionValues),
    bundle_source: Option<JoinBundleSource>,
    refused: Option<u32>,
    signals: &mut dyn ShutdownSignal,
) -> Result<(), Failure> {
    let PreparedStartup { net, secret, passwords, monitoring, listeners, data } = prepared;
    let (Some(BoundListeners { mut clients, monitoring: monitoring_listeners, mut members }), Some(data)) =
        (listeners, data)
    else {
        return Ok(());
    };
    let net = &net;
    let damaged_snapshots = data.damaged_snapshots();
    let configured = Listeners::new(config);
    let OpenedNode { node, disk, boot_epoch } = open(config, &configured, data, passwords)?;
    protected_data::record(config, protected_data::restricts_access(config))?;
    // A real process frees its sockets and files faster by exiting.
    let _handlers = simulation::is_active().then(|| HandlersGuard(node.borrow().member_calls()));
    let (admission, keys) = (net.admission().clone(), net.keys().clone());
    let apply_to_listeners = move |limits, revoked_keys| {
        admission.set_limits(limits);
        keys.set_revoked_keys(revoked_keys);
    };
    node.borrow_mut().configure_access(config, configured.clone(), Box::new(apply_to_listeners));
    node.borrow_mut().set_bridges(&config.bridge, &config.limits);
    node.borrow_mut().alert_inputs().file = DestinationOptions::in_file(config);
    if config.admin.await_restore {
        await_restore::start(node.clone());
    }
    let (mut dashboard_lines, mut dashboards) = (Vec::new(), Vec::new());
    for (protocol, listener) in &monitoring_listeners {
        let bound = listen::local_address(listener)?;
        dashboard_lines.push(format!("dashboard {protocol}://{bound}/"));
        dashboards.push(listen::dashboard_url(config, protocol, bound));
    }
    node.borrow_mut().set_dashboards(dashboards);
    let monitoring_listeners = monitoring_listeners.into_iter().map(|(_, listener)| listener).collect();
    let guard = Rc::new(RefCell::new(monitoring));
    let (admin_socket, password_tags, activity_file, archive_file) =
        admin_api::start(&node, net, config, secret.clone(), guard.clone(), monitoring_listeners);
    let alert_files = admin_api::start_alerts(&node, net, config, secret.clone(), damaged_snapshots);
    if let Some(path) = &config.audit_file {
        let audit = AuditLog::start(path).map_err(|error| writable::audit_failure(path, &error))?;
        node.borrow_mut().set_audit(audit);
    }
    refused.into_iter().for_each(|count| node.borrow_mut().limit_refusal_slots(count));
    let sighup = (!simulation::is_active()).then(ReloadSignal::install).transpose();
    let sighup = sighup.map_err(|error| signals_failure(&error))?;
    config_reload::start(sighup, (args, config, options), &configured, &node, net.keys(), guard);
    let needs_passwords = users::are_required(node.borrow().file_access(), &node.borrow().settings());
    if !needs_passwords && !configured.require_certificates() {
        tracing::warn!(
            name: "no_password_file", target: "auth",
            "no password file is configured, so any client can read and publish every message; set \
             `password_file`"
        );
    }
    for listener in clients.iter_mut().map(|(.., listener)| listener).chain(&mut members) {
        let node = node.clone();
        listener
            .report_moves(Box::new(move |old, new| node.borrow_mut().host_state().move_listener(old, new)));
    }
    let mut lines = Vec::new();
    for (protocol, _, listener) in &clients {
        let address = listen::local_address(listener)?;
        lines.push(format!("listening {protocol} {address}"));
        node.borrow_mut().host_state().client_addresses.push(address);
        node.borrow_mut().add_listener_url(format!("{protocol}://{address}"));
        if config.balancing.announce {
            spawn_local(announce_listener(node.clone(), config.cluster.clone(), protocol, address));
        }
    }
    let (logins, listeners): (Vec<_>, _) =
        clients.into_iter().map(|(_, login, listener)| (login, listener)).unzip();
    let (mut peers, mut announcement) = (None, None);
    if let Some((cluster, listener)) = config.cluster.as_ref().zip(members) {
        let address = listen::local_address(&listener)?;
        lines.push(format!("listening peers {address}"));
        node.borrow_mut().host_state().member_address = Some(address);
        announcement = announce(cluster, address);
        if let Some(bundle_source) = bundle_source {
            node.borrow_mut().set_join_bundle_source(bundle_source);
        }
        spawn_local(discover(net.clone(), cluster.clone(), secret.clone(), node.clone()));
        answer_surveys(&node);
        if config.recovery.rejoin {
            spawn_local(find_members(net.clone(), cluster.clone(), secret.clone(), node.clone()));
        }
        peers = Some((listener, membership(cluster, secret, boot_epoch)?));
        spawn_local(announce_ready(node.clone(), password_tags, config.clone()));
    }
    lines.extend(dashboard_lines);
    if !simulation::is_active() {
        attach_to_process(net, &node, config, &lines)?;
    }
    let shutdown_timeout = Duration::from_millis(u64::from(config.net.shutdown_timeout_ms));
    let handles = NodeHandles { node: node.clone(), listeners, peers, shutdown_timeout };
    let outcome = production::run(net, handles, &logins, signals).await;
    drop(announcement);
    // Remove the socket while this process still holds the lock on the data directory.
    drop(admin_socket);
    node.borrow_mut().close_audit();
    outcome.map_err(|error| run_failure(config, &error))?;
    activity_file.close().await;
    archive_file.close().await;
    alert_files.wait().await;
    disk.map_or(Ok(()), DiskThread::close).map_err(|error| disk_failure(config, &error))?;
    tracing::info!(
        name: "stopped", target: "node",
        "stopped"
    );
    Ok(())
}

/// Prints the `lines` for scripts, notifies systemd, and starts the tasks that need a real process.
fn attach_to_process(
    net: &production::ProductionNet,
    node: &ProductionNode,
    config: &Config,
    lines: &[String],
) -> Result<(), Failure> {
    node.borrow_mut().set_latency_budget(Duration::from_millis(u64::from(config.latency_budget_ms)));
    if let Some(limit) = memory_monitor::limit_bytes(config.protection.memory_max_mib) {
        spawn_local(memory_monitor::watch(node.clone(), limit));
    }
    segment_monitor::start(node, config.data.clone());
    lines.iter().try_for_each(|line| print_line(line))?;
    output::flush()?;
    systemd::ready(if config.cluster.is_some() { "waiting for the other members" } else { SERVING });
    spawn_local(systemd::run_watchdog());
    production::start_socket_tasks(net, node, config.net.io_threads_max.into());
    Ok(())
}

/// Announces this member on the local network, if configured.
fn announce(cluster: &ClusterOptions, address: SocketAddr) -> Option<MdnsAnnouncement> {
    let announced = cluster.announce.then(|| MdnsAnnouncement::start(cluster, address))?;
    let warn = |error: &_| tracing::warn!(name: "cannot_announce", target: "peers", %error, "cannot announce this member on the local network");
    announced.inspect_err(warn).ok()
}

fn membership(cluster: &ClusterOptions, secret: Secret, boot_epoch: u64) -> Result<MemberConfig, Failure> {
    let addresses = cluster.member_addresses();
    let identity =
        Identity { cluster: cluster.handshake_name(), node: NodeId(cluster.node), boot_epoch, secret };
    let (shards, queue_bytes_max) = (cluster.effective_shards(), cluster.queue_bytes_max);
    Ok(MemberConfig { identity, addresses, shards, queue_bytes_max, seed: random_u64()? })
}

/// Prints "cluster ready" once this member knows a leader for every shard or, without shards, has
/// linked with every other member. A pending raise of the feature level completes first, and the
/// replicas catch up.
async fn announce_ready(node: ProductionNode, password_tags: Rc<admin_api::PasswordTagSync>, config: Config) {
    Node::leaders_known(&node).await;
    Node::await_level_raise(&node).await;
    Node::await_bridge_subscriptions(&node).await;
    await_catch_up(&node).await;
    admin_api::await_initial_filters(&node, &config).await;
    // Copy the password caches before reporting ready: a rolling restart then stops the next member, whose
    // devices reconnect here.
    password_tags.catch_up().await;
    if simulation::is_active() {
        return;
    }
    systemd::status(SERVING);
    if let Err(error) = print_line("cluster ready") {
        tracing::warn!(
            name: "ready_not_printed", target: "node",
            %error, "cannot write \"cluster ready\" to standard output"
        );
    }
}

/// Waits until this member has caught up, unless a full disk keeps it from doing so.
async fn await_catch_up<S: Stream>(node: &SharedNode<S>) {
    loop {
        let health = node.borrow().health();
        if !health.is_catching_up || health.full_disks.contains(&health.node) {
            return;
        }
        tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
    }
}

fn run_failure(config: &Config, error: &RunError) -> Failure {
    let durability_note = match config.durability {
        DurabilityOption::Sync => "all acknowledged messages are on disk",
        DurabilityOption::Async => {
            "recently acknowledged messages may be lost, because of `durability = \"async\"`"
        }
    };
    match error {
        RunError::Disk(error) => disk_failure(config, error),
        RunError::Bug(_) | RunError::AtOnce => Failure::run(format!("{error}; {durability_note}")),
    }
}

fn disk_failure(config: &Config, error: &StorageError) -> Failure {
    Failure::run(format!(
        "cannot write to the data directory {}, so the node stops acknowledging messages: {error}",
        config.data.display()
    ))
}
