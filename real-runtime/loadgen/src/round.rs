//! Drives one run against one broker, from connecting the clients to disconnecting them.

use super::clients::{ClientTasks, delete_sessions};
use super::meter::{ResourceMeter, ResourceUsage};
use super::plan::{LoadPlan, PublishRate};
use super::progress::ProgressDisplay;
use super::results::RunResults;
use super::run::send_credit::SendCredit;
use super::run::{BenchRun, RunPhase};
use super::schedule_timer::{ScheduleTimer, nanos};
use super::target::TargetBroker;
use broker_core::codec::QoS;
use quorate_common::error::Failure;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The interval at which the run's progress is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The minimum interval between a publisher's probe messages, until they have reached all subscribers.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for probing. The nodes of a cluster need time to propagate subscriptions.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval of the stall check, which grants new credit to a publisher whose messages were
/// lost.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long after the measurement publishers may still send overdue messages.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// After the measurement, outstanding messages count as lost if nothing arrives for this long. The
/// first value applies to QoS 0, the second to QoS 1 and 2.
const DRAIN_IDLE_TIMEOUT: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(10));
/// Maximum total time to wait for outstanding messages, even if they keep arriving.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the subscribers to disconnect.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of intervals that the measurement window is divided into.
const INTERVALS_MAX: u32 = 600;

/// Whether the durable sessions of a run stay in the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionCleanup {
    Delete,
    Keep,
}

/// Runs `plan` against `target`. Returns `None` if interrupted before the measurement starts.
///
/// # Errors
/// Returns a message with a remedy if the broker refuses, disconnects or does not serve the
/// clients.
pub async fn measure(
    target: &TargetBroker,
    plan: &LoadPlan,
    prefix: &str,
    sessions: SessionCleanup,
    progress: &mut ProgressDisplay,
) -> Result<Option<RunResults>, Failure> {
    let run = BenchRun::new(plan, target.endpoints.clone(), prefix)
        .map_err(|error| Failure::run(format!("cannot generate a random run identifier: {error}")))?;
    let run = Rc::new(run);
    let measured = drive(&run, target, progress).await;
    let deleted = if sessions == SessionCleanup::Delete { delete_sessions(&run).await } else { Ok(()) };
    let results = measured?;
    deleted.map_err(|error| target.failure("cannot delete the sessions of this run", &error))?;
    Ok(results)
}

async fn drive(
    run: &Rc<BenchRun>,
    target: &TargetBroker,
    progress: &mut ProgressDisplay,
) -> Result<Option<RunResults>, Failure> {
    let failed = |error| target.failure("a client failed", &error);
    let Some(clients) = progress.unless_stopped(ClientTasks::connect(run)).await else { return Ok(None) };
    let mut clients =
        clients.map_err(|error| target.failure("cannot connect and subscribe the clients", &error))?;
    if !probe_subscriptions(run, target, &mut clients, progress).await? {
        return Ok(None);
    }
    run.start_publishing();
    let mut timer_task = JoinSet::new();
    match run.plan.speed {
        PublishRate::Window(_) if run.plan.workload.only_connects() => {
            run.credits.iter().for_each(|credit| credit.grant(u64::MAX));
        }
        PublishRate::Window(window) => run.credits.iter().for_each(|credit| credit.grant(window.into())),
        PublishRate::Rate(_) => {
            timer_task.spawn_local(grant_scheduled_credit(run.clone()));
        }
    }
    let Some((usage, own_cpu)) = monitor(run, target, &mut clients, progress).await? else { return Ok(None) };
    if let Some(ended) = timer_task.try_join_next() {
        let ended = ended.map_err(io::Error::other).flatten();
        ended.map_err(|error| Failure::run(format!("the schedule timer failed: {error}")))?;
    }
    drop(timer_task);
    drain(run, &mut clients, progress).await.map_err(failed)?;
    run.enter(RunPhase::Finished);
    let deadline = Instant::now() + DISCONNECT_TIMEOUT;
    while !clients.subscribers.is_empty() && Instant::now() < deadline {
        clients.check().map_err(failed)?;
        sleep(POLL_INTERVAL).await;
    }
    Ok(Some(RunResults::of(run, usage, own_cpu)))
}

/// Sends probe messages until every subscriber has received one from each of its publishers.
/// Returns false if interrupted.
async fn probe_subscriptions(
    run: &BenchRun,
    target: &TargetBroker,
    clients: &mut ClientTasks,
    progress: &mut ProgressDisplay,
) -> Result<bool, Failure> {
    let started = Instant::now();
    // Many publishers probe less often, or queued probes would delay the first measured messages.
    let interval = Duration::from_millis(run.plan.publishers.into()).clamp(PROBE_INTERVAL, PROBE_TIMEOUT / 4);
    let mut last = None;
    while run.unconfirmed_streams.get() > 0 {
        if last.is_none_or(|last: Instant| last.elapsed() >= interval) {
            run.credits.iter().for_each(SendCredit::request_probe);
            last = Some(Instant::now());
        }
        if started.elapsed() > PROBE_TIMEOUT {
            let nodes = match target.endpoints.len() {
                1 => "",
                _ => "all addresses belong to one cluster and that ",
            };
            return Err(Failure::run(format!(
                "{}: no message arrived for {} of {} publisher-subscriber pairs; check that {nodes}the user may \
                 publish and subscribe below --prefix",
                target.name,
                run.unconfirmed_streams.get(),
                run.plan.streams()
            )));
        }
        clients.check().map_err(|error| target.failure("a client failed", &error))?;
        if progress.is_stopped().await {
            return Ok(false);
        }
        // Poll often, so that probing adds little time to a short run.
        sleep(POLL_INTERVAL / 10).await;
    }
    Ok(true)
}

/// Grants credit to the publishers as their scheduled messages become due.
async fn grant_scheduled_credit(run: Rc<BenchRun>) -> io::Result<()> {
    let Some(schedule) = run.plan.schedule() else { return Ok(()) };
    let mut timer = ScheduleTimer::start(schedule, run.first_due())?;
    let end = nanos(run.plan.warm_up + run.plan.time) - 1;
    let mut last = 0;
    loop {
        let elapsed = nanos(run.first_due().elapsed()).min(end);
        let total = schedule.total(elapsed);
        let publishers = u64::from(schedule.publishers);
        for number in last..total.min(last + publishers) {
            let publisher = u32::try_from(number % publishers).expect("the publisher count is a u32");
            run.credits[publisher as usize].grant_until(schedule.count(publisher, elapsed));
        }
        last = total;
        if elapsed == end {
            return Ok(());
        }
        timer.tick().await?;
    }
}

/// Monitors the run until the measurement window ends. Returns the resource usage of the broker and
/// of this process, or `None` if interrupted during the warm-up.
async fn monitor(
    run: &BenchRun,
    target: &TargetBroker,
    clients: &mut ClientTasks,
    progress: &mut ProgressDisplay,
) -> Result<Option<(Option<ResourceUsage>, f64)>, Failure> {
    let window = run.stats.borrow().window.clone();
    let interval = Duration::from_secs(1).max(run.plan.time / INTERVALS_MAX);
    let mut meter = None;
    let mut interval_start = window.start;
    let mut last_stall_check = Instant::now();
    loop {
        clients.check().map_err(|error| target.failure("a client failed", &error))?;
        let now = run.now();
        let is_stopped = progress.is_stopped().await;
        if now >= window.start && meter.is_none() {
            meter = Some(ResourceMeter::start(&target.processes)?);
        }
        if is_stopped {
            run.stats.borrow_mut().window.end = now.min(window.end);
        }
        let is_over = is_stopped || now >= window.end;
        if now >= interval_start + nanos(interval) || (is_over && now > interval_start) {
            let until = now.min(window.end);
            run.stats
                .borrow_mut()
                .close_interval(until, Duration::from_nanos((until - interval_start).max(1)));
            interval_start = now;
            if let Some(meter) = &mut meter {
                meter.sample_memory()?;
            }
        }
        if is_over {
            let delivered = run.stats.borrow().delivered;
            return meter.map(|meter| meter.stop(delivered)).transpose();
        }
        if let PublishRate::Window(window) = run.plan.speed
            && last_stall_check.elapsed() >= STALL_CHECK_INTERVAL
        {
            run.credits.iter().for_each(|credit| credit.grant_if_stalled(window.into()));
            last_stall_check = Instant::now();
        }
        progress.show(run);
        sleep(POLL_INTERVAL).await;
    }
}

/// Stops publishing and waits for in-flight messages. A stop signal ends the wait early.
async fn drain(run: &BenchRun, clients: &mut ClientTasks, progress: &mut ProgressDisplay) -> io::Result<()> {
    let started = Instant::now();
    run.enter(RunPhase::CatchingUp);
    run.grant_all_due_credit();
    if !run.plan.workload.only_connects() || run.plan.schedule().is_some() {
        while started.elapsed() < CATCH_UP_TIMEOUT && !run.credits.iter().all(SendCredit::is_exhausted) {
            clients.check()?;
            sleep(POLL_INTERVAL).await;
        }
    }
    run.enter(RunPhase::Draining);
    let idle_timeout =
        if run.plan.qos == QoS::AtMostOnce { DRAIN_IDLE_TIMEOUT.0 } else { DRAIN_IDLE_TIMEOUT.1 };
    let (mut before, mut last_arrival) = (0, Instant::now());
    loop {
        clients.check()?;
        let arrived = run.stats.borrow().arrived;
        if arrived != before {
            (before, last_arrival) = (arrived, Instant::now());
        }
        let is_complete = run.plan.workload.only_connects() || arrived >= run.sent() * run.plan.copies();
        if (clients.publishers.is_empty() && is_complete)
            || last_arrival.elapsed() > idle_timeout
            || started.elapsed() > DRAIN_TIMEOUT
            || progress.is_stopped().await
        {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}
