//! Allocates loopback addresses that a child process binds later.
//!
//! All ports lie below the ephemeral range, so the kernel assigns none of them to another socket, even
//! while a node is down. No port is handed out twice. A test process reserves a range of ports against
//! other test processes by listening on its last port.

use chaos_scenarios::run::engines::loopback::{free_net, host_of};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::sync::Mutex;

/// The size of a range. `quorate dev` needs ports up to 200 above its first one.
const RANGE_LEN: u16 = 256;

/// Reserves 255 consecutive ports of 127.0.0.1 until this process exits.
pub fn free_port_range() -> Range<u16> {
    static GUARDS: Mutex<Vec<TcpListener>> = Mutex::new(Vec::new());
    let reserve = |first: u16| {
        let mut ports = first..first + RANGE_LEN - 1;
        let guard = TcpListener::bind((Ipv4Addr::LOCALHOST, ports.end)).ok()?;
        let is_free = ports.all(|port| can_bind(port).is_ok());
        is_free.then(|| {
            GUARDS.lock().expect("the mutex is not poisoned").push(guard);
            first..ports.end
        })
    };
    (10_240..32_768).step_by(RANGE_LEN.into()).find_map(reserve).expect("a range of ports is free")
}

/// Checks that `port` is free. It binds without listening, because a child process that another thread is
/// spawning would inherit a listening socket and briefly keep the port busy.
fn can_bind(port: u16) -> io::Result<()> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())
}

/// An unused port of 127.0.0.1.
pub fn free_address() -> SocketAddr {
    static PORTS: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut ports = PORTS.lock().expect("the mutex is not poisoned");
    if ports.is_empty() {
        *ports = free_port_range();
    }
    (Ipv4Addr::LOCALHOST, ports.next().expect("the range is not empty")).into()
}

/// The first hosts of an unused loopback /24, on which the default ports are free. Needs
/// [`has_loopback_network`](crate::installed::has_loopback_network).
pub fn free_hosts<const N: usize>() -> [Ipv4Addr; N] {
    let net = free_net(N as u8);
    std::array::from_fn(|index| host_of(net, index as u8 + 1))
}
