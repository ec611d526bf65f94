//! Groups of failures, and the log lines in a report.

use super::failure;
use sans_io_sim::{Campaign, Duration, FailureGroup, Input, Io, Machine, ProcessError, Strategy};
use std::panic::{AssertUnwindSafe, catch_unwind};

#[derive(Clone, Copy, PartialEq)]
enum SeededBug {
    /// The log is not synced.
    UnsyncedWrite,
    /// Adding 40 gives a wrong answer.
    WrongAnswer,
    /// Adding 41 or 42 panics, each in its own place.
    Panics,
    /// A node with data does not start.
    NoRecovery,
    /// Each start fails with another error.
    VariedErrors,
}

/// The guide's counter, with a choice of bugs.
struct BuggyCounter {
    total: u64,
}

fn has(io: &Io<'_, BuggyCounter>, bug: SeededBug) -> bool {
    io.config::<Vec<SeededBug>>().contains(&bug)
}

impl Machine for BuggyCounter {
    type Message = ();
    type Request = u8;
    type Answer = u64;

    fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        if has(io, SeededBug::VariedErrors) {
            Err((0..8).map(|_| char::from(b'a' + (io.random() % 26) as u8)).collect::<String>())?;
        }
        if io.disk().list()?.is_empty() {
            io.disk().create("added", 0)?;
            io.disk().sync_dir()?;
        }
        let total = io.disk().read_at("added", 0, usize::MAX)?.into_iter().map(u64::from).sum();
        io.log(format_args!("recovered\x1b {total}"));
        if total > 0 && has(io, SeededBug::NoRecovery) {
            Err(format!("cannot parse {total}"))?;
        }
        Ok(BuggyCounter { total })
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        let Input::Request(id, more) = input else { return Ok(()) };
        io.disk().write_at("added", io.disk().len("added")?, &[more])?;
        if !has(io, SeededBug::UnsyncedWrite) {
            io.disk().sync("added")?;
        }
        io.log(format_args!("stored {more}"));
        self.total += u64::from(more);
        if has(io, SeededBug::Panics) {
            assert!(more != 41, "cannot reach {}", self.total);
            assert!(more != 42, "cannot reach {}", self.total);
        }
        io.answer(id, self.total + u64::from(more == 40 && has(io, SeededBug::WrongAnswer)));
        Ok(())
    }
}

fn campaign(bugs: &[SeededBug]) -> Campaign<BuggyCounter> {
    let campaign = Campaign::new(|rng| rng.between(1, 42) as u8).nodes(1).clients(1, 4).config(bugs.to_vec());
    campaign.last(0, Duration::from_millis(20)).linearizable(0, |total: &mut u64, more, answer| {
        *total += u64::from(*more);
        answer.is_none_or(|answer| answer == total)
    })
}

fn causes(groups: &[FailureGroup]) -> Vec<&str> {
    let mut causes: Vec<&str> = groups.iter().map(|group| &*group.cause).collect();
    causes.sort_unstable();
    causes
}

#[test]
fn four_bugs_form_the_same_four_groups_for_any_seeds_and_threads() {
    let campaign = || campaign(&[SeededBug::UnsyncedWrite, SeededBug::WrongAnswer, SeededBug::Panics]);
    let groups = campaign().threads(1).try_run_grouped(0..100).unwrap_err();
    let [loss, logic, first_panic, second_panic] = causes(&groups)[..] else {
        panic!("{:?}", causes(&groups))
    };
    assert_eq!(loss, "linearizability, after a power loss undid writes to 'added'");
    assert_eq!(logic, "linearizability, without any fault");
    assert!([first_panic, second_panic].iter().all(|cause| cause.contains("reports.rs")), "{first_panic}");
    assert!(groups.is_sorted_by(|one, other| one.runs >= other.runs));
    for FailureGroup { cause, example, .. } in &groups {
        let faults = if cause == loss { "-> 1, 4 requests" } else { "-> 0, 4 requests" };
        assert!(example.reduced.contains(faults), "{example}");
    }

    let summary = |groups: &[FailureGroup]| -> Vec<String> {
        groups.iter().map(|group| format!("{} {} {}", group.cause, group.runs, group.example)).collect()
    };
    assert_eq!(summary(&groups), summary(&campaign().threads(3).try_run_grouped(0..100).unwrap_err()));
    assert_eq!(causes(&groups), causes(&campaign().try_run_grouped(4_096..4_196).unwrap_err()));
}

#[test]
fn a_bug_that_every_run_reaches_does_not_hide_an_earlier_one() {
    let campaign =
        campaign(&[SeededBug::UnsyncedWrite, SeededBug::WrongAnswer]).last(40, Duration::from_millis(20));
    let groups = campaign.try_run_grouped(0..100).unwrap_err();
    let expected =
        ["linearizability, after a power loss undid writes to 'added'", "linearizability, without any fault"];
    assert_eq!(causes(&groups), expected);
}

#[test]
fn the_groups_count_every_failing_run_once() {
    let campaign = campaign(&[SeededBug::UnsyncedWrite, SeededBug::WrongAnswer]).strategy(Strategy::Blind);
    let failing = (0..60).filter(|seed| campaign.first_failing_seed(*seed..seed + 1).is_some()).count();
    let groups = campaign.try_run_grouped(0..60).unwrap_err();
    assert_eq!(groups.iter().map(|group| group.runs).sum::<u64>(), failing as u64);
}

#[test]
fn each_place_in_a_check_has_its_own_group() {
    let campaign = campaign(&[]).fault_classes(&[]).check("small totals", |history| {
        match *history.last_answers()[0].1 {
            0..100 => Ok(()),
            total if total % 2 == 0 => Err(format!("the total {total} is even").into()),
            total => Err(format!("the total {total} is odd"))?,
        }
    });
    let groups = campaign.try_run_grouped(0..40).unwrap_err();
    let mut kinds: Vec<_> = groups.iter().map(|group| group.example.reason.rsplit(' ').next()).collect();
    kinds.sort_unstable();
    assert_eq!(kinds, [Some("even"), Some("odd")], "{:?}", causes(&groups));
}

#[test]
fn an_error_at_recovery_is_grouped_without_its_numbers_and_reported_with_its_log() {
    let groups = campaign(&[SeededBug::NoRecovery]).try_run_grouped(0..20).unwrap_err();
    assert_eq!(causes(&groups), ["every node recovers (cannot parse _), after a crash or restart"]);
    let report = groups[0].example.to_string();
    let total = groups[0].example.reason.rsplit(' ').next().unwrap();
    assert!(
        report.contains(&format!("node 0: recovered  {total}\n")) && !report.contains('\x1b'),
        "{report}"
    );
    assert_eq!(report.matches("  node 0: ").count(), 10, "{report}");
}

#[test]
fn a_campaign_stops_at_64_causes() {
    let campaign =
        campaign(&[SeededBug::VariedErrors]).fault_classes(&[]).fault_period(Duration::from_millis(10));
    let groups = campaign.clients(1, 1).strategy(Strategy::Blind).try_run_grouped(0..100).unwrap_err();
    assert_eq!((groups.len(), groups.iter().map(|group| group.runs).sum::<u64>()), (64, 64));
}

#[test]
fn a_campaign_without_failures_has_no_groups_but_still_needs_its_markers() {
    assert_eq!(campaign(&[]).try_run_grouped(0..20).unwrap(), campaign(&[]).try_run(0..20).unwrap());
    let groups = campaign(&[]).reachable("nowhere").try_run_grouped(0..20).unwrap_err();
    assert_eq!(causes(&groups), ["reachability"]);
}

#[test]
fn a_line_that_is_logged_between_a_sync_and_a_panic_is_reported() {
    let report = failure(&campaign(&[SeededBug::Panics]), 100).to_string();
    let log = report.split_once("log up to the violation:\n").unwrap_or_else(|| panic!("{report}")).1;
    let last = log.lines().take_while(|line| !line.is_empty()).last().unwrap();
    assert!(last.ends_with("node 0: stored 41") || last.ends_with("node 0: stored 42"), "{report}");
}

#[test]
fn a_failing_campaign_panics_with_the_name_of_the_invariant() {
    let campaign = campaign(&[SeededBug::WrongAnswer]).keep_going();
    let payload = catch_unwind(AssertUnwindSafe(|| campaign.run(40))).unwrap_err();
    assert_eq!(payload.downcast_ref::<String>().unwrap(), "violated: linearizability");
}
