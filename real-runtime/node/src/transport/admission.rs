//! Admission control for new connections, applied before any read or TLS handshake. Limits the
//! connections per IP address and per listener, and the connect rate per IP address.

pub use quorate_common::config::AdmissionLimits;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;

/// Burst size of the connect rate limit: an address may open as many connections at once as its
/// rate allows in this time.
const BURST: Duration = Duration::from_secs(1);

/// Minimum number of tracked addresses before idle entries are evicted.
const EVICTION_THRESHOLD_MIN: usize = 1_024;

/// Counts client connections and enforces the limits. Clones share their counters.
#[derive(Clone, Debug, Default)]
pub struct ConnectionLimiter {
    limits: Rc<Cell<AdmissionLimits>>,
    addresses: Rc<RefCell<AddressTable>>,
    /// Number of open connections that count towards `listener_max`.
    listener: Rc<RefCell<u32>>,
    listener_max: u32,
    /// Whether `listener_max` is the limit of a `[[listener]]` table.
    is_table: bool,
}

#[derive(Debug, Default)]
struct AddressTable {
    known: BTreeMap<IpAddr, AddressState>,
    /// Size of `known` that triggers the next eviction of idle entries.
    evict_at: usize,
}

#[derive(Debug)]
struct AddressState {
    open: u32,
    /// Rate limiter state: the time at which the address has its full burst available again.
    refilled_at: Instant,
}

/// The limit that a new connection would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AdmissionError {
    /// The limit on connections per listener group.
    #[error("the TLS listeners have reached `tls.connections_max`")]
    ListenerFull,
    /// The limit on connections per IP address.
    #[error("the client's IP address has reached `protection.connections_per_address_max`")]
    TooManyConnections,
    /// The limit on the connect rate per IP address.
    #[error("the client's IP address connects faster than `protection.connects_per_second_max` allows")]
    RateExceeded,
    /// The limit of a `[[listener]]` table.
    #[error("the listener has reached `listener.connections_max`")]
    ListenerLimit,
}

/// A permit for one connection, released on drop.
#[derive(Debug)]
pub struct ConnectionPermit {
    admission: ConnectionLimiter,
    address: IpAddr,
}

impl ConnectionLimiter {
    /// Creates an instance with the given per-address limits and no listener limit.
    pub fn new(limits: AdmissionLimits) -> Self {
        ConnectionLimiter { limits: Rc::new(Cell::new(limits)), ..ConnectionLimiter::default() }
    }

    /// Replaces the per-address limits of this instance and its clones.
    pub fn set_limits(&self, limits: AdmissionLimits) {
        self.limits.set(limits);
    }

    /// Returns a handle for a group of listeners that may have `connections_max` connections in
    /// total (0 means unlimited). The per-address counters stay shared with `self`.
    pub(crate) fn for_listeners(&self, connections_max: u32) -> Self {
        ConnectionLimiter { listener: Rc::default(), listener_max: connections_max, ..self.clone() }
    }

    /// Like [`ConnectionLimiter::for_listeners`], for the addresses of one `[[listener]]` table.
    pub(crate) fn for_table(&self, connections_max: u32) -> Self {
        ConnectionLimiter { is_table: true, ..self.for_listeners(connections_max) }
    }

    /// The limit on the connections of this group of listeners, if there is one.
    pub(super) fn listener_max(&self) -> Option<usize> {
        usize::try_from(self.listener_max).ok().filter(|limit| *limit > 0)
    }

    /// Whether any limit is set.
    pub(crate) fn has_limits(&self) -> bool {
        let AdmissionLimits { per_address_max, per_second_max } = self.limits.get();
        per_address_max > 0 || per_second_max > 0 || self.listener_max > 0
    }

    /// The configured value of the limit that `error` reports.
    pub(crate) fn limit_of(&self, error: AdmissionError) -> u32 {
        match error {
            AdmissionError::TooManyConnections => self.limits.get().per_address_max,
            AdmissionError::RateExceeded => self.limits.get().per_second_max,
            AdmissionError::ListenerFull | AdmissionError::ListenerLimit => self.listener_max,
        }
    }

    /// Acquires a permit for a new connection from `peer`.
    ///
    /// # Errors
    /// If a limit is reached.
    pub fn try_acquire(&self, peer: SocketAddr) -> Result<ConnectionPermit, AdmissionError> {
        let AdmissionLimits { per_address_max, per_second_max } = self.limits.get();
        let mut listener = self.listener.borrow_mut();
        if self.listener_max > 0 && *listener >= self.listener_max {
            return Err(match self.is_table {
                true => AdmissionError::ListenerLimit,
                false => AdmissionError::ListenerFull,
            });
        }
        let (address, now) = (address_key(peer.ip()), Instant::now());
        let mut addresses = self.addresses.borrow_mut();
        addresses.evict_idle(now);
        let known = addresses.known.entry(address).or_insert(AddressState { open: 0, refilled_at: now });
        if per_address_max > 0 && known.open >= per_address_max {
            return Err(AdmissionError::TooManyConnections);
        }
        if per_second_max > 0 {
            let refilled_at = known.refilled_at.max(now) + Duration::from_secs(1) / per_second_max;
            if refilled_at > now + BURST {
                return Err(AdmissionError::RateExceeded);
            }
            known.refilled_at = refilled_at;
        }
        known.open += 1;
        *listener += 1;
        drop(listener);
        Ok(ConnectionPermit { admission: self.clone(), address })
    }
}

impl AddressTable {
    fn evict_idle(&mut self, now: Instant) {
        if self.known.len() >= self.evict_at.max(EVICTION_THRESHOLD_MIN) {
            self.known.retain(|_, address| address.open > 0 || address.refilled_at > now);
            // Doubling the threshold keeps the amortized cost of eviction constant per connection.
            self.evict_at = 2 * self.known.len();
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        *self.admission.listener.borrow_mut() -= 1;
        let mut addresses = self.admission.addresses.borrow_mut();
        if let Some(address) = addresses.known.get_mut(&self.address) {
            address.open -= 1;
        }
    }
}

/// The key under which `address` is counted. IPv6 addresses are grouped by /64 prefix, because a
/// provider assigns at least a /64 to each customer.
pub(super) fn address_key(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => IpAddr::V4(address),
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
    }
}

#[cfg(test)]
mod tests {
    use super::{AdmissionLimits, ConnectionLimiter, Duration, EVICTION_THRESHOLD_MIN, SocketAddr};
    use crate::util::tasks::run_in_virtual_time;

    fn from(address: &str) -> SocketAddr {
        address.parse().expect("an address")
    }

    #[test]
    fn connections_per_address_are_limited_and_permits_are_released() {
        run_in_virtual_time(async {
            let admission = ConnectionLimiter::new(AdmissionLimits { per_address_max: 2, per_second_max: 0 });
            let first = admission.try_acquire(from("192.0.2.1:1")).expect("the first");
            let _second = admission.try_acquire(from("[::ffff:192.0.2.1]:2")).expect("the second");
            assert!(
                admission
                    .try_acquire(from("192.0.2.1:3"))
                    .is_err_and(|why| why.to_string().contains("per_address_max"))
            );
            assert!(admission.try_acquire(from("192.0.2.2:3")).is_ok());
            drop(first);
            assert!(admission.try_acquire(from("192.0.2.1:3")).is_ok());
            let _host = admission.try_acquire(from("[2001:db8::1]:1")).expect("the first");
            let _same_network = admission.try_acquire(from("[2001:db8::2]:1")).expect("the second");
            assert!(admission.try_acquire(from("[2001:db8::3]:1")).is_err());
            assert!(admission.try_acquire(from("[2001:db8:0:1::3]:1")).is_ok());
        });
    }

    #[test]
    fn connect_rate_per_address_is_limited() {
        run_in_virtual_time(async {
            let admission = ConnectionLimiter::new(AdmissionLimits { per_address_max: 0, per_second_max: 5 });
            let connect = || admission.try_acquire(from("192.0.2.1:1")).is_ok();
            assert_eq!((0..20).filter(|_| connect()).count(), 5);
            tokio::time::advance(Duration::from_millis(400)).await;
            assert_eq!((0..20).filter(|_| connect()).count(), 2);
            tokio::time::advance(Duration::from_secs(60)).await;
            assert_eq!((0..20).filter(|_| connect()).count(), 5);
        });
    }

    #[test]
    fn listeners_have_their_own_limit_and_idle_addresses_are_evicted() {
        run_in_virtual_time(async {
            let admission = ConnectionLimiter::new(AdmissionLimits::default());
            let tls = admission.for_listeners(1);
            let only = tls.try_acquire(from("192.0.2.1:1")).expect("the first");
            assert!(
                tls.try_acquire(from("192.0.2.2:1")).is_err()
                    && admission.try_acquire(from("192.0.2.2:1")).is_ok()
            );
            drop(only);
            for number in 0..4 * EVICTION_THRESHOLD_MIN {
                let address = format!("10.0.{}.{}:1", number / 256, number % 256);
                assert!(tls.try_acquire(from(&address)).is_ok());
            }
            assert!(admission.addresses.borrow().known.len() <= EVICTION_THRESHOLD_MIN);
        });
    }
}
