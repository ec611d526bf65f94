//! Measures the CPU time of the core's thread for a TLS connect, without and with an I/O thread.
//!
//! A connect consists of a full handshake, CONNECT with a clean session, DISCONNECT and the close.

use super::brokers::Brokers;
use super::{Options, failed, generated_by, median_row};
use futures_util::future::try_join_all;
use quorate_common::error::Failure;
use quorate_loadgen::proc_stats::cpu;
use quorate_loadgen::report::markdown::header;
use quorate_loadgen::{BenchClient, Endpoint};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io};

/// The name of each row, its I/O threads, and its concurrent clients. One client shares no wake-ups.
const CASES: [(&str, usize, usize); 4] = [
    ("one thread, 1 client", 0, 1),
    ("two threads, 1 client", 1, 1),
    ("one thread, 32 clients", 0, 32),
    ("two threads, 32 clients", 1, 32),
];
const WARM_UP: Duration = Duration::from_millis(100);
const MEASUREMENT_TIME: Duration = Duration::from_secs(1);
const TITLES: [&str; 3] =
    ["core's thread, µs per connect", "all threads, µs per connect", "connects per second"];

/// Measures the cases alternately, and returns a Markdown table.
pub(super) async fn run(options: &Options, baseline: Option<&Path>) -> Result<String, Failure> {
    let start =
        |threads| Brokers::quorate(baseline)?.start_tls_node(&format!("net.io_threads_max = {threads}"));
    let nodes = [start(0)?, start(1)?];
    let mut results = CASES.map(|_| Vec::<[f64; 3]>::new());
    for round in 1..=options.rounds {
        for ((name, io_threads, clients), rounds) in CASES.into_iter().zip(&mut results) {
            eprintln!("round {round}: {name}");
            rounds.push(measure(&nodes[io_threads], clients).await?);
        }
    }
    let mut out = generated_by(&format!("bench --handshakes --rounds {}", options.rounds));
    out += &header("", TITLES);
    for ((name, ..), rounds) in CASES.into_iter().zip(results) {
        out += &median_row(name, &rounds);
    }
    Ok(out)
}

/// Runs one round. Returns one value per column of [`TITLES`].
async fn measure(node: &Brokers, clients: usize) -> Result<[f64; 3], Failure> {
    reconnect(node.endpoint(), clients, WARM_UP).await?;
    let pid = node.pid();
    let (core, all, started) = (core_cpu(pid)?, cpu(pid)?, Instant::now());
    let connects = f64::from(reconnect(node.endpoint(), clients, MEASUREMENT_TIME).await?);
    let each_us = |time: Duration| time.as_secs_f64() * 1e6 / connects;
    Ok([each_us(core_cpu(pid)? - core), each_us(cpu(pid)? - all), connects / started.elapsed().as_secs_f64()])
}

/// Lets each client connect and disconnect for `time`. Returns the number of connects.
async fn reconnect(endpoint: &Endpoint, clients: usize, time: Duration) -> Result<u32, Failure> {
    let end = Instant::now() + time;
    let loops = (0..clients).map(|client| async move {
        let mut connects = 0;
        while Instant::now() < end {
            BenchClient::connect(endpoint, format!("device-{client}"), true).await?.disconnect().await?;
            connects += 1;
        }
        Ok::<u32, io::Error>(connects)
    });
    let counts = try_join_all(loops).await.map_err(|error| failed("connect a client", error))?;
    Ok(counts.into_iter().sum())
}

/// The CPU time of a node's main thread, which runs the core.
fn core_cpu(pid: u32) -> Result<Duration, Failure> {
    let path = format!("/proc/{pid}/task/{pid}/schedstat");
    let text = fs::read_to_string(&path).map_err(|error| failed(&format!("read {path}"), error))?;
    let nanoseconds = text.split(' ').next().unwrap_or_default().parse::<u64>();
    nanoseconds.map(Duration::from_nanos).map_err(|error| failed(&format!("parse {path}"), error))
}
