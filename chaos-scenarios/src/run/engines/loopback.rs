//! Loopback addresses for clusters of real processes. Each cluster gets its own.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};

/// The listener for clients.
pub const CLIENTS_PORT: u16 = 1883;
/// The listener for other members.
pub const MEMBERS_PORT: u16 = 7001;

/// Checks that all of 127.0.0.0/8 is usable, as on Linux. macOS has only 127.0.0.1.
///
/// # Errors
/// If an address in that range cannot be bound.
pub fn check_available() -> io::Result<()> {
    TcpListener::bind((Ipv4Addr::new(127, 77, 0, 1), 0)).map(drop).map_err(|error| {
        let problem = format!("each node needs its own address in 127.0.0.0/8, which Linux provides and this system does not: {error}");
        io::Error::new(error.kind(), problem)
    })
}

/// Finds an unused loopback /24 in which the hosts 1 to `hosts` are free. Avoids 127.0.0.x: outgoing
/// connections take ephemeral ports there, possibly one that a killed node needs when it restarts.
///
/// # Panics
/// If no network is free, or [`check_available`] would fail.
pub fn free_net(hosts: u8) -> Ipv4Addr {
    static NETS: AtomicU32 = AtomicU32::new(0);
    // Other processes begin their search elsewhere. If two searches still meet, addresses in use
    // are skipped.
    let first = std::process::id().wrapping_mul(32);
    let nets = std::iter::repeat_with(|| {
        let number = first.wrapping_add(NETS.fetch_add(1, Ordering::Relaxed));
        let [.., high, low] = number.to_be_bytes();
        Ipv4Addr::new(127, 1 + high % 254, low, 0)
    });
    let is_free = |net: &Ipv4Addr| {
        (1..=hosts).all(|host| TcpListener::bind((host_of(*net, host), MEMBERS_PORT)).is_ok())
    };
    nets.take(0xFFFF).find(is_free).expect("127.0.0.0/8 has a free /24")
}

/// The address of a host in a network that [`free_net`] returned.
pub fn host_of(net: Ipv4Addr, host: u8) -> Ipv4Addr {
    let [a, b, c, _] = net.octets();
    Ipv4Addr::new(a, b, c, host)
}
