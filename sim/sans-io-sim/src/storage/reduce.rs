//! Reduces a failing sequence of crashes to the losses that the failure needs, and describes it.

use super::process::{PANIC, RecordedCrash};
use super::report::Failure;
use super::watchdog::WatchedRecovery;
use crate::disk::LostWrite;
use crate::machine::without_values;
use std::sync::Arc;

/// Successive crashes, after the last of which the recovery fails with `message`.
pub(super) struct CrashSequence {
    pub(super) crashes: Vec<RecordedCrash>,
    pub(super) message: String,
}

impl CrashSequence {
    /// The message without its values. Failures that agree in it have the same cause.
    pub(super) fn cause(&self) -> String {
        // The numbers in the source location of a panic do distinguish causes.
        let split = self.message.rsplit_once(", at ").filter(|_| self.message.starts_with(PANIC));
        let (text, location) = split.unwrap_or((&self.message, ""));
        without_values(text) + location
    }

    /// Removes losses, in halving chunks, until the failure needs each remaining one.
    pub(super) fn reduced(mut self, recover: &WatchedRecovery<'_>) -> CrashSequence {
        // Begin with the last crash: the fewer its losses, the more likely it fits a changed earlier run.
        for index in (0..self.crashes.len()).rev() {
            let losses = |case: &CrashSequence| case.crashes[index].losses.clone().unwrap_or_default();
            let mut chunk = losses(&self).len();
            while chunk > 0 {
                let (mut from, count) = (0, losses(&self).len());
                while from < losses(&self).len() {
                    let mut fewer = losses(&self);
                    fewer.drain(from..fewer.len().min(from + chunk));
                    if !self.try_losses(recover, index, fewer) {
                        from += chunk;
                    }
                }
                if chunk > 1 || losses(&self).len() == count {
                    chunk /= 2;
                }
            }
            for position in 0..losses(&self).len() {
                let mut changed = losses(&self);
                while let Some(simpler) = changed[position].simpler() {
                    changed[position] = simpler;
                    if !self.try_losses(recover, index, changed.clone()) {
                        break;
                    }
                }
            }
        }
        self
    }

    /// Gives crash number `index` other losses, if the case then still fails with the same cause.
    fn try_losses(&mut self, recover: &WatchedRecovery<'_>, index: usize, losses: Vec<LostWrite>) -> bool {
        let mut crashes = self.crashes.clone();
        crashes[index].losses = Some(losses);
        let changed = rerun(recover, crashes, index).filter(|case| case.cause() == self.cause());
        changed.map(|case| *self = case).is_some()
    }

    pub(super) fn describe(self) -> Failure {
        Failure::after(self.crashes, self.message)
    }
}

/// Repeats the crashes from number `from` on. Returns the case if only the last recovery fails.
fn rerun(
    recover: &WatchedRecovery<'_>,
    mut crashes: Vec<RecordedCrash>,
    from: usize,
) -> Option<CrashSequence> {
    for index in from..crashes.len() {
        let crash = &crashes[index];
        let state = (crash.calls <= crash.run.calls.len()).then(|| crash.run.state_after(crash.calls));
        let losses = crash.losses.as_deref().unwrap_or_default();
        let (disk, acknowledged) = state.filter(|(disk, _)| disk.can_lose(losses))?;
        crash.apply(&disk);
        match (recover.run(&crashes[..=index], disk, acknowledged).into_result(), crashes.get_mut(index + 1))
        {
            (Ok(run), Some(next)) => next.run = Arc::new(run),
            (Err(message), None) => return Some(CrashSequence { crashes, message }),
            _ => break,
        }
    }
    None
}
