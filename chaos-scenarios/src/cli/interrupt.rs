//! Handles Ctrl-C and SIGTERM. Runs in progress finish, so that the command can report its results. A second
//! signal exits immediately, except after `stop_on`.

use std::sync::atomic::{AtomicBool, Ordering};
#[cfg(not(madsim))]
use {
    super::print::note,
    std::future::poll_fn,
    std::task::Poll,
    std::time::Duration,
    tokio::signal::unix::{Signal, SignalKind, signal},
    tokio::time::{sleep, timeout},
};

/// Set by the first signal.
pub(crate) static STOP_REQUESTED: AtomicBool = AtomicBool::new(false);
/// The exit status that a shell reports for a program that SIGTERM has ended.
#[cfg(not(madsim))]
const TERMINATED: i32 = 143;
/// How long runs may take to finish after SIGTERM, which supervisors send only once. A run of a faulty broker
/// may never end.
#[cfg(not(madsim))]
const GRACE_PERIOD: Duration = Duration::from_secs(120);
/// Signals within this time of the first one count as duplicates.
#[cfg(not(madsim))]
const DEBOUNCE: Duration = Duration::from_millis(200);

/// Whether new runs may begin.
pub(crate) fn goes_on() -> bool {
    !STOP_REQUESTED.load(Ordering::Relaxed)
}

/// Prevents new runs from starting.
pub(crate) fn stop() {
    STOP_REQUESTED.store(true, Ordering::Relaxed);
}

/// Installs the signal handlers.
///
/// # Errors
/// If the operating system refuses.
#[cfg(not(madsim))]
pub(crate) fn install_handlers() -> Result<(), String> {
    listen(&[SignalKind::interrupt(), SignalKind::terminate()], async |signals| {
        let first = next(signals).await;
        stop();
        note("chaos: waiting for the runs in progress; press Ctrl-C again to exit at once");
        // `timeout` sends its signal twice, to the program and to its group.
        sleep(DEBOUNCE).await;
        let _ = timeout(Duration::ZERO, next(signals)).await;
        let grace_period = if first == TERMINATED { GRACE_PERIOD } else { Duration::MAX };
        let status = timeout(grace_period, next(signals)).await.unwrap_or_else(|_| {
            note("chaos: the runs in progress did not finish in time");
            TERMINATED
        });
        std::process::exit(status);
    })
}

/// Makes each of these signals request a stop and print `message`. Further signals do not exit either, so
/// the command must bound its remaining work.
///
/// # Errors
/// If the operating system refuses.
#[cfg(not(madsim))]
pub(crate) fn stop_on(kinds: &[SignalKind], message: &'static str) -> Result<(), String> {
    listen(kinds, async move |signals| {
        loop {
            next(signals).await;
            stop();
            note(message);
        }
    })
}

/// Catches signals, and runs `handle` on a new thread. Each signal comes with the exit status that a shell
/// reports for a program that the signal has ended.
#[cfg(not(madsim))]
fn listen(
    kinds: &[SignalKind],
    handle: impl AsyncFnOnce(&mut [(Signal, i32)]) + Send + 'static,
) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("cannot install the signal handlers: {error}");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
    let mut signals = Vec::new();
    for kind in kinds {
        let _inside = runtime.enter();
        signals.push((signal(*kind).map_err(failed)?, 128 + kind.as_raw_value()));
    }
    let thread = std::thread::Builder::new().name("signals".to_owned());
    thread.spawn(move || runtime.block_on(handle(&mut signals))).map(drop).map_err(failed)
}

/// Waits for a signal. Returns the exit status that belongs to it.
#[cfg(not(madsim))]
async fn next(signals: &mut [(Signal, i32)]) -> i32 {
    poll_fn(|context| {
        let received = signals
            .iter_mut()
            .find_map(|(signal, status)| signal.poll_recv(context).is_ready().then_some(*status));
        received.map_or(Poll::Pending, Poll::Ready)
    })
    .await
}

/// There are no signals under madsim, so Ctrl-C ends the program.
#[cfg(madsim)]
pub(crate) fn install_handlers() -> Result<(), String> {
    Ok(())
}
