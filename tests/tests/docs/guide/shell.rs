//! A Bash process in a temporary directory and a private network namespace.
//!
//! The namespace has only a loopback interface, which also holds the documentation addresses
//! 192.0.2.0/24. Commands therefore run unchanged, every port is free, and no packet leaves.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;
use std::{env, fs, thread};
use tempfile::TempDir;
use tests::installed::runs;
use tests::sources::{files_in, root};
use tests::{chaos_binary, quorate_binary};

/// The timeout of one command or condition. Generous, because other tests share the CPU.
pub(super) const TIMEOUT: Duration = Duration::from_secs(180);

/// The arguments of `unshare`. They map to a non-root user, because mosquitto as root would switch to a user
/// that the namespace lacks.
const UNSHARE: [&str; 4] = ["--net", "--map-user=1000", "--map-group=1000", "--keep-caps"];

/// Dropping the shell kills every process that it has started.
pub(super) struct TestShell {
    bash: Child,
    statuses: Receiver<String>,
    /// Contains `work`, the initial working directory, and a script and a log for each command.
    directory: TempDir,
    commands: usize,
}

impl TestShell {
    /// Whether this system lets the current user create a network namespace.
    pub(super) fn is_supported() -> bool {
        runs("unshare", &[&UNSHARE[..], &["true"]].concat())
    }

    pub(super) fn open() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory can be created");
        let mut command = Command::new("unshare");
        command.args(UNSHARE).arg("bash").current_dir(directory.path()).process_group(0);
        command.env("REPOSITORY", root()).env("QUORATE", quorate_binary()).env("CHAOS", chaos_binary());
        for (name, _) in env::vars_os() {
            if name.to_string_lossy().to_lowercase().ends_with("_proxy") {
                command.env_remove(name);
            }
        }
        let mut bash = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("Bash starts");
        let stdout = BufReader::new(bash.stdout.take().expect("stdout is piped"));
        let (sender, statuses) = mpsc::channel();
        thread::spawn(move || stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));

        let mut shell = TestShell { bash, statuses, directory, commands: 0 };
        let (status, output) = shell.run(include_str!("prelude.sh"));
        assert_eq!(status, 0, "prelude.sh failed:\n{output}");
        shell
    }

    /// Runs a command, and returns its exit status and its combined stdout and stderr.
    pub(super) fn run(&mut self, command: &str) -> (i32, String) {
        let log = self.send(command, "; echo $?");
        let status = self.statuses.recv_timeout(TIMEOUT);
        let output = read_log(&log);
        let status = status.unwrap_or_else(|error| panic!("`{command}` did not finish ({error}):\n{output}"));
        (status.parse().expect("Bash prints an exit status"), output)
    }

    /// Starts a command in the background, and returns the path of its log.
    pub(super) fn start(&mut self, command: &str) -> PathBuf {
        self.send(command, " &")
    }

    fn send(&mut self, command: &str, suffix: &str) -> PathBuf {
        self.commands += 1;
        let script = self.directory.path().join(format!("{:03}.sh", self.commands));
        let log = script.with_extension("log");
        fs::write(&script, command).expect("the script can be written");
        fs::write(&log, "").expect("the log can be created");
        let stdin = self.bash.stdin.as_mut().expect("stdin is piped");
        writeln!(stdin, "source '{}' </dev/null >>'{}' 2>&1{suffix}", script.display(), log.display())
            .expect("Bash is running");
        log
    }
}

impl Drop for TestShell {
    fn drop(&mut self) {
        let kill = format!("kill -KILL -- -{}", self.bash.id());
        if !runs("bash", &["-c", &kill]) || self.bash.wait().is_err() {
            eprintln!("processes of group {} may still be running", self.bash.id());
        }
        if thread::panicking() {
            let directories = [self.directory.path().to_owned(), self.directory.path().join("work")];
            for log in directories.iter().filter(|path| path.is_dir()).flat_map(|path| files_in(path, "log"))
            {
                let text = read_log(&log);
                let lines: Vec<&str> = text.lines().collect();
                let tail = &lines[lines.len().saturating_sub(10)..];
                if !tail.is_empty() {
                    eprintln!("--- the end of {}\n{}", log.display(), tail.join("\n"));
                }
            }
        }
    }
}

pub(super) fn read_log(path: &std::path::Path) -> String {
    String::from_utf8_lossy(&fs::read(path).expect("the log can be read")).into_owned()
}
