//! A set of deadlines, keyed by timer kind.

use super::shared_map::SharedMap;
use super::time::Instant;

/// A set of deadlines with at most one per key `K`, ordered by time and then by key.
#[derive(Debug)]
pub struct Timers<K> {
    by_time: SharedMap<(Instant, K), ()>,
    by_kind: SharedMap<K, Instant>,
}

impl<K: Ord + Copy> Timers<K> {
    /// An empty set.
    pub(crate) fn new() -> Self {
        Timers { by_time: SharedMap::new(), by_kind: SharedMap::new() }
    }

    /// Sets the deadline of `kind`, replacing any previous one.
    pub(crate) fn set(&mut self, kind: K, at: Instant) {
        match self.by_kind.get_mut(&kind) {
            // Fast path: some timers are set on every event-loop turn, usually to the same
            // deadline.
            Some(old) if *old == at => return,
            Some(old) => {
                let old = std::mem::replace(old, at);
                self.by_time.remove(&(old, kind));
            }
            None => drop(self.by_kind.insert(kind, at)),
        }
        self.by_time.insert((at, kind), ());
    }

    /// Cancels the deadline of `kind`, if there is one.
    pub(crate) fn clear(&mut self, kind: K) {
        if let Some(old) = self.by_kind.remove(&kind) {
            self.by_time.remove(&(old, kind));
        }
    }

    /// The deadline of `kind`.
    pub(crate) fn get(&self, kind: K) -> Option<Instant> {
        self.by_kind.get(&kind).copied()
    }

    /// The earliest deadline and its key.
    pub(crate) fn next(&self) -> Option<(Instant, K)> {
        self.by_time.first().map(|(next, ())| *next)
    }

    /// Removes the earliest deadline and returns its key, if it is due at `now`.
    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<K> {
        let (at, kind) = self.next()?;
        if at > now {
            return None;
        }
        self.clear(kind);
        Some(kind)
    }
}

impl<K: Ord + Copy> Default for Timers<K> {
    fn default() -> Self {
        Timers::new()
    }
}

#[cfg(test)]
mod tests {
    use super::{Instant, Timers};

    #[test]
    fn setting_a_deadline_again_replaces_it() {
        let mut timers = Timers::new();
        timers.set("a", Instant::from_millis(5));
        timers.set("b", Instant::from_millis(6));
        timers.set("a", Instant::from_millis(7));
        assert_eq!(timers.next(), Some((Instant::from_millis(6), "b")));
        assert_eq!(timers.pop_due(Instant::from_millis(5)), None);
        assert_eq!(timers.pop_due(Instant::from_millis(9)), Some("b"));
        assert_eq!(timers.pop_due(Instant::from_millis(9)), Some("a"));
        assert_eq!(timers.pop_due(Instant::from_millis(9)), None);
    }
}
