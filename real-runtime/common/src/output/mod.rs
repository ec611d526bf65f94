//! Standard output and standard error. Writes block as usual until a command with an event loop calls
//! [`start_queues`]. From then on, a blocked reader can neither stall the process nor prevent its exit.

mod queue;

pub use queue::LineQueue;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write as _};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{panic, thread};

/// How long an exiting process waits for each of standard output and standard error to be written.
pub const EXIT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a running process waits for queued output, where the order or result of a write matters.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static STDOUT: OnceLock<LineQueue> = OnceLock::new();
static STDERR: OnceLock<LineQueue> = OnceLock::new();
/// The first error of a queued write to standard output.
static STDOUT_ERROR: OnceLock<io::Error> = OnceLock::new();
/// Number of live [`FlushGuard`]s.
static GUARDS: AtomicUsize = AtomicUsize::new(0);

/// Flushes the stdout and stderr queues when dropped. Later writes, such as a fatal error, are flushed too.
#[derive(Debug)]
#[must_use]
pub struct FlushGuard(());

impl Drop for FlushGuard {
    fn drop(&mut self) {
        GUARDS.fetch_sub(1, Ordering::Relaxed);
        flush(&STDERR, EXIT_TIMEOUT);
        flush(&STDOUT, EXIT_TIMEOUT);
    }
}

/// Moves stdout and stderr writes to background threads. `on_dropped` reports dropped stderr lines.
///
/// # Errors
/// If a thread cannot be started.
pub fn start_queues(on_dropped: fn(u64)) -> io::Result<FlushGuard> {
    if STDERR.get().is_none() {
        let to_stdout = |text: &str| {
            // Flush stderr first: a script that has read this line may expect the earlier log lines.
            flush(&STDERR, FLUSH_TIMEOUT);
            if let Err(error) = write_stdout_blocking(text) {
                STDOUT_ERROR.get_or_init(|| error);
            }
        };
        let stdout = LineQueue::start("stdout", Box::new(to_stdout), |_| {})?;
        let stderr = LineQueue::start("stderr", Box::new(write_stderr_blocking), on_dropped)?;
        STDOUT.get_or_init(|| stdout);
        STDERR.get_or_init(|| stderr);
    }
    GUARDS.fetch_add(1, Ordering::Relaxed);
    Ok(FlushGuard(()))
}

/// Sends panic messages through the queue, once there is one. The default hook would block on a full
/// pipe, and overtake the queued lines.
pub fn install_panic_hook() {
    let previous = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        let Some(queue) = STDERR.get() else { return previous(info) };
        queue.push(&format!("thread '{}' {info}\n", thread::current().name().unwrap_or("<unnamed>")));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            queue.push(&format!("stack backtrace:\n{backtrace}"));
        }
        // Flush the panic message now, because the process may abort instead of unwinding.
        queue.flush(FLUSH_TIMEOUT);
    }));
}

/// Writes `text` to standard error. Ignores errors, which could only be reported there.
pub fn write_stderr(text: &str) {
    match STDERR.get() {
        Some(queue) => push(queue, text),
        None => write_stderr_blocking(text),
    }
}

/// Writes `text` to standard output.
///
/// # Errors
/// If this or an earlier write is known to have failed.
pub fn write_stdout(text: &str) -> io::Result<()> {
    let Some(queue) = STDOUT.get() else { return write_stdout_blocking(text) };
    push(queue, text);
    stdout_result()
}

/// Waits up to a second for the queued writes to standard output.
///
/// # Errors
/// If a write has failed.
pub fn flush_stdout() -> io::Result<()> {
    flush(&STDOUT, FLUSH_TIMEOUT);
    stdout_result()
}

/// The number of lines of standard error that were dropped.
pub fn dropped_lines() -> u64 {
    STDERR.get().map_or(0, LineQueue::dropped)
}

fn push(queue: &LineQueue, text: &str) {
    queue.push(text);
    if GUARDS.load(Ordering::Relaxed) == 0 {
        queue.flush(EXIT_TIMEOUT);
    }
}

fn flush(queue: &OnceLock<LineQueue>, timeout: Duration) {
    if let Some(queue) = queue.get() {
        queue.flush(timeout);
    }
}

fn stdout_result() -> io::Result<()> {
    STDOUT_ERROR.get().map_or(Ok(()), |error| Err(io::Error::new(error.kind(), error)))
}

fn write_stdout_blocking(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()
}

fn write_stderr_blocking(text: &str) {
    let _ = io::stderr().write_all(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::{install_panic_hook, start_queues, write_stderr};
    use std::process::{Command, exit};
    use std::{env, panic};

    #[test]
    fn panic_message_follows_the_log_even_if_the_guard_is_never_dropped() {
        const IS_CHILD: &str = "QUORATE_TEST_PANIC";
        if env::var_os(IS_CHILD).is_some() {
            install_panic_hook();
            let _guard = start_queues(|_| {}).expect("threads");
            write_stderr("last line\n");
            exit(panic::catch_unwind(|| panic!("the reason")).is_err().into());
        }
        let mut child = Command::new(env::current_exe().expect("the test program"));
        let output = child.arg("panic_message_follows_the_log").env(IS_CHILD, "1").output().expect("it runs");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(stderr.starts_with("last line\nthread '") && stderr.contains("the reason"), "{stderr}");
    }
}
