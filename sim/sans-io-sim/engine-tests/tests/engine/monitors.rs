//! Invariants over all nodes, replica agreement, bounded liveness, markers and `buggify`.

use super::{failure, observe};
use sans_io_sim::{Campaign, Duration, Event, FaultClass, Input, Io, Machine, Node, ProcessError};

/// A test node that counts its requests in memory, and reports each as the next applied log entry, without
/// any replication.
struct CountingNode(u64);

struct ReportEntriesFlag(bool);

impl Machine for CountingNode {
    type Message = ();
    type Request = u64;
    type Answer = ();

    fn open(_: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        Ok(CountingNode(0))
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        if let Input::Request(id, value) = input {
            self.0 += 1;
            if io.config::<ReportEntriesFlag>().0 {
                io.applied(self.0, &value);
            }
            io.sometimes("the value is small", value < 50);
            io.buggify("slow path");
            io.answer(id, ());
        }
        Ok(())
    }
}

fn campaign(values: std::ops::Range<u64>) -> Campaign<CountingNode> {
    let campaign = Campaign::new(move |rng| rng.between(values.start, values.end - 1));
    campaign.config(ReportEntriesFlag(false)).fault_classes(&[]).last(99, Duration::from_millis(50))
}

#[test]
fn an_invariant_sees_a_state_that_lasts_for_one_step() {
    let campaign = campaign(0..100).invariant("no count is 2", |cluster| {
        match cluster.running().find(|(_, tally)| tally.0 == 2) {
            Some((node, _)) => Err(format!("node {node} counts 2").into()),
            None => Ok(()),
        }
    });
    assert_eq!(failure(&campaign, 1).invariant, "no count is 2");
}

#[test]
fn a_stateful_invariant_remembers_a_state_across_a_crash_but_not_across_runs() {
    let campaign = |classes| {
        campaign(0..100).fault_classes(classes).invariant_with("counts never fall", 0, |highest, cluster| {
            let Some(CountingNode(count)) = cluster.get(Node(0)) else { return Ok(()) };
            if std::mem::replace(highest, *count) > *count { Err("the count fell".into()) } else { Ok(()) }
        })
    };
    campaign(&[]).try_run(0..20).unwrap_or_else(|failure| panic!("{failure}"));
    assert_eq!(failure(&campaign(&[FaultClass::Kills]), 200).invariant, "counts never fall");
}

#[test]
fn the_first_index_at_which_replicas_differ_is_named() {
    let failure = failure(&campaign(0..100).config(ReportEntriesFlag(true)), 5);
    assert!(failure.reason.starts_with("replicas differ at index 1:"), "{failure}");
}

#[test]
fn a_liveness_condition_must_hold_by_its_deadline() {
    // The only requests are those of `Campaign::last`, which arrive 50 ms after the fault period ends.
    let campaign = |within_ms| {
        let campaign = campaign(0..100).clients(0, 0).last(1, Duration::from_millis(50));
        campaign.eventually("all count", Duration::from_millis(within_ms), |cluster| {
            cluster.running().all(|(_, tally)| tally.0 > 0)
        })
    };
    campaign(60).try_run(0..5).unwrap_or_else(|failure| panic!("{failure}"));
    assert_eq!(failure(&campaign(40), 5).invariant, "all count");
}

#[test]
fn a_campaign_fails_if_no_run_reaches_a_condition_or_a_marker() {
    assert!(failure(&campaign(50..100), 300).reason.contains("\"the value is small\""));
    assert!(failure(&campaign(0..100).reachable("compaction"), 300).reason.contains("\"compaction\""));
}

#[test]
fn a_buggify_point_fires_in_some_runs_and_never_after_the_heal() {
    let runs = observe(campaign(0..100), 100, |history| {
        let healed = history
            .records
            .iter()
            .position(|record| matches!(record.what, Event::Healed))
            .expect("a run heals");
        let (before, after) = history.records.split_at(healed);
        [before, after].map(|records| {
            records.iter().any(|record| matches!(record.what, Event::Marker { name: "slow path", .. }))
        })
    });
    assert!(runs.contains(&[true, false]) && runs.contains(&[false, false]));
    assert!(runs.iter().all(|[_, after]| !after));
}
