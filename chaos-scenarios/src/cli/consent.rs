//! The precautions of every command that injects faults into a running cluster.

use super::interrupt;
use super::print::note;
use rustix::process::Signal;
use std::fs::{File, TryLockError};
use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};
use std::time::Duration;
use tokio::signal::unix::SignalKind;

/// The signals that would end or suspend the process, and so leave the cluster with its faults.
const SIGNALS: [Signal; 5] = [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT, Signal::TSTP];
/// How often the question checks for a signal.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The longest answer that is read.
const ANSWER_BYTES_MAX: u64 = 100;

/// Locks the recipe until the result is dropped, and makes signals wait until the cluster is healed.
pub(super) fn reserve(file: &str) -> Result<File, String> {
    // The faults of two commands would be missing from each other's histories.
    let lock = File::open(file).map_err(|error| format!("cannot open {file}: {error}"))?;
    if let Err(TryLockError::WouldBlock) = lock.try_lock() {
        return Err(format!(
            "another `chaos torture` or `chaos compare` is using {file}; wait until it has finished"
        ));
    }
    interrupt::stop_on(
        &SIGNALS.map(|signal| SignalKind::from_raw(signal.as_raw())),
        "\nchaos: stopping; please wait until the cluster is healed and cleaned up",
    )?;
    Ok(lock)
}

/// Shows the plan, and fails unless the user confirms it or has given `--yes`.
pub(super) fn ask(plan: &str, yes: bool) -> Result<(), String> {
    note(plan);
    if yes { Ok(()) } else { confirm().map_err(|problem| format!("{problem}\nNo fault was injected.")) }
}

/// Asks the user at the terminal.
fn confirm() -> Result<(), &'static str> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Err("the plan needs a confirmation; run this in a terminal, or add --yes");
    }
    write!(io::stderr(), "Inject these faults? [y/N] ").map_err(|_| "the terminal is closed")?;
    // A signal does not interrupt a read, so another thread reads.
    let reader = std::thread::spawn(|| {
        let mut answer = String::new();
        io::stdin().lock().take(ANSWER_BYTES_MAX).read_line(&mut answer).map(|_| answer)
    });
    while !reader.is_finished() {
        if !interrupt::goes_on() {
            return Err("interrupted");
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    let answer = reader.join().ok().and_then(Result::ok).unwrap_or_default().trim().to_lowercase();
    if answer == "y" || answer == "yes" { Ok(()) } else { Err("the plan was declined") }
}
