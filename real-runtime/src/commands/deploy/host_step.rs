//! `quorate host-step`: the steps of `remote.sh` for which POSIX has no utility. The copied program runs them on a
//! host.

use super::common_options::{self, DUAL_STACK_OPTIONS};
use super::node_file::NodeFile;
use crate::commands::output::print_line;
use clap::{Args, Subcommand};
use quorate_common::address::{Address, Host};
use quorate_common::config::ConfigSource;
use quorate_common::error::Failure;
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;
use toml_edit::Item;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Frees the ports even if the shell that would end the listener is killed.
const LISTEN_TIME: Duration = Duration::from_secs(600);
/// The listener accepts no connection, so this must hold those of all other hosts.
const BACKLOG: i32 = 128;

/// A step that `quorate deploy` runs on a host
#[derive(Args)]
pub(crate) struct HostStepOptions {
    #[command(subcommand)]
    step: HostStep,
}

#[derive(Subcommand)]
enum HostStep {
    /// Print the IP addresses of a name
    Resolve { host: Host },
    /// Print the addresses of the other IP version on the interface of this address
    OtherVersion { address: IpAddr },
    /// Make a configuration's TLS listeners serve both IP versions, where their interface has both
    ServeBothVersions { config: PathBuf },
    /// Set the options in a configuration that a TOML file lists under their full names
    SetOptions { config: PathBuf, options: PathBuf },
    /// Listen on these addresses, and print `listening`
    Listen { addresses: Vec<SocketAddr> },
    /// Fail unless a connection to this address succeeds
    Connect { address: Address },
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(options: &HostStepOptions) -> Result<(), Failure> {
    match &options.step {
        HostStep::Resolve { host } => {
            // The caller explains an unknown name.
            let addresses = host.at(0).to_string().to_socket_addrs().into_iter().flatten();
            print_addresses(addresses.map(|address| address.ip()))
        }
        HostStep::OtherVersion { address } => print_addresses(other_version(*address, &interfaces()?)),
        HostStep::ServeBothVersions { config } => {
            serve_both_versions(NodeFile::read(config)?, &interfaces()?)?.write(config)
        }
        HostStep::SetOptions { config, options } => {
            let (mut file, options) = (NodeFile::read(config)?, NodeFile::read(options)?.to_string());
            let options = toml::from_str(&options).map_err(|error| Failure::run(error.message()))?;
            common_options::apply(&mut file, &options)?;
            file.write(config)
        }
        HostStep::Listen { addresses } => {
            let bind = |at: &SocketAddr| listen(*at).map_err(|error| Failure::run(format!("{at}: {error}")));
            let _listeners = addresses.iter().map(bind).collect::<Result<Vec<_>, _>>()?;
            print_line("listening")?;
            thread::sleep(LISTEN_TIME);
            Ok(())
        }
        HostStep::Connect { address } => connect(address).map_err(|error| Failure::run(error.to_string())),
    }
}

fn print_addresses(addresses: impl IntoIterator<Item = IpAddr>) -> Result<(), Failure> {
    addresses.into_iter().try_for_each(|address| print_line(&address.to_string()))
}

/// The addresses that other networks can reach, each with the index of its interface.
fn interfaces() -> Result<Vec<(Option<u32>, IpAddr)>, Failure> {
    let all = if_addrs::get_if_addrs()
        .map_err(|error| Failure::run(format!("cannot list the network interfaces: {error}")))?;
    Ok(all
        .iter()
        .filter(|it| !it.is_loopback() && !it.is_link_local())
        .map(|it| (it.index, it.ip()))
        .collect())
}

fn other_version(address: IpAddr, interfaces: &[(Option<u32>, IpAddr)]) -> Vec<IpAddr> {
    let is_other = |(index, other): &&(_, IpAddr)| {
        other.is_ipv4() != address.is_ipv4() && interfaces.contains(&(*index, address))
    };
    interfaces.iter().filter(is_other).map(|(_, other)| *other).collect()
}

/// The unspecified address of the other IP version. A node listens there, and not on the interface's second address,
/// because it could not start once a router has changed that one.
pub(super) fn other_wildcard(address: IpAddr) -> IpAddr {
    if address.is_ipv4() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

fn serve_both_versions(
    mut file: NodeFile,
    interfaces: &[(Option<u32>, IpAddr)],
) -> Result<NodeFile, Failure> {
    for option in DUAL_STACK_OPTIONS {
        // The user has chosen any other list, and a name already stands for all its addresses.
        let Some(mut list) = file.get(option).and_then(Item::as_array).filter(|it| it.len() == 1).cloned()
        else {
            continue;
        };
        let own = list.get(0).and_then(|it| it.as_str()?.parse::<SocketAddr>().ok());
        let Some(own) = own.filter(|own| !other_version(own.ip(), interfaces).is_empty()) else { continue };
        list.push(SocketAddr::new(other_wildcard(own.ip()), own.port()).to_string());
        let mut extended = file.clone();
        extended.set(option, Some(toml_edit::value(list)))?;
        // The dashboard's port on 0.0.0.0 would conflict with its plain listener on 127.0.0.1.
        if ConfigSource::from_text(Path::new("quorate.toml"), extended.to_string()).checked().is_ok() {
            file = extended;
        }
    }
    Ok(file)
}

/// Binds with the options of a node.
fn listen(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}

/// Succeeds if any IP address of `address` accepts a connection.
pub(super) fn connect(address: &Address) -> io::Result<()> {
    let mut result = Err(io::ErrorKind::NotFound.into());
    for number in address.to_string().to_socket_addrs()? {
        result = result.or_else(|_| TcpStream::connect_timeout(&number, CONNECT_TIMEOUT).map(drop));
    }
    result
}

#[cfg(test)]
mod tests {
    use super::{NodeFile, serve_both_versions};
    use crate::commands::prepare::default_configurations;

    #[test]
    fn a_node_serves_both_ip_versions_if_its_interface_has_both() {
        let interfaces = [(1, "192.0.2.1"), (1, "2001:db8::1"), (2, "198.51.100.1")]
            .map(|(index, address)| (Some(index), address.parse().expect("an address")));
        for (address, expected) in [
            ("192.0.2.1", &["[::]:8883", "[::]:9883"][..]),
            ("2001:db8::1", &["0.0.0.0:8883"]),
            ("198.51.100.1", &[]),
            ("lab-1.example.org", &[]),
        ] {
            let text = default_configurations(&[address.parse().expect("a host")]).remove(0);
            let extend = |text: &str| {
                let file = NodeFile::parse(text, &"").and_then(|file| serve_both_versions(file, &interfaces));
                file.expect("a configuration").to_string()
            };
            let extended = extend(&text);
            let wildcards =
                extended.split('"').filter(|it| it.starts_with("[::]") || it.starts_with("0.0.0.0"));
            let mut wildcards = Vec::from_iter(wildcards);
            wildcards.sort_unstable();
            assert_eq!(wildcards, expected);
            assert_eq!(extend(&extended), extended);
        }
    }
}
