//! The commands that set up and maintain hosts over SSH: `deploy`, `upgrade`, `configure`, `renew`, `reboot`,
//! `add-host` and `replace-host`. See `docs/guide/deploy.md`.
//!
//! Each command locks its hosts, checks them, shows its plan, and then runs steps that can be repeated. It derives
//! the remaining steps from the state of the hosts, so an interrupted command needs no cleanup. It talks to a node
//! through that host's own program, so it needs no route to the HTTP API, and works with another version.

mod addresses;
mod checks;
mod cluster;
mod common_options;
pub(super) mod configure;
pub(super) mod create;
mod host;
pub(super) mod host_step;
pub(super) mod joining;
mod lab;
mod node_file;
mod outdated;
mod plan;
mod program;
mod rebuild;
pub(super) mod renew;
mod restoring;
pub(super) mod rolling;
mod session;
mod ssh_config;
mod sudo;

use super::admin::confirm::ConfirmFlag;
use super::output::print_line;
use clap::Args;
use lab::{DeploymentDir, HostSpec};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::output::write_stderr;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};
use sudo::SudoPassword;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A shorter wait is not reported.
const REPORT_DELAY: Duration = Duration::from_secs(5);

#[derive(Args)]
struct SudoOptions {
    /// The file whose first line is the password for sudo [default: ask if a host needs one]
    #[arg(long, value_name = "FILE")]
    sudo_password_file: Option<PathBuf>,
}

impl SudoOptions {
    fn sudo(&self) -> Result<SudoPassword, Failure> {
        SudoPassword::new(self.sudo_password_file.as_deref())
    }
}

#[derive(Args)]
struct BinaryOptions {
    /// The program for the hosts; repeat it for other processors [default: the release build of this version]
    #[arg(long, value_name = "FILE")]
    binary: Vec<PathBuf>,
}

/// The options of the commands for an existing cluster.
#[derive(Args)]
struct DeployedClusterArgs {
    /// The directory of `quorate deploy` or `quorate prepare`
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// How ssh reaches a member that was installed by hand, as USER@ADDRESS or ALIAS=ADDRESS; it is remembered
    #[arg(long, value_name = "HOST")]
    ssh: Vec<HostSpec>,
    /// Stop if the cluster has not recovered from a step after this time
    #[arg(long, value_name = "SECONDS", default_value_t = 900)]
    timeout: u64,
    #[command(flatten)]
    access: SudoOptions,
    #[command(flatten)]
    confirmation: ConfirmFlag,
}

impl DeployedClusterArgs {
    fn lab(&self) -> Result<DeploymentDir, Failure> {
        DeploymentDir::open(&self.folder, &self.ssh)
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout)
    }
}

/// Polls until `observe` has a value, and prints its reasons for waiting. `failure` begins the error after `timeout`.
fn wait_until<T>(
    failure: &str,
    timeout: Duration,
    mut observe: impl FnMut() -> Result<Result<T, String>, Failure>,
) -> Result<T, Failure> {
    let (began, mut reported) = (Instant::now(), String::new());
    loop {
        let reason = match observe()? {
            Ok(value) => return Ok(value),
            Err(reason) => plain(&reason).into_owned(),
        };
        if began.elapsed() >= timeout {
            return Err(Failure::run(format!("{failure}: {reason}; fix the cause, and repeat the command")));
        }
        if reason != reported && began.elapsed() >= REPORT_DELAY {
            print_line(&format!("waiting: {reason}"))?;
            reported = reason;
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn warn(text: &str) {
    write_stderr(&format!("warning: {}\n", plain(text)));
}
