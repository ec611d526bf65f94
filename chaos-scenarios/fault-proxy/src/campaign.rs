//! Runs many schedules, confirms the findings that rest on time, and shrinks the violations.

use crate::checks::Check;
use crate::history::{Event, Record, Timeouts};
use crate::observer::TestObserver;
use crate::outcomes::Baseline;
use crate::plan::{OBSERVATION, RunPlan};
use crate::program;
use crate::progress::TestProgress;
use crate::run::{FinishedRun, ProxyEndpoint, TestSetup};
use crate::schedule::{Fault, FaultKind};
use crate::summary::{FindingExample, TestSummary};
use broker_core::codec::Packet;
use quorate_common::duration;
use sans_io_sim::search::{CaseReducer, ShrinkAttempt, ShrinkBudget, in_order};
use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The budget for shrinking one violation, in runs.
const SHRINK_BUDGET: ShrinkBudget = ShrinkBudget { events: 40, in_vain: 20 };
/// Shrinking starts no run after this time, or after half the time of the search if that is longer.
const SHRINK_TIME: Duration = Duration::from_secs(30);
/// The time for somebody to switch on a device, or for a busy host to start several copies of a program.
const START_TIME: Duration = Duration::from_secs(300);
/// The start time of a client that has probably failed if it takes longer.
const START_TIME_SHORT: Duration = Duration::from_secs(35);

/// The longest observation without faults, and the checks whose findings have been confirmed.
#[derive(Default)]
struct FaultFreeReference {
    baseline: Baseline,
    confirmed: HashSet<Check>,
}

pub(crate) struct ClientTestCampaign<'a> {
    observer: &'a dyn TestObserver,
    pub(crate) setup: TestSetup,
    pub(crate) jobs: usize,
    started: Instant,
    /// The endpoint that all runs of a device share.
    device: Option<Mutex<ProxyEndpoint>>,
    summary: Mutex<TestSummary>,
    reference: Mutex<FaultFreeReference>,
    progress: Mutex<TestProgress>,
}

impl<'a> ClientTestCampaign<'a> {
    pub(crate) fn new(setup: TestSetup, jobs: usize, observer: &'a dyn TestObserver) -> Result<Self, String> {
        let device = setup.command.is_empty().then(|| ProxyEndpoint::open(&setup)).transpose()?;
        if let Some(endpoint) = &device {
            observer.note(&format!("waiting for a client on port {}", endpoint.address().port()));
        }
        Ok(ClientTestCampaign {
            observer,
            setup,
            jobs,
            started: Instant::now(),
            device: device.map(Mutex::new),
            summary: Mutex::default(),
            reference: Mutex::default(),
            progress: Mutex::default(),
        })
    }

    pub(crate) fn summary(&self) -> MutexGuard<'_, TestSummary> {
        self.summary.lock().expect("no thread panicked")
    }

    fn reference(&self) -> MutexGuard<'_, FaultFreeReference> {
        self.reference.lock().expect("no thread panicked")
    }

    fn progress(&self) -> MutexGuard<'_, TestProgress> {
        self.progress.lock().expect("no thread panicked")
    }

    pub(crate) fn describe_progress(&self) -> String {
        self.progress().describe(self.started.elapsed())
    }

    /// The user's timeouts, or else those that suit the client's period.
    pub(crate) fn timing(&self) -> Timeouts {
        let timing = self.setup.timing;
        if timing.long_timeout == timing.timeout {
            return timing;
        }
        let timeout = self.reference().baseline.timeout(timing.timeout);
        Timeouts { timeout, long_timeout: timing.long_timeout.max(timeout), ..timing }
    }

    /// Learns the baseline from a run without faults, in which the client must get a connection. The run's
    /// findings count only with `is_judged`, or if the client does not work at all.
    pub(crate) fn observe(&self, is_judged: bool) -> Result<Arc<FinishedRun>, String> {
        *self.progress() = TestProgress::phase("observing the client's period and keep-alive without faults");
        let plan = RunPlan::new(Vec::new(), self.setup.timing);
        let run = Arc::new(self.confirmed_run(&plan)?);
        if self.observer.goes_on() {
            self.check_setup(&run)?;
        }
        self.reference().baseline = run.work.clone();
        let mut summary = self.summary();
        summary.work = Some(run.work.describe());
        if is_judged || run.results.is_broken() {
            summary.add(&[], &run).iter().for_each(|line| self.observer.note(line));
        }
        if run.results.is_broken() {
            summary.warning = Some("the client fails without any fault, so no fault was tried".to_owned());
        }
        Ok(run)
    }

    /// Fails if the first run shows that the test would judge nothing.
    fn check_setup(&self, run: &FinishedRun) -> Result<(), String> {
        let history = &run.history;
        let is_refusal =
            |it: &Record| matches!(it.packet(), Some(Packet::ConnAck(it)) if it.reason.is_error());
        let is_publish = |it: &Record| matches!(it.packet(), Some(Packet::Publish(_)));
        // A client may publish and leave without waiting for CONNACK.
        let has_begun = history.iter().any(|it| it.is_accepted(history))
            || history.iter().any(is_publish) && !history.iter().any(is_refusal);
        let violates = |is_outcome| {
            run.results.findings.keys().any(|it| it.is_invariant() && it.is_outcome() == is_outcome)
        };
        if violates(false) || has_begun && violates(true) {
            Ok(())
        } else if !has_begun {
            Err(self.explain_missing_connection(run))
        } else if let Some(field) = self.setup.sequence.as_ref().filter(|_| !run.has_numbers) {
            Err(format!("no message of the client has a whole number in the field {field:?} of --sequence"))
        } else if self.setup.stored.is_some()
            && run
                .history
                .iter()
                .all(|it| !matches!(it.forwarded_to_client(history), Some((_, Packet::Publish(_)))))
        {
            Err("--stored needs a client that subscribes, but no message was delivered".to_owned())
        } else {
            Ok(())
        }
    }

    pub(crate) fn replay(&self, schedule: &[Fault]) {
        *self.progress() = TestProgress::phase("replaying the schedule");
        let Some(run) = self.later_run(&RunPlan::new(schedule.to_vec(), self.timing())) else { return };
        let mut summary = self.summary();
        summary.add(schedule, &run);
        if let Some(fault) = schedule.get(run.faults_before(run.history.len()).len()) {
            let version = if fault.kind.needs_version_5() { " in MQTT 5.0" } else { "" };
            let warning =
                format!("the fault `{fault}` was not injected, because its packet did not occur{version}");
            summary.warning.get_or_insert(warning);
        }
    }

    /// Runs `plans`. With `until_failure`, starts no further run after a violation.
    pub(crate) fn search(&self, plans: &[RunPlan], keep_alive: Duration, until_failure: bool) {
        let progress = TestProgress::search(plans, self.jobs, self.reference().baseline.period(), keep_alive);
        let (count, jobs, time) = (plans.len(), self.jobs, progress.remaining(self.started.elapsed()));
        self.observer.note(&format!("running {count} schedules, {jobs} at a time, in about {time}"));
        *self.progress() = progress;
        let goes_on = || self.goes_on() && (!until_failure || self.summary().violations().is_empty());
        let perform = |&(index, plan): &(usize, &RunPlan)| {
            self.progress().on_start(index, self.started.elapsed());
            let Some(run) = self.later_run(&RunPlan { until_failure, ..plan.clone() }) else { return };
            let lines = self.summary().add(&plan.schedule, &run);
            lines.iter().for_each(|line| self.observer.note(line));
            self.progress().on_end(index, self.started.elapsed());
        };
        in_order(&Vec::from_iter(plans.iter().enumerate()), jobs, perform, goes_on, |()| false, |()| {});
    }

    /// Removes the faults that each violation does not need.
    pub(crate) fn shrink(&self) {
        let violations = self.summary().violations();
        let jobs = (self.jobs / violations.len().max(1)).max(1);
        let time = SHRINK_TIME.max(self.started.elapsed() / 2);
        let (deadline, end) =
            (Instant::now() + time, duration::format((self.started.elapsed() + time).as_secs()));
        *self.progress() = TestProgress::phase(&format!("shrinking; its last run starts by {end}"));
        let shrink = |(check, example): &(Check, FindingExample)| {
            let example = self.shrink_one(*check, example.clone(), jobs, deadline);
            self.summary().checks.entry(*check).or_default().example = Some(example);
        };
        in_order(&violations, self.jobs, shrink, || self.goes_on(), |()| false, |()| {});
    }

    fn shrink_one(
        &self,
        check: Check,
        example: FindingExample,
        jobs: usize,
        deadline: Instant,
    ) -> FindingExample {
        // A run with a failed outcome lasts a whole timeout, and a single fault is simple enough.
        if example.schedule.len() <= usize::from(check.is_outcome()) {
            return example;
        }
        self.observer.note(&format!("shrinking the schedule for {check:?}"));
        let timing = self.timing().without_long_waits();
        let attempt = |schedule: &Vec<Fault>| {
            let plan = RunPlan { target: Some(check), ..RunPlan::new(schedule.clone(), timing) };
            // The first run has tried the empty schedule.
            let run = if schedule.is_empty() { None } else { self.later_run(&plan) };
            ShrinkAttempt { events: 1, fails: run.and_then(|run| FindingExample::of(&run, check)) }
        };
        let goes_on = || self.goes_on() && Instant::now() < deadline;
        let first_break = example.schedule.iter().find(|it| it.kind.breaks_connection()).map(|it| vec![*it]);
        let guess = if check.is_outcome() { first_break } else { example.aimed_schedule() };
        let (schedule, mut candidates) = (example.schedule.clone(), Vec::from_iter(guess));
        let mut reducer =
            CaseReducer::new(schedule, example, 1, SHRINK_BUDGET, jobs, |case, _| case, &attempt);
        reducer.goes_on = &goes_on;
        candidates.extend_from_slice(&self.summary().checks[&check].candidates);
        if reducer.first(&candidates, |_, candidate| Some(candidate.clone())).is_none() {
            return FindingExample { is_rare: goes_on(), ..reducer.size };
        }
        reducer.case.clone_from(&reducer.size.schedule);
        reducer.thin(Vec::len, |schedule, range| [&schedule[..range.start], &schedule[range.end..]].concat());
        reducer.first(&[()], |schedule, ()| {
            let earliest: Vec<Fault> =
                schedule.iter().map(|fault| Fault::new(fault.kind, fault.at)).collect();
            (earliest != *schedule).then_some(earliest)
        });
        reducer.size
    }

    fn goes_on(&self) -> bool {
        self.observer.goes_on() && self.summary().error.is_none()
    }

    /// Runs a schedule. An error stops the campaign, but keeps its results.
    fn later_run(&self, plan: &RunPlan) -> Option<Arc<FinishedRun>> {
        let baseline = plan.target.is_none_or(Check::is_outcome).then(|| self.reference().baseline.clone());
        let run = self.confirmed_run(&RunPlan { baseline, ..plan.clone() }).and_then(|run| {
            // A run in which every TLS handshake fails must not pass.
            let has_connected = run.results.cases.contains_key(&Check::WellFormed);
            let may_give_up = plan.schedule.iter().any(|fault| fault.kind == FaultKind::DownAtStart);
            match has_connected || may_give_up || !self.observer.goes_on() {
                true => Ok(Arc::new(run)),
                false => Err(self.explain_missing_connection(&run)),
            }
        });
        run.map_err(|error| _ = self.summary().error.get_or_insert(error)).ok()
    }

    /// Runs `plan`, and keeps only the findings that neither the host nor a short baseline explains.
    fn confirmed_run(&self, plan: &RunPlan) -> Result<FinishedRun, String> {
        let (mut run, mut plan) = (self.run(plan)?, plan.clone());
        if let Some(baseline) = self.corrected_baseline(&plan, &run)? {
            plan.baseline = Some(baseline);
            run = self.run(&plan)?;
        }
        // The host may have paused the client, so these findings count only if they recur.
        for (check, what) in
            [(Check::KeepAlive, "exceeded its keep-alive"), (Check::KeepRate, "changed its rate")]
        {
            if !run.results.findings.contains_key(&check) || self.reference().confirmed.contains(&check) {
                continue;
            }
            let baseline = check.is_outcome().then(|| self.reference().baseline.clone());
            if self
                .run(&RunPlan { target: Some(check), baseline, ..plan.clone() })?
                .results
                .findings
                .contains_key(&check)
            {
                self.reference().confirmed.insert(check);
            } else {
                run.results.withdraw(check);
                let warning = format!("the client once {what}, but not in a repetition of that schedule");
                // An interrupted repetition shows nothing.
                if self.observer.goes_on() {
                    self.summary().warning.get_or_insert(warning);
                }
            }
        }
        Ok(run)
    }

    /// After a failed recovery, observes the program for as long without faults. Returns the new baseline if
    /// some of its work ends by itself. A device cannot be observed again, because it keeps its failure.
    fn corrected_baseline(&self, plan: &RunPlan, run: &FinishedRun) -> Result<Option<Baseline>, String> {
        let failed = [Check::KeepWorking, Check::KeepRate]
            .into_iter()
            .find(|it| run.results.findings.contains_key(it));
        let (Some(check), Some(assumed), Some(used), None) =
            (failed, run.results.assumed_duration, &plan.baseline, &self.device)
        else {
            return Ok(None);
        };
        // Other runs wait for this observation, and then share it.
        let mut reference = self.reference();
        let observation = assumed + OBSERVATION + used.period() * 5;
        let is_known = reference.baseline.is_finite || reference.baseline.duration >= observation;
        if !is_known && !reference.confirmed.contains(&check) {
            let control = self.run(&RunPlan {
                observation,
                ..RunPlan::new(Vec::new(), plan.timing.without_long_waits())
            })?;
            // A violation or an interruption ends a run early.
            if self.observer.goes_on() && !control.results.has_violation() {
                reference.baseline = control.work;
            } else if control.results.findings.contains_key(&check) {
                // The failure needs no fault, so this is its simplest example.
                self.summary().add(&[], &Arc::new(control)).iter().for_each(|line| self.observer.note(line));
            }
        }
        if reference.baseline.does_less_than(used) {
            let warning = format!(
                "some work ends even without faults; later, the client {}",
                reference.baseline.describe()
            );
            self.summary().warning.get_or_insert(warning);
            return Ok(Some(reference.baseline.clone()));
        }
        reference.confirmed.extend((check == Check::KeepWorking).then_some(check));
        Ok(None)
    }

    fn run(&self, plan: &RunPlan) -> Result<FinishedRun, String> {
        // A program that has never connected probably has a wrong address, and a known device is running.
        let is_first = self.summary().work.is_none();
        let start_time = if is_first == self.device.is_some() { START_TIME } else { START_TIME_SHORT };
        let run = |endpoint: &mut ProxyEndpoint| endpoint.run(&self.setup, plan, start_time, self.observer);
        match &self.device {
            Some(endpoint) => run(&mut endpoint.lock().expect("no thread panicked")),
            None => run(&mut ProxyEndpoint::open(&self.setup)?),
        }
    }

    fn explain_missing_connection(&self, run: &FinishedRun) -> String {
        let refusal = run.history.iter().find_map(|record| match &record.event {
            Event::Unsupported(why) => Some(why.clone()),
            Event::Sent { packet: Packet::ConnAck(it), .. } => {
                Some(format!("the broker refused the client: {}", it.reason))
            }
            _ => None,
        });
        let exit = run.history.iter().find(|record| matches!(record.event, Event::Exited { .. }));
        let has_opened = run.history.iter().any(|record| matches!(record.event, Event::Opened { .. }));
        let text = match refusal {
            Some(refusal) => refusal,
            None if has_opened => {
                "the client opened a connection, but CONNECT or CONNACK did not follow".to_owned()
            }
            None if self.device.is_some() => {
                "the client did not connect. Check its broker address and --listen, or raise --timeout"
                    .to_owned()
            }
            None => format!(
                "{}. It must use $MQTT_HOST and $MQTT_PORT, or {{host}} and {{port}} in its arguments. For a \
                 fixed address, use --listen",
                exit.map_or_else(
                    || "the program did not connect".to_owned(),
                    |exit| format!("{} before it connects", exit.describe())
                )
            ),
        };
        text + &program::excerpt(&run.output)
    }
}
