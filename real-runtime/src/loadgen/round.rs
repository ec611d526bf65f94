//! Drives one run against one broker, from connecting the clients to disconnecting them.

use super::clients::{ClientTasks, delete_sessions};
use super::meter::{Meter, Used};
use super::plan::{Plan, Speed, Workload};
use super::progress::Watcher;
use super::results::RunResults;
use super::run::send_credit::SendCredit;
use super::run::{Run, Stage};
use super::schedule_timer::{ScheduleTimer, nanos};
use super::target::Target;
use crate::error::Failure;
use broker_core::codec::QoS;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The interval at which the run's progress is checked.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The interval between a publisher's probe messages, until they have reached all subscribers.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for probing. The nodes of a cluster need time to propagate subscriptions.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval of the stall check, which grants new credit to a publisher whose messages were
/// lost.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long after the measurement publishers may still send overdue messages.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// After the measurement, outstanding messages count as lost if nothing arrives for this long: for
/// QoS 0, and for QoS 1 and 2.
const DRAIN_IDLE_TIMEOUT: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(10));
/// Maximum total time to wait for outstanding messages, even if they keep arriving.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for the subscribers to disconnect.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of intervals that the measurement window is divided into.
const SLICES_MAX: u32 = 600;

/// Runs `plan` against `target`. Returns `None` if interrupted before the measurement starts.
///
/// # Errors
/// Returns a message with a remedy if the broker refuses, disconnects or does not serve the
/// clients.
pub(crate) async fn measure(
    target: &Target,
    plan: &Plan,
    prefix: &str,
    watcher: &mut Watcher,
) -> Result<Option<RunResults>, Failure> {
    let run = Run::new(plan, target.doors.clone(), prefix)
        .map_err(|error| Failure::run(format!("cannot begin: {error}")))?;
    let run = Rc::new(run);
    let measured = drive(&run, target, watcher).await;
    let forgotten = delete_sessions(&run).await;
    let figures = measured?;
    forgotten.map_err(|error| target.failure("cannot remove the sessions of this run", &error))?;
    Ok(figures)
}

async fn drive(run: &Rc<Run>, target: &Target, watcher: &mut Watcher) -> Result<Option<RunResults>, Failure> {
    let failed = |error| target.failure("a client cannot go on", &error);
    let Some(crew) = watcher.unless_stopped(ClientTasks::connect(run)).await else { return Ok(None) };
    let mut crew = crew.map_err(|error| target.failure("cannot prepare the clients", &error))?;
    if !greet(run, target, &mut crew, watcher).await? {
        return Ok(None);
    }
    run.start_publishing();
    let mut ticking = JoinSet::new();
    match run.plan.speed {
        Speed::Window(_) if run.plan.workload == Workload::Connect => {
            run.paces.iter().for_each(|pace| pace.allow(u64::MAX));
        }
        Speed::Window(window) => run.paces.iter().for_each(|pace| pace.allow(window.into())),
        Speed::Rate(_) => {
            ticking.spawn_local(grant_scheduled_credit(run.clone()));
        }
    }
    let Some((used, own_cpu)) = flow(run, target, &mut crew, watcher).await? else { return Ok(None) };
    if let Some(ended) = ticking.try_join_next() {
        let ended = ended.map_err(io::Error::other).flatten();
        ended.map_err(|error| Failure::run(format!("cannot keep time: {error}")))?;
    }
    drop(ticking);
    finish(run, &mut crew, watcher).await.map_err(failed)?;
    run.enter(Stage::Over);
    let farewell = Instant::now() + DISCONNECT_TIMEOUT;
    while !crew.subscribers.is_empty() && Instant::now() < farewell {
        crew.check().map_err(failed)?;
        sleep(LOOK_EVERY).await;
    }
    Ok(Some(RunResults::of(run, used, own_cpu)))
}

/// Sends probe messages until every subscriber has received one from each of its publishers.
/// Returns false if interrupted.
async fn greet(
    run: &Run,
    target: &Target,
    crew: &mut ClientTasks,
    watcher: &mut Watcher,
) -> Result<bool, Failure> {
    let begun = Instant::now();
    let mut last = None;
    while run.unheard.get() > 0 {
        if last.is_none_or(|last: Instant| last.elapsed() >= PROBE_INTERVAL) {
            run.paces.iter().for_each(SendCredit::request_probe);
            last = Some(Instant::now());
        }
        if begun.elapsed() > PROBE_TIMEOUT {
            let nodes = match target.doors.len() {
                1 => "",
                _ => "the addresses are nodes of one cluster, and ",
            };
            return Err(Failure::run(format!(
                "{}: messages do not arrive from {} of {} publishers, counted for each subscriber; see whether {nodes}the user \
                 may publish and subscribe there, or give another --prefix",
                target.name,
                run.unheard.get(),
                run.plan.streams()
            )));
        }
        crew.check().map_err(|error| target.failure("a client cannot go on", &error))?;
        if watcher.is_stopped().await {
            return Ok(false);
        }
        // Poll often, so that probing adds little time to a short run.
        sleep(LOOK_EVERY / 10).await;
    }
    Ok(true)
}

/// Grants credit to the publishers as their scheduled messages become due.
async fn grant_scheduled_credit(run: Rc<Run>) -> io::Result<()> {
    let Some(schedule) = run.plan.schedule() else { return Ok(()) };
    let mut metronome = ScheduleTimer::start(schedule, run.first_due())?;
    let end = nanos(run.plan.warm_up + run.plan.time) - 1;
    let mut last = 0;
    loop {
        let elapsed = nanos(run.first_due().elapsed()).min(end);
        let total = schedule.total(elapsed);
        let publishers = u64::from(schedule.publishers);
        for number in last..total.min(last + publishers) {
            let publisher = u32::try_from(number % publishers).expect("there are no more publishers");
            run.paces[publisher as usize].allow_until(schedule.count(publisher, elapsed));
        }
        last = total;
        if elapsed == end {
            return Ok(());
        }
        metronome.tick().await?;
    }
}

/// Monitors the run until the measurement window ends. Returns the resource usage of the broker and
/// of this process, or `None` if interrupted during the warm-up.
async fn flow(
    run: &Run,
    target: &Target,
    crew: &mut ClientTasks,
    watcher: &mut Watcher,
) -> Result<Option<(Option<Used>, f64)>, Failure> {
    let window = run.tally.borrow().window.clone();
    let slice = Duration::from_secs(1).max(run.plan.time / SLICES_MAX);
    let mut meter = None;
    let mut cut = window.start;
    let mut revived = Instant::now();
    loop {
        crew.check().map_err(|error| target.failure("a client cannot go on", &error))?;
        let now = run.now();
        let is_stopped = watcher.is_stopped().await;
        if now >= window.start && meter.is_none() {
            meter = Some(Meter::start(&target.processes)?);
        }
        if is_stopped {
            run.tally.borrow_mut().window.end = now.min(window.end);
        }
        let is_over = is_stopped || now >= window.end;
        if now >= cut + nanos(slice) || (is_over && now > cut) {
            let until = now.min(window.end);
            run.tally.borrow_mut().cut(until, Duration::from_nanos((until - cut).max(1)));
            cut = now;
            if let Some(meter) = &mut meter {
                meter.look()?;
            }
        }
        if is_over {
            let delivered = run.tally.borrow().delivered;
            return meter.map(|meter| meter.stop(delivered)).transpose();
        }
        if let Speed::Window(window) = run.plan.speed
            && revived.elapsed() >= STALL_CHECK_INTERVAL
        {
            run.paces.iter().for_each(|pace| pace.grant_if_stalled(window.into()));
            revived = Instant::now();
        }
        watcher.show(run);
        sleep(LOOK_EVERY).await;
    }
}

/// Stops publishing and waits for in-flight messages. A stop signal ends the wait early.
async fn finish(run: &Run, crew: &mut ClientTasks, watcher: &mut Watcher) -> io::Result<()> {
    let begun = Instant::now();
    run.enter(Stage::CatchingUp);
    run.grant_all_due_credit();
    if run.plan.workload != Workload::Connect || run.plan.schedule().is_some() {
        while begun.elapsed() < CATCH_UP_TIMEOUT && !run.paces.iter().all(SendCredit::is_done) {
            crew.check()?;
            sleep(LOOK_EVERY).await;
        }
    }
    run.enter(Stage::Ending);
    let quiet_max = if run.plan.qos == QoS::AtMostOnce { DRAIN_IDLE_TIMEOUT.0 } else { DRAIN_IDLE_TIMEOUT.1 };
    let (mut before, mut changed) = (0, Instant::now());
    loop {
        crew.check()?;
        let arrived = run.tally.borrow().arrived;
        if arrived != before {
            (before, changed) = (arrived, Instant::now());
        }
        let is_complete = run.plan.workload == Workload::Connect || arrived >= run.sent() * run.plan.copies();
        if (crew.publishers.is_empty() && is_complete)
            || changed.elapsed() > quiet_max
            || begun.elapsed() > DRAIN_TIMEOUT
            || watcher.is_stopped().await
        {
            return Ok(());
        }
        sleep(LOOK_EVERY).await;
    }
}
