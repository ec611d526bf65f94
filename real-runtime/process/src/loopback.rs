//! Allocates the loopback addresses that nodes bind later: a port of 127.0.0.1, or a network for a cluster
//! that uses the default ports.
//!
//! All ports lie below the ephemeral range, so the kernel assigns none of them to another socket, even
//! while a node is down. No port is handed out twice. A process reserves a range of ports against other
//! processes by listening on its last port.

use crate::process::failed;
use socket2::{Domain, Socket, Type};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::{array, io, iter, process};

/// The default port for clients.
pub const CLIENTS_PORT: u16 = 1883;
/// The default port for other members.
pub const MEMBERS_PORT: u16 = 7001;
/// The size of a range. `quorate dev` needs ports up to 200 above its first one.
const RANGE_LEN: u16 = 256;

/// Reserves 255 consecutive ports of 127.0.0.1 until this process exits.
pub fn free_port_range() -> io::Result<Range<u16>> {
    static GUARDS: Mutex<Vec<TcpListener>> = Mutex::new(Vec::new());
    let reserve = |first: u16| {
        let ports = first..first + RANGE_LEN - 1;
        let guard = TcpListener::bind((Ipv4Addr::LOCALHOST, ports.end)).ok()?;
        ports.clone().try_for_each(|port| check_free(Ipv4Addr::LOCALHOST, port)).ok()?;
        GUARDS.lock().expect("the mutex is not poisoned").push(guard);
        Some(ports)
    };
    let range = (10_240..32_768).step_by(RANGE_LEN.into()).find_map(reserve);
    range.ok_or_else(|| failed("find a free port", "all ranges of 127.0.0.1 are in use"))
}

/// An unused port of 127.0.0.1.
pub fn free_address() -> io::Result<SocketAddr> {
    static PORTS: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut ports = PORTS.lock().expect("the mutex is not poisoned");
    if ports.is_empty() {
        *ports = free_port_range()?;
    }
    Ok((Ipv4Addr::LOCALHOST, ports.next().expect("the range is not empty")).into())
}

/// Checks that all of 127.0.0.0/8 is usable, as on Linux. macOS has only 127.0.0.1.
pub fn check_available() -> io::Result<()> {
    check_free(Ipv4Addr::new(127, 77, 0, 1), 0).map_err(|error| {
        let need = "each node needs its own address in 127.0.0.0/8";
        io::Error::new(
            error.kind(),
            format!("{need}, which Linux provides and this system does not: {error}"),
        )
    })
}

/// Finds an unused loopback /24 in which the hosts 1 to `hosts` are free. Avoids 127.0.0.x: outgoing
/// connections take ephemeral ports there, possibly one that a killed node needs when it restarts.
pub fn free_net(hosts: u8) -> io::Result<Ipv4Addr> {
    static NETS: AtomicU32 = AtomicU32::new(0);
    check_available()?;
    // Other processes begin their search elsewhere. If two searches still meet, addresses in use
    // are skipped.
    let first = process::id().wrapping_mul(32);
    let nets = iter::repeat_with(|| {
        let number = first.wrapping_add(NETS.fetch_add(1, Ordering::Relaxed));
        let [.., high, low] = number.to_be_bytes();
        Ipv4Addr::new(127, 1 + high % 254, low, 0)
    });
    let is_free =
        |net: &Ipv4Addr| (1..=hosts).all(|host| check_free(host_of(*net, host), MEMBERS_PORT).is_ok());
    let net = nets.take(0xFFFF).find(is_free);
    net.ok_or_else(|| failed("find free addresses in 127.0.0.0/8", format!("port {MEMBERS_PORT} is in use")))
}

/// The first hosts of a [`free_net`].
pub fn free_hosts<const COUNT: usize>() -> io::Result<[Ipv4Addr; COUNT]> {
    let net = free_net(COUNT as u8)?;
    Ok(array::from_fn(|index| host_of(net, index as u8 + 1)))
}

/// The address of a host in a network that [`free_net`] returned.
pub fn host_of(net: Ipv4Addr, host: u8) -> Ipv4Addr {
    let [a, b, c, _] = net.octets();
    Ipv4Addr::new(a, b, c, host)
}

/// Binds without listening, because a child process that another thread is spawning would inherit a
/// listening socket and briefly keep the port busy.
fn check_free(host: Ipv4Addr, port: u16) -> io::Result<()> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::from((host, port)).into())
}
