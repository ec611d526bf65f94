//! Measures the archive of a default cluster: its queries on a year of 100 sensors, their effect on a publisher,
//! and the cost of a reading.
//!
//! Two queries alternate at one node without a pause: the export of one sensor's day with all fields, and the
//! plot of that sensor's year. The files are in the page cache. Each query first commits a barrier in every
//! shard. A smaller archive answers more queries in the same time, so it can delay the publisher more.
//!
//! For the cost of a reading, 100 sensors each send five a second. A payload has about 100 bytes, and no other
//! client subscribes. The figures include the nodes' idle work.

use super::latency_probe::LatencyProbe;
use super::{comma_list, latency, mib};
use crate::experiments::brokers::{Brokers, commands};
use crate::experiments::{Options, failed, failure, generated_by, progress};
use broker_core::codec::packet::Publish;
use broker_core::codec::{Packet, QoS};
use broker_core::ids::PacketId;
use futures_util::future::try_join_all;
use quorate_admin::admin_api::client::HttpClient;
use quorate_common::admin_types::archive::{ArchiveStatus, CopyStatus, Plot};
use quorate_common::error::Failure;
use quorate_loadgen::meter::ResourceMeter;
use quorate_loadgen::proc_stats;
use quorate_loadgen::report::markdown::{header, median_and_range, row};
use quorate_loadgen::{BenchClient, Endpoint};
use quorate_node::util::clock;
use quorate_recorder::archive::{SampleSensors, add_sample, file_name};
use std::time::{Duration, Instant};
use std::{fs, io};
use tokio::time::{interval_at, sleep};

const SENSORS: u32 = 100;
const YEAR_MS: i64 = 365 * 86_400_000;
const TIMEOUT: Duration = Duration::from_secs(120);
/// The least time for which the publisher's latency is measured, with and without queries.
const LATENCY_TIME: Duration = Duration::from_secs(10);
/// Each sensor sends this many readings, at this interval. That lasts one minute, the interval of the merges.
const READINGS: u32 = 300;
const INTERVAL: Duration = Duration::from_millis(200);
const DAY: &str = "/archive/readings?filter=lab/sensor-7/temperature&since=101d&until=100d&all_fields";
const YEAR: &str = "/archive/plot?topic=lab/sensor-7/temperature&field=celsius";

/// Returns two Markdown tables.
pub(in crate::experiments) async fn run(options: &Options, sizes: &[u32]) -> Result<String, Failure> {
    let mut out = generated_by(&format!("bench --archive {}", comma_list(sizes)));
    let titles = [
        "one copy",
        "a sensor's day, ms",
        "plot of its year, ms",
        "peak memory",
        "PUBACK (p99, max)",
        "during queries",
    ];
    out += &header("readings", titles);
    for &size in sizes.iter().filter(|_| options.selects("queries")) {
        out += &progress(row(&size.to_string(), measure_queries(options, size).await?));
    }
    out += "\n";
    out += &header("one reading", ["written by a node, B", "CPU of the cluster, µs"]);
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce].into_iter().filter(|_| options.selects("cost")) {
        for (is_archived, name) in [(false, "not archived"), (true, "archived")] {
            let cells = measure_cost(options, qos, is_archived).await?;
            out += &progress(row(&format!("QoS {}, {name}", qos as u8), cells));
        }
    }
    Ok(out)
}

async fn start(options: &Options, is_archived: bool) -> Result<Brokers, Failure> {
    let nodes = Brokers::start_settled(3, options.settle, "").await?;
    if is_archived {
        // A majority is ready before the last member is linked, and the feature level rises only then.
        commands::run(&nodes[0], "members --config quorate.toml safe-to-stop 1 --wait").await?;
        commands::run(&nodes[0], "archive --config quorate.toml add #").await?;
    }
    Ok(nodes)
}

/// The body of a route of the first node.
async fn get(nodes: &Brokers, path: &str) -> Result<bytes::Bytes, Failure> {
    let response = HttpClient::for_socket(&nodes[0].data_dir()).get(&format!("/api/v1{path}"), TIMEOUT).await;
    match response.map_err(failure)? {
        response if response.status.is_success() => Ok(response.body),
        response => Err(failed(&format!("get {path}"), String::from_utf8_lossy(&response.body))),
    }
}

/// The ID of the data set and the first copy, once all copies are complete.
async fn await_copies(nodes: &Brokers) -> Result<(String, CopyStatus), Failure> {
    let began = Instant::now();
    while began.elapsed() < TIMEOUT {
        let ArchiveStatus { policy, copies } =
            serde_json::from_slice(&get(nodes, "/archive").await?).map_err(failure)?;
        let complete = copies.into_iter().map(|copy| copy.status.filter(|status| status.problem.is_none()));
        if let Some((policy, mut statuses)) = policy.zip(complete.collect::<Option<Vec<_>>>()) {
            return Ok((policy.id, statuses.swap_remove(0)));
        }
        sleep(INTERVAL).await;
    }
    Err(Failure::run("the copies of the archive do not become complete"))
}

async fn measure_queries(options: &Options, size: u32) -> Result<[String; 6], Failure> {
    let mut nodes = start(options, true).await?;
    let (name, sample) = (file_name(&await_copies(&nodes).await?.0), nodes.path("sample.db"));
    nodes.kill_all().map_err(failure)?;
    eprintln!("generating {size} readings");
    let sensors = SampleSensors { count: SENSORS, interval_ms: YEAR_MS / i64::from((size / SENSORS).max(1)) };
    add_sample(&sample, sensors, size, clock::wall().as_millis() as i64)
        .map_err(|error| failed("generate the readings", error))?;
    for directory in nodes.iter().map(|node| node.data_dir().join("archive")) {
        let path = directory.join(&name);
        let replaced = fs::remove_dir_all(&directory).and_then(|()| fs::create_dir(&directory));
        let copied =
            replaced.and_then(|()| fs::copy(&sample, &path)).and_then(|_| fs::File::open(&path)?.sync_all());
        copied.map_err(|error| failed("copy the readings", error))?;
    }
    fs::remove_file(&sample).and_then(|()| nodes.start_all()).map_err(failure)?;
    sleep(options.settle).await;
    nodes.wait_until_accepting().await?;
    let (_, copy) = await_copies(&nodes).await?;

    let bystander = LatencyProbe::start(nodes.endpoint()).await.map_err(|error| failed("connect", error))?;
    sleep(LATENCY_TIME).await;
    let (began, mut days, mut years) = (Instant::now(), Vec::new(), Vec::new());
    while days.len() < options.rounds || began.elapsed() < LATENCY_TIME {
        let started = Instant::now();
        let rows = get(&nodes, DAY).await?.iter().filter(|byte| **byte == b'\n').count() as u32 - 1;
        days.push(started.elapsed().as_secs_f64());
        let started = Instant::now();
        let plot: Plot = serde_json::from_slice(&get(&nodes, YEAR).await?).map_err(failure)?;
        years.push(started.elapsed().as_secs_f64());
        let plotted: u64 = plot.points.iter().map(|point| point.count).sum();
        if rows.abs_diff(size / SENSORS / 365) > 1 || plotted != u64::from(size / SENSORS) {
            return Err(Failure::run(format!("the day has {rows} readings, and the year has {plotted}")));
        }
    }
    let samples = bystander.stop().await.map_err(|error| failed("measure the latency", error))?;
    Ok([
        mib(copy.bytes),
        median_and_range(&days, 1e-3),
        median_and_range(&years, 1e-3),
        mib(nodes.largest(proc_stats::peak)?),
        latency(samples.percentiles(|_, acknowledged| acknowledged < began)),
        latency(samples.percentiles(|_, acknowledged| acknowledged >= began)),
    ])
}

async fn measure_cost(options: &Options, qos: QoS, is_archived: bool) -> Result<[String; 2], Failure> {
    let nodes = start(options, is_archived).await?;
    // Without an archive, nothing is periodic, so a shorter time is enough.
    let (pids, readings) = (nodes.pids(), if is_archived { READINGS } else { READINGS / 10 });
    let written = || pids.iter().map(|pid| proc_stats::written(*pid)).sum::<Result<u64, Failure>>();
    let (written_before, meter, total) =
        (written()?, ResourceMeter::start(&pids)?, u64::from(SENSORS * readings));
    let sensors = (0..SENSORS)
        .map(|sensor| publish(&nodes.endpoints[sensor as usize % nodes.len()], sensor, qos, readings));
    try_join_all(sensors).await.map_err(|error| failed("publish", error))?;
    let mut copy = CopyStatus::default();
    let ended = Instant::now();
    while is_archived && copy.readings < total {
        if ended.elapsed() > TIMEOUT {
            return Err(Failure::run(format!("the archive has only {} of {total} readings", copy.readings)));
        }
        copy = await_copies(&nodes).await?.1;
    }
    let written = (written()? - written_before) / pids.len() as u64;
    Ok([(written / total).to_string(), format!("{:.0}", meter.cpu_us_per_message(total)?)])
}

/// Sends the payloads of a reference sensor.
async fn publish(endpoint: &Endpoint, sensor: u32, qos: QoS, readings: u32) -> io::Result<()> {
    let mut client = BenchClient::connect(endpoint, format!("sensor-{sensor}"), true).await?;
    let mut ticks = interval_at((Instant::now() + INTERVAL * sensor / SENSORS).into(), INTERVAL);
    for seq in 0..readings {
        ticks.tick().await;
        let now_ms = clock::wall().as_millis();
        let payload = format!(
            r#"{{"celsius": 21.37, "boot": 70091588971726, "seq": {seq}, "measured_ms": {now_ms}, "dropped": 0}}"#
        );
        let id = PacketId::new(1).filter(|_| qos != QoS::AtMostOnce);
        client.queue(&Packet::Publish(Publish {
            qos,
            id,
            ..Publish::new(format!("lab/sensor-{sensor}/reading"), payload)
        }));
        client.send().await?;
        if id.is_some() {
            client.next_packet().await?;
        }
    }
    client.disconnect().await
}
