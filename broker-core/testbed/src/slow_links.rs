//! Links with a limited rate between a testbed's nodes.

use super::TICK;
use std::collections::BTreeMap;

/// The limited links, by sender and receiver.
#[derive(Default)]
pub struct SlowLinks(BTreeMap<(u32, u32), SlowLink>);

#[derive(Default)]
struct SlowLink {
    bytes_per_tick: usize,
    /// The bytes that may still arrive in this tick.
    credit: usize,
    /// Whether a frame is too large for the remaining `credit` of bytes. It holds up all later frames.
    is_blocked: bool,
    carried_bytes: usize,
}

impl SlowLinks {
    /// Limits both directions of the links between `node` and the `others`.
    pub fn limit(&mut self, node: u32, others: impl IntoIterator<Item = u32>, mbit_per_s: usize) {
        let bytes_per_tick = mbit_per_s * 125 * TICK.as_millis() as usize;
        for ends in others.into_iter().flat_map(|other| [(node, other), (other, node)]) {
            self.0.insert(ends, SlowLink { bytes_per_tick, ..SlowLink::default() });
        }
    }

    /// The bytes that have arrived over all limited links.
    pub fn carried_bytes(&self) -> usize {
        self.0.values().map(|link| link.carried_bytes).sum()
    }

    pub(super) fn on_tick(&mut self) {
        for link in self.0.values_mut() {
            let saved = if std::mem::take(&mut link.is_blocked) { link.credit } else { 0 };
            link.credit = saved + link.bytes_per_tick;
        }
    }

    /// Whether the next frame of a link arrives in this tick.
    pub(super) fn carries(&mut self, ends: (u32, u32), bytes: usize) -> bool {
        let Some(link) = self.0.get_mut(&ends) else { return true };
        link.is_blocked |= bytes > link.credit;
        if !link.is_blocked {
            link.credit -= bytes;
            link.carried_bytes += bytes;
        }
        !link.is_blocked
    }
}
