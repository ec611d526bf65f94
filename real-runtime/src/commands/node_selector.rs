//! The connection options of all administrative commands, and the nodes that they select.

use crate::commands::dev;
use crate::commands::dev::DevClusterSettings;
use crate::commands::runtime;
use crate::commands::saved_connection::{self, SavedConnection};
use clap::Args;
use hyper::StatusCode;
use quorate_admin::admin_api::client::{ClientError, HttpClient};
use quorate_admin::admin_api::failover::FailoverClient;
use quorate_admin::admin_api::socket;
use quorate_common::address::Address;
use quorate_common::admin_types::v1::Role;
use quorate_common::config::{Config, ConfigSource, MONITORING_PORT, MonitoringOptions};
use quorate_common::error::Failure;
use std::env;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

/// Connect timeout for probing a port. A closed loopback port refuses immediately, so a timeout
/// means that a busy process is listening.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);
const DEFAULT_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), MONITORING_PORT);
/// The environment variable that names the default connection file.
const VARIABLE: &str = "QUORATE_CONNECTION";
/// The files that select a cluster if nothing else does, in order.
const DEFAULT_FILES: [&str; 3] = [saved_connection::FILE_NAME, "quorate.toml", "/etc/quorate/quorate.toml"];
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
const HEADING: &str = "Connection";

/// The connection options. They are global, so a command with subcommands declares them once.
#[derive(Args, Clone)]
pub(crate) struct ConnectionOptions {
    /// A saved connection, such as the connection.toml of `quorate prepare` [default: $QUORATE_CONNECTION]
    #[arg(long, value_name = "FILE", global = true, help_heading = HEADING, display_order = 0)]
    pub(super) connection: Option<PathBuf>,
    /// A node's configuration file, which supplies the address and the credentials
    #[arg(long, value_name = "FILE", global = true, help_heading = HEADING, display_order = 0)]
    pub(super) config: Option<PathBuf>,
    /// A node's monitoring URL [default: a node on this host]
    #[arg(long, value_name = "URL", global = true, help_heading = HEADING, display_order = 0)]
    pub(super) url: Option<String>,
    /// The file with the admin token or, for reading, the monitoring token
    #[arg(long, value_name = "FILE", global = true, help_heading = HEADING, display_order = 0)]
    token_file: Option<PathBuf>,
    /// The CA of an https:// URL [default: that of the connection or configuration, or the system's]
    #[arg(long, value_name = "FILE", global = true, help_heading = HEADING, display_order = 0)]
    pub(super) ca_file: Option<PathBuf>,
    /// Whether the token of a connection or configuration file is left unread.
    #[arg(skip)]
    omits_token: bool,
}

impl ConnectionOptions {
    /// The same options with the connection file at `path`.
    #[cfg(not(madsim))]
    pub(super) fn with_connection(&self, path: PathBuf) -> Self {
        ConnectionOptions { connection: Some(path), ..self.clone() }
    }

    /// The same options for a user who logs in with a password, and may lack the token's file.
    #[cfg(not(madsim))]
    pub(super) fn without_token(&self) -> Result<Self, Failure> {
        match self.token_file {
            Some(_) => Err(Failure::usage("--user and --token-file both log in; pass only one")),
            None => Ok(ConnectionOptions { omits_token: true, ..self.clone() }),
        }
    }
}

/// Whether any connection option is on the command line.
pub(super) fn has_options(options: &ConnectionOptions) -> bool {
    options.config.is_some() || has_http_options(options)
}

/// Whether a connection option other than `--config` is on the command line.
fn has_http_options(options: &ConnectionOptions) -> bool {
    options.connection.is_some()
        || options.url.is_some()
        || options.token_file.is_some()
        || options.ca_file.is_some()
}

/// The file of `--config`, if that is the only connection option.
pub(super) fn config_alone(options: &ConnectionOptions) -> Option<&PathBuf> {
    options.config.as_ref().filter(|_| !has_http_options(options))
}

/// The file of `--connection`, or else of the environment variable.
pub(super) fn connection_file(options: &ConnectionOptions) -> Option<PathBuf> {
    let from_variable = || env::var_os(VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from);
    options.connection.clone().or_else(from_variable)
}

/// The nodes that `options` select. For [`Role::Admin`], a local node's admin socket is preferred to its
/// monitoring address.
///
/// # Errors
/// If an option is invalid, or a file or socket that it names cannot be used.
pub(super) fn find(options: &ConnectionOptions, role: Role) -> Result<FailoverClient, Failure> {
    let options = &with_default_file(options)?;
    if let Some(path) = options.config.as_ref() {
        check_is_no_connection_file(path)?;
        // Clap detects no conflict between global options before and after a subcommand.
        if options.connection.is_some() {
            return Err(Failure::usage("--config and --connection both select a cluster; pass only one"));
        }
        return from_config(options, path, role);
    }
    if let Some(path) = connection_file(options) {
        let saved = SavedConnection::read(&path)?;
        let is_listed = |url: &String| {
            saved.urls.iter().any(|listed| listed.trim_end_matches('/') == url.trim_end_matches('/'))
        };
        // A variable that was exported long ago must not send the token to an unrelated URL.
        if options.connection.is_some() || options.url.as_ref().is_none_or(is_listed) {
            return with_overrides(options, saved);
        }
    }
    if !has_options(options) {
        let local = match role {
            Role::Admin => local_socket().or_else(local_listener),
            Role::Monitor => local_listener().or_else(local_socket),
        };
        if let Some(nodes) = local {
            return Ok(nodes);
        }
    }
    let urls = vec![DEFAULT_ADDRESS.to_string()];
    with_overrides(options, SavedConnection { urls, token_file: None, ca_file: None })
}

/// `options` with a file of the working directory or of the installed node, if nothing else selects a node.
pub(super) fn with_default_file(options: &ConnectionOptions) -> Result<ConnectionOptions, Failure> {
    let is_denied =
        |path: &Path| File::open(path).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
    let found = DEFAULT_FILES.iter().map(Path::new).find(|path| path.is_file() || is_denied(path));
    let Some(path) = found.filter(|_| !has_options(options) && connection_file(options).is_none()) else {
        return Ok(options.clone());
    };
    // A local node that needs no credentials takes precedence.
    if local_socket().is_some() || local_listener().is_some_and(|nodes| is_open(&nodes)) {
        return Ok(options.clone());
    }
    if is_denied(path) {
        let path = path.display();
        return Err(Failure::run(format!(
            "cannot read {path}; run this command with sudo, or pass --connection FILE"
        )));
    }
    let (path, is_connection) = (Some(path.to_owned()), path.ends_with(saved_connection::FILE_NAME));
    let (connection, config) = if is_connection { (path, None) } else { (None, path) };
    Ok(ConnectionOptions { connection, config, ..options.clone() })
}

/// Whether a node answers without a token.
fn is_open(nodes: &FailoverClient) -> bool {
    // The caller may be inside a runtime already.
    let ask =
        || runtime::current_thread().ok()?.block_on(nodes.first().get("/api/cluster", OPEN_TIMEOUT)).ok();
    let response = thread::scope(|scope| scope.spawn(ask).join().ok().flatten());
    response.is_none_or(|response| response.status != StatusCode::UNAUTHORIZED)
}

/// Refuses a connection file in place of a configuration, whose errors would advise editing it.
pub(super) fn check_is_no_connection_file(path: &Path) -> Result<(), Failure> {
    match path.is_file() && SavedConnection::read(path).is_ok() {
        true => {
            Err(Failure::usage(format!("{} is a connection file; pass it with --connection", path.display())))
        }
        false => Ok(()),
    }
}

/// The admin socket of a node with the default configuration, or of a node of `quorate dev`.
pub(super) fn local_socket() -> Option<FailoverClient> {
    let mut dirs = [Config::default().data].into_iter().chain(dev::data_dirs(&DevClusterSettings::default()));
    dirs.find(|data| socket::probe(data).is_ok())
        .map(|data| FailoverClient::new(vec![HttpClient::for_socket(&data)]))
}

/// The node at the default monitoring address, or a node of `quorate dev`.
pub(super) fn local_listener() -> Option<FailoverClient> {
    let address = first_listening(
        [DEFAULT_ADDRESS].into_iter().chain(dev::dashboards(&DevClusterSettings::default())),
    )?;
    HttpClient::new(&address.to_string()).ok().map(|client| FailoverClient::new(vec![client]))
}

/// The first address that does not refuse a connection. An address that times out counts as
/// listening.
fn first_listening(addresses: impl IntoIterator<Item = SocketAddr>) -> Option<SocketAddr> {
    addresses.into_iter().find(|address| {
        TcpStream::connect_timeout(address, PROBE_TIMEOUT)
            .err()
            .is_none_or(|error| error.kind() == ErrorKind::TimedOut)
    })
}

/// The node that the file at `path` configures.
fn from_config(options: &ConnectionOptions, path: &Path, role: Role) -> Result<FailoverClient, Failure> {
    let source = ConfigSource::read(path)?.for_admin_command();
    let config = match source.parse() {
        Ok(parsed) => parsed,
        // A timer or a shell often lacks the environment variables of the node's service.
        Err(error) => {
            let data = source.for_admin_socket().parse().ok().map(|config| config.data);
            let data = data.filter(|data| !has_http_options(options) && socket::probe(data).is_ok());
            let nodes = data.map(|data| FailoverClient::new(vec![HttpClient::for_socket(&data)]));
            return nodes.ok_or_else(|| Failure::usage(error.to_string()));
        }
    };
    let monitoring =
        config.monitoring.as_ref().filter(|it| !it.listen.is_empty() || !it.listen_tls.is_empty());
    // If this node has no listener, the default address can only belong to another node.
    let is_remote = options.url.is_some() || options.token_file.is_some() && monitoring.is_some();
    if !is_remote && (role == Role::Admin || monitoring.is_none()) {
        match socket::probe(&config.data) {
            Ok(()) => return Ok(FailoverClient::new(vec![HttpClient::for_socket(&config.data)])),
            Err(error) if monitoring.is_none() => return Err(socket_failure(&config.data, &error)),
            Err(_) => {}
        }
    }
    let url = options.url.clone().or_else(|| monitoring_url(monitoring?));
    let read_only = config.monitoring.and_then(|monitoring| monitoring.token_file);
    let connection = SavedConnection {
        urls: vec![url.unwrap_or_else(|| DEFAULT_ADDRESS.to_string())],
        token_file: config.admin.token_file.filter(|_| role == Role::Admin).or(read_only),
        ca_file: config.cluster.and_then(|cluster| cluster.ca),
    };
    with_overrides(options, connection)
}

fn socket_failure(data: &Path, error: &io::Error) -> Failure {
    let remedy = match error.kind() {
        ErrorKind::PermissionDenied => "run this command as the user that runs the node",
        _ => "start the node, or pass the configuration of a running node",
    };
    Failure::run(format!(
        "cannot connect to the admin socket {}: {error}; {remedy}",
        socket::path(data).display()
    ))
}

/// The nodes of `connection`, whose values `--url`, `--token-file` and `--ca-file` override.
fn with_overrides(
    options: &ConnectionOptions,
    connection: SavedConnection,
) -> Result<FailoverClient, Failure> {
    let SavedConnection { urls, token_file, ca_file } = connection;
    let token_file = token_file.filter(|_| !options.omits_token);
    let urls = options.url.as_ref().map_or(urls, |url| vec![url.clone()]);
    let clients = || -> Result<Vec<HttpClient>, ClientError> {
        let mut clients: Vec<HttpClient> = Vec::new();
        for url in &urls {
            let mut client = HttpClient::new(url)?;
            if let Some(path) = options.ca_file.as_ref().or(ca_file.as_ref()) {
                client = client.with_ca_file(path);
            }
            // Read the token only once, because its file may be a pipe.
            clients.push(match (clients.first(), options.token_file.as_ref().or(token_file.as_ref())) {
                (Some(first), _) => client.with_token_of(first),
                (None, Some(path)) => client.with_token_file(path)?,
                (None, None) => client,
            });
        }
        Ok(clients)
    };
    clients().map(FailoverClient::new).map_err(|error| Failure::usage(error.to_string()))
}

/// The plain URL of a node, or its TLS URL if the plain address is closed or is the loopback of another host.
fn monitoring_url(monitoring: &MonitoringOptions) -> Option<String> {
    let is_open =
        |plain: &Address| plain.socket_addr().is_none_or(|number| first_listening([number]).is_some());
    match (local_address(&monitoring.listen), local_address(&monitoring.listen_tls)) {
        (Some(plain), Some(tls)) if plain.is_loopback() && is_on_another_host(&tls) => {
            Some(format!("https://{tls}"))
        }
        (Some(plain), tls) if tls.is_none() || is_open(&plain) => Some(format!("http://{plain}")),
        (_, tls) => tls.map(|tls| format!("https://{tls}")),
    }
}

/// Whether `address` has an IP address that this host lacks. Sends no packet.
fn is_on_another_host(address: &Address) -> bool {
    let bound = address.socket_addr().map(|number| UdpSocket::bind((number.ip(), 0)));
    matches!(bound, Some(Err(error)) if error.kind() == ErrorKind::AddrNotAvailable)
}

/// Picks the address at which to reach a local node that listens on `listen`, preferring loopback.
fn local_address(listen: &[Address]) -> Option<Address> {
    let connect_address = |address: &Address| match address.socket_addr() {
        Some(number) if number.ip().is_unspecified() => {
            let loopback: IpAddr =
                if number.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
            SocketAddr::new(loopback, number.port()).into()
        }
        _ => address.clone(),
    };
    let mut addresses = listen.iter().map(connect_address);
    let first = addresses.clone().next();
    addresses.find(Address::is_loopback).or(first)
}

#[cfg(test)]
mod tests {
    use super::{ConnectionOptions, Failure, HttpClient, Ipv4Addr, Role, find, first_listening};
    use clap::{Args as _, Command, FromArgMatches as _};
    use std::fs;
    use std::net::{TcpListener, TcpStream};

    fn select(line: &str) -> Result<HttpClient, Failure> {
        let matches = ConnectionOptions::augment_args(Command::new("quorate"))
            .try_get_matches_from(line.split(' '))
            .expect("a valid line");
        let options = ConnectionOptions::from_arg_matches(&matches).expect("valid options");
        find(&options, Role::Monitor).map(|nodes| nodes.first().clone())
    }

    #[test]
    fn the_first_address_that_listens_is_chosen() {
        let listeners = [(); 2].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port"));
        let [first, second] = listeners.each_ref().map(|listener| listener.local_addr().expect("bound"));
        // The local port of an open connection is reserved, but has no listener.
        let connection = TcpStream::connect(first).expect("the listener accepts");
        let closed = connection.local_addr().expect("bound");
        assert_eq!(first_listening([closed, first, second]), Some(first));
        assert_eq!(first_listening([closed]), None);
    }

    #[test]
    fn local_node_is_queried_unless_another_is_given() {
        assert_eq!(select("quorate --ca-file ca").expect("the default").address(), "127.0.0.1:9883");
        assert_eq!(select("quorate --url http://lab:1").expect("a URL").address(), "lab:1");
        assert!(select("quorate --token-file /nowhere/token").is_err());
        let folder = tempfile::tempdir().expect("a temporary directory");
        let path = folder.path().join("q.toml");
        let configured = |text: &str| {
            fs::write(&path, text).expect("writable");
            select(&format!("quorate --config {}", path.display())).map(|client| client.address())
        };
        for (listen, address) in [
            ("'192.0.2.1:5', '0.0.0.0:6'", "127.0.0.1:6"),
            ("'192.0.2.1:5'", "192.0.2.1:5"),
            ("'[::]:7'", "[::1]:7"),
        ] {
            let text = format!("[monitoring]\nlisten = [{listen}]\n");
            assert_eq!(configured(&text).expect("valid configuration"), address);
        }
        // The listener on this host's loopback is not the configured node.
        let other = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let plain = other.local_addr().expect("bound").to_string();
        for (tls, address) in [("203.0.113.7:5", "203.0.113.7:5"), ("0.0.0.0:5", plain.as_str())] {
            let text = format!("[monitoring]\nlisten = ['{plain}']\nlisten_tls = ['{tls}']\n");
            assert_eq!(configured(&text).expect("valid configuration"), address);
        }
        for text in ["", "[monitoring]\nlisten = []"] {
            assert!(configured(text).expect_err("no node runs").to_string().contains("the admin socket"));
        }
    }
}
