//! The directory layout of a local development cluster:
//!
//! ```text
//! DIR/lock                   held by the running `quorate dev`
//! DIR/secret                 random, generated at the first start, readable by its owner only
//! DIR/admin-token            the same, for changes through the dashboard
//! DIR/node-1/quorate.toml    written at each start
//! DIR/node-1/data/           the node's log
//! DIR/node-2/...
//! ```
//!
//! The nodes of the first start are the cluster's founders. If a later start requests more nodes,
//! the additional nodes join the existing cluster.

use super::args::DevClusterSettings;
use super::previous_run;
use crate::commands::prepare::ADMIN_TOKEN_FILE;
use crate::commands::prepare::VALIDATION_SECTION;
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::{ForwardPolicy, PartitionPolicy};
use quorate_common::config::replica_count;
use quorate_common::config::{ArchitectureOption, Config, ConfigSource};
use quorate_common::error::Failure;
use quorate_common::secret::new_secret;
use quorate_node::storage::dir_lock::DirLock;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use toml::{Value, toml};

/// The offset from a node's MQTT port to its peer port.
const PEER_PORT_OFFSET: u16 = 100;
/// The offset from a node's MQTT port to its dashboard port.
pub(super) const DASHBOARD_PORT_OFFSET: u16 = 200;
/// How long a node may take to disconnect its clients at shutdown, in milliseconds.
const SHUTDOWN_TIMEOUT_MS: i64 = 3_000;
/// Maximum number of client connections per node. It fits within the default limit on open files,
/// so the host needs no tuning.
const CONNECTIONS_MAX: i64 = 900;
/// The disk budget of each node's copy of the archive.
const ARCHIVE_MIB: i64 = 256;
/// How long to wait for the nodes of the previous run to exit.
const PREVIOUS_RUN_TIMEOUT: Duration = Duration::from_secs(10);
const SECRET: &str = "secret";
const CONFIG_FILE: &str = "quorate.toml";
const NODE_PREFIX: &str = "node-";
const DATA: &str = "data";

/// A node that `quorate dev` launches as a child process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DevNode {
    pub(super) number: u16,
    pub(super) config: PathBuf,
    /// The node's peer address if it joins an existing cluster; `None` for a founding member.
    pub(super) joins_at: Option<SocketAddr>,
    /// Whether the node is a standalone broker.
    pub(super) is_standalone: bool,
}

/// The locked file system directory of a `quorate dev` cluster, with each node's configuration
/// written.
#[derive(Debug)]
pub(super) struct DevClusterDir {
    pub(super) nodes: Vec<DevNode>,
    /// The lock on the cluster's file system directory, held for as long as the nodes run.
    pub(super) lock: DirLock,
}

fn is_federated(args: &DevClusterSettings) -> bool {
    args.architecture.federation(ForwardPolicy::default(), PartitionPolicy::default()).is_some()
}

/// Validates `args` and `--replicas`, locks the cluster directory, and writes the node
/// configurations.
pub(super) fn prepare(args: &DevClusterSettings, replicas: Option<u8>) -> Result<DevClusterDir, Failure> {
    if replicas.is_some() && !args.architecture.is_replicated() {
        return Err(Failure::usage(format!(
            "the {} architecture has no replicas; omit --replicas",
            args.architecture.name()
        )));
    }
    let replicas = replica_count::choose(usize::from(args.nodes), replicas)?;
    let shown = args.data.display();
    let io_failure = |error: io::Error| {
        Failure::run(format!("cannot prepare the directory {shown}: {error}; choose another with --data"))
    };
    let folder = std::path::absolute(&args.data).map_err(io_failure)?;
    let lock = || DirLock::take(&folder).map_err(|error| Failure::run(error.to_string()));
    let is_new = !folder.try_exists().map_err(io_failure)?;
    let held = if is_new { None } else { Some(lock()?) };
    let found = nodes_in(&folder).map_err(io_failure)?;
    previous_run::wait_for_exit(found.iter().map(|number| data_dir(&folder, *number)), PREVIOUS_RUN_TIMEOUT)?;
    let count = u16::try_from(found.len()).unwrap_or(u16::MAX);
    if count > args.nodes || found != (1..=count).collect() {
        return Err(Failure::run(format!(
            "{shown} holds the data of {count} nodes, which does not match the requested {}; pass --nodes \
             {count}, choose another directory with --data, or remove the last nodes with `quorate \
             members leave` and delete their directories",
            args.nodes
        )));
    }
    if args.architecture == ArchitectureOption::Centralized && args.nodes > 1 {
        return Err(Failure::usage("the centralized architecture has exactly one node; omit --nodes"));
    }
    let founders = founders(args, &folder)?;
    // All founding members must be configured with the same replica count, so an existing cluster
    // keeps the count from the previous configuration of node 1.
    let previous = read_config(&folder, 1)?;
    // A folder from before the archive must not begin to keep readings unasked.
    let archives = previous.as_ref().is_none_or(|config| !config.archive.initial_filters.is_empty());
    let replicas = previous.and_then(|config| config.cluster).map_or(replicas, |old| old.replicas);
    check_joined(args, &folder, found.iter().filter(|node| !founders.contains(node)))?;
    check_ports(args)?;
    let mut private = DirBuilder::new();
    private.recursive(true).mode(0o700);
    private.create(&folder).map_err(io_failure)?;
    let lock = held.map_or_else(lock, Ok)?;
    create_secret(&folder.join(SECRET)).map_err(io_failure)?;
    create_secret(&folder.join(ADMIN_TOKEN_FILE)).map_err(io_failure)?;
    let mut nodes = Vec::new();
    for number in 1..=args.nodes {
        let node_dir = folder.join(format!("{NODE_PREFIX}{number}"));
        private.create(&node_dir).map_err(io_failure)?;
        let config = node_dir.join(CONFIG_FILE);
        let text = configuration(args, &folder, number, &founders, replicas, archives).map_err(io_failure)?;
        fs::write(&config, text).map_err(io_failure)?;
        let joins_at = (!founders.contains(&number)).then(|| peer_address(args, number));
        let is_standalone = args.architecture == ArchitectureOption::Centralized;
        nodes.push(DevNode { number, config, joins_at, is_standalone });
    }
    Ok(DevClusterDir { nodes, lock })
}

fn data_dir(folder: &Path, number: u16) -> PathBuf {
    folder.join(format!("{NODE_PREFIX}{number}")).join(DATA)
}

/// The configuration that was last written for a node, if there is one.
pub(super) fn read_config(folder: &Path, number: u16) -> Result<Option<Config>, Failure> {
    let path = folder.join(format!("{NODE_PREFIX}{number}")).join(CONFIG_FILE);
    if path.try_exists().is_ok_and(|exists| exists) {
        ConfigSource::read(&path)?.parse().map(Some)
    } else {
        Ok(None)
    }
}

/// The founding members of the existing cluster, or all nodes if the cluster is new.
fn founders(args: &DevClusterSettings, folder: &Path) -> Result<BTreeSet<u16>, Failure> {
    if is_federated(args) {
        // The federated architectures cannot add members later, so every node is a founding member.
        return Ok((1..=args.nodes).collect_btree());
    }
    let cluster = read_config(folder, 1)?.and_then(|config| config.cluster);
    let members = cluster.map(|cluster| cluster.members).unwrap_or_default();
    let founders: BTreeSet<u16> =
        members.iter().filter_map(|member| u16::try_from(member.node).ok()).collect_btree();
    Ok(if founders.is_empty() { (1..=args.nodes).collect_btree() } else { founders })
}

/// Rejects a `--port` that would change the peer address of a joined node, because the other
/// members have recorded its old address.
fn check_joined<'a>(
    args: &DevClusterSettings,
    folder: &Path,
    mut joined: impl Iterator<Item = &'a u16>,
) -> Result<(), Failure> {
    joined.try_for_each(|number| {
        let cluster = read_config(folder, *number)?.and_then(|config| config.cluster);
        let Some(known) = cluster.map(|cluster| cluster.listen) else { return Ok(()) };
        if known.socket_addr() == Some(peer_address(args, *number)) {
            return Ok(());
        }
        let port = known.port().saturating_sub(PEER_PORT_OFFSET + *number - 1);
        Err(Failure::run(format!(
            "node {number} joined the cluster at {known}, and the other members expect it at that \
             address; pass --port {port}, or choose another directory with --data"
        )))
    })
}

fn mqtt_address(args: &DevClusterSettings, number: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, args.port + number - 1).into()
}

fn peer_address(args: &DevClusterSettings, number: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, args.port + PEER_PORT_OFFSET + number - 1).into()
}

/// The dashboard address of a node, or `None` if the port is taken. The dashboard is optional.
fn dashboard_address(args: &DevClusterSettings, number: u16) -> Option<SocketAddr> {
    let address = (Ipv4Addr::LOCALHOST, args.port + DASHBOARD_PORT_OFFSET + number - 1).into();
    TcpListener::bind(address).is_ok().then_some(address)
}

/// The numbers of the nodes that have a subdirectory in `folder`.
fn nodes_in(folder: &Path) -> io::Result<BTreeSet<u16>> {
    let mut nodes = BTreeSet::new();
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(nodes),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(NODE_PREFIX));
        nodes.extend(number.and_then(|number| number.parse::<u16>().ok()));
    }
    Ok(nodes)
}

/// Checks that all MQTT and peer ports are free. A node would detect a conflict too, but only after
/// the other nodes had started.
fn check_ports(args: &DevClusterSettings) -> Result<(), Failure> {
    for number in 1..=args.nodes {
        for address in [mqtt_address(args, number), peer_address(args, number)] {
            let Err(error) = TcpListener::bind(address) else { continue };
            let why = match error.kind() {
                io::ErrorKind::AddrInUse => {
                    "the address is in use; stop the program that uses it, or".to_owned()
                }
                io::ErrorKind::PermissionDenied => "permission denied;".to_owned(),
                _ => format!("{error};"),
            };
            return Err(Failure::run(format!(
                "cannot listen on {address} for node {number}: {why} choose other ports with --port"
            )));
        }
    }
    Ok(())
}

/// Generates a random secret at `path` if it does not exist. The file is written atomically.
fn create_secret(path: &Path) -> io::Result<()> {
    if path.try_exists()? {
        return Ok(());
    }
    let text = new_secret()?;
    let temporary = path.with_extension("new");
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    writeln!(file, "{text}")?;
    file.sync_all()?;
    fs::rename(temporary, path)
}

fn configuration(
    args: &DevClusterSettings,
    folder: &Path,
    number: u16,
    founders: &BTreeSet<u16>,
    replicas: u8,
    archives: bool,
) -> io::Result<String> {
    let path = |path: PathBuf| {
        let text = path.to_str().ok_or_else(|| io::Error::other("the path is not valid UTF-8"))?;
        Ok::<_, io::Error>(Value::from(text))
    };
    let member = |&node: &u16| {
        let address = peer_address(args, node).to_string();
        Value::from(toml! {
            node = node
            address = address
        })
    };
    let members: Vec<Value> = founders.iter().map(member).collect();
    let (mqtt, peer) = (mqtt_address(args, number).to_string(), peer_address(args, number).to_string());
    let (joins, architecture) = (!founders.contains(&number), args.architecture.name());
    let (secret_file, token_file) = (path(folder.join(SECRET))?, path(folder.join(ADMIN_TOKEN_FILE))?);
    let data = path(data_dir(folder, number))?;
    let mut cluster = toml! {
        name = "dev"
        node = number
        listen = peer
        joins = joins
        members = members
        architecture = architecture
        secret_file = secret_file
    };
    if args.architecture.is_replicated() {
        cluster.extend(toml! { replicas = replicas });
    }
    let mut config = toml! {
        admin.token_file = token_file
        listen = [mqtt]
        data = data
        limits.connections_max = CONNECTIONS_MAX
        net.shutdown_timeout_ms = SHUTDOWN_TIMEOUT_MS
    };
    if let Some(address) = dashboard_address(args, number).map(|address| address.to_string()) {
        config.extend(toml! { monitoring.listen = [address] });
    }
    if archives && !is_federated(args) {
        config.extend(toml! {
            archive.initial_filters = ["#"]
            archive.size_max_mib = ARCHIVE_MIB
        });
    }
    if args.architecture != ArchitectureOption::Centralized {
        config.insert("cluster".to_owned(), Value::from(cluster));
    }
    Ok(format!("# Regenerated by `quorate dev` at each start.\n{config}\n{VALIDATION_SECTION}"))
}

#[cfg(test)]
mod tests {
    use super::{
        ArchitectureOption, DevClusterDir, DevClusterSettings, DevNode, Failure, Ipv4Addr, PEER_PORT_OFFSET,
        TcpListener,
    };
    use quorate_common::config::Config;
    use quorate_common::secret::Secret;
    use std::fs;
    use std::iter;
    use std::net::TcpStream;
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::Path;
    use std::sync::atomic::{AtomicU16, Ordering};

    fn prepare(args: &DevClusterSettings) -> Result<DevClusterDir, Failure> {
        super::prepare(args, None)
    }

    /// Arguments for `quorate dev` with free ports that no other test gets. They are below the ephemeral range,
    /// where the closed connections of earlier tests occupy ports for a minute.
    fn args(folder: &Path, nodes: u16) -> DevClusterSettings {
        static NEXT_PORT: AtomicU16 = AtomicU16::new(12_000);
        // Test a port by connecting, not by binding: a child process that another thread is spawning would
        // briefly inherit the listening socket and keep the port in use.
        let is_free = |port: u16| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err();
        let port = iter::repeat_with(|| NEXT_PORT.fetch_add(300, Ordering::Relaxed))
            .find(|first| (*first..first + 5).all(|port| is_free(port) && is_free(port + PEER_PORT_OFFSET)))
            .expect("the iterator is endless");
        DevClusterSettings { nodes, port, data: folder.join("dev"), ..DevClusterSettings::default() }
    }

    fn config(node: &DevNode) -> Config {
        let source = super::ConfigSource::read(&node.config).expect("the file was written");
        let config = source.parse().expect("a configuration");
        let token = fs::metadata(config.admin.token_file.as_ref().expect("an admin token"))
            .expect("the token exists");
        assert_eq!(token.permissions().mode() & 0o777, 0o600);
        config
    }

    #[test]
    fn each_node_gets_a_configuration_that_is_accepted() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let args = args(folder.path(), 3);
        let nodes = prepare(&args).expect("free ports").nodes;
        assert_eq!(nodes.iter().map(|node| node.number).collect::<Vec<_>>(), [1, 2, 3]);
        for node in &nodes {
            let config = config(node);
            assert_eq!(config.check(), Ok(()));
            assert_eq!(config.listen[0].port(), args.port + node.number - 1);
            let cluster = config.cluster.expect("a cluster member");
            assert_eq!((cluster.node, cluster.members.len()), (u32::from(node.number), 3));
            assert_eq!(cluster.listen, cluster.members[usize::from(node.number) - 1].address);
            let secret = cluster.secret_file.expect("the option is set");
            Secret::read(&secret).expect("a valid secret");
            assert_eq!(fs::metadata(&secret).expect("the file exists").permissions().mode() & 0o777, 0o600);
        }
    }

    #[test]
    fn a_folder_keeps_the_replica_count_that_it_was_founded_with() {
        let count = |args: &DevClusterSettings, replicas| {
            let nodes = super::prepare(args, replicas).expect("free ports").nodes;
            config(nodes.last().expect("a node")).cluster.expect("a cluster member").replicas
        };
        for (first, expected) in [(None, 5), (Some(3), 3)] {
            let folder = tempfile::tempdir().expect("a temporary directory");
            let args = args(folder.path(), 5);
            assert_eq!([first, None, Some(4)].map(|replicas| count(&args, replicas)), [expected; 3]);
        }
    }

    #[test]
    fn an_impossible_replica_count_is_refused_before_anything_is_written() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let args = args(folder.path(), 3);
        let error_of = |args: &DevClusterSettings, count| {
            super::prepare(args, Some(count)).expect_err("the arguments are invalid").to_string()
        };
        assert!(error_of(&args, 4).contains("needs 4 nodes"));
        let flooding = DevClusterSettings { architecture: ArchitectureOption::Flooding, ..args.clone() };
        assert!(error_of(&flooding, 3).contains("has no replicas"));
        assert!(!args.data.exists());
    }

    #[test]
    fn the_secret_is_kept_between_runs() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let args = args(folder.path(), 1);
        let secret = || {
            prepare(&args).expect("free ports");
            fs::read(folder.path().join("dev/secret")).expect("the file exists")
        };
        assert_eq!(secret(), secret());
    }

    #[test]
    fn locked_directory_is_refused_with_owner_pid() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let args = args(folder.path(), 3);
        let running = prepare(&args).expect("free ports");
        let refused = prepare(&args).expect_err("the directory is locked").to_string();
        assert!(refused.contains(&format!("is in use by process {}", std::process::id())), "{refused}");
        drop(running);
        prepare(&args).expect("free ports");
    }

    #[test]
    fn shrinking_the_cluster_is_refused() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        prepare(&args(folder.path(), 3)).expect("free ports");
        let refused =
            prepare(&args(folder.path(), 2)).expect_err("the directory holds three nodes").to_string();
        assert!(
            refused.contains("of 3 nodes, which does not match the requested 2; pass --nodes 3"),
            "{refused}"
        );
        assert!(refused.contains("`quorate members leave`"), "{refused}");
    }

    #[test]
    fn added_nodes_join_and_must_keep_their_ports() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let args = args(folder.path(), 2);
        prepare(&args).expect("free ports");
        let more = DevClusterSettings { nodes: 4, ..args };
        for _ in 0..2 {
            let nodes = prepare(&more).expect("free ports").nodes;
            let joins: Vec<bool> = nodes.iter().map(|node| node.joins_at.is_some()).collect();
            assert_eq!(joins, [false, false, true, true]);
            for (node, joins) in nodes.iter().zip(joins) {
                let config = config(node);
                assert_eq!(config.check(), Ok(()));
                let cluster = config.cluster.expect("a cluster member");
                assert_eq!((cluster.joins, cluster.members.len()), (joins, 2));
                assert!(node.joins_at.is_none_or(|address| Some(address) == cluster.listen.socket_addr()));
            }
        }
        let elsewhere = DevClusterSettings { port: more.port + 10, ..more.clone() };
        let refused = prepare(&elsewhere).expect_err("the peer address would change").to_string();
        assert!(
            refused.contains(&format!("expect it at that address; pass --port {}", more.port)),
            "{refused}"
        );
    }

    #[test]
    fn port_conflict_is_reported_before_anything_is_written() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let args = args(folder.path(), 1);
        let port = args.port + PEER_PORT_OFFSET;
        let _taken = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("a free port");
        let refused = prepare(&args).expect_err("the port is in use").to_string();
        let expected = format!("cannot listen on 127.0.0.1:{port} for node 1: the address is in use");
        assert!(refused.contains(&expected), "{refused}");
        assert!(!args.data.exists());
    }
}
