//! Counts the readings that a change of the policy would delete, in the best copy.

use crate::archive::counts::ReadingCount;
use crate::archive::error::ArchiveError;
use crate::archive::policy::ArchivePolicy;
use crate::archiver::calls::PendingCall;
use crate::archiver::context::ArchiveContext;
use crate::archiver::frame::Call;
use crate::archiver::routing::{ChosenCopy, CopyChoice};
use crate::base::time::Instant;
use bytes::Bytes;
use std::task::{Poll, ready};

pub(super) enum Count {
    /// With the encoded policies before and after the change.
    Choosing(CopyChoice, Bytes, Bytes),
    Counting(ChosenCopy, PendingCall<ReadingCount>),
}

impl Count {
    pub(super) fn new(now: Instant, before: &ArchivePolicy, after: &ArchivePolicy) -> Self {
        Count::Choosing(CopyChoice::of_all(now), before.encode(), after.encode())
    }

    pub(super) fn poll(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<Result<ReadingCount, ArchiveError>> {
        loop {
            match self {
                Count::Choosing(choice, before, after) => {
                    let copy = ready!(choice.poll(cx))?;
                    let call =
                        Call::Count { epoch: copy.epoch, before: before.clone(), after: after.clone() };
                    let call = cx.call(copy.node, call);
                    *self = Count::Counting(copy, call);
                }
                Count::Counting(copy, call) => {
                    let count =
                        ready!(call.poll()).map_err(|error| ArchiveError::AtNode(copy.node, error))?;
                    let is_lower_bound = count.is_lower_bound || copy.lack.is_some();
                    return Poll::Ready(Ok(ReadingCount { is_lower_bound, ..count }));
                }
            }
        }
    }
}
