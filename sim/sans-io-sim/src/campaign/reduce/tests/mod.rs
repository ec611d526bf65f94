//! Tests of shrinking and of reports, on exact plans that do not depend on the search.

mod register;

use crate::fault::{Fault, PointKind, PointTrigger};
use crate::machine::RunPlan;
use crate::{Failure, Instant, Node};
use register::{SeededBug, at, campaign, failing, plan, report};

const NODE: Node = Node(0);

/// The report without its last line, which names the test.
fn text(failure: &Failure) -> String {
    failure.to_string().split("\nreplay:").next().expect("a split has a first part").to_owned()
}

fn undone_rename() -> Failure {
    let campaign = campaign(SeededBug::UnsyncedRename, 1);
    let after_answer = PointTrigger::new(PointKind::Answer).skip(1);
    report(
        &campaign,
        &plan(&campaign, &[(50, 0), (80, 0)], vec![(after_answer.into(), 20, Fault::PowerLoss(NODE))]),
    )
}

#[test]
fn a_report_names_the_rename_that_a_power_loss_undid() {
    insta::assert_snapshot!("undone_rename", text(&undone_rename()));
}

#[test]
fn a_report_names_the_failed_sync_and_the_reaction_to_it() {
    let campaign = campaign(SeededBug::IgnoredSyncError, 1);
    let faults = vec![(at(60), 50, Fault::FailSync(NODE)), (at(100), 20, Fault::PowerLoss(NODE))];
    let failure = report(&campaign, &plan(&campaign, &[(50, 0), (80, 0)], faults));
    assert!(failure.cause[0].ends_with("node 0 failed to sync 'value.tmp', and kept running."), "{failure}");
}

#[test]
fn a_report_names_the_takeover_and_the_first_index_that_differs() {
    let campaign = campaign(SeededBug::None, 2);
    let faults = vec![(at(100), 300, Fault::Isolate(Node(1)))];
    let failure = report(&campaign, &plan(&campaign, &[(50, 0), (200, 0), (250, 1)], faults));
    insta::assert_snapshot!("two_primaries", text(&failure));
}

#[test]
fn a_report_of_a_long_run_is_short_but_hides_no_fault() {
    let campaign = campaign(SeededBug::UnsyncedRename, 1);
    let writes: Vec<(u64, usize)> = (0..40).map(|index| (10 * index, 0)).collect();
    for (pauses, steps_max) in [(5, 25), (40, 60)] {
        let mut faults: Vec<_> =
            (0..pauses).map(|index| (at(10 * index + 5), 1, Fault::Pause(NODE))).collect();
        faults.push((at(450), 20, Fault::PowerLoss(NODE)));
        let failure = report(&campaign, &plan(&campaign, &writes, faults));
        let shown = |text: &str| failure.steps.iter().filter(|step| step.contains(text)).count();
        assert_eq!(
            (shown("node 0 is paused"), shown("node 0 loses power")),
            (pauses as usize, 1),
            "{failure}"
        );
        assert!(shown("undid the unsynced") > 0 && failure.steps.len() <= steps_max, "{failure}");
    }
}

#[test]
fn shrinking_keeps_the_one_trigger_that_matters_with_any_number_of_threads() {
    let campaign = campaign(SeededBug::EarlyAnswer, 1);
    let writes: Vec<(u64, usize)> = (1..=10).map(|index| (40 * index, 0)).collect();
    let sync = |skip| PointTrigger::new(PointKind::DiskSync).label("value.tmp").skip(skip).relative().into();
    let mut faults: Vec<_> = (0..39).map(|index| (sync(index % 13), 1, Fault::Pause(NODE))).collect();
    faults.insert(20, (sync(9), 80, Fault::PowerLoss(NODE)));
    let plan = failing(&campaign, &RunPlan { buggify: true, ..plan(&campaign, &writes, faults) });
    let failure = campaign.explain(0, &plan, 1);
    assert!(failure.reduced.starts_with("40 faults -> 1, 10 requests -> 1,"), "{failure}");
    assert!(
        failure.steps.iter().any(|step| step.ends_with("is killed, just before node 0 syncs 'value.tmp'")),
        "{failure}"
    );
    let shrunk = campaign.plan_of_case(&failure.case);
    assert!(!shrunk.buggify && shrunk.faults[0].duration.as_millis() < 10, "{shrunk:?}");
    assert_eq!(failure.to_string(), campaign.explain(0, &plan, 3).to_string());
}

#[test]
fn shrinking_replaces_a_trigger_whose_point_does_not_matter() {
    let campaign = campaign(SeededBug::UnsyncedRename, 1);
    let faults = vec![(PointTrigger::new(PointKind::Answer).into(), 20, Fault::PowerLoss(NODE))];
    let failure = campaign.explain(0, &failing(&campaign, &plan(&campaign, &[(50, 0)], faults)), 1);
    assert!(failure.steps.iter().any(|step| step.ends_with("fault f0: node 0 loses power")), "{failure}");
}

#[test]
fn the_state_at_a_time_follows_the_steps() {
    let failure = undone_rename();
    let state = |millis| failure.state_at(Instant::from_millis(millis));
    assert_eq!(
        state(70).to_string(),
        "state at 0.0700 s:\n  node 0 (primary)\n    version  1\n    value    1\n"
    );
    assert_eq!(state(95).nodes, [None]);
    assert_eq!(state(110).nodes[0].as_ref().map(|node| node.role), Some("backup"));
    let steps = failure.transitions().iter().take_while(|step| step.at.as_millis() < 110);
    let steps = steps.filter(|step| !step.event.contains("timer") || !step.effects.is_empty());
    let text: String = steps.map(|step| format!("{step}\n")).collect();
    insta::assert_snapshot!("transitions", text);
}

#[test]
fn why_points_at_the_power_loss_whose_outcome_is_random() {
    let campaign = campaign(SeededBug::UnsyncedRename, 1).clients(1, 1);
    // `why` replays the saved run and regenerates its requests from the workload, so the workload must
    // produce the same write as the plan below.
    let campaign =
        crate::Campaign { workload: Some(Box::new(|_| register::RegisterRequest::Put(1))), ..campaign };
    let failure = report(
        &campaign,
        &plan(
            &campaign,
            &[(50, 0)],
            vec![(at(200), 20, Fault::Kill(NODE)), (at(300), 20, Fault::PowerLoss(NODE))],
        ),
    );
    let why = campaign.why(&failure).expect("the run fails");
    assert!(why.decisive_steps.iter().any(|step| step.event == "fault f1: node 0 loses power"), "{why}");
    assert!(register::campaign(SeededBug::None, 1).why(&failure).is_none());
    assert!(campaign.why(&Failure::general("no run", "the campaign is vacuous")).is_none());
}
