//! Runs three real nodes through a compressed year.
//!
//! Time passes in two ways. While the nodes run, their wall clocks step by a day each second, which ages
//! certificates and backups. Sessions and messages age by months only while all nodes are down.
//!
//! The [clients] and the [monitor] record a [history], which the [judge] checks. This file schedules the
//! phases, and [faults] has their steps. A failed step is a finding, and the run continues.
//!
//! The run needs Linux and Debian's package `faketime`. If it has findings, it lists them at the end, keeps the
//! logs, and exits with 1.
//!
//! Each node has a sensor, a logger, and a probe that connects every 2 s. Each day, the first node takes a backup,
//! and nine new devices appear once. Each of them publishes on new topics, and leaves a session and a retained
//! message behind.
//!
//! # Phases
//!
//! | days | phase | expected |
//! |---|---|---|
//! | 0 to 30 | No fault occurs. | No alert fires. |
//! | 30 to 60 | The certificates expire, and are then renewed. | `certificate_expires` warns in advance. The nodes are not ready after the expiry, and load the new files by themselves. |
//! | 60 to 120 | A subscriber is absent until its queue overflows, under `when_full = "drop_newest"`. | `queue_nearly_full` and `messages_dropped` fire. The subscriber gets every reading that had room. |
//! | 120 to 150 | All nodes are down. One boots with its clock a month ahead. | `clock_differs` and `backup_overdue` fire. Sessions and commands with an expiry of 45 days survive, and those with one day do not. |
//! | 150 to 180 | All nodes are down. One boots with the time of the power cut. | The same holds, but an expired session may survive. |
//! | 180 | A bit flips in the snapshot or log of a running node. | `log_damaged` fires and ends, and the node survives a restart. |
//! | 180 | A machine is replaced with `quorate join --replace`. | `node_down` fires and ends, and another member is safe to stop. |
//! | 180 | A member with `recovery.rejoin` starts on an empty disk. | The same holds. |
//! | 180 to 365 | No fault occurs, and no node restarts. | No alert fires. Memory and disk level off. |
//!
//! # The short run
//!
//! `ci/full` runs `bench --year short`, which takes about three minutes. Its date advances by 10 or 20 days at a
//! time, and its queues hold 360 messages. It renews the certificates in time, and omits the second power cut and
//! the empty disk. Because it shares its host with other tests, it tolerates the reports of slow disks and links.
//!
//! # Limits
//!
//! - Only the wall clocks are shifted. A running node measures ages with its monotonic clock, so the state of the
//!   daily devices expires after three real seconds.
//! - The run has a year's dates, but not a year's traffic, so it misses a leak of a few bytes for each message.
//!   `bench --backlog` measures a queue of millions.
//! - A power cut is `kill -9`, so unsynced writes survive. The simulator loses them.

mod calendar;
mod clients;
mod faults;
mod history;
mod judge;
mod monitor;
mod nodes;
mod table;

use super::{failed, failure, generated_by, new_password, until_interrupted};
use broker_core::auth::Password;
use clients::{ClientContext, NEVER_S, VISITOR_READINGS};
use futures_util::future::try_join_all;
use history::{NODES, StatusSample};
use nodes::{SoakCluster, SoakSettings};
use quorate_common::error::Failure;
use std::rc::Rc;
use std::time::Duration;
use table::PhaseRow;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

const YEAR_DAYS: u32 = 365;
const MONTH_DAYS: u32 = 30;
/// The day on which the first certificates expire.
const CERTIFICATE_DAYS: u32 = 2 * MONTH_DAYS;
/// The shortest real time between two steps of the date.
const STEP_INTERVAL: Duration = Duration::from_secs(1);
/// The steps of the date in the short run: at first, and in the last months.
const SHORT_STEP_DAYS: (u32, u32) = (10, 20);
const VISITORS_PER_STEP: usize = 9;
/// Timeout for an alert to begin or to end, and for outstanding deliveries.
const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The alerts that other programs on the host can cause. The short run, which shares its host with other
/// tests, tolerates them.
const BUSY_HOST_ALERTS: [&str; 3] = ["disk_slow", "disk_stalled", "links_too_slow"];

#[derive(Clone, Copy)]
enum SoakPhase {
    FirstMonth,
    Certificates,
    ForgottenSession,
    ClockAhead,
    ClockBehind,
    BitRot,
    Replacement,
    EmptiedDisk,
    LastMonths,
}

const PHASES: [(SoakPhase, &str); 9] = [
    (SoakPhase::FirstMonth, "first month"),
    (SoakPhase::Certificates, "expiring certificates"),
    (SoakPhase::ForgottenSession, "forgotten session"),
    (SoakPhase::ClockAhead, "power cut, one clock ahead"),
    (SoakPhase::ClockBehind, "power cut, one clock behind"),
    (SoakPhase::BitRot, "bit rot"),
    (SoakPhase::Replacement, "replaced machine"),
    (SoakPhase::EmptiedDisk, "emptied disk"),
    (SoakPhase::LastMonths, "last months"),
];

struct YearSoakTest {
    /// Dropping the set ends all clients.
    tasks: JoinSet<()>,
    context: Rc<ClientContext>,
    nodes: SoakCluster,
    settings: SoakSettings,
    step_days: u32,
    is_short: bool,
}

/// Runs the year, and returns a Markdown table. Fails with all findings if there are any.
pub(super) async fn run(is_short: bool) -> Result<String, Failure> {
    let table = until_interrupted(async { YearSoakTest::start(is_short).await?.run().await }).await?;
    let length = if is_short { " short" } else { "" };
    Ok(generated_by(&format!("bench --year{length}")) + &table)
}

impl YearSoakTest {
    async fn start(is_short: bool) -> Result<Self, Failure> {
        let (step_days, backup_interval_days) = if is_short { SHORT_STEP_DAYS } else { (1, 1) };
        let settings = SoakSettings {
            // The visitors of 50 days fill a queue.
            queue_messages_max: (50 / step_days) as usize * VISITORS_PER_STEP * VISITOR_READINGS,
            backup_interval_days,
            certificate_days: CERTIFICATE_DAYS,
        };
        let (password, hash) = new_password()?;
        let nodes = SoakCluster::start(&settings, &hash).await?;
        let context = Rc::new(ClientContext::new(nodes.cluster.endpoints.clone(), Password::new(password)));
        let mut tasks = JoinSet::new();
        let clients = monitor::clients(&context, &nodes.cluster.path("node-1/monitoring-token"));
        tasks.spawn_local(monitor::run(context.clone(), clients.map_err(failure)?));
        Ok(YearSoakTest { tasks, context, nodes, settings, step_days, is_short })
    }

    async fn run(&mut self) -> Result<String, Failure> {
        if let Err(failure) = self.start_clients().await {
            return Err(self.failure(&[failure.to_string()]));
        }
        let mut rows = Vec::new();
        for (phase, name) in PHASES {
            if self.is_short && matches!(phase, SoakPhase::ClockBehind | SoakPhase::EmptiedDisk) {
                continue;
            }
            self.announce(name);
            let began = self.context.now();
            if let Err(failure) = self.run_phase(phase).await {
                self.context.report(format!("{name}: {failure}"));
            }
            rows.push(PhaseRow { name, last_day: self.day(), period: began..self.context.now() });
        }
        let end = self.context.now();
        self.catch_up(rows.last().map_or(end, |row| row.period.start)).await;
        if let Some(Err(error)) = self.tasks.try_join_next() {
            return Err(failed("run a client", error));
        }
        let history = self.context.history.borrow();
        let mut findings = history.findings.clone();
        findings.extend(judge::outcomes(&history, end));
        findings.extend(judge::unreported_outages(&history, end));
        findings.extend(judge::false_alerts(&history, self.tolerated_alerts()));
        findings.extend(history.quiet.last().into_iter().flat_map(|period| judge::growth(&history, period)));
        let table = table::render(&history, &rows, end);
        if findings.is_empty() {
            return Ok(table);
        }
        eprintln!("\n{table}");
        Err(self.failure(&findings))
    }

    /// Starts a logger, a sensor and a probe at each node.
    async fn start_clients(&mut self) -> Result<(), Failure> {
        self.wait_for("all nodes to be ready", StatusSample::is_ready).await?;
        for node in 0..NODES {
            let session = self.context.new_session("logger", node, NEVER_S);
            let consumer = self.context.subscribe(&session, "+/readings/#").await;
            let consumer = consumer.map_err(|error| failed("start a logger", error))?;
            self.tasks.spawn_local(clients::run_subscriber(self.context.clone(), session, consumer));
            self.tasks.spawn_local(clients::run_probe(self.context.clone(), node));
        }
        for node in 0..NODES {
            self.tasks.spawn_local(clients::run_sensor(self.context.clone(), node));
        }
        Ok(())
    }

    async fn run_phase(&mut self, phase: SoakPhase) -> Result<(), Failure> {
        match phase {
            SoakPhase::FirstMonth => self.stay_quiet_until(MONTH_DAYS).await,
            SoakPhase::Certificates => self.renew_certificates().await,
            SoakPhase::ForgottenSession => self.forget_session().await,
            SoakPhase::ClockAhead => self.cut_power(1, self.day() + 2 * MONTH_DAYS).await,
            // A machine without a real-time clock resumes at the time of the power cut.
            SoakPhase::ClockBehind => self.cut_power(2, self.day()).await,
            SoakPhase::BitRot => self.corrupt_log().await,
            SoakPhase::Replacement => self.replace_machine().await,
            SoakPhase::EmptiedDisk => self.empty_disk().await,
            SoakPhase::LastMonths => {
                self.step_days = self.settings.backup_interval_days;
                self.stay_quiet_until(YEAR_DAYS).await
            }
        }
    }

    async fn stay_quiet_until(&self, day: u32) -> Result<(), Failure> {
        let began = self.context.now();
        let result = self.advance_to(day).await;
        self.context.history.borrow_mut().quiet.push(began..self.context.now());
        result
    }

    /// Lets the days pass, each with its visitors and its backup.
    async fn advance_to(&self, last_day: u32) -> Result<(), Failure> {
        while self.day() < last_day {
            let next_step = Instant::now() + STEP_INTERVAL;
            self.nodes.set_day(last_day.min(self.day() + self.step_days))?;
            let visits =
                try_join_all((0..VISITORS_PER_STEP).map(|number| self.context.visit(number % NODES)));
            visits.await.map_err(|error| failed("serve a new device", error))?;
            self.nodes.back_up().await?;
            if self.day().is_multiple_of(MONTH_DAYS) {
                let readings = self.context.history.borrow().readings.published.len();
                self.announce(&format!("  {readings} readings so far"));
            }
            sleep_until(next_step).await;
        }
        Ok(())
    }

    /// Waits for a new sample that satisfies `is_reached`.
    async fn wait_for(&self, goal: &str, is_reached: impl Fn(&StatusSample) -> bool) -> Result<(), Failure> {
        self.announce(&format!("  waiting for {goal}"));
        let period = self.context.now()..self.context.now() + TIMEOUT;
        while self.context.now() < period.end {
            sleep(POLL_INTERVAL).await;
            if self.context.history.borrow().samples_in(&period).last().is_some_and(&is_reached) {
                return Ok(());
            }
        }
        let last = self.context.history.borrow().samples.last().cloned().unwrap_or_default();
        Err(Failure::run(format!("waited {TIMEOUT:?} for {goal}; {last}")))
    }

    /// Waits for `alert`. Its absence is a finding, after which the phase goes on to remove the fault.
    async fn expect_alert(&self, alert: &str) {
        if let Err(failure) = self.wait_for(&format!("the alert `{alert}`"), |it| it.has(alert)).await {
            self.context.report(failure.to_string());
        }
    }

    async fn wait_until_green(&self) -> Result<(), Failure> {
        let tolerated = self.tolerated_alerts();
        let is_green =
            |it: &StatusSample| it.is_ready() && it.alerts().all(|alert| tolerated.contains(&alert));
        self.wait_for("a green status", is_green).await
    }

    /// Waits for the deliveries of the readings from `since` until now. The judge reports the missing ones.
    async fn catch_up(&self, since: Duration) {
        let cutoff = self.context.now();
        let outstanding = || {
            let history = self.context.history.borrow();
            let (_, lost) = judge::missing(&history, cutoff);
            let first = lost.iter().find(|loss| history.readings.published[loss.reading].sent_at >= since);
            first.map(|loss| history.readings.describe(loss))
        };
        while let Some(loss) = outstanding() {
            if self.context.now() >= cutoff + TIMEOUT {
                return self.announce(&format!("  after {TIMEOUT:?}, {loss}"));
            }
            sleep(STEP_INTERVAL).await;
        }
    }

    fn tolerated_alerts(&self) -> &'static [&'static str] {
        if self.is_short { &BUSY_HOST_ALERTS } else { &[] }
    }

    fn day(&self) -> u32 {
        self.nodes.calendar.day()
    }

    fn announce(&self, step: &str) {
        eprintln!("{:6.1} s  day {:3}  {step}", self.context.now().as_secs_f64(), self.day());
    }

    fn failure(&self, findings: &[String]) -> Failure {
        let history = self.context.history.borrow();
        let status = Vec::from_iter(history.samples.iter().map(StatusSample::to_string)).join("\n");
        let files = [("clients.log", history.log.clone()), ("status.log", status)];
        let logs = self.nodes.cluster.keep_logs("the logs of the nodes and clients", &files);
        Failure::run(format!("the year failed:\n  {}\n{logs}", findings.join("\n  ")))
    }
}
