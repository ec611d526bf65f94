//! Runs a program with a budget of CPU time.

use crate::error::{Error, Result};
use crate::files;
use crate::process::{CapturedOutput, CommandExt};
use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// The CPU time that a program may still use after SIGINT before it is killed.
const GRACE: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The unit of the times in `/proc/PID/stat` (`USER_HZ`).
const TICK: Duration = Duration::from_millis(10);

/// Runs `chaos`, logs to `LOG.out` and `LOG.err`, and also returns its CPU time (without `/proc`: the elapsed
/// time). Sends SIGINT when `budget` is used up, so that the program can report its results so far.
pub(crate) fn run(
    chaos: &mut Command,
    budget: Option<Duration>,
    log: &Path,
) -> Result<(CapturedOutput, Duration)> {
    let [out, err] = ["out", "err"].map(|extension| log.with_added_extension(extension));
    let create = |path: &Path| File::create(path).map_err(Error::file(path));
    let program = chaos.get_program().to_string_lossy().into_owned();
    let failed = |source| Error::Spawn { command: program.clone(), source };
    let started = Instant::now();
    let mut child =
        chaos.stdin(Stdio::null()).stdout(create(&out)?).stderr(create(&err)?).spawn().map_err(failed)?;
    let mut is_interrupted = false;
    let cpu = loop {
        // The child is not reaped before the last reading, so its process ID stays valid.
        let stat = fs::read_to_string(format!("/proc/{}/stat", child.id()));
        let (cpu, has_ended) = match stat.ok().as_deref().and_then(parse_stat) {
            Some(stat) => stat,
            None => (started.elapsed(), child.try_wait().map_err(failed)?.is_some()),
        };
        match budget {
            _ if has_ended => break cpu,
            Some(budget) if cpu >= budget + GRACE => child.kill().map_err(failed)?,
            Some(budget) if cpu >= budget && !is_interrupted => {
                is_interrupted = true;
                Command::new("sh").args(["-c", "kill -INT $0", &child.id().to_string()]).run()?;
            }
            _ => {}
        }
        thread::sleep(POLL_INTERVAL);
    };
    let status = child.wait().map_err(failed)?;
    Ok((CapturedOutput { status, stdout: files::read(&out)?, stderr: String::new(), command: program }, cpu))
}

/// The CPU time of a process, and whether the process has ended. See proc_pid_stat(5).
fn parse_stat(stat: &str) -> Option<(Duration, bool)> {
    let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
    let ticks = |index: usize| fields.get(index)?.parse::<u32>().ok();
    Some((TICK * (ticks(11)? + ticks(12)?), *fields.first()? == "Z"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_and_system_time_are_added() {
        let stat = "7 (a) b) Z 1 7 7 0 -1 4194304 90 0 0 0 120 30 5 5 20 0 1 0";
        assert_eq!(parse_stat(stat), Some((Duration::from_millis(1500), true)));
        assert_eq!(parse_stat("7 (a) R 1"), None);
    }

    #[test]
    fn output_and_exit_status_are_returned() {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "echo out; echo err >&2; exit 3"]);
        let (finished, _) = run(&mut command, None, &dir.path().join("log")).unwrap();
        assert_eq!((finished.stdout.as_str(), finished.status.code()), ("out\n", Some(3)));
        assert_eq!(files::read(dir.path().join("log.err")).unwrap(), "err\n");
    }
}
