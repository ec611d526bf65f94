//! Runs programs, and spreads work over all cores.

use crate::error::{Error, Result};
use std::ffi::OsStr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{env, iter, panic, thread};

/// The result of a program whose output was captured.
pub(crate) struct CapturedOutput {
    pub(crate) status: ExitStatus,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
    pub(crate) command: String,
}

impl CapturedOutput {
    /// The last line of standard output, or an empty string.
    pub(crate) fn last_line(&self) -> &str {
        self.stdout.lines().next_back().unwrap_or_default()
    }

    /// Fails unless the exit status is 0.
    pub(crate) fn success(self) -> Result<Self> {
        if self.status.success() { Ok(self) } else { Err(self.into_error()) }
    }

    pub(crate) fn into_error(self) -> Error {
        Error::Command { command: self.command, status: self.status, stderr: self.stderr }
    }
}

/// Ways to run a [`Command`] whose errors name the command line.
pub(crate) trait CommandExt {
    /// Runs the program with this process's output streams. Fails unless the exit status is 0.
    fn run(&mut self) -> Result<()>;

    /// Returns the program's standard output and passes its standard error through. Fails unless the exit
    /// status is 0.
    fn read(&mut self) -> Result<String>;

    /// Captures the streams that were not redirected. Any exit status is accepted.
    fn capture(&mut self) -> Result<CapturedOutput>;
}

impl CommandExt for Command {
    fn run(&mut self) -> Result<()> {
        self.stdin(Stdio::inherit()).stdout(Stdio::inherit()).read().map(drop)
    }

    fn read(&mut self) -> Result<String> {
        Ok(self.stderr(Stdio::inherit()).capture()?.success()?.stdout)
    }

    fn capture(&mut self) -> Result<CapturedOutput> {
        let words: Vec<_> =
            iter::once(self.get_program()).chain(self.get_args()).map(OsStr::to_string_lossy).collect();
        let command = words.join(" ");
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        match self.output() {
            Ok(output) => Ok(CapturedOutput {
                status: output.status,
                stdout: text(&output.stdout),
                stderr: text(&output.stderr),
                command,
            }),
            Err(source) => Err(Error::Spawn { command, source }),
        }
    }
}

/// Whether `program` is the path of an executable file, or the name of one on the `PATH`.
pub(crate) fn is_installed(program: impl AsRef<Path>) -> bool {
    let program = program.as_ref();
    let is_executable = |path: &Path| {
        path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    };
    if program.components().count() > 1 {
        return is_executable(program);
    }
    env::split_paths(&env::var_os("PATH").unwrap_or_default()).any(|dir| is_executable(&dir.join(program)))
}

/// Maps `items` on one thread per core and keeps their order. No item is started after an error.
pub(crate) fn parallel_map<T: Sync, U: Send>(
    items: &[T],
    map: impl Fn(&T) -> Result<U> + Sync,
) -> Result<Vec<U>> {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut results = Vec::new();
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(index) else { return results };
            results.push((index, map(item).inspect_err(|_| next.store(items.len(), Ordering::Relaxed))));
        }
    };
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let mut results: Vec<_> = thread::scope(|scope| {
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().unwrap_or_else(|payload| panic::resume_unwind(payload)))
            .collect()
    });
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_program_passes_on_its_exit_code() {
        let error = Command::new("sh").args(["-c", "exit 101"]).run().unwrap_err();
        assert_eq!(error.exit_code(), 101);
        assert!(error.to_string().starts_with("`sh -c exit 101` failed"), "{error}");
    }

    #[test]
    fn programs_are_found_by_name_or_path() {
        assert!(is_installed("sh") && is_installed("/bin/sh"));
        assert!(!is_installed("no-such-program") && !is_installed("/bin"));
    }

    #[test]
    fn parallel_map_keeps_the_order_and_reports_errors() {
        let items: Vec<u32> = (0..100).collect();
        assert_eq!(parallel_map(&items, |item| Ok(*item)).unwrap(), items);
        let failed =
            parallel_map(&items, |item| if *item == 7 { Err(Error::Check("seven".into())) } else { Ok(()) });
        assert_eq!(failed.unwrap_err().to_string(), "seven");
    }
}
