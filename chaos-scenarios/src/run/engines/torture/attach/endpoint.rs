//! How clients reach the nodes of a running cluster: addresses, TLS and the login.

use crate::run::connection::Dialer;
use broker_core::ids::NodeId;
use quorate_common::address::Address;
use std::io;
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

/// The client listeners of all nodes.
#[derive(Debug)]
pub(super) struct Endpoints {
    /// The address of each node, from node 1 on.
    pub(super) addresses: Vec<Address>,
    pub(super) dialer: Dialer,
}

impl Endpoints {
    pub(super) fn address(&self, node: NodeId) -> &Address {
        &self.addresses[node.0 as usize - 1]
    }

    /// Opens a TCP connection, which shows whether the node's process is running.
    pub(super) fn connect_tcp(&self, node: NodeId, timeout: Duration) -> io::Result<TcpStream> {
        let mut connected = Err(io::Error::other("the host name resolves to no address"));
        for address in self.address(node).to_string().to_socket_addrs()? {
            connected = connected.or_else(|_| TcpStream::connect_timeout(&address, timeout));
        }
        connected
    }
}
