//! Selects the node that a command queries over HTTP.

use crate::commands::dev;
use crate::commands::dev::DevArgs;
use clap::{Arg, ArgMatches, value_parser};
use quorate_admin::admin_api::client::{Client, ClientError};
use quorate_admin::admin_api::socket;
use quorate_common::address::Address;
use quorate_common::config::{Config, ExtraOptions, MONITORING_PORT, MonitoringOptions, Source};
use quorate_common::error::Failure;
use std::fmt;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

/// Connect timeout for probing a port. A closed loopback port refuses immediately, so a timeout
/// means that a busy process is listening.
const PROBE_TIMEOUT: Duration = Duration::from_millis(100);

/// The error returned when the arguments do not select a node that can be queried.
#[derive(Debug)]
pub(super) enum SelectError {
    /// The configuration file is unreadable or invalid.
    Config(Failure),
    /// This configuration file has no `[monitoring]` section.
    MonitoringDisabled(PathBuf),
    /// The admin socket at this path is unusable, and the node has no other address.
    Socket(PathBuf, io::Error),
    /// `monitoring.listen` and `monitoring.listen_tls` are empty.
    NoListener,
    /// The URL or the token file is invalid.
    Client(ClientError),
}

impl fmt::Display for SelectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Config(failure) => failure.fmt(f),
            Self::MonitoringDisabled(path) => write!(
                f,
                "{} has no [monitoring] section, so the node serves no HTTP requests; add the section and \
                 restart the node",
                path.display()
            ),
            Self::NoListener => {
                f.write_str("`monitoring.listen` is empty; add a loopback address to that option")
            }
            Self::Socket(path, error) => {
                let remedy = match error.kind() {
                    ErrorKind::PermissionDenied => "run this command as the user that runs the node",
                    _ => "start the node, or pass the configuration of a running node",
                };
                write!(f, "cannot connect to the admin socket {}: {error}; {remedy}", path.display())
            }
            Self::Client(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for SelectError {}

/// The options that select the node to query.
pub(super) fn node_args() -> [Arg; 4] {
    [
        Arg::new("config")
            .long("config")
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .help("The node's configuration file, which supplies the address and the token"),
        Arg::new("url")
            .long("url")
            .value_name("URL")
            .help(format!("The node's monitoring URL [default: http://127.0.0.1:{MONITORING_PORT}, or else a node of `quorate dev`]")),
        Arg::new("token-file")
            .long("token-file")
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .help("The token file, if the node requires a token and the configuration names no file"),
        Arg::new("ca-file")
            .long("ca-file")
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .help("The CA of an https:// URL [default: `cluster.ca`, or else the system's CAs]"),
    ]
}

/// Creates a client for the node selected by `options`. Without options, it uses the default
/// address or, if nothing listens there, a node of `quorate dev`.
pub(super) fn find(options: &ArgMatches) -> Result<Client, SelectError> {
    if node_args().iter().any(|arg| options.contains_id(arg.get_id().as_str())) {
        return client(options);
    }
    let default = SocketAddr::from((Ipv4Addr::LOCALHOST, MONITORING_PORT));
    match first_listening([default].into_iter().chain(dev::dashboards(&DevArgs::default()))) {
        Some(address) => Client::new(&address.to_string()).map_err(SelectError::Client),
        None => client(options),
    }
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

/// Creates a client from the options of [`node_args`].
///
/// # Errors
/// If an option is invalid, or a file that it names cannot be used.
fn client(options: &ArgMatches) -> Result<Client, SelectError> {
    let Some((path, config, _)) = read_config(options)? else { return from_url(options, None, None) };
    let monitoring = config.monitoring.as_ref().ok_or(SelectError::MonitoringDisabled(path))?;
    from_url(options, Some(&config), monitoring.token_file.as_ref())
}

/// Creates a client for a command that needs the admin role. With only `--config`, it uses the
/// node's admin socket or, if that is unusable, the monitoring address with the admin token.
/// Without options, it uses the socket of a node that runs with the default configuration, or of a
/// node of `quorate dev`.
///
/// # Errors
/// If an option is invalid, a file that it names cannot be used, or the node is not running.
pub(super) fn find_admin(options: &ArgMatches) -> Result<Client, SelectError> {
    let is_remote = options.contains_id("url") || options.contains_id("token-file");
    let Some((_, config, extra)) = read_config(options)? else {
        let mut local = [Config::default().data].into_iter().chain(dev::data_dirs(&DevArgs::default()));
        return match local.find(|data| !is_remote && socket::probe(data).is_ok()) {
            Some(data) => Ok(Client::for_socket(&data)),
            None => find(options),
        };
    };
    if !is_remote {
        match socket::probe(&config.data) {
            Ok(()) => return Ok(Client::for_socket(&config.data)),
            Err(error) if config.monitoring.is_none() => {
                return Err(SelectError::Socket(socket::path(&config.data), error));
            }
            Err(_) => {}
        }
    }
    let read_only = config.monitoring.as_ref().and_then(|monitoring| monitoring.token_file.as_ref());
    from_url(options, Some(&config), extra.admin.token_file.as_ref().or(read_only))
}

/// Reads the file of `--config`, if that option is given.
fn read_config(options: &ArgMatches) -> Result<Option<(PathBuf, Config, ExtraOptions)>, SelectError> {
    let Some(path) = options.get_one::<PathBuf>("config") else { return Ok(None) };
    let (config, extra) = Source::read(path)
        .and_then(|source| source.for_admin_command().parse_all())
        .map_err(SelectError::Config)?;
    Ok(Some((path.clone(), config, extra)))
}

/// Creates a client for `--url` or the monitoring address of `config`. The options override
/// `token_file` and the CA of `config`.
fn from_url(
    options: &ArgMatches,
    config: Option<&Config>,
    token_file: Option<&PathBuf>,
) -> Result<Client, SelectError> {
    let MonitoringOptions { listen, listen_tls, .. } =
        config.and_then(|config| config.monitoring.clone()).unwrap_or_default();
    let url = match options.get_one::<String>("url") {
        Some(url) => url.clone(),
        None if listen.is_empty() => format!("https://{}", local_address(&listen_tls)?),
        None => format!("http://{}", local_address(&listen)?),
    };
    let mut client = Client::new(&url).map_err(SelectError::Client)?;
    let cluster_ca = config.and_then(|config| config.cluster.as_ref()?.ca.as_ref());
    if let Some(path) = options.get_one::<PathBuf>("ca-file").or(cluster_ca) {
        client = client.with_ca_file(path);
    }
    match options.get_one::<PathBuf>("token-file").or(token_file) {
        Some(path) => client.with_token_file(path).map_err(SelectError::Client),
        None => Ok(client),
    }
}

/// Picks the address at which to reach a local node that listens on `listen`, preferring loopback.
fn local_address(listen: &[Address]) -> Result<Address, SelectError> {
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
    addresses.find(Address::is_loopback).or(first).ok_or(SelectError::NoListener)
}

#[cfg(test)]
mod tests {
    use super::{Client, Ipv4Addr, SelectError, client, first_listening, node_args};
    use clap::Command;
    use std::fs;
    use std::net::{TcpListener, TcpStream};

    fn select(line: &str) -> Result<Client, SelectError> {
        let matches = Command::new("quorate")
            .args(node_args())
            .try_get_matches_from(line.split(' '))
            .expect("a valid line");
        client(&matches)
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
        assert_eq!(select("quorate").expect("the default").address(), "127.0.0.1:9883");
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
        assert!(
            configured("")
                .expect_err("monitoring is disabled")
                .to_string()
                .contains("has no [monitoring] section")
        );
        assert!(
            configured("[monitoring]\nlisten = []").expect_err("no address").to_string().contains("is empty")
        );
    }
}
