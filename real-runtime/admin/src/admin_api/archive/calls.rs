//! The requests that members send each other about their copies.

use super::barrier;
use super::maintenance::await_deletions;
use super::queries::{CancelQuery, ReadQuery, StartQuery};
use super::routing::PrepareQuery;
use crate::admin_api::state::ApiServer;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_common::admin_types::archive::{
    ArchiveGap, ArchivePolicy, CopyStatus, Deletion, ImportResult, ReadingCount,
};
use quorate_common::filter_sets::covers;
use quorate_node::node::member_calls::MemberCall;
use quorate_recorder::archive::{ArchiveError, ArchiveInventory, Digest, RowPage, RowRange, Store};
use serde::{Deserialize, Serialize};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

const BARRIER_TIMEOUT: Duration = Duration::from_secs(10);
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// How long [`AwaitPurge`] waits.
pub(in crate::admin_api) const PURGE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long [`CountExcluded`] counts.
pub(in crate::admin_api) const COUNT_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest page whose Base64 fits into a frame.
const PAGE_BYTES_MAX: usize = 200 << 20;

macro_rules! member_calls {
    ($($call:ident $name:literal -> $response:ty,)*) => {
        $(impl MemberCall for $call {
            const NAME: &'static str = $name;
            type Response = $response;
        })*

        pub(super) fn register(server: &Rc<ApiServer>) {
            let calls = server.cluster.node().borrow().member_calls();
            $({
                let server = Rc::downgrade(server);
                calls.register(async move |call: $call| call.run(&*server.upgrade().ok_or("the node has stopped")?).await);
            })*
        }
    };
}

member_calls! {
    FetchStatus "archive_status" -> Option<CopyStatus>,
    FetchInventory "archive_inventory" -> InventoryResponse,
    FetchRows "archive_rows" -> String,
    ImportRows "archive_import" -> Option<ImportResult>,
    ImportCoverage "archive_coverage" -> (),
    FetchTime "archive_time" -> i64,
    AwaitBarrier "archive_barrier" -> bool,
    AwaitPurge "archive_await_purge" -> bool,
    CountExcluded "archive_count" -> ReadingCount,
    ClearLastValues "archive_clear_last_values" -> (),
    PrepareQuery "archive_prepare" -> Option<super::routing::CopyReadiness>,
    StartQuery "archive_start_query" -> Result<(), super::queries::QueryFailure>,
    ReadQuery "archive_read_query" -> super::queries::EncodedChunk,
    CancelQuery "archive_cancel_query" -> (),
}

#[derive(Serialize, Deserialize)]
pub(super) struct FetchStatus {
    /// Whether the copy first stores its queue, so that it counts the latest readings.
    pub(super) is_exact: bool,
}

impl FetchStatus {
    async fn run(self, server: &ApiServer) -> Result<Option<CopyStatus>, String> {
        // The status itself reports a copy that lags or fails.
        if self.is_exact && server.holder_policy().is_some() {
            let flush = async {
                _ = barrier::pass(server, STATUS_TIMEOUT).await;
                _ = server.write_archive(Store::merge).await;
            };
            _ = timeout(STATUS_TIMEOUT, flush).await;
        }
        Ok(server.copy_status())
    }
}

/// Asks for the member's system time.
#[derive(Serialize, Deserialize)]
pub(super) struct FetchTime;

impl FetchTime {
    async fn run(self, _: &ApiServer) -> Result<i64, String> {
        Ok(super::now_ms())
    }
}

/// Asks for all hours, after a barrier.
#[derive(Serialize, Deserialize)]
pub(in crate::admin_api) struct FetchInventory {
    /// Instead asks for the hours before this one, and for none if they have this digest.
    pub(in crate::admin_api) unless_settled: Option<(i64, Digest)>,
}

#[derive(Serialize, Deserialize)]
pub(in crate::admin_api) struct InventoryResponse {
    pub(in crate::admin_api) inventory: ArchiveInventory,
    pub(super) has_passed_barrier: bool,
    pub(super) is_settled_equal: bool,
    pub(super) is_complete: bool,
    /// Changes whenever the member opens its file again.
    pub(super) epoch: u64,
    /// The imports that the inventory accounts for.
    #[serde(default)]
    pub(super) imports: Vec<u64>,
}

impl FetchInventory {
    async fn run(self, server: &ApiServer) -> Result<InventoryResponse, String> {
        let is_whole = self.unless_settled.is_none();
        let began_ms = super::now_ms();
        let has_passed_barrier = is_whole && barrier::pass(server, BARRIER_TIMEOUT).await.is_ok();
        if has_passed_barrier {
            await_deletions(server, BARRIER_TIMEOUT, |summary| summary.has_open_deletions).await?;
        }
        let read = move |store: &mut Store| {
            // A settled hour can have staged rows too, from a late queue.
            if is_whole || store.has_staged_before(self.unless_settled.map_or(0, |(hour, _)| hour))? {
                store.merge()?;
            }
            // The file may have been opened again since the barrier.
            let has_passed_barrier = has_passed_barrier && store.is_attached();
            Ok((
                store.inventory(has_passed_barrier),
                has_passed_barrier,
                store.epoch(),
                store.imports().to_vec(),
            ))
        };
        let (mut inventory, has_passed_barrier, epoch, imports) = server.write_archive(read).await?;
        let first_epoch = server.archive.copy.first_epoch.get().map_or_else(super::random_u64, Ok)?;
        server.archive.copy.first_epoch.set(Some(first_epoch));
        let epoch = first_epoch.wrapping_add(epoch);
        if has_passed_barrier {
            inventory.synced_ms = began_ms;
        }
        let is_settled_equal = self.unless_settled.is_some_and(|(end, digest)| {
            inventory.hours.retain(|hour, _| *hour < end);
            inventory.total() == digest
        });
        if is_settled_equal {
            inventory.hours.clear();
        }
        let is_complete = server.copy_status().is_some_and(|status| status.problem.is_none());
        Ok(InventoryResponse { inventory, has_passed_barrier, is_settled_equal, is_complete, epoch, imports })
    }
}

/// Asks for a [`RowPage`], in Base64.
#[derive(Serialize, Deserialize)]
pub(in crate::admin_api) struct FetchRows(pub(in crate::admin_api) RowRange);

impl FetchRows {
    async fn run(self, server: &ApiServer) -> Result<String, String> {
        server.read_archive(move |view| encode_page(&view.page(&self.0, &|_| true)?.encode())).await
    }
}

pub(in crate::admin_api) fn encode_page(page: &[u8]) -> Result<String, ArchiveError> {
    match page.len() <= PAGE_BYTES_MAX {
        true => Ok(STANDARD.encode(page)),
        false => Err(ArchiveError::Other(format!(
            "a reading exceeds {} MiB, and cannot be copied",
            PAGE_BYTES_MAX >> 20
        ))),
    }
}

pub(super) fn decode_page(text: &str) -> Result<RowPage, ArchiveError> {
    let page = STANDARD.decode(text).ok().and_then(|bytes| RowPage::decode(&bytes));
    page.ok_or_else(|| ArchiveError::Other("a member has sent malformed readings".to_owned()))
}

/// Adds a [`RowPage`] in Base64 to a holder's copy.
#[derive(Serialize, Deserialize)]
pub(in crate::admin_api) struct ImportRows(pub(in crate::admin_api) String);

impl ImportRows {
    async fn run(self, server: &ApiServer) -> Result<Option<ImportResult>, String> {
        if server.holder_policy().is_none() {
            return Ok(None);
        }
        server.write_archive(move |store| store.insert(&decode_page(&self.0)?.rows, true).map(Some)).await
    }
}

/// Tells a holder that it has stored all rows of an import.
#[derive(Serialize, Deserialize)]
pub(in crate::admin_api) struct ImportCoverage {
    /// The ID under which the policy will list the import.
    pub(in crate::admin_api) id: Option<u64>,
    /// The gaps of the imported file, if that is a whole copy.
    pub(in crate::admin_api) gaps: Option<Vec<ArchiveGap>>,
    pub(in crate::admin_api) is_foreign: bool,
}

impl ImportCoverage {
    async fn run(self, server: &ApiServer) -> Result<(), String> {
        // A new copy records its first gap only when it subscribes.
        barrier::pass(server, BARRIER_TIMEOUT).await?;
        let apply = move |store: &mut Store| {
            match self.gaps {
                Some(gaps) if self.is_foreign => store.inherit_gaps(&gaps)?,
                Some(gaps) => store.reconcile(Some(&gaps), false)?,
                None => {}
            }
            self.id.map_or(Ok(()), |id| store.finish_import(id))
        };
        server.write_archive(apply).await
    }
}

/// Waits until a holder has the subscriptions of the policy, and has stored its queue. Returns whether its copy is
/// then complete.
#[derive(Serialize, Deserialize)]
pub(super) struct AwaitBarrier;

impl AwaitBarrier {
    async fn run(self, server: &ApiServer) -> Result<bool, String> {
        barrier::pass(server, BARRIER_TIMEOUT / 2).await.map(|()| server.archive_problem().is_none())
    }
}

/// Waits until the member's file lacks the readings of all deletions.
#[derive(Serialize, Deserialize)]
pub(in crate::admin_api) struct AwaitPurge;

impl AwaitPurge {
    async fn run(self, server: &ApiServer) -> Result<bool, String> {
        await_deletions(server, PURGE_TIMEOUT, |summary| summary.has_open_deletions).await
    }
}

/// Counts the readings that the policy `after` excludes, and `before` keeps.
#[derive(Serialize, Deserialize)]
pub(in crate::admin_api) struct CountExcluded {
    pub(in crate::admin_api) before: ArchivePolicy,
    pub(in crate::admin_api) after: ArchivePolicy,
}

impl CountExcluded {
    async fn run(self, server: &ApiServer) -> Result<ReadingCount, String> {
        // The count runs on a thread of its own, outside the runtime's clock.
        let began = Instant::now();
        let is_late = move || began.elapsed() >= COUNT_TIMEOUT;
        server.read_archive(move |view| view.count_excluded([&self.before, &self.after], &is_late)).await
    }
}

/// Empties the member's last values of topics, if they are among the deleted readings.
#[derive(Serialize, Deserialize)]
pub(in crate::admin_api) struct ClearLastValues(pub(in crate::admin_api) Deletion);

impl ClearLastValues {
    async fn run(self, server: &ApiServer) -> Result<(), String> {
        let Deletion { filter, since_ms, until_ms, .. } = self.0;
        if let Some(activity) = server.cluster.node().borrow_mut().activity() {
            activity.topics.clear_values(&|topic, time_ms| {
                (since_ms..until_ms).contains(&(time_ms as i64)) && covers(&filter, topic)
            });
        }
        Ok(())
    }
}
