//! Measures a broker with a large state: retained messages, queues of offline clients, and wildcard
//! subscriptions. Reports the CPU time per publish, memory and disk usage, client latency during a
//! snapshot, and restart time.

mod fill;
mod nodes;
mod snapshot_steps;

use crate::report::row;
use crate::{Options, failed, probe};
use broker_core::codec::QoS;
use fill::{Publisher, fill};
use nodes::Nodes;
use real_runtime::Failure;
use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::runtime::LocalRuntime;
use tokio::time::sleep;

/// The number of messages published to measure the CPU time per publish.
const MATCHED_PUBLISHES: usize = 50_000;
/// The delay between messages of the bystander, the client that measures acknowledgement latency.
const PAUSE: Duration = Duration::from_millis(1);
/// The size of the filler messages that grow the log until a snapshot is due.
const FEED_BYTES: usize = 60_000;
const FEED_AT_ONCE: usize = 8;
/// The interval at which the nodes' logs and data directories are checked for snapshots.
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// Upper bound on the delay in detecting that a snapshot has started.
const DETECTION_DELAY_MAX: Duration = Duration::from_millis(20);
/// How long the bystander's baseline latency is measured, without snapshots or other load.
const BASELINE_DURATION: Duration = Duration::from_secs(3);

/// The results for one cluster size and message count.
struct Seen {
    match_us: f64,
    resident: u64,
    disk: u64,
    snapshot: Duration,
    /// The bystander's latency during snapshots. `waited_before` is the baseline.
    waited: Waited,
    waited_before: Waited,
    restart: Duration,
}

/// A client's acknowledgement latency.
struct Waited {
    p99: Duration,
    longest: Duration,
}

impl Waited {
    fn of(mut waits: Vec<Duration>) -> Self {
        waits.sort_unstable();
        let p99 = waits.get(waits.len() * 99 / 100).copied().unwrap_or_default();
        Waited { p99, longest: waits.last().copied().unwrap_or_default() }
    }
}

/// Measures one node and three nodes for each message count of `--held`, and returns a Markdown
/// table.
pub(crate) fn run(options: &Options, runtime: &LocalRuntime) -> Result<String, Failure> {
    let mut out = format!(
        "Made by `bench --held {}`, {}.\n\n",
        options.held.iter().map(u32::to_string).collect::<Vec<_>>().join(","),
        probe::machine()
    );
    let titles = [
        "a publish that is matched",
        "resident memory",
        "disk",
        "a snapshot takes",
        "a bystander waits meanwhile (p99, longest)",
        "and without a snapshot",
        "a restart takes",
    ];
    out += &row("messages, nodes", titles.map(str::to_owned).into_iter());
    out += &row("---", titles.map(|_| "---:".to_owned()).into_iter());
    for &(count, name) in &[(1, "one node"), (3, "three nodes")] {
        if options.only.as_deref().is_some_and(|only| !name.contains(only)) {
            continue;
        }
        for &messages in &options.held {
            eprintln!("{messages} messages, {name}");
            let seen = measure(runtime, count, messages as usize)?;
            let mib = |bytes: u64| format!("{:.0} MiB", bytes as f64 / f64::from(1 << 20));
            let ms = |Waited { p99, longest }: Waited| {
                format!("{:.1} ms, {:.0} ms", p99.as_secs_f64() * 1e3, longest.as_secs_f64() * 1e3)
            };
            let s = |time: Duration| format!("{:.1} s", time.as_secs_f64());
            let cells = [
                format!("{:.1} µs", seen.match_us),
                mib(seen.resident),
                mib(seen.disk),
                s(seen.snapshot),
                ms(seen.waited),
                ms(seen.waited_before),
                s(seen.restart),
            ];
            let line = row(&format!("{messages}, {name}"), cells.into_iter());
            eprint!("{line}");
            out += &line;
        }
    }
    out += "\n";
    for &messages in &options.held {
        let longest = snapshot_steps::longest(messages as usize).as_secs_f64() * 1e3;
        let line = format!("The longest piece of a snapshot of {messages} messages: {longest:.1} ms.\n");
        eprint!("{line}");
        out += &line;
    }
    Ok(out)
}

fn measure(runtime: &LocalRuntime, count: usize, messages: usize) -> Result<Seen, Failure> {
    let mut nodes = Nodes::start(count, messages)?;
    let doing = |what: &'static str| move |error| failed(what, error);
    runtime.block_on(nodes.wait_until_serving()).map_err(doing("have it serve"))?;
    runtime.block_on(fill(&nodes, messages)).map_err(doing("fill it"))?;
    let before = nodes.cpu()?;
    runtime.block_on(fill::publish_matched(&nodes, messages, MATCHED_PUBLISHES)).map_err(doing("publish"))?;
    let match_us = nodes.cpu()?.saturating_sub(before).as_secs_f64() * 1e6 / MATCHED_PUBLISHES as f64;
    let (resident, disk) = (nodes.resident()?, nodes.disk()?);
    let (snapshot, waited, waited_before) =
        runtime.block_on(run_bystander(&nodes)).map_err(doing("watch a snapshot"))?;
    nodes.kill();
    let begun = Instant::now();
    nodes.start_again()?;
    runtime.block_on(nodes.wait_until_serving()).map_err(doing("have it serve again"))?;
    let restart = begun.elapsed();
    Ok(Seen { match_us, resident, disk, snapshot, waited, waited_before, restart })
}

/// Publishes until every node has taken and persisted a snapshot. Returns the duration of the
/// slowest snapshot, and the bystander's latency during and before the snapshots.
async fn run_bystander(nodes: &Nodes) -> io::Result<(Duration, Waited, Waited)> {
    let (waits, is_over) = (Rc::new(Cell::new(Vec::new())), Rc::new(Cell::new(false)));
    let bystander = tokio::task::spawn_local({
        let (mut client, waits, is_over) =
            (Publisher::connect(nodes.first()).await?, waits.clone(), is_over.clone());
        async move {
            while !is_over.get() {
                let sent = Instant::now();
                // Retain the message, so that it must be persisted before it is acknowledged.
                client.publish(QoS::AtLeastOnce, true, [("bystander".to_owned(), 8)]).await?;
                let mut seen = waits.take();
                seen.push((sent, Instant::now()));
                waits.set(seen);
                sleep(PAUSE).await;
            }
            io::Result::Ok(())
        }
    });
    sleep(BASELINE_DURATION).await;
    let (disturbed_at, is_fed) = (Instant::now(), Rc::new(Cell::new(false)));
    let feeder = tokio::task::spawn_local({
        let (mut client, is_fed) = (Publisher::connect(nodes.first()).await?, is_fed.clone());
        async move {
            while !is_fed.get() {
                let feed = (0..FEED_AT_ONCE).map(|place| (format!("feed/{place}"), FEED_BYTES));
                client.publish(QoS::AtLeastOnce, true, feed).await?;
            }
            io::Result::Ok(())
        }
    });
    let before = nodes.snapshots()?;
    let mut times: Vec<(Option<Instant>, Option<Instant>)> = vec![(None, None); before.len()];
    while times.iter().any(|(_, stored)| stored.is_none()) {
        for (((begun, stored), now), before) in times.iter_mut().zip(nodes.snapshots()?).zip(&before) {
            if now.taken > before.taken {
                begun.get_or_insert_with(Instant::now);
            }
            // Compare with the previous snapshot taken, which may not have been persisted yet at
            // that time.
            if now.stored_upto > before.taken_upto {
                stored.get_or_insert_with(Instant::now);
            }
        }
        is_fed.set(times.iter().all(|(begun, _)| begun.is_some()));
        if bystander.is_finished() || (feeder.is_finished() && !is_fed.get()) {
            return Err(io::Error::other("a client has lost its connection"));
        }
        sleep(LOOK_EVERY).await;
    }
    is_over.set(true);
    feeder.await.map_err(io::Error::other)??;
    bystander.await.map_err(io::Error::other)??;
    let times: Vec<_> = times.into_iter().filter_map(|(begun, stored)| Some((begun?, stored?))).collect();
    let waits = waits.take();
    let waited = |is_meant: &dyn Fn(Instant, Instant) -> bool| {
        let waits = waits.iter().filter(|(from, upto)| is_meant(*from, *upto));
        Waited::of(waits.map(|(from, upto)| *upto - *from).collect())
    };
    let meanwhile = waited(&|from, upto| {
        times.iter().any(|(begun, stored)| from <= *stored && upto + DETECTION_DELAY_MAX >= *begun)
    });
    let slowest = times.iter().map(|(begun, stored)| *stored - *begun).max().unwrap_or_default();
    Ok((slowest, meanwhile, waited(&|_, upto| upto < disturbed_at)))
}
