//! Interaction with the user during a benchmark: the progress line and Ctrl-C.

use super::run::BenchRun;
use futures_util::future::{Either, select};
use quorate_common::error::Failure;
use quorate_node::os::shutdown::ShutdownSignal as _;
use quorate_node::os::signals::StopSignals;
use std::future::poll_fn;
use std::io::{self, IsTerminal as _, Write as _};
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, Instant};

/// The update interval of the progress line.
const UPDATE_INTERVAL: Duration = Duration::from_millis(500);
/// The escape sequence that moves to the start of the line and clears it.
const CLEAR_LINE: &str = "\r\x1b[K";

/// Draws the progress line on a terminal, and watches for stop signals.
#[derive(Debug)]
pub struct ProgressDisplay {
    signals: StopSignals,
    has_stopped: bool,
    is_terminal: bool,
    /// The label of the current round: broker, workload and round number.
    title: String,
    last: Option<(Instant, u64)>,
}

impl ProgressDisplay {
    /// Installs the signal handlers.
    ///
    /// # Errors
    /// If the handlers cannot be installed.
    pub fn new() -> Result<Self, Failure> {
        let is_terminal = io::stderr().is_terminal();
        let signals = StopSignals::install()
            .map_err(|error| Failure::run(format!("cannot install the signal handlers: {error}")))?;
        Ok(ProgressDisplay { signals, has_stopped: false, is_terminal, title: String::new(), last: None })
    }

    /// Starts a new progress line with the label `title`.
    pub fn begin(&mut self, title: String) {
        self.title = title;
        self.last = None;
        self.write("");
    }

    /// Whether a stop signal has arrived since the previous call.
    pub(crate) async fn is_stopped(&mut self) -> bool {
        let is_signalled = poll_fn(|context| Poll::Ready(self.signals.poll_next(context).is_ready())).await;
        self.has_stopped |= is_signalled;
        is_signalled
    }

    /// Runs `work` to completion, or cancels it and returns `None` if a stop signal arrives first.
    pub async fn unless_stopped<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let stopped = poll_fn(|context| self.signals.poll_next(context));
        match select(pin!(stopped), pin!(work)).await {
            Either::Left(_) => {
                self.has_stopped = true;
                None
            }
            Either::Right((done, _)) => Some(done),
        }
    }

    /// Whether any stop signal has been received so far.
    pub fn has_stopped(&self) -> bool {
        self.has_stopped
    }

    /// Updates the progress line for `run`.
    pub(crate) fn show(&mut self, run: &BenchRun) {
        let arrived = run.stats.borrow().arrived;
        let Some((at, before)) = self.last else {
            self.last = Some((Instant::now(), arrived));
            return;
        };
        let elapsed = at.elapsed();
        if elapsed >= UPDATE_INTERVAL {
            let per_second = (arrived - before) as f64 / elapsed.as_secs_f64();
            let since = run.first_due().elapsed().as_secs();
            let total = (run.plan.warm_up + run.plan.time).as_secs();
            self.write(&format!(", {} of {total} s, {per_second:.0} per second", since.min(total)));
            self.last = Some((Instant::now(), arrived));
        }
    }

    /// Clears the progress line.
    pub fn end(&mut self) {
        if self.is_terminal {
            // Ignore write errors: the progress line is cosmetic.
            let _ = write!(io::stderr(), "{CLEAR_LINE}");
        }
    }

    fn write(&self, suffix: &str) {
        if self.is_terminal {
            // A closed stderr must not abort the measurement.
            let _ = write!(io::stderr(), "{CLEAR_LINE}{}{suffix}", self.title);
        }
    }
}
