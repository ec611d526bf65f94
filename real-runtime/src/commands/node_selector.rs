//! Selects the node that `quorate health` and `quorate top` query over HTTP.

use crate::admin_api::client::{Client, ClientError};
use crate::commands::dev;
use crate::commands::dev::DevArgs;
use crate::config::{MONITORING_PORT, MonitoringOptions, Source};
use crate::error::Failure;
use crate::util::address::Address;
use clap::{Arg, ArgMatches, value_parser};
use std::fmt;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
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
    /// `monitoring.listen` is empty.
    NoPlaintextListener,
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
            Self::NoPlaintextListener => f.write_str(
                "`monitoring.listen` is empty, and this command does not support TLS; add a loopback address \
                 to that option",
            ),
            Self::Client(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for SelectError {}

/// The options that select the node to query.
pub(super) fn node_args() -> [Arg; 3] {
    [
        Arg::new("config")
            .long("config")
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .help("The node's configuration file; its [monitoring] section supplies the address"),
        Arg::new("url")
            .long("url")
            .value_name("URL")
            .help(format!("The node's monitoring URL [default: http://127.0.0.1:{MONITORING_PORT}, or else a node of `quorate dev`]")),
        Arg::new("token-file")
            .long("token-file")
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .help("The token file, if the node requires a token and the configuration names no file"),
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

/// Creates a client from `--config`, `--url` and `--token-file`.
///
/// # Errors
/// If an option is invalid, or a file that it names cannot be used.
fn client(options: &ArgMatches) -> Result<Client, SelectError> {
    let configured = match options.get_one::<PathBuf>("config") {
        Some(path) => read_monitoring(path)?,
        None => MonitoringOptions::default(),
    };
    let client = match options.get_one::<String>("url") {
        Some(url) => Client::new(url),
        None => Client::new(&format!("http://{}", local_address(&configured.listen)?)),
    };
    let client = client.map_err(SelectError::Client)?;
    match options.get_one::<PathBuf>("token-file").or(configured.token_file.as_ref()) {
        Some(path) => client.with_token_file(path).map_err(SelectError::Client),
        None => Ok(client),
    }
}

/// Reads the `[monitoring]` section of the configuration at `path`.
fn read_monitoring(path: &Path) -> Result<MonitoringOptions, SelectError> {
    let config = Source::read(path).and_then(|source| source.parse()).map_err(SelectError::Config)?;
    config.monitoring.ok_or_else(|| SelectError::MonitoringDisabled(path.to_owned()))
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
    addresses.find(Address::is_loopback).or(first).ok_or(SelectError::NoPlaintextListener)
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
            configured("[monitoring]\nlisten = []")
                .expect_err("only TLS")
                .to_string()
                .contains("does not support TLS")
        );
    }
}
