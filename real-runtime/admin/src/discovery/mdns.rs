//! Member discovery on the local network by multicast DNS. \[RFC 6762, RFC 6763\]
//!
//! A member announces the service `_quorate._tcp` with its port and addresses, and with the cluster
//! name in the `cluster` property. Announcing and browsing use only the network interface of
//! `cluster.listen`.

use super::CandidateMember;
use mdns_sd::{IfKind, Receiver, ServiceDaemon, ServiceEvent, ServiceInfo};
use quorate_common::address::Address;
use quorate_common::config::ClusterOptions;
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

const SERVICE: &str = "_quorate._tcp.local.";
/// The TXT property that holds the cluster name.
const CLUSTER: &str = "cluster";
/// Maximum number of discovered services. Bounded because any host on the network can announce
/// arbitrarily many.
const FOUND_MAX: usize = 64;
/// The longest time for which goodbye packets may delay a shutdown.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);

/// Announces this member by multicast DNS until dropped.
pub struct MdnsAnnouncement {
    _responder: MdnsResponder,
}

impl MdnsAnnouncement {
    /// Announces that this member listens on `listen`.
    ///
    /// # Errors
    /// If the mDNS daemon cannot be started or the service cannot be registered.
    pub fn start(cluster: &ClusterOptions, listen: SocketAddr) -> mdns_sd::Result<Self> {
        let responder = MdnsResponder(daemon(listen.ip())?);
        let name = format!("quorate-{}", cluster.node);
        let host = format!("{name}-{:08x}.local.", getrandom::u32().unwrap_or_default());
        let instance = format!("{} {}", &cluster.name[..cluster.name.len().min(48)], cluster.node);
        let properties = [(CLUSTER, cluster.handshake_name())];
        let service = match listen.ip().is_unspecified() {
            true => ServiceInfo::new(SERVICE, &instance, &host, "", listen.port(), &properties[..])?
                .enable_addr_auto(),
            false => {
                ServiceInfo::new(SERVICE, &instance, &host, listen.ip(), listen.port(), &properties[..])?
            }
        };
        responder.0.register(service)?;
        Ok(MdnsAnnouncement { _responder: responder })
    }
}

/// An mDNS daemon that announces services. Dropping it sends their goodbye packets. \[RFC 6762, 10.1\]
pub(super) struct MdnsResponder(pub(super) ServiceDaemon);

impl Drop for MdnsResponder {
    fn drop(&mut self) {
        // Wait for the daemon's thread, because the process is about to exit. If it fails, other hosts
        // keep the records until they expire.
        if let Ok(stopped) = self.0.shutdown() {
            let _ = stopped.recv_timeout(GOODBYE_TIMEOUT);
        }
    }
}

/// Collects the mDNS announcements of members.
pub(super) struct MdnsBrowser {
    daemon: ServiceDaemon,
    events: Receiver<ServiceEvent>,
    cluster: String,
    /// The addresses of each announced service, keyed by its full name.
    found: BTreeMap<String, Vec<CandidateMember>>,
}

impl MdnsBrowser {
    /// Starts browsing for members of `cluster`.
    pub(super) fn start(cluster: &ClusterOptions) -> mdns_sd::Result<Self> {
        let listen = &cluster.listen;
        let interface_ip = match listen.socket_addr() {
            Some(socket_addr) => socket_addr.ip(),
            None if listen.is_loopback() => Ipv4Addr::LOCALHOST.into(),
            None => Ipv4Addr::UNSPECIFIED.into(),
        };
        let daemon = daemon(interface_ip)?;
        let events = daemon.browse(SERVICE)?;
        Ok(MdnsBrowser { daemon, events, cluster: cluster.handshake_name(), found: BTreeMap::new() })
    }

    /// Processes pending mDNS events and returns all candidate addresses discovered so far.
    pub(super) fn found(&mut self) -> Vec<CandidateMember> {
        for event in self.events.try_iter() {
            match event {
                ServiceEvent::ServiceResolved(service)
                    if service.get_property_val_str(CLUSTER) == Some(&*self.cluster)
                        && self.found.len() < FOUND_MAX =>
                {
                    let port = service.get_port();
                    let resolved = service.get_addresses().iter();
                    let candidates = resolved.map(|address| {
                        let socket_addr = SocketAddr::new(address.to_ip_addr(), port);
                        (Address::Number(socket_addr), socket_addr)
                    });
                    self.found.insert(service.get_fullname().to_owned(), candidates.collect());
                }
                ServiceEvent::ServiceRemoved(_, name) => drop(self.found.remove(&name)),
                _ => {}
            }
        }
        self.found.values().flatten().cloned().collect()
    }
}

impl Drop for MdnsBrowser {
    fn drop(&mut self) {
        let _ = self.daemon.shutdown();
    }
}

/// Starts an mDNS daemon on the interface of `interface_ip`, or on all interfaces if `interface_ip`
/// is unspecified.
pub(super) fn daemon(interface_ip: IpAddr) -> mdns_sd::Result<ServiceDaemon> {
    let daemon = ServiceDaemon::new()?;
    let only = match interface_ip {
        interface_ip if interface_ip.is_unspecified() => return Ok(daemon),
        // All loopback addresses share one interface.
        IpAddr::V4(interface_ip) if interface_ip.is_loopback() => IfKind::LoopbackV4,
        interface_ip => IfKind::Addr(interface_ip),
    };
    daemon.disable_interface(IfKind::All)?;
    daemon.enable_interface(only)?;
    Ok(daemon)
}

impl fmt::Debug for MdnsAnnouncement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MdnsAnnouncement")
    }
}
