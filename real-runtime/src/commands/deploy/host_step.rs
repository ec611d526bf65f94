//! `quorate host-step`: the steps of `remote.sh` for which POSIX has no utility. The copied program runs them on a
//! host.

use crate::commands::output::print_line;
use clap::{Args, Subcommand};
use quorate_common::address::{Address, Host};
use quorate_common::error::Failure;
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::thread;
use std::time::Duration;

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
