//! Makes one chosen call of a recording fail.

use super::Disk;
use super::error::{DiskError, DiskErrorKind};
use super::observer::DiskOperation;
use super::recording::{DiskCall, DiskEffect};
use super::state::{DiskState, TargetFile, error, to_usize};

/// The way in which a call fails. Later calls succeed again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IoFault {
    /// The call has no effect, unless it is the sync of a file. The disk is full if the call needs space.
    Error,
    /// A write stores half of its bytes, and returns their number.
    ShortWrite,
    /// The disk fills up after half of a write.
    PartialWrite,
}

#[derive(Clone, Debug, Default)]
pub(super) struct IoFaultInjection {
    /// The fault, and the number of recorded calls before it.
    armed: Option<(IoFault, usize)>,
    /// Whether the next write finds the disk full.
    is_full: bool,
    /// A description of the fault, once it has occurred.
    fired: Option<String>,
}

impl IoFaultInjection {
    /// Whether the call after `recording` fails with [`IoFault::Error`].
    pub(super) fn fires(
        &mut self,
        recording: Option<&[DiskCall]>,
        describe: impl FnOnce() -> String,
    ) -> bool {
        let is_due = self.due(recording) == Some(IoFault::Error);
        if is_due {
            self.fire(&describe());
        }
        is_due
    }

    fn due(&self, recording: Option<&[DiskCall]>) -> Option<IoFault> {
        self.armed.filter(|(_, at)| recording.is_some_and(|calls| calls.len() == *at)).map(|(fault, _)| fault)
    }

    fn fire(&mut self, description: &str) {
        self.fired = self.armed.take().map(|(_, at)| format!("in call {}, {description}", at + 1));
    }
}

impl DiskCall {
    /// The faults that can replace this call.
    pub(crate) fn faults(&self) -> &'static [IoFault] {
        match &self.1 {
            DiskEffect::Write { data, .. } if data.len() > 1 => {
                &[IoFault::Error, IoFault::ShortWrite, IoFault::PartialWrite]
            }
            DiskEffect::FailedSync { .. } | DiskEffect::Failed { .. } => &[],
            _ => &[IoFault::Error],
        }
    }
}

impl Disk {
    /// Arms `fault` for the call that follows `calls` recorded calls.
    pub(crate) fn inject(&self, fault: IoFault, calls: usize) {
        self.lock().injection =
            IoFaultInjection { armed: Some((fault, calls)), ..IoFaultInjection::default() };
    }

    /// Describes the injected fault. `None` if it has not occurred.
    pub(crate) fn injected(&self) -> Option<String> {
        self.lock().injection.fired.clone()
    }
}

impl DiskState {
    /// Fails if an [`IoFault::Error`] is due. `noun` describes the call, as in "the removal of".
    pub(super) fn check_injection(
        &mut self,
        (call, noun): (&'static str, &'static str),
        name: &str,
        needs_space: bool,
    ) -> Result<(), DiskError> {
        let reason = if needs_space { "found the disk full" } else { "failed" };
        match self.injection.fires(self.recording.as_deref(), || format!("{noun} '{name}' {reason}")) {
            true => Err(self.fail((call, noun), name, needs_space)),
            false => Ok(()),
        }
    }

    /// Writes `data`, or the part that an injected fault lets through. Returns the number of bytes, which is
    /// less than all only if the caller `accepts_short` writes.
    pub(super) fn write_unless_injected(
        &mut self,
        target: TargetFile<'_>,
        offset: u64,
        data: &[u8],
        accepts_short: bool,
    ) -> Result<usize, DiskError> {
        const WRITE: (&str, &str) = ("write_at", "the write to");
        if self.injection.armed.is_none() && !self.injection.is_full {
            return self.write(target, offset, data).map(|()| data.len());
        }
        let (name, half) = (target.name, data.len() / 2);
        let grows = to_usize(offset) + data.len() > self.file("write_at", target)?.1.len();
        if std::mem::take(&mut self.injection.is_full) && grows {
            return Err(self.fail(WRITE, name, true));
        }
        self.check_injection(WRITE, name, grows)?;
        let part = format!("{half} of {} bytes", data.len());
        let len = match self.injection.due(self.recording.as_deref()) {
            Some(IoFault::ShortWrite) if accepts_short => {
                self.injection.fire(&format!("a short write stored {part} in '{name}'"));
                half
            }
            Some(IoFault::PartialWrite) if grows => {
                self.injection.fire(&format!("the disk was full after {part} of a write to '{name}'"));
                if !accepts_short {
                    self.write(target, offset, &data[..half])?;
                    return Err(self.fail(WRITE, name, true));
                }
                self.injection.is_full = true;
                half
            }
            _ => data.len(),
        };
        self.write(target, offset, &data[..len]).map(|()| len)
    }

    fn fail(&mut self, (call, noun): (&'static str, &'static str), name: &str, is_full: bool) -> DiskError {
        self.record(name, || DiskEffect::Failed { noun });
        match is_full {
            true => error(call, name, DiskErrorKind::Full, "no space left on device"),
            false => self.io_error(DiskOperation::Write, call, name),
        }
    }
}
