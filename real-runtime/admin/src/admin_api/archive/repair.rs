//! Fetches the readings that other members have, and this holder lacks.

use super::calls::{FetchInventory, FetchRows, decode_page};
use super::health::is_unresolved;
use super::{TICK, holders, now_ms};
use crate::admin_api::state::ApiServer;
use broker_core::ids::NodeId;
use quorate_common::admin_types::archive::{ArchiveGap, ArchivePolicy, GapReason, LATEST_MS};
use quorate_recorder::archive::{ArchiveInventory, Digest, HOUR_MS, RowPage, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;

/// The interval of the comparisons without an open gap.
const INTERVAL: Duration = Duration::from_secs(30);
/// The interval while a gap is open.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The readings of an hour that has ended more recently may still be in flight.
const SETTLE_MS: i64 = 10 * 60_000;
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Rows from a copy with other deletions could include deleted ones.
const DELETING: &str = "a deletion is in progress";

#[derive(Default)]
struct RepairState {
    /// The version of the gaps that `compared` refers to.
    gap_version: Option<u64>,
    /// The members from which this copy has fetched all hours since its last new gap.
    compared: BTreeSet<NodeId>,
    /// The digests of fetched hours that still differ, because this copy has more rows or refuses some.
    fetched: BTreeMap<(NodeId, i64), Digest>,
}

pub(super) async fn run(server: Rc<ApiServer>) {
    let (archive, mut repair, mut last_round) = (&server.archive, RepairState::default(), Instant::now());
    loop {
        archive.wait(TICK).await;
        let Some(policy) = server.holder_policy().filter(|_| archive.barriers.lag().is_some()) else {
            repair = RepairState::default();
            continue;
        };
        let summary = archive.copy.state().summary.clone();
        // Until all filters are in effect, the start of one cannot be told from a gap.
        let is_settled = policy.filters.iter().all(|filter| filter.since_ms.is_some());
        if summary.is_over_budget || summary.has_open_deletions || !is_settled {
            continue;
        }
        let has_open_gap = summary.gaps.iter().any(|gap| !gap.is_final);
        let is_new = repair.gap_version != Some(summary.gap_version);
        if is_new {
            repair = RepairState { gap_version: Some(summary.gap_version), ..RepairState::default() };
        }
        if has_open_gap && (is_new || last_round.elapsed() >= RETRY_INTERVAL)
            || last_round.elapsed() >= INTERVAL
        {
            let error = repair.round(&server, &policy, has_open_gap).await.err();
            archive.observations.borrow_mut().repair_error = error;
            last_round = Instant::now();
        }
    }
}

impl RepairState {
    /// Compares this copy with each member. Fails if a holder could not be compared.
    async fn round(
        &mut self,
        server: &ApiServer,
        policy: &ArchivePolicy,
        has_open_gap: bool,
    ) -> Result<(), String> {
        let (own, mut result, mut differing) = (server.cluster.own_id(), Ok(()), Vec::new());
        // A former holder may have the only other copy.
        let members: BTreeSet<NodeId> = holders(policy).chain(server.cluster.connected_peers()).collect();
        for member in members.into_iter().filter(|member| *member != own) {
            let is_open = server.archive.copy.state().summary.gaps.iter().any(|gap| !gap.is_final);
            let (is_whole, is_holder) =
                (is_open && !self.compared.contains(&member), policy.holders.contains(&member.0));
            match self.compare(server, policy, member, is_whole).await {
                Ok(is_equal) => differing.extend((!is_equal && is_holder).then_some(member)),
                Err(error) if is_holder => result = Err(format!("node {member}: {error}")),
                Err(_) => {}
            }
        }
        server.archive.observations.borrow_mut().differing = differing;
        if has_open_gap && holders(policy).all(|holder| holder == own || self.compared.contains(&holder)) {
            self.finalize_gaps(server).await?;
        }
        result
    }

    /// Fetches the differing hours: all if `is_whole`, and otherwise the settled ones. Returns whether the settled
    /// hours are then equal.
    async fn compare(
        &mut self,
        server: &ApiServer,
        policy: &ArchivePolicy,
        member: NodeId,
        is_whole: bool,
    ) -> Result<bool, String> {
        let settled_hours = (now_ms() - SETTLE_MS) / HOUR_MS;
        let settled = |inventory: &ArchiveInventory| {
            let hours =
                inventory.hours.range(..settled_hours).map(|(hour, digest)| (*hour, *digest)).collect();
            ArchiveInventory { hours, ..ArchiveInventory::default() }.total()
        };
        let own = server.write_archive(move |store| Ok(store.inventory(true))).await?;
        let request = FetchInventory { unless_settled: (!is_whole).then(|| (settled_hours, settled(&own))) };
        let theirs = server.cluster.call_one(member, &request, CALL_TIMEOUT).await?;
        // Without the latest policy, the other copy has no gap for an import that it has missed.
        if policy.imports.iter().any(|import| !theirs.imports.contains(&import.id)) {
            return Err("it has not learned of the latest import".to_owned());
        }
        let own = match theirs.inventory.hours.is_empty() {
            true => own,
            false => server.write_archive(|store| store.merge().map(|()| store.inventory(true))).await?,
        };
        let deletions = own.deletions;
        if deletions.is_none() || deletions != theirs.inventory.deletions {
            return Err(DELETING.to_owned());
        }
        let is_known = |hour, digest| {
            own.hours.get(&hour) == Some(&digest) || self.fetched.get(&(member, hour)) == Some(&digest)
        };
        let ranges = theirs.inventory.ranges(is_known);
        for mut range in ranges.iter().cloned() {
            loop {
                let page = server.cluster.call_one(member, &FetchRows(range.clone()), CALL_TIMEOUT).await?;
                let insert = move |store: &mut Store| {
                    let RowPage { rows, next } = decode_page(&page)?;
                    (store.deletions() == deletions)
                        .then(|| store.insert(&rows, false).map(|_| next))
                        .transpose()
                };
                range.after = server.write_archive(insert).await?.ok_or(DELETING)?;
                if range.after.is_none() {
                    break;
                }
            }
        }
        // The gaps of the inventory say nothing about the pages of a file that has replaced its own.
        let without_hours = FetchInventory { unless_settled: Some((0, Digest::default())) };
        if !ranges.is_empty()
            && server.cluster.call_one(member, &without_hours, CALL_TIMEOUT).await?.epoch != theirs.epoch
        {
            return Err("its file was opened again during the repair".to_owned());
        }
        let own = server.write_archive(|store| Ok(store.inventory(true))).await?;
        self.fetched.retain(|(other, _), _| *other != member);
        let differing =
            theirs.inventory.hours.iter().filter(|(hour, digest)| own.hours.get(hour) != Some(digest));
        self.fetched.extend(differing.map(|(hour, digest)| ((member, *hour), *digest)));

        let is_equal = theirs.is_settled_equal || settled(&own) == settled(&theirs.inventory);
        let mut gaps = theirs.inventory.gaps;
        let unsettled = ArchiveGap {
            from_ms: settled_hours * HOUR_MS,
            to_ms: LATEST_MS,
            reason: GapReason::NoCopy,
            is_final: false,
        };
        gaps.extend((!is_whole).then_some(unsettled));
        // An open gap needs a whole comparison, because its readings can have any arrival time.
        if is_whole || own.gaps.iter().all(|gap| gap.is_final) {
            self.reconcile(server, gaps).await?;
        }
        self.compared.extend((is_whole && theirs.has_passed_barrier).then_some(member));
        Ok(is_equal || !theirs.is_complete)
    }

    /// Intersects the gaps with `theirs`. A newer gap needs another round.
    async fn reconcile(&self, server: &ApiServer, theirs: Vec<ArchiveGap>) -> Result<(), String> {
        let gap_version = self.gap_version;
        server
            .write_archive(move |store| match Some(store.gap_version()) == gap_version {
                true => store.reconcile_with_member(theirs),
                false => Ok(()),
            })
            .await
    }

    /// Makes the open gaps final, unless there is a newer one, and keeps the latest for its alert.
    async fn finalize_gaps(&self, server: &ApiServer) -> Result<(), String> {
        let gap_version = self.gap_version;
        let finalize = move |store: &mut Store| {
            if Some(store.gap_version()) != gap_version {
                return Ok(None);
            }
            // A spent budget has its own alert.
            let is_loss = |gap: &ArchiveGap| is_unresolved(gap) && gap.reason != GapReason::DiskBudget;
            let latest = store.inventory(true).gaps.into_iter().rfind(is_loss);
            store.reconcile(None, true).map(|()| latest)
        };
        if let Some(gap) = server.write_archive(finalize).await? {
            server.archive.observations.borrow_mut().new_gap = Some((gap, Instant::now()));
        }
        Ok(())
    }
}
