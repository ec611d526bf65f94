//! Counts the system calls of a process with `strace`.

use super::failed;
use quorate_common::error::Failure;
use quorate_process::{ChildProcess, Signal};
use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// A running `strace -c` that counts the system calls of a process.
pub(super) struct SyscallCounter {
    strace: ChildProcess,
    output: tempfile::NamedTempFile,
}

impl SyscallCounter {
    /// Attaches to all threads of `process`. Returns `None` if strace is not installed or may not
    /// attach.
    pub(super) fn attach(process: u32) -> Result<Option<SyscallCounter>, Failure> {
        let output =
            tempfile::NamedTempFile::new().map_err(|error| failed("create a temporary file", error))?;
        let mut command = Command::new("strace");
        command
            .args(["-f", "-c", "-o"])
            .arg(output.path())
            .args(["-p", &process.to_string()])
            .stdin(Stdio::null())
            .stderr(Stdio::null());
        let Ok(mut strace) = ChildProcess::spawn(&mut command) else { return Ok(None) };
        let started = Instant::now();
        while !is_traced(process) {
            if strace.try_wait().is_ok_and(|ended| ended.is_some())
                || started.elapsed() > Duration::from_secs(5)
            {
                return Ok(None);
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(Some(SyscallCounter { strace, output }))
    }

    /// Detaches, and returns the number of system calls.
    pub(super) fn detach(mut self) -> Result<u64, Failure> {
        self.strace.signal(Signal::INT).map_err(|error| failed("stop strace", error))?;
        self.strace.wait().map_err(|error| failed("wait for strace", error))?;
        let table = fs::read_to_string(self.output.path())
            .map_err(|error| failed("read the strace summary", error))?;
        let total = table.lines().find(|line| line.trim_end().ends_with(" total"));
        let calls =
            total.and_then(|line| line.split_whitespace().nth(3)).and_then(|field| field.parse().ok());
        calls.ok_or_else(|| failed("parse the strace summary", &table))
    }
}

fn is_traced(process: u32) -> bool {
    let Ok(tasks) = fs::read_dir(format!("/proc/{process}/task")) else { return false };
    tasks.flatten().all(|task| {
        fs::read_to_string(task.path().join("status")).is_ok_and(|status| {
            status.lines().any(|line| line.starts_with("TracerPid:") && !line.ends_with("\t0"))
        })
    })
}
