//! Compares the drain rate of `quorate recorder` with that of a subscriber that stores nothing.
//!
//! Both have a session with the same readings, and they take turns at going first.

use super::readings::{self, BacklogLoad, unless_stalled};
use crate::experiments::brokers::Brokers;
use crate::experiments::large_state::mib;
use crate::experiments::{Options, context, failure, generated_by};
use quorate_common::error::Failure;
use quorate_loadgen::meter::ResourceMeter;
use quorate_loadgen::proc_stats::peak;
use quorate_loadgen::report::markdown::{header, row};
use quorate_process::succeed;
use quorate_recorder::last_message_id;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The values of `limits.inflight_max`, which bounds a batch. The first is the default.
const WINDOWS: [u16; 2] = [256, 4_096];
const COLUMNS: [&str; 5] =
    ["discarded per second", "recorded per second", "ratio", "recorder's CPU per reading", "its peak memory"];

struct DrainMeasurement {
    discarding: Duration,
    recording: Duration,
    cpu_us: f64,
    peak_bytes: u64,
}

impl DrainMeasurement {
    fn ratio(&self) -> f64 {
        self.discarding.div_duration_f64(self.recording)
    }
}

/// Returns a Markdown table, with the round of the median ratio in each row.
pub(crate) async fn run(options: &Options, messages: u32, payload_bytes: usize) -> Result<String, Failure> {
    let command =
        format!("bench --recorder {messages} --payload-bytes {payload_bytes} --rounds {}", options.rounds);
    let mut out = generated_by(&command);
    out += &header("nodes, window", COLUMNS);
    for (count, nodes) in [(1, "one node"), (3, "three nodes")] {
        for window in WINDOWS {
            let name = format!("{nodes}, {window}");
            if !options.selects(&name) {
                continue;
            }
            let line = |round: &DrainMeasurement| {
                let rate = |time: Duration| format!("{:.0}", f64::from(messages) / time.as_secs_f64());
                let (ratio, cpu) = (format!("{:.2}", round.ratio()), format!("{:.1} µs", round.cpu_us));
                row(&name, [rate(round.discarding), rate(round.recording), ratio, cpu, mib(round.peak_bytes)])
            };
            let mut rounds = Vec::new();
            for index in 0..options.rounds {
                let limits = format!("[limits]\ninflight_max = {window}\n");
                let nodes = Brokers::start_settled(count, options.settle, &limits).await?;
                let round =
                    measure(&nodes, BacklogLoad { messages, payload_bytes }, index.is_multiple_of(2)).await?;
                eprint!("{}", line(&round));
                rounds.push(round);
            }
            rounds.sort_by(|one, other| one.ratio().total_cmp(&other.ratio()));
            out += &line(&rounds[(rounds.len() - 1) / 2]);
        }
    }
    Ok(out)
}

async fn measure(
    nodes: &Brokers,
    load: BacklogLoad,
    is_recorder_first: bool,
) -> Result<DrainMeasurement, Failure> {
    let endpoint = nodes.endpoint();
    let mut recorder = Brokers::quorate(None)?;
    let database = recorder.path("readings.db");
    let arguments = format!("recorder --broker {} lab/# readings.db", endpoint.address());
    succeed(recorder.subcommand(&arguments).arg("--setup-only")).map_err(failure)?;
    let command = recorder.subcommand(&arguments);
    recorder.add_program("recorder", |_| Ok(command)).map_err(failure)?;
    readings::subscribe(endpoint).await.map_err(context("create the subscriber's session"))?;
    readings::publish(&nodes.endpoints, load).await.map_err(context("fill the queues"))?;

    let discard = async || {
        let started = Instant::now();
        readings::drain(endpoint, load).await.map(|()| started.elapsed()).map_err(context("drain the queue"))
    };
    let discarding = if is_recorder_first { None } else { Some(discard().await?) };
    let started = Instant::now();
    recorder.start_all().map_err(failure)?;
    let meter = ResourceMeter::start(&[recorder.pid()])?;
    await_rows(&database, load.messages.into()).await.map_err(context("record the queue"))?;
    Ok(DrainMeasurement {
        recording: started.elapsed(),
        cpu_us: meter.cpu_us_per_message(load.messages.into())?,
        peak_bytes: peak(recorder.pid())?,
        discarding: match discarding {
            Some(time) => time,
            None => discard().await?,
        },
    })
}

/// Waits until exactly `expected` readings can be queried.
async fn await_rows(database: &Path, expected: i64) -> io::Result<()> {
    let mut rows = 0;
    while rows < expected {
        let before = rows;
        unless_stalled(async {
            while rows == before {
                sleep(POLL_INTERVAL).await;
                rows = last_message_id(database).map_err(io::Error::other)?;
            }
            Ok(())
        })
        .await?;
    }
    if rows == expected {
        Ok(())
    } else {
        Err(io::Error::other(format!("{rows} rows for {expected} readings")))
    }
}
