//! Keeps resent requests out of a log that already holds a backlog of them.
//!
//! The shard deduplicates requests only when it applies them. Each resend of a large backlog would
//! therefore be replicated in full, and would delay all later entries of the shard.
//!
//! A request is redundant only if it is unapplied and in the gateway's latest run of consecutive
//! sequence numbers. A resend that starts earlier is proposed whole, because it may fill a gap or
//! replace lost answers, and because answers must stay in order.

use crate::shard::GatewayId;
use std::collections::BTreeMap;

/// With fewer unapplied requests than this, resent requests are proposed again. That is cheap, and the shard
/// discards the duplicates when it applies them.
const BACKLOG_MIN: u64 = 64;

/// The requests that this leader has proposed and not yet applied.
#[derive(Debug, Default)]
pub(super) struct PendingRequests(BTreeMap<GatewayId, RequestBacklog>);

#[derive(Debug, Default)]
struct RequestBacklog {
    /// The number of unapplied entries.
    len: u64,
    /// The sequence number of the latest entry.
    last: u64,
    /// The number of entries at the end of the backlog that have consecutive sequence numbers.
    run_len: u64,
}

impl PendingRequests {
    /// Whether an unapplied entry will answer the request, so that the leader need not propose it.
    pub(super) fn is_redundant(&self, gateway: GatewayId, sequence: u64) -> bool {
        self.0.get(&gateway).is_some_and(|backlog| {
            backlog.len >= threshold!(PendingRequests, BACKLOG_MIN)
                && backlog.last.checked_sub(sequence).is_some_and(|distance| distance < backlog.run_len)
        })
    }

    /// The sequence number up to which all requests are applied or proposed, given the last `applied` one.
    pub(super) fn last_accepted(&self, gateway: GatewayId, applied: u64) -> u64 {
        let backlog = self.0.get(&gateway);
        let gapless = backlog.filter(|backlog| backlog.last.saturating_sub(backlog.run_len) <= applied);
        gapless.map_or(applied, |backlog| backlog.last.max(applied))
    }

    pub(super) fn on_proposed(&mut self, gateway: GatewayId, sequence: u64) {
        let backlog = self.0.entry(gateway).or_default();
        let continues_run = backlog.last.checked_add(1) == Some(sequence);
        backlog.run_len = if continues_run { backlog.run_len + 1 } else { 1 };
        backlog.len += 1;
        backlog.last = sequence;
    }

    pub(super) fn on_applied(&mut self, gateway: GatewayId) {
        let Some(backlog) = self.0.get_mut(&gateway) else { return };
        backlog.len -= 1;
        backlog.run_len = backlog.run_len.min(backlog.len);
        if backlog.len == 0 {
            self.0.remove(&gateway);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{GatewayId, PendingRequests};
    use std::ops::RangeInclusive;

    /// Handles the requests as a leader does, and returns the number of new entries.
    fn receive(pending: &mut PendingRequests, sequences: RangeInclusive<u64>) -> usize {
        let mut entries = 0;
        for sequence in sequences {
            if !pending.is_redundant(GatewayId::default(), sequence) {
                pending.on_proposed(GatewayId::default(), sequence);
                entries += 1;
            }
        }
        entries
    }

    #[test]
    fn a_resent_backlog_adds_only_its_new_requests() {
        let mut pending = PendingRequests::default();
        assert_eq!(receive(&mut pending, 1..=100), 100);
        assert_eq!(receive(&mut pending, 1..=101), 1);
        (0..101).for_each(|_| pending.on_applied(GatewayId::default()));
        assert!(pending.0.is_empty());
    }

    #[test]
    fn requests_behind_a_gap_are_not_accepted() {
        let mut pending = PendingRequests::default();
        receive(&mut pending, 3..=5);
        assert_eq!([1, 2, 7].map(|applied| pending.last_accepted(GatewayId::default(), applied)), [1, 5, 7]);
    }

    #[test]
    fn a_resend_that_fills_a_gap_is_proposed_whole() {
        let mut pending = PendingRequests::default();
        receive(&mut pending, 2..=100);
        assert_eq!(receive(&mut pending, 1..=100), 100);
    }

    #[test]
    fn a_resend_for_a_lost_answer_is_proposed_whole_once() {
        let mut pending = PendingRequests::default();
        receive(&mut pending, 1..=100);
        pending.on_applied(GatewayId::default());
        assert_eq!(receive(&mut pending, 1..=100), 100);
        assert_eq!(receive(&mut pending, 1..=100), 0);
    }
}
