//! The whole test of a client: a run without faults, the search, the shrinking and the report.

use crate::campaign::ClientTestCampaign;
use crate::generate::TrafficProfile;
use crate::observer::TestObserver;
use crate::payload::Payload;
use crate::plan::RunPlan;
use crate::report;
use crate::run::TestSetup;
use crate::schedule::{self, Fault, FaultKind, Step};
use quorate_common::escape;
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// A shorter campaign omits `outage` and `down-at-start`, which would take most of its time.
const OUTAGE_SEEDS_MIN: u64 = 8;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The schedules to run, and the place for the findings.
pub struct ClientTestOptions {
    /// The first seed.
    pub from: u64,
    /// The number of seeded schedules.
    pub seeds: u64,
    /// A file with the only schedule to run, in place of the seeded ones.
    pub replay: Option<PathBuf>,
    /// Whether to start no further schedule after a violation.
    pub until_failure: bool,
    /// Whether advice fails the test too.
    pub strict: bool,
    /// Whether faults may discard the client's session in an external broker.
    pub allow_session_loss: bool,
    /// The number of concurrent runs. With a fixed address or an external broker, there is only one.
    pub jobs: usize,
    /// The folder for schedules and timelines.
    pub out: PathBuf,
}

/// How a test ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientTestVerdict {
    /// No invariant is violated.
    Passed,
    /// An invariant is violated, or a strict test gives advice.
    Violated,
    /// An error ended the test before any violation.
    Incomplete,
    /// The observer ended the test before any violation.
    Interrupted,
}

/// The results of a test.
pub struct ClientTestReport {
    /// How the test ended.
    pub verdict: ClientTestVerdict,
    /// All results, as one line of JSON.
    pub json: String,
    /// The results for a terminal.
    pub text: String,
}

/// A test that is ready to run.
pub struct ClientTest {
    setup: TestSetup,
    options: ClientTestOptions,
    replay: Option<Vec<Fault>>,
    may_lose_session: bool,
}

impl ClientTest {
    /// Loads the schedule to replay, and creates the folder for the findings.
    ///
    /// # Errors
    /// If either fails, or if the schedule or the payload does not suit the setup.
    pub fn new(setup: TestSetup, options: ClientTestOptions) -> Result<Self, String> {
        let may_lose_session = setup.broker.is_empty() || options.allow_session_loss;
        let replay = options.replay.as_deref().map(schedule::load).transpose()?;
        if !may_lose_session && replay.iter().flatten().any(|fault| fault.kind == FaultKind::LoseSession) {
            return Err(
                "the schedule discards the client's session in --broker; add --allow-session-loss".to_owned()
            );
        }
        if setup.command.is_empty() && replay.iter().flatten().any(|fault| fault.kind == FaultKind::Kill) {
            return Err("the schedule kills the client, so it needs a program after `--`".to_owned());
        }
        let mut faults = replay.iter().flatten().enumerate();
        if faults
            .any(|(index, it)| it.kind == FaultKind::DownAtStart && (index > 0 || setup.command.is_empty()))
        {
            return Err("`down-at-start` must be the first fault, and needs a program after `--`".to_owned());
        }
        if setup.stored.is_some() && !setup.payload.as_ref().is_some_and(Payload::is_numbered) {
            return Err("--stored needs {seq} in the payload of --deliver".to_owned());
        }
        let has_ca_file = setup.tls.as_ref().is_some_and(|tls| tls.ca_file.is_some());
        if !has_ca_file && setup.command.iter().any(|argument| argument.to_string_lossy().contains("{ca}")) {
            return Err("{ca} is the temporary CA of --tls; add --tls, or name your own CA file".to_owned());
        }
        let out = &options.out;
        std::fs::create_dir_all(out)
            .map_err(|error| format!("cannot create {}: {error}; choose another --out", out.display()))?;
        Ok(ClientTest { setup, options, replay, may_lose_session })
    }

    /// Runs the test in real time, and stores its findings.
    ///
    /// # Errors
    /// If the client gets no connection in the first run, or a finding cannot be written.
    pub fn run(self, observer: &dyn TestObserver) -> Result<ClientTestReport, String> {
        let ClientTest { setup, options, replay, may_lose_session } = self;
        let out = &options.out;
        // Copies of a program would compete for a fixed port, or for their client identifier in one broker.
        let is_exclusive = setup.listen.is_some() || !setup.broker.is_empty();
        let jobs = if is_exclusive { 1 } else { options.jobs };
        let campaign = ClientTestCampaign::new(setup, jobs, observer)?;
        std::thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            let campaign = &campaign;
            scope.spawn(move || {
                while ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    observer.on_progress(&campaign.describe_progress());
                }
            });
            match replay {
                Some(schedule) if schedule.is_empty() => campaign.observe(true).map(drop),
                Some(schedule) => campaign.observe(false).map(|first| {
                    if !first.results.is_broken() {
                        campaign.replay(&schedule);
                    }
                }),
                None => search(campaign, &options, may_lose_session, observer),
            }
        })?;

        let mut summary = campaign.summary();
        let verdict = match &summary.error {
            _ if !summary.violations().is_empty() => ClientTestVerdict::Violated,
            _ if options.strict && summary.checks.values().any(|it| it.example.is_some()) => {
                ClientTestVerdict::Violated
            }
            Some(_) => ClientTestVerdict::Incomplete,
            None if !observer.goes_on() => ClientTestVerdict::Interrupted,
            None => ClientTestVerdict::Passed,
        };
        if !observer.goes_on() {
            summary.error.get_or_insert_with(|| "interrupted".to_owned());
        }
        let report = report::store(&summary, out)?;
        let json = format!("{}\n", escape::escape_json(&report.to_string()));
        Ok(ClientTestReport { verdict, json, text: report::text(&report, out) })
    }
}

/// Observes the client, runs the schedules that suit it, and shrinks the violations.
fn search(
    campaign: &ClientTestCampaign<'_>,
    options: &ClientTestOptions,
    may_lose_session: bool,
    observer: &dyn TestObserver,
) -> Result<(), String> {
    observer.note("observing the client without faults");
    let first = campaign.observe(true)?;
    observer.note(&format!("the client {}", first.work.describe()));
    if first.results.is_broken() {
        return Ok(());
    }
    let (mut profile, long) = (TrafficProfile::of(&first.history), campaign.timing());
    let timing = long.without_long_waits();
    profile.omit_late_pings(timing);

    let mut schedules = Vec::new();
    // A device cannot be killed. It would also keep its failure at a payload for all later schedules.
    if campaign.setup.stored.is_some() && !campaign.setup.command.is_empty() {
        schedules.push(vec![Fault { kind: FaultKind::UnexpectedPayload, at: Step::DELIVERY, nth: 3 }]);
        schedules.extend(profile.kill_schedules());
    }
    let mut seeded = Vec::from_iter(
        (0..options.seeds).map(|n| profile.schedule(options.from.wrapping_add(n), may_lose_session)),
    );
    if campaign.jobs == 1 {
        // The quick schedules give the first findings.
        seeded.sort_by_key(|schedule| {
            (schedule.iter().any(|fault| fault.kind == FaultKind::HalfOpen), schedule.len())
        });
    }
    schedules.extend(seeded);
    schedules.extend(profile.limit_schedules());
    schedules.extend((options.seeds >= OUTAGE_SEEDS_MIN).then(|| profile.single_fault(FaultKind::Outage)));
    if options.seeds >= OUTAGE_SEEDS_MIN && !campaign.setup.command.is_empty() {
        schedules.push(vec![Fault::new(FaultKind::DownAtStart, Step::CONNECT)]);
    }
    let mut plans: Vec<RunPlan> =
        schedules.into_iter().map(|schedule| RunPlan::new(schedule, timing)).collect();
    // Only one run waits for a long keep-alive. It starts with the first runs, unless it would hold them up.
    if long.detection_time(profile.keep_alive) != timing.detection_time(profile.keep_alive)
        && !first.work.is_finite
    {
        let position = if campaign.jobs == 1 || options.until_failure { plans.len() } else { 0 };
        plans.insert(position, RunPlan::new(profile.single_fault(FaultKind::HalfOpen), long));
    }
    campaign.search(&plans, profile.keep_alive, options.until_failure);
    campaign.shrink();
    Ok(())
}
