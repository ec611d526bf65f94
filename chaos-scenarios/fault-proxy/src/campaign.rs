//! Runs many schedules, keeps the simplest finding of each check, and shrinks the violations.

use crate::checks::{Check, Finding};
use crate::generate::Profile;
use crate::history::{Event, Record};
use crate::monitor::is_accepted;
use crate::observer::Observer;
use crate::run::{Endpoint, Run, Setup};
use crate::schedule::{Fault, Kind, Side, Step};
use broker_core::codec::Packet;
use quorate_common::escape;
use sans_io_sim::search::{Budget, Reducer, Tried, in_order};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The budget for shrinking one violation, in runs.
const SHRINK_BUDGET: Budget = Budget { events: 40, in_vain: 20 };
/// Shrinking starts from the first of this many schedules that fails again, because a schedule may have hit
/// the critical moment by chance.
const CANDIDATES_MAX: usize = 4;
/// Shrinking starts no run after this time, or after half the time of the search if that is longer.
const SHRINK_TIME: Duration = Duration::from_secs(30);
/// The time for somebody to switch on a device, or for a busy host to start several copies of a program.
const START_TIME: Duration = Duration::from_secs(300);
/// The start time of a client that has probably failed if it takes longer.
const START_TIME_SHORT: Duration = Duration::from_secs(35);
/// The part of the program's output that an error message shows.
const OUTPUT_LINES: usize = 10;
const OUTPUT_COLUMNS: usize = 200;

/// A finding with the run that shows it.
#[derive(Clone)]
pub(crate) struct Example {
    pub(crate) run: Arc<Run>,
    pub(crate) finding: Finding,
    /// The faults that began before the finding.
    pub(crate) schedule: Vec<Fault>,
    /// Whether the finding failed to recur in all reruns.
    pub(crate) is_rare: bool,
}

impl Example {
    fn of(run: &Arc<Run>, check: Check) -> Option<Self> {
        let finding = run.results.findings.get(&check)?.clone();
        let schedule = run.faults_before(*finding.evidence.last()?);
        Some(Example { run: run.clone(), finding, schedule, is_rare: false })
    }

    /// A schedule that cuts at the last packet of the evidence from an earlier connection, and keeps the
    /// faults of the reconnect. Unlike a cut at an unrelated packet, it does not depend on timing.
    fn aimed_schedule(&self) -> Option<Vec<Fault>> {
        let cut = self.schedule.iter().rposition(|fault| !fault.at.is_handshake())?;
        let mut records = self.finding.evidence.iter().rev().map(|index| &self.run.history[*index]);
        let last = records.next()?;
        let packet = records.find(|record| record.conn != last.conn)?.packet()?;
        let aimed = Fault::new(Kind::CutAfter, Step(Side::Client, packet.packet_type()));
        Some([&[aimed], &self.schedule[cut + 1..]].concat())
    }
}

/// The results of one check in all runs.
#[derive(Clone, Default)]
pub(crate) struct Tally {
    pub(crate) cases: u64,
    pub(crate) failed_runs: u64,
    /// The finding with the fewest faults.
    pub(crate) example: Option<Example>,
    /// The shortest schedules with a finding.
    candidates: Vec<Vec<Fault>>,
}

#[derive(Default)]
pub(crate) struct Summary {
    pub(crate) runs: u64,
    pub(crate) connections: u64,
    pub(crate) faults_planned: u64,
    /// The number of injected faults of each kind.
    pub(crate) faults: HashMap<String, u64>,
    /// The client's highest protocol level.
    pub(crate) level: u8,
    pub(crate) checks: HashMap<Check, Tally>,
    /// The first warning about a run that was not fully judged.
    pub(crate) warning: Option<String>,
    /// The reason why the campaign stopped early.
    pub(crate) error: Option<String>,
}

impl Summary {
    pub(crate) fn violations(&self) -> Vec<(Check, Example)> {
        let invariants = self.checks.iter().filter(|(check, _)| check.is_invariant());
        invariants.filter_map(|(check, tally)| Some((*check, tally.example.clone()?))).collect()
    }

    /// Adds a run, and returns a line for each invariant that it is the first to violate.
    fn add(&mut self, schedule: &[Fault], run: &Arc<Run>) -> Vec<String> {
        self.runs += 1;
        self.faults_planned += schedule.len() as u64;
        for record in &run.history {
            match &record.event {
                Event::Opened { .. } => self.connections += 1,
                Event::Sent { level, .. } => self.level = self.level.max(*level),
                Event::Fault(fault) => *self.faults.entry(fault.kind.to_string()).or_default() += 1,
                Event::Unsupported(why) => _ = self.warning.get_or_insert_with(|| why.clone()),
                _ => {}
            }
        }
        if run.is_truncated {
            self.warning.get_or_insert_with(|| "a run ended at its size limit; publish less".to_owned());
        }
        let mut lines = Vec::new();
        for (check, cases) in &run.results.cases {
            let tally = self.checks.entry(*check).or_default();
            tally.cases += cases;
            let Some(example) = Example::of(run, *check) else { continue };
            tally.failed_runs += 1;
            if tally.failed_runs == 1 && check.is_invariant() {
                lines.push(format!("found {check:?}: {}", example.finding.message));
            }
            tally.candidates.push(example.schedule.clone());
            // A half-open connection takes long to run.
            tally
                .candidates
                .sort_by_key(|it| (it.len(), it.iter().any(|fault| fault.kind == Kind::HalfOpen)));
            tally.candidates.truncate(CANDIDATES_MAX);
            if tally.example.as_ref().is_none_or(|known| example.schedule.len() < known.schedule.len()) {
                tally.example = Some(example);
            }
        }
        lines
    }
}

pub(crate) struct Campaign<'a> {
    observer: &'a dyn Observer,
    setup: Setup,
    jobs: usize,
    started: Instant,
    /// The endpoint that all runs of a device share.
    device: Option<Mutex<Endpoint>>,
    summary: Mutex<Summary>,
}

impl<'a> Campaign<'a> {
    pub(crate) fn new(setup: Setup, jobs: usize, observer: &'a dyn Observer) -> Result<Self, String> {
        let device = setup.command.is_empty().then(|| Endpoint::open(&setup)).transpose()?;
        if let Some(endpoint) = &device {
            observer.note(&format!("waiting for a client on port {}", endpoint.address().port()));
        }
        Ok(Campaign {
            observer,
            setup,
            jobs,
            started: Instant::now(),
            device: device.map(Mutex::new),
            summary: Mutex::default(),
        })
    }

    pub(crate) fn summary(&self) -> MutexGuard<'_, Summary> {
        self.summary.lock().expect("no thread panicked")
    }

    /// Runs `schedule` as the first run, in which the client must get a connection. Returns its traffic.
    pub(crate) fn first_run(&self, schedule: &[Fault]) -> Result<Profile, String> {
        let run = self.run(schedule, None)?;
        let history = &run.history;
        let has_begun =
            |record: &Record| is_accepted(history, record) || matches!(record.event, Event::Fault(_));
        if !history.iter().any(has_begun) && !run.results.has_violation() && self.observer.goes_on() {
            return Err(self.explain_missing_connection(&run));
        }
        let mut summary = self.summary();
        summary.add(schedule, &run);
        if let Some(fault) = schedule.get(run.faults_before(history.len()).len()) {
            let version = if fault.kind.needs_version_5() { " in MQTT 5.0" } else { "" };
            let warning =
                format!("the fault `{fault}` was not injected, because its packet did not occur{version}");
            summary.warning.get_or_insert(warning);
        }
        Ok(Profile::of(history))
    }

    /// Runs `schedules`. With `until_failure`, starts no further schedule after a violation.
    pub(crate) fn search(&self, schedules: &[Vec<Fault>], until_failure: bool) {
        self.observer.on_search_start(schedules.len() as u64);
        let goes_on = || self.goes_on() && (!until_failure || self.summary().violations().is_empty());
        let perform = |schedule: &Vec<Fault>| {
            let Some(run) = self.later_run(schedule, None) else { return };
            let lines = self.summary().add(schedule, &run);
            lines.iter().for_each(|line| self.observer.note(line));
            self.observer.on_schedule_end();
        };
        in_order(schedules, self.jobs, perform, goes_on, |()| false, |()| {});
        self.observer.on_search_end();
    }

    /// Removes the faults that each violation does not need.
    pub(crate) fn shrink(&self) {
        let violations = self.summary().violations();
        let jobs = (self.jobs / violations.len().max(1)).max(1);
        let deadline = Instant::now() + SHRINK_TIME.max(self.started.elapsed() / 2);
        let shrink = |(check, example): &(Check, Example)| {
            let example = self.shrink_one(*check, example.clone(), jobs, deadline);
            self.summary().checks.entry(*check).or_default().example = Some(example);
        };
        in_order(&violations, self.jobs, shrink, || self.goes_on(), |()| false, |()| {});
    }

    fn shrink_one(&self, check: Check, example: Example, jobs: usize, deadline: Instant) -> Example {
        if example.schedule.is_empty() {
            return example;
        }
        self.observer.note(&format!("shrinking the schedule for {check:?}"));
        let attempt = |schedule: &Vec<Fault>| {
            // The first run has tried the empty schedule.
            let run = if schedule.is_empty() { None } else { self.later_run(schedule, Some(check)) };
            Tried { events: 1, fails: run.and_then(|run| Example::of(&run, check)) }
        };
        let goes_on = || self.goes_on() && Instant::now() < deadline;
        let (schedule, mut candidates) = (example.schedule.clone(), Vec::from_iter(example.aimed_schedule()));
        let mut reducer = Reducer::new(schedule, example, 1, SHRINK_BUDGET, jobs, |case, _| case, &attempt);
        reducer.goes_on = &goes_on;
        candidates.extend_from_slice(&self.summary().checks[&check].candidates);
        if reducer.first(&candidates, |_, candidate| Some(candidate.clone())).is_none() {
            return Example { is_rare: goes_on(), ..reducer.size };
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
    fn later_run(&self, schedule: &[Fault], target: Option<Check>) -> Option<Arc<Run>> {
        let run = self.run(schedule, target).and_then(|run| {
            let has_connected = run.history.iter().any(|record| matches!(record.event, Event::Opened { .. }));
            match has_connected || !self.observer.goes_on() {
                true => Ok(run),
                false => Err(self.explain_missing_connection(&run)),
            }
        });
        run.map_err(|error| _ = self.summary().error.get_or_insert(error)).ok()
    }

    fn run(&self, schedule: &[Fault], target: Option<Check>) -> Result<Arc<Run>, String> {
        // A program that has never connected probably has a wrong address, and a known device is running.
        let is_first = self.summary().runs == 0;
        let start_time = if is_first == self.device.is_some() { START_TIME } else { START_TIME_SHORT };
        let once = |target| {
            let run = |endpoint: &mut Endpoint| {
                endpoint.run(&self.setup, schedule, target, start_time, self.observer)
            };
            match &self.device {
                Some(endpoint) => run(&mut endpoint.lock().expect("no thread panicked")),
                None => run(&mut Endpoint::open(&self.setup)?),
            }
        };
        let mut run = once(target)?;
        // The host may have paused the client, so a silence counts only if it recurs.
        let is_silent = |run: &Run| run.results.findings.contains_key(&Check::KeepAlive);
        if is_silent(&run) && !is_silent(&once(Some(Check::KeepAlive))?) {
            run.results.findings.remove(&Check::KeepAlive);
            let warning = "the client once exceeded its keep-alive, but not in a repetition of that schedule";
            self.summary().warning.get_or_insert_with(|| warning.to_owned());
        }
        Ok(Arc::new(run))
    }

    fn explain_missing_connection(&self, run: &Run) -> String {
        let refusal = run.history.iter().find_map(|record| match &record.event {
            Event::Unsupported(why) => Some(why.clone()),
            Event::Sent { packet: Packet::ConnAck(it), .. } => {
                Some(format!("the broker refused the client: {}", it.reason))
            }
            _ => None,
        });
        let exit = run.history.iter().find(|record| matches!(record.event, Event::Exited { .. }));
        let has_opened = run.history.iter().any(|record| matches!(record.event, Event::Opened { .. }));
        let mut text = match refusal {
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
        let lines: Vec<&str> = run.output.lines().collect();
        for line in &lines[lines.len().saturating_sub(OUTPUT_LINES)..] {
            let line = escape::plain(line);
            text += &format!("\n  | {}", console::truncate_str(&line, OUTPUT_COLUMNS, "..."));
        }
        text
    }
}
