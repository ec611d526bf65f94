//! The raft-rs `Ready`s of a group that wait for an fsync.

use crate::base::ids::{LogIndex, Lsn};
use bytes::Bytes;
use raft::eraftpb::Message;
use std::collections::VecDeque;

/// Maximum number of consecutive `Ready`s that may wait for the same WAL record.
const WAITING_MAX: usize = 1_024;

/// A raft-rs `Ready` whose WAL records may not be synced yet.
#[derive(Debug)]
pub(super) struct UnsyncedReady {
    /// The sequence number of the `Ready`.
    pub(super) ready: u64,
    /// The WAL record that must be synced: the last record of this `Ready`, or the group's previous
    /// record if this `Ready` wrote none.
    pub(super) needs: Lsn,
    /// Messages to send after the fsync.
    pub(super) messages: Vec<Message>,
    /// A received snapshot to apply after the fsync.
    pub(super) snapshot: Option<(LogIndex, Vec<Bytes>)>,
    /// Whether the `Ready` commits a configuration change.
    pub(super) reconfigures: bool,
}

impl UnsyncedReady {
    /// Appends this `Ready` to `steps`. While a disk write hangs, each heartbeat adds one with a response.
    /// Raft tolerates lost messages, so beyond [`WAITING_MAX`] the new one replaces the last.
    pub(super) fn append_to(self, steps: &mut VecDeque<UnsyncedReady>) {
        // The replaced `Ready` wrote no record, so no snapshot or configuration change is lost with it.
        if steps
            .len()
            .checked_sub(threshold!(UnsyncedReadies, WAITING_MAX))
            .is_some_and(|first| steps[first].needs == self.needs)
        {
            steps.pop_back();
        }
        steps.push_back(self);
    }
}

#[cfg(test)]
mod tests {
    use super::{Lsn, UnsyncedReady, VecDeque, WAITING_MAX};

    #[test]
    fn steps_behind_one_record_are_bounded_and_end_with_the_latest() {
        let mut steps = VecDeque::new();
        for ready in 0..10_000 {
            let needs = Lsn(ready.min(2_000));
            UnsyncedReady { ready, needs, messages: Vec::new(), snapshot: None, reconfigures: false }
                .append_to(&mut steps);
        }
        assert!(steps.iter().map(|step| step.ready).eq((0..1_999 + WAITING_MAX as u64).chain([9_999])));
    }
}
