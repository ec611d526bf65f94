//! Operates a node without blocking the clients on this thread.

use super::POLL_INTERVAL;
use crate::experiments::retry::retry;
use crate::experiments::{failed, failure};
use quorate_common::error::Failure;
use quorate_process::{Node, Signal, check_success, output_text};
use std::process::Output;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::timeout;

/// Timeout for a node to stop, or to report a change.
const TIMEOUT: Duration = Duration::from_secs(60);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(90);
/// The interval between runs of a command such as `quorate health`.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Sends SIGTERM, and waits until the node has exited with status 0.
pub(crate) async fn stop(node: &mut Node) -> Result<(), Failure> {
    node.signal(Signal::TERM).map_err(failure)?;
    let problem = match retry(TIMEOUT, POLL_INTERVAL, async || node.exit_status().transpose().ok_or(())).await
    {
        // `kill` marks the node as stopped.
        Ok(Ok(status)) if status.success() => return node.kill().map_err(failure),
        Ok(status) => status.map_err(failure)?.to_string(),
        Err(()) => format!("it still runs after {TIMEOUT:?}"),
    };
    Err(failed(&format!("stop {}", node.name), problem))
}

/// Runs `quorate` on the machine of `node`, and fails with its output unless it succeeds.
pub(crate) async fn run(node: &Node, arguments: &str) -> Result<(), Failure> {
    check_success(&output(node, arguments).await?)
        .map_err(|error| failed(&format!("run `quorate {arguments}`"), error))
}

/// Runs a subcommand with the configuration of `node` until it succeeds.
pub(crate) async fn run_until_accepted(node: &Node, arguments: &str) -> Result<(), Failure> {
    poll(node, arguments, "accept a command", |output| output.status.success().then_some(())).await
}

/// Runs a subcommand with the configuration of `node` until `accept` returns a value. After a timeout, the
/// error says that the node does not reach `goal`.
pub(crate) async fn poll<T>(
    node: &Node,
    arguments: &str,
    goal: &str,
    accept: impl Fn(&Output) -> Option<T>,
) -> Result<T, Failure> {
    let probe = async || {
        let output = output(node, &format!("{arguments} --config quorate.toml")).await?;
        accept(&output).ok_or_else(|| {
            let text = output_text(&output);
            failure(format!("{} does not {goal}; `quorate {arguments}` prints: {text}", node.name))
        })
    };
    retry(TIMEOUT, PROBE_INTERVAL, probe).await
}

async fn output(node: &Node, arguments: &str) -> Result<Output, Failure> {
    let mut command = Command::from(node.subcommand(arguments));
    let output = async { timeout(COMMAND_TIMEOUT, command.kill_on_drop(true).output()).await? };
    output.await.map_err(|error| failed(&format!("run `quorate {arguments}`"), error))
}
