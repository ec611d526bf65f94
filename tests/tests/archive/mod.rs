//! Tests the archive on real nodes.

#[cfg(full_campaign)]
mod access;
mod backups;
#[cfg(full_campaign)]
mod copies;
mod csv_import;
mod deletions;
#[cfg(full_campaign)]
mod downloads;
#[cfg(full_campaign)]
mod failover;
#[cfg(full_campaign)]
mod filling_disk;
#[cfg(full_campaign)]
mod lost_hosts;
mod measured_times;
#[cfg(full_campaign)]
mod power_cuts;
#[cfg(full_campaign)]
mod transfers;
mod values;
#[cfg(full_campaign)]
mod wrong_clocks;

use broker_core::internal::base::rng::Rng;
use serde_json::Value;
use std::ops::Range;
use tests::{Client, Cluster, poll_until, qos1, v5};

/// Starts a cluster, or a standalone node if `count` is 1, that archives `lab/#`.
fn start(count: u8, config: &str) -> Cluster {
    let nodes = Cluster::builder(count).standalone_if_single().shards(4).config(config).start();
    nodes.succeed("archive --config 1.toml add lab/#");
    nodes
}

/// Publishes the `numbers` to seven topics, each padded to `bytes` with text that compresses poorly.
fn publish(nodes: &Cluster, node: u8, numbers: Range<u32>, bytes: usize) {
    let mut rng = Rng::from_seed(numbers.start.into());
    let messages = numbers.map(|number| {
        let mut payload = number.to_string();
        let padding =
            [' '].into_iter().chain(std::iter::repeat_with(|| char::from(b'#' + rng.next_u64() as u8 % 92)));
        payload.extend(padding.take(bytes.saturating_sub(payload.len())));
        qos1(&format!("lab/{}", number % 7), payload)
    });
    let mut sensor = Client::when_available(nodes.address(node), &v5("sensor"));
    sensor.publish_batches(50, messages).expect("the node accepts all readings");
}

/// The sorted numbers in an export of `node`, which has no warning.
#[track_caller]
fn exported(nodes: &Cluster, node: u8) -> Vec<u32> {
    let output = nodes.run(&format!("export --config {node}.toml --format jsonl --raw")).assert_success();
    assert_eq!(output.stderr, "");
    numbers(&output.stdout)
}

fn numbers(lines: &str) -> Vec<u32> {
    let number = |line: &str| {
        let row: Value = serde_json::from_str(line).expect(line);
        row["payload"].as_str().and_then(|text| text.split(' ').next()?.parse().ok()).expect(line)
    };
    let mut numbers = Vec::from_iter(lines.lines().map(number));
    numbers.sort_unstable();
    numbers
}

/// Waits until all `copies` are complete, and have `readings` readings and no gap.
#[track_caller]
fn await_copies(nodes: &Cluster, node: u8, copies: usize, readings: u32) {
    let is_whole = |copy: &Value| {
        let status = &copy["status"];
        status["readings"] == readings
            && status["problem"].is_null()
            && status["gaps"] == serde_json::json!([])
    };
    poll_until(
        || nodes.json(&format!("archive --config {node}.toml"))["copies"].take(),
        |found| found.as_array().is_some_and(|found| found.len() == copies && found.iter().all(is_whole)),
    );
}

#[test]
fn each_node_exports_the_same_readings_also_after_the_loss_of_another() {
    let mut nodes = start(3, "");
    publish(&nodes, 1, 0..300, 1);
    let exports =
        [1, 2, 3].map(|node| nodes.succeed(&format!("export --config {node}.toml lab/+ --properties")));
    assert!(
        exports[0].lines().count() == 301 && exports.iter().all(|export| *export == exports[0]),
        "{exports:?}"
    );
    await_copies(&nodes, 2, 3, 300);
    assert_eq!(nodes.json("sessions list --config 1.toml")["total"], 0, "the archive's sessions are hidden");

    publish(&nodes, 1, 300..400, 1);
    nodes.wipe(1);
    assert_eq!(exported(&nodes, 2), Vec::from_iter(0..400));
}
