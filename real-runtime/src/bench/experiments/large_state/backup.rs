//! Measures a backup and a restore of a large state: time, file size, peak memory, and the latency of a
//! client of the cluster that is being backed up.
//!
//! The state is that of `--held`. The backup is written to the nodes' disk and restored into as many new nodes,
//! and the totals are compared.

use super::fill::fill;
use super::latency_probe::LatencyProbe;
use super::nodes::{self, wait_until_serving};
use super::{BASELINE_DURATION, POLL_INTERVAL, comma_list, latency, mib, seconds, selected_sizes};
use crate::experiments::brokers::{Brokers, connect_when_ready, temp_dir};
use crate::experiments::{Options, context, failed, generated_by, progress};
use quorate_common::error::Failure;
use quorate_loadgen::proc_stats;
use quorate_loadgen::report::markdown::{header, row};
use serde::Deserialize;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The cost of one command.
struct CommandCost {
    duration: Duration,
    /// The peak resident memory of the command.
    command_memory: u64,
    /// The peak resident memory of the largest node while the command ran.
    node_memory: u64,
    contents: BackupContents,
}

/// A part of the output of `quorate backup --json`.
#[derive(Debug, Deserialize)]
struct BackupContents {
    bytes: u64,
    queued: u64,
    retained: u64,
}

/// Measures one node and three nodes for each message count, and returns a Markdown table.
pub(in crate::experiments) async fn run(
    options: &Options,
    message_counts: &[u32],
) -> Result<String, Failure> {
    let mut out = generated_by(&format!("bench --backup {}", comma_list(message_counts)));
    let titles = [
        "file",
        "backup",
        "its memory",
        "source's memory (before, peak)",
        "bystander (p99, max)",
        "before it",
        "restore",
        "its memory",
        "target's peak memory",
    ];
    out += &header("messages, nodes", titles);
    for (count, name, messages) in selected_sizes(options, message_counts) {
        eprintln!("{messages} messages, {name}");
        out += &progress(row(&format!("{messages}, {name}"), measure(count, messages as usize).await?));
    }
    Ok(out)
}

/// Backs up `count` nodes, and restores the file into as many. Returns the cells of a row.
async fn measure(count: usize, messages: usize) -> Result<[String; 9], Failure> {
    let dir = temp_dir()?;
    let file = dir.path().join("backup");
    let source = nodes::start(count, messages)?;
    wait_until_serving(&source).await.map_err(context("start the source"))?;
    fill(source.endpoint(), messages).await.map_err(context("store the messages"))?;
    let bystander = LatencyProbe::start(source.endpoint()).await.map_err(context("connect"))?;
    sleep(BASELINE_DURATION).await;
    let (idle_memory, began) = (source.largest(proc_stats::resident)?, Instant::now());
    let backup = execute("backup", &source, &file).await?;
    let samples = bystander.stop().await.map_err(context("measure the latency"))?;
    drop(source);

    let target = nodes::start(count, messages)?;
    connect_when_ready(target.endpoint()).await.map_err(context("start the target"))?;
    let restore = execute("restore", &target, &file).await?;
    let restored = execute("backup", &target, &dir.path().join("restored")).await?.contents;
    let totals = |contents: &BackupContents| (contents.queued, contents.retained);
    if totals(&restored) != totals(&backup.contents) || restored.retained < messages as u64 {
        let found = format!("the source had {:?}, and the target has {restored:?}", backup.contents);
        return Err(failed("restore all messages", found));
    }
    Ok([
        mib(backup.contents.bytes),
        seconds(backup.duration),
        mib(backup.command_memory),
        format!("{}, {}", mib(idle_memory), mib(backup.node_memory)),
        latency(samples.percentiles(|_, acknowledged| acknowledged >= began)),
        latency(samples.percentiles(|_, acknowledged| acknowledged < began)),
        seconds(restore.duration),
        mib(restore.command_memory),
        mib(restore.node_memory),
    ])
}

/// Runs `quorate SUBCOMMAND` for `file` at the first of `nodes`, and samples the memory meanwhile.
async fn execute(subcommand: &str, nodes: &Brokers, file: &Path) -> Result<CommandCost, Failure> {
    let action = format!("run `quorate {subcommand}`");
    let mut command = nodes[0].subcommand(subcommand);
    command.args(["--json", "--config", "quorate.toml"]).arg(file);
    let began = Instant::now();
    let mut child = command.stdout(Stdio::piped()).spawn().map_err(|error| failed(&action, error))?;
    let (mut command_memory, mut node_memory) = (0, 0);
    while child.try_wait().map_err(|error| failed(&action, error))?.is_none() {
        // A process that has just exited reports no memory.
        command_memory = proc_stats::peak(child.id()).unwrap_or(command_memory);
        node_memory = node_memory.max(nodes.largest(proc_stats::resident)?);
        sleep(5 * POLL_INTERVAL).await;
    }
    let duration = began.elapsed();
    let output = child.wait_with_output().map_err(|error| failed(&action, error))?;
    if !output.status.success() {
        return Err(failed(&action, output.status));
    }
    let contents = serde_json::from_slice(&output.stdout).map_err(|error| failed(&action, error))?;
    Ok(CommandCost { duration, command_memory, node_memory, contents })
}
