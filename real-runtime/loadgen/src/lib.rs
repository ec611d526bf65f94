//! `quorate bench`: measures the throughput and latency of an MQTT broker.
//!
//! All clients run on one thread of this process, so no clock synchronization is needed. A [plan]
//! defines the workload. Each [round] runs it against one [target] with a set of [clients].
//! Publishers send as their credit allows: on a fixed [schedule], or as fast as messages are
//! delivered. Subscribers read the [stamp] in each payload, and count lost, duplicate and reordered
//! messages. The [results] go into a [report].
//!
//! The experiments of the `bench` binary start their own brokers, and share the [client], the
//! [meter] and the report formats with `quorate bench`. Under faults, they use a [`WorkloadClient`].
//!
//! **Internal to Quorate.** This crate is not covered by the compatibility promise.

#![allow(missing_docs, reason = "most items are public only for the other crates of the workspace")]

pub mod client;
mod clients;
mod endpoint;
pub mod meter;
mod plan;
mod preset;
pub mod proc_stats;
pub mod progress;
pub mod report;
pub mod results;
pub mod round;
mod run;
mod schedule;
mod schedule_timer;
pub mod stamp;
pub mod target;
mod workload_client;

pub use client::BenchClient;
pub use endpoint::{Endpoint, Login};
pub use plan::{LoadOptions, LoadPlan, PlanError, PublishRate, Workload};
pub use preset::WorkloadPreset;
pub use target::BrokerSpec;
pub use workload_client::{ClientEvent, ClientTiming, ConnectionError, WorkloadClient};

use meter::ResourceMeter;
use progress::ProgressDisplay;
use quorate_common::error::Failure;
use quorate_node::os::limits::raise_open_files;
use report::{html, json, table};
use results::BrokerComparison;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use target::TargetBroker;
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};
use tokio_rustls::TlsConnector;

/// File descriptors that this process needs in addition to its connections.
pub const EXTRA_FILES: u64 = 32;

/// The benchmark options from the command line.
pub struct BenchRequest {
    pub brokers: Vec<BrokerSpec>,
    pub plans: Vec<LoadPlan>,
    pub rounds: u32,
    pub tls: Option<TlsConnector>,
    pub login: Login,
    /// The topic prefix.
    pub prefix: String,
    pub json: bool,
    /// The output path of the HTML report.
    pub html: Option<PathBuf>,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// Returns a one-sentence message with the cause and a remedy.
pub fn run(request: &BenchRequest) -> Result<(), Failure> {
    check_files(&request.plans, raise_file_limit()?)?;
    // Create the report file first, so that a bad path does not waste a long measurement.
    let open = |path: &PathBuf| File::create(path).map_err(|error| cannot_write(path, &error));
    let mut file = request.html.as_ref().map(open).transpose()?;
    let comparisons = local_runtime()?.block_on(measure(request))?;
    if let (Some(path), Some(file)) = (&request.html, &mut file) {
        file.write_all(html::html(&comparisons).as_bytes()).map_err(|error| cannot_write(path, &error))?;
    }
    let text = match request.json {
        true => {
            json::text(&comparisons).map_err(|error| Failure::run(format!("cannot write JSON: {error}")))?
        }
        false => table::text(&comparisons),
    };
    io::stdout()
        .write_all(text.as_bytes())
        .map_err(|error| Failure::run(format!("cannot write to standard output: {error}")))
}

/// Raises the limit on open files as far as allowed, and returns the new limit.
pub fn raise_file_limit() -> Result<Option<u64>, Failure> {
    raise_open_files().map_err(|error| Failure::run(format!("cannot raise the limit on open files: {error}")))
}

/// Creates the single-threaded runtime for a set of clients.
pub fn local_runtime() -> Result<LocalRuntime, Failure> {
    let runtime =
        Builder::new_current_thread().enable_io().enable_time().build_local(LocalOptions::default());
    runtime.map_err(|error| Failure::run(format!("cannot start the async runtime: {error}")))
}

fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    Failure::run(format!("cannot write {}: {error}; choose another file", path.display()))
}

fn check_files(plans: &[LoadPlan], files: Option<u64>) -> Result<(), Failure> {
    let clients = plans.iter().map(LoadPlan::clients).max().unwrap_or(0);
    let needed = u64::from(clients) + EXTRA_FILES;
    match files {
        Some(files) if files < needed => Err(Failure::usage(format!(
            "{clients} clients need {needed} open files, but the limit is {files}; raise it as root with \
             `ulimit -n {needed}`, or use fewer clients"
        ))),
        _ => Ok(()),
    }
}

/// Runs each workload on all brokers. The brokers alternate within each round, so that background
/// load on the host affects them equally.
async fn measure(request: &BenchRequest) -> Result<Vec<BrokerComparison>, Failure> {
    let mut progress = ProgressDisplay::new()?;
    let mut targets = Vec::with_capacity(request.brokers.len());
    for broker in &request.brokers {
        ResourceMeter::start(&broker.processes)?;
        let finding = TargetBroker::find(broker, request.tls.as_ref(), &request.login);
        let found = progress.unless_stopped(finding).await;
        targets.push(found.ok_or_else(|| Failure::run("interrupted while connecting to the brokers"))??);
    }
    let mut comparisons: Vec<BrokerComparison> = Vec::new();
    'all: for plan in &request.plans {
        let brokers = targets.iter().map(|target| (target.name.clone(), Vec::new())).collect();
        comparisons.push(BrokerComparison { plan: plan.clone(), brokers });
        let comparison = comparisons.last_mut().expect("a comparison was just added");
        for round in 1..=request.rounds {
            for (target, (_, results)) in targets.iter().zip(&mut comparison.brokers) {
                let name = plan.workload.name();
                progress.begin(format!("{}: {name}, round {round} of {}", target.name, request.rounds));
                let measured = round::measure(
                    target,
                    plan,
                    &request.prefix,
                    round::SessionCleanup::Delete,
                    &mut progress,
                )
                .await;
                progress.end();
                results.extend(measured?);
                if progress.has_stopped() {
                    break 'all;
                }
            }
        }
    }
    // After an interruption, keep only the workloads that have results.
    comparisons.retain(|comparison| comparison.brokers.iter().any(|(_, results)| !results.is_empty()));
    match comparisons.is_empty() {
        true => Err(Failure::run("interrupted before the measurement began; let it run past --warm-up")),
        false => Ok(comparisons),
    }
}

#[cfg(test)]
mod tests {
    use super::results::tests::sample_results;
    use super::{
        BrokerComparison, LoadOptions, LoadPlan, PublishRate, Workload, check_files, html, json, table,
    };
    use broker_core::codec::QoS;
    use std::time::Duration;

    fn plan(publishers: u32) -> LoadPlan {
        let options = LoadOptions {
            publishers: Some(publishers),
            subscribers: None,
            qos: QoS::AtMostOnce,
            size: 64,
            speed: PublishRate::Rate(5),
            warm_up: Duration::ZERO,
            time: Duration::from_secs(2),
        };
        LoadPlan::new(Workload::Pairs, &options).expect("the options are valid")
    }

    #[test]
    fn more_clients_than_open_files_are_refused() {
        let plans = [plan(1_000)];
        assert_eq!(check_files(&plans, Some(2_032)), Ok(()));
        assert_eq!(check_files(&plans, None), Ok(()));
        let refused = check_files(&plans, Some(2_031)).expect_err("the file limit is too low by one");
        assert!(refused.to_string().contains("`ulimit -n 2032`"), "{refused}");
        assert_eq!(refused.status(), 2);
    }

    #[test]
    fn results_are_compared_in_text_html_and_json() {
        let mut slow = sample_results(&[4_000; 10]);
        (slow.unsent, slow.lost, slow.own_cpu_percent) = (3, 2, 95.0);
        let rounds = vec![sample_results(&[100; 10]), sample_results(&[300; 10]), sample_results(&[200; 10])];
        let brokers = vec![("<ours>".to_owned(), rounds), ("other".to_owned(), vec![slow])];
        let comparisons = [BrokerComparison { plan: plan(1), brokers }];

        let text = table::text(&comparisons);
        let line = |begin: &str| {
            let line = text.lines().find(|line| line.starts_with(begin)).unwrap_or_else(|| panic!("{text}"));
            line.split_whitespace().collect::<Vec<_>>().join(" ")
        };
        assert_eq!(line("latency, p50"), "latency, p50 200 µs (100 µs–300 µs) 4.00 ms");
        assert_eq!(
            (line("lost"), line("not sent")),
            ("lost 0 2".to_owned(), "not sent in time 0 3".to_owned())
        );
        assert!(text.contains("\nother: the load generator used 95 %"), "{text}");
        assert!(text.contains("cannot sustain the rate of 5/s") && !text.contains("\n<ours>: "), "{text}");

        let html = html::html(&comparisons);
        assert!(html.contains("&lt;ours&gt;") && !html.contains("<ours>"), "{html}");
        assert!(!html.contains("<script") && !html.contains("http"), "{html}");
        // One line per broker in the latency chart, and one per round in the throughput chart.
        assert_eq!(html.matches("<polyline").count(), 2 + 4);

        let json = json::text(&comparisons).expect("the results are serializable");
        let read: serde_json::Value = serde_json::from_str(&json).expect("the output is valid JSON");
        assert_eq!((&read[0]["workload"], &read[0]["rate"]), (&"pairs".into(), &5.into()));
        assert_eq!(read[0]["brokers"][0]["rounds"][2]["latency"]["p50_us"], 200);
    }
}
