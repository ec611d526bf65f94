//! Tracks the handshakes whose peer has not completed its first message. A full listener evicts only those.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

/// The acceptance time of each handshake, its flag and the means to evict it, by sequence number.
type EvictionCandidates = Rc<RefCell<BTreeMap<u64, (Instant, AnsweredFlag, oneshot::Sender<()>)>>>;

/// The unanswered handshakes of one listener.
#[derive(Default)]
pub(super) struct UnansweredHandshakes {
    candidates: EvictionCandidates,
    next_number: u64,
}

/// A handshake's entry in [`UnansweredHandshakes`].
pub(crate) struct EvictionCandidate {
    candidates: EvictionCandidates,
    number: u64,
    pub(crate) answered: AnsweredFlag,
}

/// Exempts a handshake from eviction. Any thread can set it, without waking the listener's thread.
#[derive(Clone, Default)]
pub(crate) struct AnsweredFlag(Arc<AtomicBool>);

impl AnsweredFlag {
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl UnansweredHandshakes {
    /// Adds a handshake. The future completes if the handshake is evicted.
    pub(super) fn insert(&mut self) -> (EvictionCandidate, impl Future<Output = ()> + use<>) {
        let (number, (evict, evicted)) = (self.next_number, oneshot::channel());
        self.next_number += 1;
        let answered = AnsweredFlag::default();
        self.candidates.borrow_mut().insert(number, (Instant::now(), answered.clone(), evict));
        let eviction = async {
            if evicted.await.is_err() {
                pending::<()>().await;
            }
        };
        (EvictionCandidate { candidates: self.candidates.clone(), number, answered }, eviction)
    }

    /// Evicts the oldest handshake as soon as it is `grace` old, if there is one. Cancel safe.
    pub(super) async fn evict_oldest(&self, grace: Duration) {
        loop {
            let oldest = self.candidates.borrow().first_key_value().map(|(number, (at, ..))| (*number, *at));
            let Some((number, accepted_at)) = oldest else { return };
            // Even an elapsed timer can wait for the next tick, which would limit the rate of evictions.
            if accepted_at.elapsed() < grace {
                sleep_until(accepted_at + grace).await;
            }
            let victim = self.candidates.borrow_mut().remove(&number);
            if victim.is_some_and(|(_, answered, evict)| !answered.is_set() && evict.send(()).is_ok()) {
                return;
            }
        }
    }
}

impl EvictionCandidate {
    /// Removes the entry, because the handshake has ended or is evicted by other means.
    pub(crate) fn withdraw(&self) {
        self.candidates.borrow_mut().remove(&self.number);
    }
}
