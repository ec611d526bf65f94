//! Tests of the rules of an open file. The simulator tests the tasks.

use super::open_file::OpenFile;
use super::queue_rules::{check_filter_starts, on_attached, on_deliveries, on_subscribed};
use crate::archive::budget::{BudgetRule, DiskSample};
use crate::archive::copy_state::CopyState;
use crate::archive::gaps::{ArchiveGap, ClockSkew, GapReason, MemberGaps};
use crate::archive::inventory::HOUR_MS;
use crate::archive::policy::{ArchiveFilter, ArchiveImport, ArchivePolicy, ArrivalPeriod, Deletion};
use crate::archive::policy_change::IMPORTS_MAX;
use crate::archive::store::StoreUsage;
use crate::base::ids::{Offset, PacketId, QueuePos, SessionId, ShardId};
use crate::codec::QoS;
use crate::gateway::archive::ArchiveDelivery;
use crate::message::Message;
use crate::topic::TopicName;
use std::rc::Rc;

/// An hour in 2027.
const START_MS: i64 = 500_000 * HOUR_MS;

fn policy() -> ArchivePolicy {
    let filter =
        ArchiveFilter { filter: "lab/#".to_owned(), since_ms: Some(START_MS), ..ArchiveFilter::default() };
    ArchivePolicy { filters: vec![filter], started_ms: Some(START_MS), ..ArchivePolicy::default() }
}

/// Opens a copy that has subscribed with `session` at `now_ms`, and has passed a barrier.
fn attach(state: CopyState, session: u64, now_ms: i64) -> OpenFile {
    let mut file = OpenFile::new(0, state, StoreUsage::default(), &Rc::new(policy()));
    set_free_mib(&mut file, 1_000, now_ms);
    on_attached(&mut file, SessionId(session), true);
    on_subscribed(&mut file, SessionId(session), &policy().filters, now_ms);
    file.state.synced_ms = now_ms;
    file
}

/// A new copy that has fetched the history of a complete one.
fn new_file() -> OpenFile {
    let mut file = attach(CopyState::default(), 1, START_MS);
    file.reconcile(&[]);
    file
}

fn set_free_mib(file: &mut OpenFile, free_mib: u64, now_ms: i64) {
    file.usage.disk = DiskSample { total_bytes: 10 << 30, free_bytes: free_mib << 20, has_log: false };
    file.apply_budget(BudgetRule::UNLIMITED, true, now_ms);
}

fn deliveries(positions: &[u64]) -> Vec<ArchiveDelivery> {
    let delivery = |position: &u64| ArchiveDelivery {
        id: PacketId::new(1).unwrap(),
        shard: ShardId(0),
        position: QueuePos(*position),
        offset: Offset(*position),
        message: Message::new(TopicName::of_parsed("lab/0".into()), "21".into(), QoS::AtLeastOnce),
    };
    positions.iter().map(delivery).collect()
}

/// The gaps that are reported to users.
fn gaps(file: &OpenFile) -> Vec<(i64, i64, GapReason)> {
    let gaps = file.state.gaps.iter().filter(|gap| gap.is_reported());
    gaps.map(|gap| (gap.from_ms, gap.to_ms, gap.reason)).collect()
}

#[test]
fn a_repeated_delivery_is_no_gap_and_a_skipped_one_is() {
    let mut file = new_file();
    on_deliveries(&mut file, deliveries(&[0, 1, 2, 1, 2, 3]), START_MS + 5);
    let mut file = attach(file.state, 1, START_MS + 10);
    assert_eq!(gaps(&file), []);
    on_deliveries(&mut file, deliveries(&[7]), START_MS + 20);
    assert_eq!(gaps(&file), [(START_MS + 10, START_MS + 20, GapReason::Restored)]);
}

#[test]
fn a_copy_lacks_only_the_periods_that_both_copies_lack() {
    let old = attach(attach(new_file().state, 1, START_MS + 50).state, 2, START_MS + 100);
    assert_eq!(gaps(&old), [(START_MS + 50, START_MS + 100, GapReason::SessionLost)]);
    let mut new = attach(CopyState::default(), 3, START_MS + 70);
    assert_eq!(gaps(&new), [(START_MS + 1, START_MS + 70, GapReason::NoCopy)]);
    new.reconcile(&old.state.gaps);
    assert_eq!(gaps(&new), [(START_MS + 50, START_MS + 70, GapReason::NoCopy)]);
}

#[test]
fn a_stopped_copy_stores_its_queue_up_to_the_budget_and_has_a_gap_until_it_resumes() {
    let mut file = new_file();
    set_free_mib(&mut file, 60, START_MS + 10);
    assert!(file.is_over_budget());
    assert_eq!(on_deliveries(&mut file, deliveries(&[0]), START_MS + 20).len(), 1);
    set_free_mib(&mut file, 1_000, START_MS + 30);
    assert_eq!(on_deliveries(&mut file, deliveries(&[1]), START_MS + 40).len(), 1);
    assert_eq!(gaps(&file), [(START_MS + 10, START_MS + 30, GapReason::DiskBudget)]);
    set_free_mib(&mut file, 1, START_MS + 50);
    assert_eq!(on_deliveries(&mut file, deliveries(&[2]), START_MS + 50), []);
    assert_eq!(gaps(&file)[0], (0, 0, GapReason::DiskBudget), "the gap has the reading's own time");
}

#[test]
fn a_finished_deletion_refuses_imports_but_no_longer_the_readings_that_arrive() {
    let mut file = new_file();
    let rows = on_deliveries(&mut file, deliveries(&[0]), START_MS);
    let deletion = Deletion {
        filter: "+/0".to_owned(),
        since_ms: 0,
        until_ms: START_MS,
        requested_ms: 1,
        arrival_time: None,
    };
    let policy = Rc::new(ArchivePolicy { deletions: vec![deletion], ..policy() });
    file.set_policy(&policy);
    let admitted = |file: &OpenFile| {
        [true, false].map(|are_imported| {
            let mut rows = rows.clone();
            file.admit(&mut rows, are_imported);
            rows.len()
        })
    };
    file.finish_deletions(&policy);
    assert_eq!((admitted(&file), file.deletions()), ([0, 0], None), "the purge has not finished");
    file.purge_from = None;
    file.finish_deletions(&policy);
    assert_eq!(admitted(&file), [0, 1]);
}

#[test]
fn a_file_has_one_gap_for_the_imports_that_it_has_missed_even_beyond_the_policys_list() {
    let (mut stored, mut absent, mut policy) = (new_file(), new_file(), policy());
    for id in 0..100 {
        stored.remember_import(id);
        let period = ArrivalPeriod { from_ms: 10 * id as i64, to_ms: 10 * id as i64 + 9 };
        policy.add_import(ArchiveImport { id, period });
        stored.set_policy(&Rc::new(policy.clone()));
        assert_eq!(gaps(&stored), []);
    }
    assert_eq!(policy.imports.len(), IMPORTS_MAX);
    absent.set_policy(&Rc::new(policy.clone()));
    assert_eq!(gaps(&absent), [(0, 999, GapReason::MissedImport)]);
    absent.reconcile(&stored.state.gaps);
    assert_eq!(gaps(&OpenFile::new(1, absent.state, StoreUsage::default(), &Rc::new(policy))), []);
}

#[test]
fn a_repeated_import_closes_its_own_gap_but_not_that_of_another_one() {
    let (mut file, mut policy) = (new_file(), policy());
    let [first, second] = [(10, 30), (25, 40)].map(|(from_ms, to_ms)| ArrivalPeriod { from_ms, to_ms });
    policy.imports = vec![ArchiveImport { id: 1, period: first }, ArchiveImport { id: 2, period: second }];
    file.set_policy(&Rc::new(policy));
    file.close_repeated_import(ArrivalPeriod { from_ms: 5, to_ms: 50 });
    assert_eq!(gaps(&file), [(10, 40, GapReason::MissedImport)]);
    file.close_repeated_import(first);
    assert_eq!(gaps(&file), [(25, 40, GapReason::MissedImport)]);
}

#[test]
fn an_inherited_gap_survives_a_comparison_with_a_copy_that_lacks_it() {
    let mut file = new_file();
    let gap = ArchiveGap { from_ms: 10, to_ms: 20, reason: GapReason::Restored, is_final: true };
    let theirs = MemberGaps { gaps: new_file().state.gaps, skew: ClockSkew::default() };
    file.inherit_gaps(&[gap]);
    file.reconcile_with_member(&theirs);
    assert!(file.state.gaps.contains(&gap));
}

#[test]
fn a_filter_that_starts_and_is_removed_between_two_checks_leaves_no_gap() {
    let (mut file, mut policy) = (new_file(), policy());
    policy.filters.push(ArchiveFilter { filter: "hall/#".to_owned(), ..ArchiveFilter::default() });
    file.set_policy(&Rc::new(policy.clone()));
    on_subscribed(&mut file, SessionId(1), &policy.filters, START_MS + 10);
    (policy.filters[1].since_ms, policy.filter_starts) = (Some(START_MS + 10), 1);
    file.set_policy(&Rc::new(policy.clone()));
    policy.filters.pop();
    file.set_policy(&Rc::new(policy.clone()));
    on_subscribed(&mut file, SessionId(1), &policy.filters, START_MS + 20);
    check_filter_starts(&mut file, START_MS + 20);
    assert!(!file.state.gaps.iter().any(ArchiveGap::is_reported), "{:?}", file.state.gaps);
}

#[test]
fn a_filter_that_a_fast_clock_starts_during_the_subscription_leaves_a_gap() {
    let (mut file, mut policy) = (new_file(), policy());
    policy.filters.push(ArchiveFilter { filter: "hall/#".to_owned(), ..ArchiveFilter::default() });
    let requested = policy.filters.clone();
    (policy.filters[1].since_ms, policy.filter_starts) = (Some(START_MS + 3_600_000), 1);
    file.set_policy(&Rc::new(policy));
    on_subscribed(&mut file, SessionId(1), &requested, START_MS + 10);
    check_filter_starts(&mut file, START_MS + 10);
    assert!(
        file.state.gaps.iter().any(|gap| gap.reason == GapReason::NotSubscribed),
        "{:?}",
        file.state.gaps
    );
}

/// A member with one gap, whose clock is 2.5 s ahead.
fn fast_member(from_ms: i64, to_ms: i64, is_final: bool) -> MemberGaps {
    let gap = ArchiveGap::open(START_MS + from_ms, START_MS + to_ms, GapReason::QueueFull);
    let skew = ClockSkew { min_ms: -2_500, max_ms: -2_500 };
    MemberGaps { gaps: vec![ArchiveGap { is_final, ..gap }], skew }
}

#[test]
fn a_gap_takes_the_times_of_another_clock_only_once() {
    for is_final in [false, true] {
        let (mut file, theirs) = (new_file(), fast_member(1, 60_000, is_final));
        file.add_gap(START_MS + 100, START_MS + 200, GapReason::SessionLost);
        for _ in 0..3 {
            let were_open = Vec::from_iter(file.state.gaps.iter().copied().filter(ArchiveGap::is_unresolved));
            for _ in 0..2 {
                file.reconcile_with_member(&theirs);
                file.finalize_gaps();
                file.extend_final_gaps(&were_open, std::slice::from_ref(&theirs));
            }
            assert_eq!(gaps(&file), [(START_MS + 100, START_MS + 2_700, GapReason::SessionLost)]);
        }
    }
}

#[test]
fn gaps_that_are_further_apart_than_the_clocks_fill_each_other() {
    let mut file = new_file();
    file.add_gap(START_MS + 100, START_MS + 200, GapReason::SessionLost);
    file.reconcile_with_member(&fast_member(2_701, 3_000, true));
    assert_eq!(gaps(&file), []);
}
