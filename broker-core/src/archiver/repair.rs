//! Decides when a holder compares its copy with the other members, and closes its gaps afterwards.

use super::comparison::{Compared, Comparison};
use super::context::ArchiveContext;
use super::turn::interval;
use crate::archive::api::ArchiveTimer;
use crate::archive::error::CopyError;
use crate::archive::gaps::{ArchiveGap, GapReason, MemberGaps};
use crate::archive::inventory::HourDigests;
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant};
use std::collections::{BTreeMap, BTreeSet};
use std::task::{Poll, ready};

/// The pause between two rounds while a query waits.
const AWAITED_PAUSE: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Repair {
    /// The file's epoch and the version of its gaps, to which the next four fields refer.
    version: Option<(u32, u64)>,
    /// The members from which this copy has fetched all hours since its last new gap.
    compared: BTreeSet<NodeId>,
    /// Whether all holders have been compared once, and have left a gap.
    is_confirming: bool,
    /// The members that lack some of this copy's final gaps.
    better: BTreeSet<NodeId>,
    /// The members' digests of fetched hours that still differ, because this copy has more rows or refuses some.
    fetched: BTreeMap<NodeId, HourDigests>,
    /// The gaps of each incomplete member in this round. With a wrong clock, two copies can lack the same reading
    /// although their gaps are disjoint. So these count only after all members have been asked.
    deferred: Vec<MemberGaps>,
    /// This copy's unresolved gaps at the start of this round, and the gaps of all members that have answered in it.
    were_open: Vec<ArchiveGap>,
    answers: Vec<MemberGaps>,
    last_round_at: Instant,
    round: Option<Round>,
}

/// One comparison with each member.
struct Round {
    began: Instant,
    /// The remaining members.
    members: Vec<NodeId>,
    /// With whether it covers all hours.
    current: Option<(Comparison, bool)>,
    error: Option<(NodeId, CopyError)>,
    differs_from: Option<NodeId>,
    /// Whether a holder could not be compared, only because the two had not applied the same policy yet.
    is_premature: bool,
}

impl Repair {
    pub(super) fn advance(&mut self, cx: &mut ArchiveContext<'_>) {
        while self.poll_round(cx).is_ready() {}
    }

    fn poll_round(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<()> {
        let mut round = match self.round.take() {
            Some(round) => round,
            None => ready!(self.poll_start(cx)),
        };
        if self.poll_members(cx, &mut round).is_pending() {
            self.round = Some(round);
            return Poll::Pending;
        }
        self.last_round_at = cx.turn.now;
        cx.findings.repair_error = round.error;
        cx.findings.differs_from = round.differs_from;
        let own = cx.turn.own;
        // A newer gap needs another round.
        let Some(file) =
            cx.copy.file_mut().filter(|file| Some((file.epoch, file.gap_version)) == self.version)
        else {
            return Poll::Ready(());
        };
        // A query may be waiting for this round.
        if !round.is_premature {
            cx.findings.compared_at = Some(round.began);
            cx.turn.needs_pass |= cx.findings.awaited.is_some_and(|(_, deadline)| cx.turn.now < deadline);
            self.deferred.drain(..).for_each(|theirs| file.reconcile_with_member(&theirs));
        }
        file.extend_final_gaps(&self.were_open, &self.answers);
        if file.has_open_gap()
            && file.policy.holders.iter().all(|it| *it == own.0 || self.compared.contains(&NodeId(*it)))
        {
            // A spent budget has its own alert.
            let mut losses =
                file.state.gaps.iter().filter(|it| it.is_unresolved() && it.reason != GapReason::DiskBudget);
            if let Some(gap) = losses.next_back() {
                // A member may have fetched a reading after it was asked, from one that has lost it before being asked.
                if !std::mem::replace(&mut self.is_confirming, true) {
                    self.compared.clear();
                    self.last_round_at = Instant::ZERO;
                    return Poll::Ready(());
                }
                marker!(ArchiveGapFinalized);
                cx.findings.new_gap = Some((*gap, cx.turn.now));
            }
            file.finalize_gaps();
            file.extend_final_gaps(&self.were_open, &self.answers);
        }
        Poll::Ready(())
    }

    fn poll_start(&mut self, cx: &mut ArchiveContext<'_>) -> Poll<Round> {
        // A holder subscribes before it fetches, so each reading is in its queue or in the fetched history.
        let Some((policy, file)) =
            cx.holder_policy().zip(cx.copy.file()).filter(|_| cx.feed.passed_at().is_some())
        else {
            self.version = None;
            return Poll::Pending;
        };
        // Until all filters are in effect, the start of one cannot be told from a gap.
        let is_starting = policy.filters.iter().any(|filter| filter.since_ms.is_none());
        if file.is_over_budget() || file.has_open_deletions() || is_starting {
            return Poll::Pending;
        }
        let (version, is_urgent) =
            (Some((file.epoch, file.gap_version)), file.has_open_gap() || !self.better.is_empty());
        if self.version != version {
            let last_round_at = if is_urgent { Instant::ZERO } else { self.last_round_at };
            *self = Repair { version, last_round_at, ..Repair::default() };
        }
        let mut pause = if is_urgent { interval() / 15 } else { interval() };
        if let Some((since, deadline)) = cx.findings.awaited
            && cx.turn.now < deadline
            && cx.findings.compared_at < Some(since)
        {
            pause = pause.min(AWAITED_PAUSE);
        }
        if self.last_round_at > Instant::ZERO || !is_urgent {
            ready!(cx.turn.poll_until(ArchiveTimer::Repair, self.last_round_at + pause));
        }
        self.were_open = file.state.gaps.iter().copied().filter(ArchiveGap::is_unresolved).collect();
        self.answers.clear();
        // A former holder may have the only other copy.
        let mut members = cx.members();
        members.retain(|it| *it != cx.turn.own && (cx.is_reachable(*it) || policy.holders.contains(&it.0)));
        members.reverse();
        Poll::Ready(Round {
            began: cx.turn.now,
            members,
            current: None,
            error: None,
            differs_from: None,
            is_premature: false,
        })
    }

    fn poll_members(&mut self, cx: &mut ArchiveContext<'_>, round: &mut Round) -> Poll<()> {
        loop {
            if let Some((comparison, is_whole)) = &mut round.current {
                let member = comparison.member;
                let is_holder = cx.policy.is_some_and(|policy| policy.holders.contains(&member.0));
                match ready!(comparison.poll(cx, self.fetched.get(&member))) {
                    Ok(compared) => {
                        if is_holder && !compared.is_equal && compared.theirs.is_complete {
                            round.differs_from.get_or_insert(member);
                        }
                        self.on_compared(cx, comparison, compared, *is_whole);
                    }
                    Err(error) if is_holder => {
                        round.is_premature |= matches!(error, CopyError::Deleting | CopyError::UnknownImport);
                        round.error = Some((member, error));
                    }
                    Err(_) => {}
                }
            }
            let Some(member) = round.members.pop() else { return Poll::Ready(()) };
            // An open gap needs a whole comparison, because its readings can have any arrival time.
            let is_open = cx.copy.file().is_some_and(|file| file.has_open_gap());
            let is_whole = self.better.remove(&member) | (is_open && !self.compared.contains(&member));
            round.current = Comparison::start(cx, member, is_whole).map(|comparison| (comparison, is_whole));
        }
    }

    fn on_compared(
        &mut self,
        cx: &mut ArchiveContext<'_>,
        &Comparison { member, skew, .. }: &Comparison,
        compared: Compared,
        is_whole: bool,
    ) {
        let Some(file) =
            cx.copy.file_mut().filter(|file| Some((file.epoch, file.gap_version)) == self.version)
        else {
            return;
        };
        let (mut inventory, has_passed_barrier) =
            (compared.theirs.inventory, compared.theirs.has_passed_barrier);
        inventory.hours.retain(|hour, digest| file.usage.hours.get(hour) != Some(digest));
        self.fetched.insert(member, inventory.hours);
        let theirs = MemberGaps { gaps: inventory.gaps, skew };
        if is_whole {
            if theirs.gaps.iter().any(ArchiveGap::is_unresolved) {
                self.deferred.push(theirs.clone());
            } else {
                file.reconcile_with_member(&theirs);
            }
            self.compared.extend(has_passed_barrier.then_some(member));
        } else if file.can_shrink_gaps(&theirs) {
            self.better.insert(member);
        }
        self.answers.push(theirs);
        // A clock may be corrected before the round ends, and that does not widen a final gap.
        file.extend_final_gaps(&self.were_open, &self.answers);
    }
}
