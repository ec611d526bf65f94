//! Histories of a single node with an archive of `lab/#`.

use super::{
    ARCHIVE_RECOVERS, DELETIONS_ARE_EXACT, EXPORT_IS_COMPLETE, GAPS_ARE_NECESSARY, VALUES_ARE_WATCHED,
};
use crate::checkers::history_builder::{HistoryBuilder, QOS1};
use broker_core::ids::NodeId;
use broker_core::internal::archive::{ArchiveFilter, ArchiveGap, ArchivePolicy, Deletion, GapReason};
use sim::history::{
    Ack, ArchiveAnswer, ArchiveCopyStatus, ArchiveEvent, ArchiveExport, ArchivedReading, EventKind, Packet,
    Publish, ReportedExcursion, RowChange, ValueFindings, WatchRule,
};
use sim::scenario::{ArchiveCommand, FaultKind, StoreFault};

const NODE: NodeId = NodeId(1);

/// A run in which the node has stored one acknowledged reading.
struct ArchiveRun {
    builder: HistoryBuilder,
    policy: ArchivePolicy,
    row: ArchivedReading,
}

impl ArchiveRun {
    fn new(keep_s: Option<u32>) -> Self {
        let filter = ArchiveFilter { filter: "lab/#".to_owned(), keep_s, ..ArchiveFilter::default() };
        let mut run = ArchiveRun {
            builder: HistoryBuilder::new(),
            policy: ArchivePolicy {
                holders: vec![NODE.0],
                filters: vec![filter],
                ..ArchivePolicy::default()
            },
            row: ArchivedReading { arrived_ms: 0, id: 1, topic: "lab/a".to_owned(), message: None },
        };
        run.builder.starts();
        let command = ArchiveCommand::AddFilter { filter: "lab/#".to_owned(), keep_s };
        run.builder.fault(FaultKind::Archive { node: NODE, command: command.clone() }, 0);
        run.applies_policy();
        run.executes(command, ArchiveAnswer::Done);
        run.reports(None, &[]);
        let alice = run.builder.durable("alice");
        run.row.message = Some(run.builder.says(alice, "lab/a", QOS1));
        run.row.arrived_ms = run.now_ms();
        run.stores(RowChange::Recorded);
        run.builder.wait_ms(5_000);
        run
    }

    fn now_ms(&self) -> i64 {
        let at = self.builder.history.records.last().unwrap().at;
        (self.builder.scenario.topology.nodes[0].wall_ms + at.as_millis()) as i64
    }

    fn record(&mut self, event: ArchiveEvent) {
        self.builder.push(EventKind::Archive(Box::new(event)));
    }

    fn applies_policy(&mut self) {
        self.record(ArchiveEvent::Policy(Box::new(self.policy.clone())));
    }

    fn reports(&mut self, problem: Option<&str>, gaps: &[ArchiveGap]) {
        let status = ArchiveCopyStatus { problem: problem.map(str::to_owned), gaps: gaps.to_vec() };
        self.record(ArchiveEvent::Status { node: NODE, status: Some(status) });
    }

    fn stores(&mut self, change: RowChange) {
        self.record(ArchiveEvent::Stored { node: NODE, change, readings: vec![self.row.clone()] });
    }

    fn executes(&mut self, command: ArchiveCommand, answer: ArchiveAnswer) {
        let (id, wall_ms) = (self.builder.history.records.len() as u32, self.now_ms());
        self.record(ArchiveEvent::Submitted { id, node: NODE, wall_ms, command, imported: Vec::new() });
        self.record(ArchiveEvent::Answered { id, result: Ok(answer) });
    }

    /// Exports `copies` rows of the reading.
    fn exports(&mut self, copies: i64, gaps: &[ArchiveGap]) {
        let readings = (1..=copies).map(|id| ArchivedReading { id, ..self.row.clone() }).collect();
        let output = ArchiveExport {
            period: 0..i64::MAX,
            readings,
            gaps: gaps.to_vec(),
            is_partial: false,
            sources: vec![NODE],
        };
        self.executes(
            ArchiveCommand::Export { partial: false, age_max_ms: None },
            ArchiveAnswer::Exported(output),
        );
    }

    fn gap(&self, after_ms: i64) -> ArchiveGap {
        let from_ms = self.row.arrived_ms + after_ms;
        ArchiveGap::open(from_ms, from_ms + 10, GapReason::Damaged)
    }

    /// Stores an acknowledged reading that violates each value rule.
    fn publishes_bad_value(&mut self) {
        let alice = self.row.message.unwrap().publisher;
        let tag = self.builder.name(alice);
        let (topic, payload) = ("lab/a".into(), tag.payload(40));
        let publish = Publish { topic, payload, qos: QOS1, id: 2, topic_on_wire: true, ..Publish::default() };
        self.builder.sends(alice, Packet::Publish(publish));
        self.builder.got(alice, Packet::PubAck(Ack { id: 2, reason: 0 }));
        self.row =
            ArchivedReading { arrived_ms: self.now_ms(), id: 2, message: Some(tag), ..self.row.clone() };
        self.stores(RowChange::Recorded);
    }

    /// Evaluates a rule after `wait_ms`. The last reading may be found as an excursion.
    fn finds(&mut self, wait_ms: u64, is_decided: bool, is_found: bool) {
        self.builder.wait_ms(wait_ms);
        let rule = WatchRule { filter: "lab/#".to_owned(), for_s: 0, created_ms: 0 };
        let arrivals = self.row.arrived_ms..=self.row.arrived_ms;
        let excursion = ReportedExcursion {
            alert: "value_unreadable",
            rule: rule.clone(),
            topic: "lab/a".to_owned(),
            arrivals,
        };
        let current = Vec::from_iter(is_found.then_some(excursion));
        let findings = ValueFindings { rules: vec![rule], is_decided, current, past: Vec::new() };
        self.record(ArchiveEvent::Values { node: NODE, findings });
    }

    fn ends(&mut self) {
        self.builder.wait_ms(1_000);
        self.builder.push(EventKind::End { restless: Vec::new() });
    }
}

#[test]
fn an_export_has_an_acknowledged_reading_once_or_a_gap_in_its_place() {
    for (copies, gap_after_ms, is_wrong) in
        [(1, None, false), (0, Some(0), false), (0, None, true), (0, Some(100), true), (2, None, true)]
    {
        let mut run = ArchiveRun::new(None);
        let gaps = Vec::from_iter(gap_after_ms.map(|it| run.gap(it)));
        run.exports(copies, &gaps);
        assert_eq!(run.builder.reported_message(EXPORT_IS_COMPLETE), run.row.message.filter(|_| is_wrong));
    }
}

#[test]
fn a_hidden_row_may_be_missing_until_the_copy_notices() {
    let mut run = ArchiveRun::new(None);
    for (change, is_wrong) in [(RowChange::Hidden, false), (RowChange::Lost, true)] {
        run.stores(change);
        run.exports(0, &[]);
        assert_eq!(run.builder.violates(EXPORT_IS_COMPLETE), is_wrong);
    }
}

#[test]
fn a_deleted_reading_never_returns() {
    let mut run = ArchiveRun::new(None);
    let filter = "lab/+".to_owned();
    let deletion = Deletion {
        filter: filter.clone(),
        since_ms: 0,
        until_ms: run.now_ms() + 1,
        requested_ms: 0,
        arrival_time: None,
    };
    run.policy.deletions.push(deletion.clone());
    run.executes(ArchiveCommand::Delete { filter, age_max_ms: None }, ArchiveAnswer::Deleted(deletion));
    run.applies_policy();
    run.stores(RowChange::Purged);
    run.exports(0, &[]);
    run.builder.holds(&[EXPORT_IS_COMPLETE, DELETIONS_ARE_EXACT]);
    run.exports(1, &[]);
    assert_eq!(run.builder.reported_message(DELETIONS_ARE_EXACT), run.row.message);
}

#[test]
fn only_an_expired_reading_is_purged_even_if_the_time_of_retention_runs_ahead() {
    for (keep_s, is_wrong) in [(Some(1), false), (Some(60), true), (None, true)] {
        let mut run = ArchiveRun::new(keep_s);
        run.policy.retention_ms = run.now_ms() + 3_600_000;
        run.applies_policy();
        run.stores(RowChange::Purged);
        assert_eq!(run.builder.violates(DELETIONS_ARE_EXACT), is_wrong, "{keep_s:?}");
    }
}

#[test]
fn a_policy_keeps_an_added_filter() {
    let mut run = ArchiveRun::new(None);
    run.policy.filters.clear();
    run.applies_policy();
    assert!(run.builder.violates(DELETIONS_ARE_EXACT));
}

#[test]
fn a_gap_needs_a_fault_and_a_copy_that_has_it() {
    for (has_fault, is_in_status) in [(true, true), (true, false), (false, true)] {
        let mut run = ArchiveRun::new(None);
        let gaps = [run.gap(0)];
        if has_fault {
            run.builder.fault(FaultKind::ArchiveStore { node: NODE, fault: StoreFault::Vanish }, 0);
        }
        run.reports(None, &gaps[..usize::from(is_in_status)]);
        run.builder.push(EventKind::Healed);
        run.builder.wait_ms(5_000);
        run.exports(0, &gaps);
        run.ends();
        assert_eq!(run.builder.violates(GAPS_ARE_NECESSARY), !(has_fault && is_in_status));
    }
}

#[test]
fn final_exports_agree() {
    let mut run = ArchiveRun::new(None);
    run.builder.push(EventKind::Healed);
    run.exports(1, &[]);
    run.exports(1, &[]);
    run.builder.holds(&[GAPS_ARE_NECESSARY]);
    run.exports(0, &[]);
    assert_eq!(run.builder.reported_message(GAPS_ARE_NECESSARY), run.row.message);
}

#[test]
fn an_owed_reading_that_returns_to_one_copy_needs_a_gap_in_the_other_exports() {
    for (was_lost, has_gap) in [(true, true), (true, false), (false, true)] {
        let mut run = ArchiveRun::new(None);
        let gaps = [run.gap(0)];
        run.builder.fault(FaultKind::ArchiveStore { node: NODE, fault: StoreFault::OlderCopy }, 0);
        if was_lost {
            run.stores(RowChange::Lost);
            run.stores(RowChange::Returned);
        }
        run.reports(None, &gaps);
        run.builder.push(EventKind::Healed);
        run.exports(1, &gaps);
        run.exports(0, &gaps[..usize::from(has_gap)]);
        assert_eq!(run.builder.violates(GAPS_ARE_NECESSARY), !(was_lost && has_gap));
    }
}

#[test]
fn at_the_end_the_copy_is_complete_and_has_answered() {
    for (problem, has_export) in [(None, true), (None, false), (Some("repairing"), true)] {
        let mut run = ArchiveRun::new(None);
        run.builder.push(EventKind::Healed);
        run.reports(problem, &[]);
        if has_export {
            run.exports(1, &[]);
        }
        run.ends();
        assert_eq!(run.builder.violates(ARCHIVE_RECOVERS), problem.is_some() || !has_export);
    }
}

#[test]
fn after_the_deadline_no_finding_contradicts_the_value() {
    for (is_bad, wait_ms, is_decided, is_found, is_wrong) in [
        (true, 61_000, true, true, false),
        (true, 61_000, true, false, true),
        (true, 61_000, false, false, false),
        (true, 50_000, true, false, false),
        (false, 81_000, true, false, false),
        (false, 81_000, false, true, true),
        (false, 70_000, true, true, false),
    ] {
        let mut run = ArchiveRun::new(None);
        run.finds(0, true, false);
        if is_bad {
            run.publishes_bad_value();
        }
        run.finds(wait_ms, is_decided, is_found);
        run.ends();
        assert_eq!(run.builder.violates(VALUES_ARE_WATCHED), is_wrong, "{is_bad} {wait_ms} {is_found}");
    }
}

#[test]
fn a_short_excursion_is_reported_and_the_holder_is_decided_at_the_end() {
    for (is_found, is_decided) in [(true, true), (false, true), (true, false)] {
        let mut run = ArchiveRun::new(None);
        run.finds(0, true, false);
        run.builder.wait_ms(1_000);
        run.publishes_bad_value();
        run.finds(5_000, true, is_found);
        run.builder.says(run.row.message.unwrap().publisher, "lab/a", QOS1);
        run.builder.push(EventKind::Healed);
        run.finds(65_000, is_decided, false);
        run.ends();
        assert_eq!(run.builder.violates(VALUES_ARE_WATCHED), !(is_found && is_decided));
    }
}
