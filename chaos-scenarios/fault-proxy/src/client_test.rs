//! The whole test of a client: a run without faults, the search, the shrinking and the report.

use crate::campaign::Campaign;
use crate::observer::Observer;
use crate::report;
use crate::run::Setup;
use crate::schedule::{self, Fault, Kind};
use quorate_common::escape;
use std::path::PathBuf;

/// The schedules to run, and the place for the findings.
pub struct Options {
    /// The first seed.
    pub from: u64,
    /// The number of seeded schedules.
    pub seeds: u64,
    /// A file with the only schedule to run, in place of the seeded ones.
    pub replay: Option<PathBuf>,
    /// Whether to start no further schedule after a violation.
    pub until_failure: bool,
    /// Whether faults may discard the client's session in an external broker.
    pub allow_session_loss: bool,
    /// The number of concurrent runs. With a fixed address or an external broker, there is only one.
    pub jobs: usize,
    /// The folder for schedules and timelines.
    pub out: PathBuf,
}

/// How a test ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No invariant is violated.
    Passed,
    /// An invariant is violated.
    Violated,
    /// An error ended the test before any violation.
    Incomplete,
    /// The observer ended the test before any violation.
    Interrupted,
}

/// The results of a test.
pub struct Report {
    /// How the test ended.
    pub verdict: Verdict,
    /// All results, as one line of JSON.
    pub json: String,
    /// The results for a terminal.
    pub text: String,
}

/// A test that is ready to run.
pub struct ClientTest {
    setup: Setup,
    options: Options,
    replay: Option<Vec<Fault>>,
    may_lose_session: bool,
}

impl ClientTest {
    /// Loads the schedule to replay, and creates the folder for the findings.
    ///
    /// # Errors
    /// If either fails, or if the schedule would discard a session without permission.
    pub fn new(setup: Setup, options: Options) -> Result<Self, String> {
        let may_lose_session = setup.broker.is_empty() || options.allow_session_loss;
        let replay = options.replay.as_deref().map(schedule::load).transpose()?;
        if !may_lose_session && replay.iter().flatten().any(|fault| fault.kind == Kind::LoseSession) {
            return Err(
                "the schedule discards the client's session in --broker; add --allow-session-loss".to_owned()
            );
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
    pub fn run(self, observer: &dyn Observer) -> Result<Report, String> {
        let ClientTest { setup, options, replay, may_lose_session } = self;
        let Options { from, seeds, until_failure, jobs, out, .. } = options;
        // Copies of a program would compete for a fixed port, or for their client identifier in one broker.
        let is_exclusive = setup.listen.is_some() || !setup.broker.is_empty();
        let jobs = if is_exclusive { 1 } else { jobs };
        let campaign = Campaign::new(setup, jobs, observer)?;
        if let Some(schedule) = replay {
            campaign.first_run(&schedule)?;
        } else {
            observer.note("observing the client without faults");
            let profile = campaign.first_run(&[])?;
            let mut schedules: Vec<_> =
                (0..seeds).map(|n| profile.schedule(from.wrapping_add(n), may_lose_session)).collect();
            schedules.extend(profile.limit_schedules());
            observer.note(&format!("running {} schedules, {jobs} at a time", schedules.len()));
            campaign.search(&schedules, until_failure);
            campaign.shrink();
        }

        let mut summary = campaign.summary();
        let verdict = match &summary.error {
            _ if !summary.violations().is_empty() => Verdict::Violated,
            Some(_) => Verdict::Incomplete,
            None if !observer.goes_on() => Verdict::Interrupted,
            None => Verdict::Passed,
        };
        if !observer.goes_on() {
            summary.error.get_or_insert_with(|| "interrupted".to_owned());
        }
        let report = report::store(&summary, &out)?;
        let json = format!("{}\n", escape::escape_json(&report.to_string()));
        Ok(Report { verdict, json, text: report::text(&report, &out) })
    }
}
