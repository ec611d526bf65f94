//! The system calls of three nodes for a durable message that is not batched with others.

use super::{Testbed, durable_pairs, interrupted};
use crate::experiments::Options;
use crate::experiments::brokers::Brokers;
use crate::experiments::strace::SyscallCounter;
use quorate_common::error::Failure;
use quorate_loadgen::PublishRate;
use quorate_loadgen::report::markdown::{header, row};
use quorate_loadgen::round::SessionCleanup;
use std::time::{Duration, Instant};

/// The difference between a long and a short run cancels out the cost of connecting.
const SHORT: Duration = Duration::from_secs(2);
const LONG: Duration = Duration::from_secs(12);
const IDLE: Duration = Duration::from_secs(6);

/// Returns a Markdown table of the calls for each message, less those of the idle cluster.
pub(crate) async fn run(options: &Options) -> Result<String, Failure> {
    let mut testbed = Testbed::new()?;
    testbed.add("three nodes", Brokers::start_nodes(3, "")?);
    testbed.settle(options).await?;
    let traces = attach(&testbed)?;
    testbed.progress.unless_stopped(tokio::time::sleep(IDLE)).await.ok_or_else(interrupted)?;
    let idle_per_s = detach(traces)? / IDLE.as_secs_f64();
    let (mut calls, mut messages) = (0.0, 0.0);
    for (time, sign) in [(SHORT, -1.0), (LONG, 1.0)] {
        let (traces, began) = (attach(&testbed)?, Instant::now());
        let plan = durable_pairs(8, PublishRate::Rate(50), time);
        let run = testbed.measure_once(0, "under strace", &plan, SessionCleanup::Delete).await?;
        calls += sign * (detach(traces)? - idle_per_s * began.elapsed().as_secs_f64());
        messages += sign * run.sent as f64;
    }
    let columns = ["per message", "per idle second"].map(str::to_owned);
    let cells = [format!("{:.1}", calls / messages), format!("{idle_per_s:.0}")];
    Ok(header("system calls", &columns) + &row("8 pairs, 50 a second", cells))
}

fn attach(testbed: &Testbed) -> Result<Vec<SyscallCounter>, Failure> {
    let missing = || Failure::usage("cannot trace the nodes; install strace, and run this command as root");
    testbed.pids().map(|pid| SyscallCounter::attach(pid)?.ok_or_else(missing)).collect()
}

fn detach(traces: Vec<SyscallCounter>) -> Result<f64, Failure> {
    traces.into_iter().map(|trace| Ok(trace.detach()? as f64)).sum()
}
