//! The calls between members, which travel in `AdminFrame::Archive`. The order of variants and fields is part of the
//! peer protocol.

use crate::archive::copy_state::{CopyCoverage, SubscriptionTimes};
use crate::archive::counts::{ImportResult, ReadingCount};
use crate::archive::error::{CopyError, Incompleteness};
use crate::archive::gaps::ArchiveGap;
use crate::archive::inventory::{ArchiveInventory, Digest};
use crate::archive::policy::ArchiveImport;
use crate::archive::row::{LATEST_MS, Row, RowPage, RowRange};
use crate::archive::store::QueryChunk;
use crate::base::format;
use crate::base::time::Duration;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// How long a copy waits for the barrier before an inventory or an import, and then for its deletions.
pub(super) const BARRIER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long [`Call::AwaitPurge`] waits.
pub(super) const PURGE_TIMEOUT: Duration = Duration::from_secs(30);

/// A call or its reply. The number identifies the call at the member that has sent it.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum ArchiveFrame {
    Call(u64, Call),
    Reply(u64, Result<Reply, CopyError>),
}

/// A request to a member. One with an `epoch` fails if the member has opened its file again since.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Call {
    Status,
    /// Asks for all hours, after a barrier.
    Inventory,
    /// Asks for the hours before `end`, unless they have this digest.
    SettledInventory {
        end: i64,
        digest: Digest,
    },
    Page {
        epoch: u32,
        range: RowRange,
    },
    Import(Vec<Row>),
    /// Tells a holder that it has stored all rows of an import.
    FinishImport {
        epoch: u32,
        /// The entry that the policy will list.
        import: Option<ArchiveImport>,
        coverage: Option<CopyCoverage>,
        is_foreign: bool,
    },
    /// Waits until a holder has the subscriptions of the policy, and has stored its queue. Asks whether its copy is
    /// then complete.
    Barrier,
    /// Waits until the member's file has finished the deletions of this revision of the settings.
    AwaitPurge {
        revision: u64,
    },
    /// Counts the readings that the encoded policy `after` excludes, and `before` keeps.
    Count {
        epoch: u32,
        before: Bytes,
        after: Bytes,
    },
    /// Makes a holder's copy current for a query of `period`.
    Prepare {
        period: Range<i64>,
        /// Whether the caller will ask the other copies next, so that this one should not wait long.
        is_brief: bool,
    },
    StartQuery {
        epoch: u32,
        query: u64,
        request: Bytes,
    },
    /// Asks for the next chunk. The reply has none if the query is slow.
    NextChunk(u64),
    EndQuery(u64),
}

/// A value that a [`Reply`] can have.
pub(super) trait ReplyValue: Sized {
    fn of(reply: Reply) -> Option<Self>;
}

macro_rules! replies {
    ($($variant:ident($value:ty),)*) => {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        pub(super) enum Reply {
            $($variant($value),)*
        }

        $(impl ReplyValue for $value {
            fn of(reply: Reply) -> Option<Self> {
                if let Reply::$variant(value) = reply { Some(value) } else { None }
            }
        })*
    };
}

replies! {
    Done(()),
    Status(MemberStatus),
    Inventory(InventoryReply),
    Page(RowPage),
    Imported((u32, ImportResult)),
    IsComplete(bool),
    Count(ReadingCount),
    Readiness(Readiness),
    Chunk(Option<QueryChunk>),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct MemberStatus {
    /// The system time.
    pub(super) time_ms: i64,
    /// Whether the member is a holder without a [problem](crate::archive::error::CopyProblem).
    pub(super) is_complete: bool,
    /// Whether the member's file has reached its budget.
    pub(super) is_full: bool,
    pub(super) subscriptions: SubscriptionTimes,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct InventoryReply {
    pub(super) epoch: u32,
    pub(super) inventory: ArchiveInventory,
    /// The member's clock.
    pub(super) time_ms: i64,
    pub(super) has_passed_barrier: bool,
    /// Whether the hours are left out, because they have the caller's digest.
    pub(super) is_settled_equal: bool,
    pub(super) is_complete: bool,
}

/// The ability of one copy to answer a query.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Readiness {
    pub(super) epoch: u32,
    pub(super) lack: Option<Incompleteness>,
    /// The length of the open gaps in the period. Any other open gap counts as 1, because its readings can have any
    /// arrival time.
    pub(super) open_ms: i64,
    /// The length of the final gaps in the period.
    pub(super) final_ms: i64,
    /// Whether the copy has an open gap at any time that another copy may fill.
    pub(super) is_fetching: bool,
}

impl Readiness {
    /// Whether the copy has everything that it can know of.
    pub(super) fn is_complete(&self) -> bool {
        self.lack.is_none() && self.open_ms == 0
    }
}

impl Call {
    /// The time after which both members give up.
    pub(super) fn timeout(&self) -> Duration {
        Duration::from_secs(match self {
            Call::Status => 3,
            Call::Prepare { is_brief: true, .. } => 8,
            Call::Barrier => 10,
            Call::Prepare { .. } => 12,
            Call::Count { .. } | Call::StartQuery { .. } | Call::NextChunk(_) | Call::EndQuery(_) => 20,
            Call::Inventory | Call::SettledInventory { .. } | Call::Import(_) | Call::FinishImport { .. } => {
                30
            }
            Call::AwaitPurge { .. } => PURGE_TIMEOUT.as_secs() + 5,
            Call::Page { .. } => 300,
        })
    }
}

impl ArchiveFrame {
    pub(super) fn encode(&self) -> Bytes {
        postcard::to_allocvec(self).expect("encoding into memory does not fail").into()
    }

    /// Returns `None` if `bytes` are not a frame, or if it has an impossible time.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        format::exactly(bytes).filter(|frame| match frame {
            ArchiveFrame::Call(_, Call::Import(rows))
            | ArchiveFrame::Reply(_, Ok(Reply::Page(RowPage { rows, .. }))) => rows.iter().all(Row::is_valid),
            ArchiveFrame::Call(_, Call::FinishImport { coverage, .. }) => {
                coverage.iter().flat_map(|it| &it.gaps).all(ArchiveGap::is_valid)
            }
            ArchiveFrame::Reply(_, Ok(Reply::Inventory(reply))) => {
                reply.inventory.is_valid() && (0..=LATEST_MS).contains(&reply.time_ms)
            }
            ArchiveFrame::Reply(_, Ok(Reply::Status(status))) => (0..=LATEST_MS).contains(&status.time_ms),
            _ => true,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{ArchiveFrame, Call, InventoryReply, MemberStatus, Readiness, Reply};
    use crate::archive::copy_state::{CopyCoverage, SubscriptionTimes};
    use crate::archive::counts::{ImportResult, ReadingCount};
    use crate::archive::error::{CopyError, Incompleteness, StoreError};
    use crate::archive::gaps::{ArchiveGap, GapReason};
    use crate::archive::inventory::{ArchiveInventory, Digest};
    use crate::archive::policy::{ArchiveImport, ArrivalPeriod};
    use crate::archive::row::{Row, RowCursor, RowPage, RowRange};
    use crate::archive::store::QueryChunk;
    use crate::base::format::tests::check_golden_bytes;

    fn row(arrived_ms: i64) -> Row {
        Row {
            topic: "t".into(),
            arrived_ms,
            id: -2,
            qos: 1,
            retain: true,
            properties: None,
            payload: "21".into(),
        }
    }

    #[test]
    fn encodings_are_stable() {
        let (epoch, gaps) = (300, vec![ArchiveGap::open(1, 2, GapReason::MissedImport)]);
        let cursor = Some(RowCursor { topic: "t".to_owned(), arrived_ms: 3, id: 4 });
        let calls = [
            Call::Status,
            Call::Inventory,
            Call::SettledInventory { end: 5, digest: Digest(1, -2) },
            Call::Page { epoch, range: RowRange { since_ms: 1, until_ms: 9, after: cursor.clone() } },
            Call::Import(vec![row(7)]),
            Call::FinishImport {
                epoch,
                import: Some(ArchiveImport { id: 8, period: ArrivalPeriod { from_ms: 1, to_ms: 2 } }),
                coverage: Some(CopyCoverage { gaps: gaps.clone(), imports: vec![7] }),
                is_foreign: true,
            },
            Call::Barrier,
            Call::AwaitPurge { revision: 6 },
            Call::Count { epoch, before: "a".into(), after: "b".into() },
            Call::Prepare { period: 1..9, is_brief: true },
            Call::StartQuery { epoch, query: 4, request: "q".into() },
            Call::NextChunk(4),
            Call::EndQuery(4),
        ];
        let subscriptions = SubscriptionTimes([("#".to_owned(), (1, 2))].into());
        let inventory = ArchiveInventory {
            hours: [(5, Digest(1, -2))].into(),
            gaps,
            imports: vec![8],
            synced_ms: 3,
            deletions: Some(0),
        };
        let lack = Some(Incompleteness::Unconfirmed { synced_ms: 3, cause: CopyError::QueueBacklog });
        let replies = [
            Ok(Reply::Done(())),
            Ok(Reply::Status(MemberStatus { time_ms: 9, is_complete: true, is_full: false, subscriptions })),
            Ok(Reply::Inventory(InventoryReply {
                epoch,
                inventory,
                time_ms: 9,
                has_passed_barrier: true,
                is_settled_equal: false,
                is_complete: true,
            })),
            Ok(Reply::Page(RowPage { rows: vec![row(7)], next: cursor })),
            Ok(Reply::Imported((epoch, ImportResult { added: 1, known: 2, excluded: 3 }))),
            Ok(Reply::IsComplete(true)),
            Ok(Reply::Count(ReadingCount { readings: 2, topics: 1, is_lower_bound: true })),
            Ok(Reply::Readiness(Readiness { epoch, lack, open_ms: 1, final_ms: 2, is_fetching: true })),
            Ok(Reply::Chunk(Some(QueryChunk::Failed("why".to_owned())))),
            Err(CopyError::Store(StoreError::Other("why".to_owned()))),
            Err(CopyError::QueryFailed("why".to_owned())),
        ];
        let calls = calls.map(|call| ("Call", ArchiveFrame::Call(1, call)));
        let replies = replies.map(|reply| ("Reply", ArchiveFrame::Reply(1, reply)));
        let frames = Vec::from_iter(calls.into_iter().chain(replies));
        check_golden_bytes(
            "ArchiveFrame",
            |bytes| ArchiveFrame::decode(bytes),
            ArchiveFrame::encode,
            &frames,
        );
    }

    #[test]
    fn a_frame_with_an_impossible_time_is_refused() {
        assert_eq!(ArchiveFrame::decode(&ArchiveFrame::Call(1, Call::Import(vec![row(-1)])).encode()), None);
    }
}
