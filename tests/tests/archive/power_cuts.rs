//! Power cuts of a single node, which no other copy can repair, while it migrates its file and seals new readings.

use super::numbers;
use broker_core::internal::archive::{DAY_MS, Row};
use broker_core::internal::base::rng::Rng;
use quorate_process::{Cluster, DiskModel};
use quorate_recorder::archive::{Store, SyncMode};
use serde_json::Value;
use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;
use tests::sources::files_in;
use tests::{Client, binary_under_test, number_from_env, poll_within, qos1, succeed, v5};

const OLD_READINGS: u32 = 60_000;
/// The readings before each cut. Their topics are sealed several times.
const NEW_READINGS: u32 = 400;
const CUTS: u32 = 12;
const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
#[ignore = "ci/power-cuts runs it: it needs root"]
fn no_reading_is_lost_during_a_migration_or_sealing() {
    let mut rng = Rng::from_seed(number_from_env("QUORATE_POWER_CUT_SEED", 1));
    let mut nodes = Cluster::temporary(&binary_under_test()).unwrap();
    let address = nodes.add_nodes(1, "archive.initial_filters = ['lab/#']").unwrap()[0];
    nodes[0].add_disk(DiskModel::SD_CARD).unwrap();
    let run = |nodes: &Cluster, arguments: &str| {
        succeed(&mut nodes[0].subcommand(&format!("{arguments} --config quorate.toml")))
    };
    let start = |nodes: &mut Cluster| nodes.start_all().and_then(|()| nodes.wait_until_ready()).unwrap();
    start(&mut nodes);
    run(&nodes, "export");
    nodes.kill_all().unwrap();
    replace_with_schema_1(&files_in(&nodes[0].data_dir().join("archive"), "db")[0]);
    // A pass begins soon after each start. A cut follows once it has sealed further rows of the old file.
    // The later half of the cuts waits for the end of the migration.
    let (mut total, mut cuts_during_migration) = (OLD_READINGS, 0);
    for cut in 0..CUTS {
        start(&mut nodes);
        let sealed = |nodes: &Cluster| {
            let status: Value = serde_json::from_str(&run(nodes, "archive --json").stdout).unwrap();
            status["copies"][0]["status"]["sealed"]["readings"].as_u64()
        };
        let before = poll_within(TIMEOUT, || sealed(&nodes), Option::is_some);
        let is_migrated = |sealed: Option<u64>| sealed >= Some(OLD_READINGS.into());
        let is_due = |now: &Option<u64>| cut < CUTS / 2 && *now > before || is_migrated(*now);
        let after = poll_within(TIMEOUT, || sealed(&nodes), is_due);
        cuts_during_migration += u32::from(!is_migrated(after));
        let count = if is_migrated(after) { NEW_READINGS } else { 2 } + rng.between(0, 20) as u32;
        let messages =
            (total..total + count).map(|it| qos1(&format!("lab/{}", it % 3), format!("{it:<30000}")));
        Client::when_available(address, &v5("sensor")).publish_batches(20, messages).unwrap();
        total += count;
        nodes.cut_power(&[0], &mut || rng.chance(1, 2)).unwrap();
    }
    start(&mut nodes);
    // An export is refused while the copy is far behind its queue.
    let export = || tests::run(&mut nodes[0].subcommand("export --format jsonl --raw --config quorate.toml"));
    let export =
        poll_within(TIMEOUT, export, |it| !it.stderr.contains("still storing its queue")).assert_success();
    assert!(
        numbers(&export.stdout) == Vec::from_iter(0..total) && export.stderr.is_empty(),
        "{}",
        export.stderr
    );
    assert!(!nodes.logs().unwrap().contains("damaged"));
    assert!((1..CUTS).contains(&cuts_during_migration), "{cuts_during_migration} cuts during the migration");
    println!(
        "archive: all {total} readings are there, after {cuts_during_migration} cuts during the migration"
    );
}

/// Replaces the file of a stopped node with one of schema 1 that has the same state, and the [`OLD_READINGS`].
fn replace_with_schema_1(path: &Path) {
    let state = Store::open(path, SyncMode::Backup).unwrap().state().clone();
    fs::remove_file(path).unwrap();
    let mut store = Store::open(path, SyncMode::Backup).unwrap();
    let row = |number: u32| Row {
        topic: format!("lab/{}", number % 7).into(),
        arrived_ms: state.synced_ms - 3 * DAY_MS + i64::from(number) * 3_000,
        id: number.into(),
        qos: 1,
        retain: false,
        properties: None,
        payload: format!("{number:<200}").into(),
    };
    store.insert(&Vec::from_iter((0..OLD_READINGS).map(row)), false).unwrap();
    store.update_state(|it| *it = state).unwrap();
    drop(store);
    File::open(path.with_file_name("")).unwrap().sync_all().unwrap();
}
