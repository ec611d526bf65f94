//! Tests of the guided search's guarantees, and of the case file.

use super::guided::CoverageCorpus;
use super::{Campaign, FaultClass, Strategy, case};
use crate::fault::{Fault, FaultId, FaultTrigger, PointKind, PointTrigger, ScheduledFault};
use crate::machine::{Event, Input, Io, Machine, ProcessError, RequestTime, RunOptions, RunPlan};
use crate::{Duration, Instant, Node};
use std::collections::BTreeSet;

/// Stores each request, answers it, and passes it on to its peers.
struct RelayNode;

impl Machine for RelayNode {
    type Message = u64;
    type Request = u64;
    type Answer = u64;

    fn open(io: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        if io.disk().list()?.is_empty() {
            io.disk().create("value", 8)?;
        }
        io.disk().sync_dir()?;
        Ok(RelayNode)
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        if let Input::Request(id, value) = input {
            io.disk().write_at("value", 0, &value.to_le_bytes())?;
            io.disk().sync("value")?;
            io.sometimes("a tiny value", value < 10);
            io.peers().for_each(|peer| io.send(peer, value));
            io.answer(id, value);
        }
        Ok(())
    }
}

fn campaign() -> Campaign<RelayNode> {
    Campaign::new(|rng| rng.below(1_000)).clients(2, 4).last(999, Duration::from_millis(10))
}

/// Runs 100 seeds of guided search and returns their plans. Asserts that each plan, saved as a case file and
/// parsed again, reproduces its run.
fn guided_plans(campaign: &Campaign<RelayNode>) -> Vec<RunPlan<u64>> {
    let mut corpus = CoverageCorpus::default();
    let plans = (0..100).map(|seed| {
        let run = campaign.run_guided(seed, &corpus, RunOptions::default());
        let restored = campaign.parse_case(&case::written(seed, &run.plan)).unwrap();
        assert_eq!(campaign.perform(&restored, false).hash, run.outcome.hash, "seed {seed}");
        run.coverage.into_iter().for_each(|coverage| corpus.add(coverage));
        run.plan
    });
    plans.collect()
}

fn guided_faults(campaign: &Campaign<RelayNode>) -> Vec<ScheduledFault> {
    guided_plans(campaign).into_iter().flat_map(|plan| plan.faults).collect()
}

#[test]
fn some_guided_runs_are_mutations_and_some_have_many_faults() {
    let plans = guided_plans(&campaign());
    assert!((0..).zip(&plans).any(|(seed, plan)| plan.seed < seed));
    assert!(plans.iter().any(|plan| plan.faults.len() > 12));
}

#[test]
fn a_run_depends_neither_on_the_threads_nor_on_the_range() {
    let summary = |threads, seeds| campaign().threads(threads).search(seeds, Strategy::Guided).ok().unwrap();
    let mut parts = summary(1, 0..=69);
    parts.add(&summary(2, 70..=70));
    parts.add(&summary(3, 71..=119));
    assert_eq!(parts, summary(4, 0..=119));
    assert_eq!(parts.runs, 120);
}

#[test]
fn guided_faults_stay_within_their_classes() {
    for class in FaultClass::USUAL {
        let mut rng = crate::Rng::from_seed(0);
        let allowed: BTreeSet<_> = (0..100).map(|_| class.draw(&mut rng, 3).name()).collect();
        let faults = guided_faults(&campaign().clients(1, 2).fault_classes(&[class]));
        assert!(!faults.is_empty(), "{class:?}");
        for ScheduledFault { fault, trigger, .. } in faults {
            assert!(allowed.contains(fault.name()), "{class:?} does not include: {fault}");
            let in_disk_call = matches!(trigger, FaultTrigger::On(on) if on.kind == PointKind::DiskSync && on.delay.is_zero());
            assert!(!in_disk_call || class == FaultClass::CrashesAtDisk, "{class:?} interrupts a disk call");
        }
    }
}

#[test]
fn every_guided_run_keeps_the_scripted_faults() {
    let script = (Instant::from_millis(5), Duration::from_millis(7), Fault::Stop(Node(1)));
    let scripted = || campaign().inject(script.0, script.1, script.2.clone());
    let is_scripted = |it: &ScheduledFault| {
        (&it.trigger, it.duration, &it.fault) == (&script.0.into(), script.1, &script.2)
    };
    assert_eq!(guided_faults(&scripted()).iter().filter(|fault| is_scripted(fault)).count(), 100);
    assert!(guided_faults(&scripted().fault_classes(&[])).iter().all(is_scripted));
}

#[test]
fn a_failure_domain_loses_power_together() {
    let has_pair = |campaign: Campaign<RelayNode>| {
        guided_plans(&campaign.nodes(7).fault_classes(&[FaultClass::PowerLoss])).iter().any(|plan| {
            let mut groups =
                plan.faults.chunk_by(|a, b| (&a.trigger, a.duration) == (&b.trigger, b.duration));
            groups.any(|group| group.iter().map(|it| it.fault.node()).eq([Some(Node(2)), Some(Node(5))]))
        })
    };
    assert!(has_pair(campaign().failure_domains(&[&[Node(2), Node(5)]])));
    assert!(!has_pair(campaign()));
}

#[test]
fn an_exclusive_fault_ends_the_earlier_exclusive_faults() {
    let fault = |id, start_ms, exclusive| {
        let start = Instant::from_millis(start_ms);
        let pause = ScheduledFault::new(FaultId(id), start, Duration::from_millis(50), Fault::Pause(Node(0)));
        ScheduledFault { exclusive, ..pause }
    };
    let faults = vec![fault(0, 1, true), fault(1, 1, true), fault(2, 2, false), fault(3, 5, true)];
    let plan = RunPlan { faults, heal_at: Instant::from_millis(100), ..campaign().plan(0) };
    let records = campaign().perform(&plan, false).history.records;
    let ends = records.iter().filter_map(|record| match record.what {
        Event::FaultEnded { id } => Some((id.0, record.at.as_millis())),
        _ => None,
    });
    assert_eq!(ends.collect::<Vec<_>>(), [(0, 5), (1, 5), (2, 52), (3, 55)]);
}

/// Panics after the requests 0 to 5 in a row. Any other request blocks that sequence until the next restart.
struct CombinationLock(Option<usize>);

impl Machine for CombinationLock {
    type Message = ();
    type Request = usize;
    type Answer = ();

    fn open(_: &mut Io<'_, Self>) -> Result<Self, ProcessError> {
        Ok(CombinationLock(Some(0)))
    }

    fn handle(&mut self, input: Input<Self>, io: &mut Io<'_, Self>) -> Result<(), ProcessError> {
        if let Input::Request(id, digit) = input {
            self.0 = self.0.filter(|next| *next == digit).map(|next| next + 1);
            if let Some(correct) = self.0 {
                assert!(correct < 6, "the lock is open");
                io.marker(["one", "two", "three", "four", "five"][correct - 1]);
            }
            io.answer(id, ());
        }
        Ok(())
    }
}

#[test]
fn mutation_reaches_a_state_that_is_too_rare_for_independent_runs() {
    // A purely random run guesses all six digits with a probability of 8^-6.
    let lock =
        || Campaign::<CombinationLock>::new(|rng| rng.index(8)).nodes(1).clients(1, 24).fault_classes(&[]);
    let seed = lock().first_failing_seed(0..4_096).expect("guided search opens the lock");
    assert_eq!(lock().strategy(Strategy::Blind).first_failing_seed(0..seed + 1), None);
}

#[test]
fn the_first_start_is_interrupted_only_on_request() {
    // `RelayNode` syncs its directory once in each start, so the first such sync of a node is in its first
    // start.
    let in_first_start = |it: &ScheduledFault| matches!(&it.trigger, FaultTrigger::On(on) if on.label == Some(".".into()) && on.not_before == Instant::ZERO);
    assert!(guided_faults(&campaign().faults_in_first_start()).iter().any(in_first_start));
    assert!(!guided_faults(&campaign()).iter().any(in_first_start));
}

#[test]
fn a_crash_after_a_slow_sync_takes_effect_before_the_heal() {
    let slow = Fault::SlowSync { node: Node(0), extra_ms: 300 };
    let (campaign, long) = (campaign().nodes(1), Duration::from_secs(1));
    let mut plan = RunPlan { heal_at: Instant::from_millis(100), ..campaign.plan(0) };
    plan.requests.truncate(1);
    plan.requests[0].when = RequestTime::At(Instant::from_millis(50));
    plan.faults = vec![
        ScheduledFault::new(FaultId(0), Instant::from_millis(10), long, slow),
        ScheduledFault::new(FaultId(1), PointTrigger::new(PointKind::Answer), long, Fault::Kill(Node(0))),
    ];
    let records = campaign.perform(&plan, false).history.records;
    let down = records.iter().find(|record| matches!(record.what, Event::Down { .. })).unwrap();
    assert!(down.at < plan.heal_at, "{down}");
}

#[test]
#[should_panic(expected = "a failure domain names node 3, but the campaign has only 3 nodes")]
fn a_failure_domain_with_an_unknown_node_is_refused() {
    drop(campaign().failure_domains(&[&[Node(3)]]).try_run(0..1));
}

#[test]
fn markers_are_required_of_a_campaign_but_not_of_a_single_seed() {
    let summary = campaign().try_run(0..200).unwrap();
    let line = format!("runs that reached each marker: {} \"a tiny value\"", summary.markers["a tiny value"]);
    assert!(summary.to_string().ends_with(&line), "{summary}");
    assert_eq!(campaign().reachable("nowhere").try_run(0..200).unwrap_err().invariant, "reachability");
    assert_eq!(campaign().reachable("nowhere").try_run(40..41).unwrap().runs, 1);
}

#[test]
fn a_case_without_a_version_refers_to_the_blind_plan() {
    let seed = (0..).find(|seed| campaign().plan(*seed).faults.len() > 1).unwrap();
    let text = format!(
        r#"{{"test":"t","seed":{seed},"run_seed":9,"heal_at":50,"faults":{{"1":[10,30]}},"requests":{{"5":[7,0]}}}}"#
    );
    let (plan, blind) = (campaign().parse_case(&text).unwrap(), campaign().plan(seed));
    let ScheduledFault { id, fault, .. } = blind.faults[1].clone();
    assert_eq!(
        plan.faults,
        [ScheduledFault::new(id, Instant::from_nanos(10), Duration::from_nanos(20), fault)]
    );
    let requests: Vec<_> = plan.requests.iter().map(|planned| (planned.when, planned.request)).collect();
    assert_eq!(requests, [(RequestTime::At(Instant::from_nanos(7)), blind.requests[5].request)]);
    assert_eq!((plan.seed, plan.heal_at), (9, Instant::from_nanos(50)));
}

#[test]
fn a_case_that_does_not_fit_is_refused_with_its_cause() {
    let text = case::written(0, &campaign().plan(0));
    let error = |campaign: Campaign<RelayNode>, text: &str| campaign.parse_case(text).unwrap_err();
    assert!(error(campaign(), "{").starts_with("not a case file"));
    assert!(error(campaign(), &text.replace("\"version\": 2", "\"version\": 3")).contains("has version 3"));
    assert!(error(campaign().nodes(1), &text).contains("but the campaign has 1 nodes"));
    assert!(error(campaign().clients(1, 4), &text).contains("request 4 of client 1"));
}
