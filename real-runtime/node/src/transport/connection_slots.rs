//! Limits the connections of a monitoring listener by evicting old ones. Refusing new ones would let
//! idle connections lock out the health probes.

use super::admission::address_key;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::{AbortHandle, yield_now};
use tokio::time::{Instant, sleep};

/// Minimum age of a connection before it can be evicted, so that it can send its request even during a flood.
/// With 128 connection slots, a full listen backlog still drains in 0.4 s.
const GRACE: Duration = Duration::from_millis(50);
/// Interval between checks for a free slot during the grace period.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// The tasks that serve a listener's connections, oldest first.
#[derive(Debug)]
pub struct ConnectionSlots {
    capacity: usize,
    slots: Vec<ConnectionSlot>,
}

#[derive(Debug)]
struct ConnectionSlot {
    task: AbortHandle,
    address: Option<IpAddr>,
    accepted_at: Instant,
    protection: EvictionGuard,
}

/// Protects a connection from eviction while a guard exists. At most half of the slots are protected.
#[derive(Clone, Debug, Default)]
pub struct EvictionGuard(Rc<EvictionGuardCount>);

#[derive(Debug, Default)]
struct EvictionGuardCount {
    /// Each guard holds a clone, so the reference count shows whether any guard exists.
    token: Rc<()>,
}

impl EvictionGuard {
    /// Protects the connection until the result is dropped.
    pub fn guard(&self) -> Rc<()> {
        self.0.token.clone()
    }

    fn is_active(&self) -> bool {
        Rc::strong_count(&self.0.token) > 1
    }
}

impl ConnectionSlots {
    pub fn new(capacity: usize) -> Self {
        ConnectionSlots { capacity, slots: Vec::new() }
    }

    /// Adds a connection, which must close when `task` is aborted. Call [`Self::evict_excess`] before
    /// accepting another.
    pub fn insert(&mut self, task: AbortHandle, address: Option<IpAddr>, protection: EvictionGuard) {
        let address = address.map(address_key);
        self.slots.push(ConnectionSlot { task, address, accepted_at: Instant::now(), protection });
    }

    /// Returns once the connections are within the capacity. Cancel safe.
    pub async fn evict_excess(&mut self) {
        while self.slots.len() > self.capacity {
            // Let the tasks read pending requests, and let the last victim close its socket.
            yield_now().await;
            self.slots.retain(|slot| !slot.task.is_finished());
            match self.victim() {
                None => return,
                Some(index) if self.slots[index].accepted_at.elapsed() < GRACE => sleep(RETRY_INTERVAL).await,
                Some(index) => {
                    self.slots.remove(index).task.abort();
                    tracing::debug!(
                        name: "monitoring_full", target: "monitoring",
                        "closed a monitoring connection to admit a new one: the limit of {} connections is reached",
                        self.capacity
                    );
                }
            }
        }
    }

    /// The connection to evict: the oldest unprotected one, or the oldest from an address that holds most of
    /// the unprotected ones. `None` if the capacity is not exceeded.
    fn victim(&self) -> Option<usize> {
        if self.slots.len() <= self.capacity {
            return None;
        }
        let (mut candidates, mut protected) = (Vec::new(), 0);
        for (index, slot) in self.slots.iter().enumerate() {
            if slot.protection.is_active() && protected < self.capacity / 2 {
                protected += 1;
            } else {
                candidates.push((index, slot.address));
            }
        }
        let count = |address| candidates.iter().filter(|(_, other)| *other == address).count();
        let of_majority = candidates.iter().find(|(_, address)| 2 * count(*address) > candidates.len());
        of_majority.or(candidates.first()).map(|(index, _)| *index)
    }
}

#[cfg(test)]
mod tests {
    use super::{ConnectionSlots, EvictionGuard, GRACE, Instant, yield_now};
    use crate::util::tasks::run_in_virtual_time;
    use std::future::pending;

    /// Opens a connection for each letter, with four slots. A letter is an address, and upper case is
    /// protected. The result has a dot for each evicted connection.
    fn survivors(connections: &str) -> String {
        run_in_virtual_time(async {
            let (mut slots, mut tasks, start) = (ConnectionSlots::new(4), Vec::new(), Instant::now());
            for letter in connections.bytes() {
                let (task, protection) = (tokio::spawn(pending::<()>()), EvictionGuard::default());
                let guard = letter.is_ascii_uppercase().then(|| protection.guard());
                slots.insert(task.abort_handle(), Some([10, 0, 0, letter].into()), protection);
                tasks.push((char::from(letter), task, guard));
                slots.evict_excess().await;
            }
            assert_eq!(start.elapsed() >= GRACE, connections.len() > 4, "only an eviction waits");
            yield_now().await;
            tasks.iter().map(|(letter, task, _)| if task.is_finished() { '.' } else { *letter }).collect()
        })
    }

    #[test]
    fn oldest_connection_is_evicted_above_the_capacity() {
        assert_eq!(survivors("abcd"), "abcd");
        assert_eq!(survivors("abcdef"), "..cdef");
    }

    #[test]
    fn flood_from_one_address_evicts_its_own_connections() {
        assert_eq!(survivors("abbbbbbc"), "a....bbc");
    }

    #[test]
    fn protected_connections_keep_at_most_half_of_the_slots() {
        assert_eq!(survivors("ABCDefg"), "AB...fg");
    }
}
