//! Short histories that test the checker's verdicts, the conflicts it reports, and its search budget.

use super::histories::{Command, RecordedCall, check_each_key, check_each_key_within, check_whole_store};
use Command::{Add, Read, Write};
use sans_io_sim::linearizability::{CheckBudget, Verdict};

fn completed(key: u64, command: Command, interval: (u64, u64), output: &[u64]) -> RecordedCall {
    RecordedCall {
        invoked_at: interval.0,
        input: (key, command),
        completion: Some((interval.1, output.to_vec())),
    }
}

fn incomplete(key: u64, command: Command, invoked_at: u64) -> RecordedCall {
    RecordedCall { invoked_at, input: (key, command), completion: None }
}

fn is_violation(calls: &[RecordedCall]) -> bool {
    matches!(check_each_key(calls).verdict, Verdict::Violation(_))
}

#[test]
fn a_history_without_completed_operations_is_linearizable() {
    assert_eq!(check_each_key(&[]).verdict, Verdict::Linearizable);
    assert_eq!(check_each_key(&[incomplete(0, Write(1), 0)]).verdict, Verdict::Linearizable);
}

#[test]
fn operations_that_share_an_instant_are_concurrent() {
    let history = |read_at| [completed(0, Write(1), (0, 5), &[]), completed(0, Read, (read_at, 9), &[])];
    assert_eq!(check_each_key(&history(5)).verdict, Verdict::Linearizable);
    assert!(is_violation(&history(6)));
}

#[test]
fn an_incomplete_write_takes_effect_once_and_only_after_its_invocation() {
    let mut calls = vec![
        incomplete(0, Write(1), 5),
        completed(0, Write(2), (10, 11), &[]),
        completed(0, Read, (12, 13), &[1]),
        completed(0, Write(3), (14, 15), &[]),
    ];
    assert_eq!(check_each_key(&calls).verdict, Verdict::Linearizable);
    for interval in [(0, 4), (16, 17)] {
        calls.push(completed(0, Read, interval, &[1]));
        assert!(is_violation(&calls), "{interval:?}");
        calls.pop();
    }
}

#[test]
fn the_choice_among_incomplete_operations_with_the_same_sum_is_revised() {
    let mut calls: Vec<RecordedCall> = [1, 2, 3].map(|amount| incomplete(0, Add(amount), 0)).into();
    calls.extend([completed(0, Read, (1, 2), &[3]), completed(0, Write(0), (3, 4), &[])]);
    // The first read returned 3, so either the additions 1 and 2 or the addition 3 took effect before it.
    // After the write of 0, the remaining additions can sum to 1, 2 or 3, but never to 4.
    for (total, is_valid) in [(1, true), (3, true), (4, false)] {
        calls.push(completed(0, Read, (5, 6), &[total]));
        assert_eq!(check_each_key(&calls).verdict == Verdict::Linearizable, is_valid, "{total}");
        assert_eq!(is_violation(&calls), !is_valid, "{total}");
        calls.pop();
    }
    calls.extend([completed(0, Read, (5, 6), &[3]), completed(0, Read, (7, 8), &[4])]);
    assert!(is_violation(&calls));
}

#[test]
fn a_conflict_names_the_stale_read_and_the_writes_on_its_key() {
    let calls = [
        completed(0, Write(1), (0, 1), &[]),
        completed(0, Write(2), (2, 3), &[]),
        completed(0, Write(3), (4, 5), &[]),
        completed(1, Write(4), (6, 7), &[]),
        completed(0, Read, (8, 9), &[3]),
        completed(0, Read, (10, 11), &[1]),
    ];
    let Verdict::Violation(conflict) = check_each_key(&calls).verdict else { panic!("the read is stale") };
    assert_eq!((conflict.operation, conflict.last_change, conflict.invalidated_by), (5, Some(2), Some(1)));
    assert_eq!(conflict.state, [3]);
    let Verdict::Violation(conflict) = check_whole_store(&calls).verdict else { panic!("the read is stale") };
    assert_eq!((conflict.operation, conflict.invalidated_by), (5, Some(1)));
}

#[test]
fn the_earliest_violation_of_all_keys_is_reported() {
    let calls = [0, 1, 2].map(|key| completed(key, Read, (0, [5, 3, 4][key as usize]), &[9]));
    let Verdict::Violation(conflict) = check_each_key(&calls).verdict else { panic!("nobody wrote 9") };
    assert_eq!((conflict.operation, conflict.last_change), (1, None));
}

#[test]
fn each_limit_of_the_budget_gives_unknown_and_hides_no_violation_on_another_key() {
    let mut calls: Vec<RecordedCall> = (0..20).map(|bit| incomplete(1, Add(2 << bit), 0)).collect();
    calls.push(completed(1, Read, (1, 2), &[1]));
    let limits: [fn(&mut CheckBudget); 4] = [
        |budget| budget.steps = 500,
        |budget| budget.model_calls = 50,
        |budget| budget.states = 50,
        |budget| budget.configurations = 50,
    ];
    for limit in limits {
        let mut budget = CheckBudget::for_operations(calls.len());
        limit(&mut budget);
        let report = check_each_key_within(&calls, budget);
        assert_eq!(report.verdict, Verdict::Unknown);
        assert!(report.steps <= 500, "{report:?}");
        for key in [0, 2] {
            let calls = [&calls[..], &[completed(key, Read, (8, 9), &[7])]].concat();
            assert!(matches!(check_each_key_within(&calls, budget).verdict, Verdict::Violation(_)));
        }
    }
}

#[test]
#[should_panic(expected = "operation 0 completes before its invocation")]
fn an_operation_that_completes_before_its_invocation_is_refused() {
    check_each_key(&[completed(0, Read, (2, 1), &[])]);
}
