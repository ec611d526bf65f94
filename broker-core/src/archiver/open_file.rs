//! The rules of an open file: the rows that it admits, and the gaps that it opens and closes.
//!
//! Its state is ahead of the store by the jobs in flight. That is safe, because the store runs them in order, and
//! a failed job ends this value.

use crate::archive::budget::{ArchiveBudget, BudgetRule, FileUsage};
use crate::archive::copy_state::{CopyCoverage, CopyState};
use crate::archive::exclusions::{self, RowExclusions};
use crate::archive::gaps::{self, ArchiveGap, GapReason, MemberGaps};
use crate::archive::inventory::{ArchiveInventory, HourDigests};
use crate::archive::policy::{ArchiveImport, ArchivePolicy, ArrivalPeriod};
use crate::archive::policy_change::IMPORTS_MAX;
use crate::archive::row::{LATEST_MS, Row};
use crate::archive::store::StoreUsage;
use std::rc::Rc;
use std::sync::Arc;

/// A file also remembers imports that failed before the policy listed them, so it needs a longer list.
const REMEMBERED_IMPORTS_MAX: usize = 4 * IMPORTS_MAX;

/// A smaller change of the system time may be drift.
const CLOCK_JUMP_MS_MIN: i64 = 250;

pub(super) struct OpenFile {
    /// Differs each time that the node opens a file.
    pub(super) epoch: u32,
    pub(super) state: CopyState,
    /// Whether `state` has a change that must not wait for the next commit of readings.
    pub(super) is_dirty: bool,
    /// Increases whenever a gap is added or grows.
    pub(super) gap_version: u64,
    /// The figures after the last finished job.
    pub(super) usage: StoreUsage,
    pub(super) budget: ArchiveBudget,
    pub(super) policy: Rc<ArchivePolicy>,
    /// The retention, and the deletions that are not finished.
    pub(super) exclusions: Arc<RowExclusions>,
    /// The position at which the purge of `exclusions` continues, unless it has finished.
    pub(super) purge_from: Option<u64>,
    /// While the copy is stopped, the end of the gap that records the stop.
    stopped_ms: Option<i64>,
}

impl OpenFile {
    pub(super) fn new(epoch: u32, state: CopyState, usage: StoreUsage, policy: &Rc<ArchivePolicy>) -> Self {
        let mut file = OpenFile {
            epoch,
            state,
            is_dirty: false,
            gap_version: 0,
            usage,
            budget: ArchiveBudget::default(),
            policy: Rc::default(),
            exclusions: Arc::default(),
            purge_from: None,
            stopped_ms: None,
        };
        file.set_policy(policy);
        file
    }

    /// Applies `policy` to later rows, and starts the purge of the existing ones.
    pub(super) fn set_policy(&mut self, policy: &Rc<ArchivePolicy>) {
        if Rc::ptr_eq(&self.policy, policy) {
            return;
        }
        self.policy = policy.clone();
        let exclusions = RowExclusions::new(policy, &self.state.deleted);
        if exclusions != *self.exclusions {
            self.exclusions = Arc::new(exclusions);
            self.purge_from = Some(0);
        }
        let before = self.state.clone();
        self.state.data_set = Some(policy.id.clone());
        // Imported readings pass through no queue, so only this list reveals that they are missing.
        for ArchiveImport { id, period } in &policy.imports {
            if !self.state.imports.contains(id) {
                self.add_gap(period.from_ms, period.to_ms, GapReason::MissedImport);
                self.remember_import(*id);
            }
        }
        self.repeat_gaps_after_start();
        self.is_dirty |= self.state != before;
        self.count_filter_starts();
    }

    /// Counts the starts of subscribed filters, and opens a gap for each that preceded the subscription. This follows
    /// each change of the policy, because the next one may remove the filter.
    pub(super) fn count_filter_starts(&mut self) {
        for filter in &self.policy.clone().filters {
            let queue = &mut self.state.queue;
            if let Some((since_ms, at_ms)) = filter.since_ms.zip(queue.subscriptions.of(filter))
                && queue.starting.remove(&filter.filter)
            {
                queue.filter_starts += 1;
                self.is_dirty = true;
                if at_ms > since_ms {
                    self.add_gap(since_ms + 1, at_ms, GapReason::NotSubscribed);
                }
            }
        }
    }

    /// Stops or resumes the copy. A stopped copy's queue takes no new readings, so that period is a gap. The readings
    /// that the queue already has are still stored, up to the budget.
    pub(super) fn apply_budget(&mut self, rule: BudgetRule, is_holder: bool, now_ms: i64) {
        let is_discarding = self.state.queue.discarded_ms.is_some();
        let usage = FileUsage { bytes: self.usage.bytes, is_stopped: self.is_stopped(), is_discarding };
        self.budget = rule.budget(self.usage.disk, usage);
        // A former holder has no queue, and misses nothing.
        let is_stopped = self.budget.is_stopped && is_holder;
        if is_stopped != self.is_stopped() {
            self.extend_stop(now_ms);
            self.stopped_ms = is_stopped.then_some(now_ms);
        }
    }

    pub(super) fn extend_stop(&mut self, now_ms: i64) {
        if let Some(from_ms) = self.stopped_ms {
            self.add_gap(from_ms, now_ms, GapReason::DiskBudget);
            self.stopped_ms = Some(now_ms);
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped_ms.is_some()
    }

    /// Whether even the readings of the queue are discarded.
    pub(super) fn is_full(&self) -> bool {
        self.usage.bytes >= self.budget.discard_bytes
    }

    /// Whether rows from other files are refused.
    pub(super) fn is_over_budget(&self) -> bool {
        self.is_stopped() || self.is_full()
    }

    /// Whether a deletion awaits [`OpenFile::finish_deletions`].
    pub(super) fn has_open_deletions(&self) -> bool {
        self.exclusions.has_deletions()
    }

    /// Whether the file may still have rows of a requested deletion.
    pub(super) fn is_purging(&self) -> bool {
        self.has_open_deletions() && self.purge_from.is_some()
    }

    /// Ends the deletions of `policy`, unless the policy has others by now or their rows remain. The caller has stored
    /// all readings that preceded them. Later readings are accepted, even if a wrong clock dates them back.
    pub(super) fn finish_deletions(&mut self, policy: &ArchivePolicy) {
        if policy.deletions == self.policy.deletions && self.purge_from.is_none() {
            self.state.finish_deletions(policy);
            self.exclusions = Arc::new(RowExclusions::new(&self.policy, &self.state.deleted));
            self.is_dirty = true;
        }
    }

    /// See [`ArchiveInventory::deletions`].
    pub(super) fn deletions(&self) -> Option<u64> {
        let hashes = self.policy.deletions.iter().map(exclusions::hash);
        (!self.has_open_deletions()).then(|| hashes.fold(0, u64::wrapping_add))
    }

    /// Removes the rows that the policy excludes. If they `are_old`, finished deletions exclude them too.
    pub(super) fn admit(&self, rows: &mut Vec<Row>, are_old: bool) {
        let all = are_old.then(|| RowExclusions::new(&self.policy, &[]));
        let mut is_excluded = all.as_ref().unwrap_or(&self.exclusions).matcher();
        rows.retain(|row| !is_excluded(row));
    }

    /// The merged rows and the gaps. Unless the copy `has_passed_barrier`, it vouches only for the time before
    /// `synced_ms`.
    pub(super) fn inventory(
        &self,
        hours: HourDigests,
        synced_ms: i64,
        has_passed_barrier: bool,
    ) -> ArchiveInventory {
        let mut inventory =
            ArchiveInventory { synced_ms, deletions: self.deletions(), ..self.state.inventory(hours) };
        let unconfirmed = ArchiveGap::open(synced_ms, LATEST_MS, GapReason::NoCopy);
        inventory.gaps.extend((!has_passed_barrier).then_some(unconfirmed));
        inventory
    }

    /// Opens a gap for the readings since the last barrier. It ends after the archive's start, whatever the clock says.
    pub(super) fn add_unsynced_gap(&mut self, now_ms: i64, reason: GapReason) {
        match (self.state.synced_ms, self.policy.started_ms) {
            (0, None) => self.add_gap(0, now_ms, GapReason::Starting),
            (0, Some(started_ms)) => self.add_gap(0, now_ms.max(started_ms + 1), GapReason::NoCopy),
            // The clock has been set back, so the barrier may have been passed at any time.
            (synced_ms, Some(started_ms)) if synced_ms - now_ms >= CLOCK_JUMP_MS_MIN => {
                self.add_gap(now_ms.min(started_ms + 1), synced_ms, reason);
            }
            (synced_ms, _) => self.add_gap(synced_ms, now_ms, reason),
        }
    }

    /// Opens a gap for queued readings with these arrival times. They have arrived since the last barrier. If the times
    /// contradict that, a gateway's clock differs, and a comparison also needs the gap on this node's clock.
    pub(super) fn add_arrival_gap(&mut self, from_ms: i64, to_ms: i64, now_ms: i64, reason: GapReason) {
        self.add_gap(from_ms, to_ms, reason);
        if to_ms < self.state.synced_ms - CLOCK_JUMP_MS_MIN || from_ms > now_ms + CLOCK_JUMP_MS_MIN {
            self.add_unsynced_gap(now_ms, reason);
        }
    }

    pub(super) fn add_gap(&mut self, from_ms: i64, to_ms: i64, reason: GapReason) {
        self.state.gaps.push(ArchiveGap::open(from_ms, to_ms, reason));
        self.repeat_gaps_after_start();
        self.gap_version += 1;
        self.on_gaps_changed();
    }

    /// Repeats each open gap that a wrong clock has dated before the archive's start, in the first millisecond after it.
    /// A new file reports no earlier time as missing, so two copies would otherwise close each other's gaps.
    fn repeat_gaps_after_start(&mut self) {
        let Some(started_ms) = self.policy.started_ms else { return };
        // Damage can also hit imported readings, which do precede the start.
        let is_misdated = |gap: &&ArchiveGap| {
            gap.to_ms <= started_ms
                && (gap.reason != GapReason::Damaged || self.state.synced_ms <= started_ms)
        };
        let open = self.state.gaps.iter().filter(|gap| !gap.is_final && gap.depends_on_clock());
        let repeated =
            open.filter(is_misdated).map(|gap| ArchiveGap::open(started_ms + 1, started_ms + 1, gap.reason));
        self.state.gaps.extend(Vec::from_iter(repeated));
        gaps::normalize(&mut self.state.gaps);
    }

    /// Extends the open gaps to their places on a clock that has jumped `by_ms`, because either time may be right.
    pub(super) fn on_clock_set(&mut self, by_ms: i64) {
        if by_ms.abs() >= CLOCK_JUMP_MS_MIN && self.has_open_gap() {
            self.state.gaps.iter_mut().filter(|gap| !gap.is_final).for_each(|gap| gap.widen(by_ms));
            self.on_gaps_changed();
        }
    }

    pub(super) fn has_open_gap(&self) -> bool {
        self.state.gaps.iter().any(|gap| !gap.is_final)
    }

    /// The periods that another member's copy may lack, on this node's clock. They include the gaps that this copy has
    /// inherited, because the member may not have had them when it reported `theirs`.
    fn lacking_at_member(&self, theirs: &MemberGaps) -> Vec<ArchiveGap> {
        let started_ms = self.policy.started_ms.unwrap_or(0);
        let inherited = self.state.gaps.iter().filter(|gap| gap.is_final && gap.to_ms <= started_ms);
        let mut gaps = theirs.widened();
        gaps.extend(inherited);
        gaps::normalize(&mut gaps);
        gaps
    }

    /// Whether a member with the gaps `theirs` vouches for a part of this copy's gaps.
    pub(super) fn can_shrink_gaps(&self, theirs: &MemberGaps) -> bool {
        let lacking = self.lacking_at_member(theirs);
        self.state.gaps.iter().any(|gap| gap.is_reported() && !gap.is_covered_by(&lacking))
    }

    /// Like [`OpenFile::reconcile`], for a member whose clock may differ. This can only shrink the gaps.
    pub(super) fn reconcile_with_member(&mut self, theirs: &MemberGaps) {
        self.reconcile(&self.lacking_at_member(theirs));
    }

    /// Extends the parts of `were_open` that are final by now to the times that the `members` have for them, because
    /// their clocks may be the right ones. Earlier final gaps are not extended again.
    pub(super) fn extend_final_gaps(&mut self, were_open: &[ArchiveGap], members: &[MemberGaps]) {
        let mut extended = Vec::new();
        for gap in self.state.gaps.iter().filter(|gap| gap.is_final) {
            for open in were_open.iter().filter(|it| it.from_ms <= gap.to_ms && gap.from_ms <= it.to_ms) {
                let (from_ms, to_ms) = (gap.from_ms.max(open.from_ms), gap.to_ms.min(open.to_ms));
                let part = ArchiveGap { from_ms, to_ms, ..*gap };
                extended.extend(members.iter().map(|theirs| theirs.extend(part)).filter(|it| *it != part));
            }
        }
        if !extended.is_empty() {
            self.state.gaps.append(&mut extended);
            self.on_gaps_changed();
        }
    }

    /// Records that this copy has fetched all rows of a copy with the gaps `theirs`.
    pub(super) fn reconcile(&mut self, theirs: &[ArchiveGap]) {
        self.state.gaps = gaps::intersect(&self.state.gaps, theirs, self.policy.started_ms.unwrap_or(0));
        self.on_gaps_changed();
    }

    /// Records that this copy has imported all rows of an earlier state of the same data set.
    pub(super) fn reconcile_imported(&mut self, CopyCoverage { gaps, imports }: &CopyCoverage, now_ms: i64) {
        // A clock that is behind that state has also ended this copy's gaps too early.
        if gaps.iter().any(|gap| gap.to_ms == LATEST_MS && gap.from_ms > now_ms) {
            return;
        }
        let later = self.policy.imports.iter().filter(|import| !imports.contains(&import.id));
        let later =
            later.map(|it| ArchiveGap::open(it.period.from_ms, it.period.to_ms, GapReason::MissedImport));
        let mut open = Vec::from_iter(self.state.gaps.iter().copied().filter(|gap| !gap.is_final));
        // No file has the readings up to the moment of its own loss, even if a slow clock says so.
        let losses = self.state.gaps.iter().filter(|gap| gap.reason == GapReason::NoCopy);
        let ends = losses
            .map(|gap| ArchiveGap { from_ms: gap.to_ms, ..*gap })
            .filter(|end| !end.is_covered_by(gaps));
        self.reconcile(&Vec::from_iter(gaps.iter().copied().chain(later).chain(ends)));
        // Another holder may still have some of the remaining readings.
        let started_ms = self.policy.started_ms.unwrap_or(0);
        for gap in self.state.gaps.iter_mut().filter(|gap| gap.to_ms > started_ms) {
            gap.is_final &= open.is_empty();
        }
        open.retain(|gap| !gap.is_reported());
        self.state.gaps.append(&mut open);
        self.on_gaps_changed();
    }

    /// Closes the gap of a listed import that has exactly the `period` of the one that the file has just stored.
    pub(super) fn close_repeated_import(&mut self, period: ArrivalPeriod) {
        let listed = self.policy.imports.iter().map(|import| import.period);
        if !listed.clone().any(|it| it == period) {
            return;
        }
        let outside = [(0, period.from_ms - 1), (period.to_ms + 1, LATEST_MS)];
        let others = listed.filter(|it| *it != period).map(|it| (it.from_ms, it.to_ms)).chain(outside);
        let others =
            Vec::from_iter(others.map(|(from, to)| ArchiveGap::open(from, to, GapReason::MissedImport)));
        let missed =
            Vec::from_iter(self.state.gaps.extract_if(.., |gap| gap.reason == GapReason::MissedImport));
        self.state.gaps.extend(gaps::intersect(&missed, &others, 0));
        self.on_gaps_changed();
    }

    /// Whether the copy has a gap that another one may yet fill. One beyond its budget cannot fetch the readings.
    pub(super) fn is_fetching(&self) -> bool {
        self.state.gaps.iter().any(|gap| gap.is_unresolved() && gap.reason != GapReason::DiskBudget)
    }

    /// Records that no other copy remains to be asked.
    pub(super) fn finalize_gaps(&mut self) {
        self.state.gaps.iter_mut().for_each(|gap| gap.is_final = true);
        self.on_gaps_changed();
    }

    /// Records the gaps of an imported copy of an earlier data set.
    pub(super) fn inherit_gaps(&mut self, theirs: &[ArchiveGap]) {
        self.state.gaps.extend(gaps::inherited(theirs, &self.policy));
        self.on_gaps_changed();
    }

    /// Records that the file has the rows of the import `id`, or a gap in their place.
    pub(super) fn remember_import(&mut self, id: u64) {
        let imports = &mut self.state.imports;
        imports.push(id);
        imports.drain(..imports.len().saturating_sub(REMEMBERED_IMPORTS_MAX));
        self.is_dirty = true;
    }

    fn on_gaps_changed(&mut self) {
        gaps::mark_start(&mut self.state.gaps, &self.policy);
        self.is_dirty = true;
    }
}
