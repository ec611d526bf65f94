//! The copies under faults, at their budget, and under changes of the policy.

use super::{await_copies, exported, numbers, publish, start};
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tests::{Client, Cluster, ConnectExt as _, eventually, poll_until, return_code, v5};

pub(super) fn file_of(nodes: &Cluster, node: u8) -> PathBuf {
    let id = &nodes.json(&format!("archive --config {node}.toml"))["policy"]["id"];
    nodes.path(&format!("{node}/archive/archive-{}.db", id.as_str().expect("the cluster has an archive")))
}

#[test]
fn a_deleted_damaged_or_outdated_file_is_repaired_while_recording_goes_on() {
    let mut nodes = start(3, "");
    publish(&nodes, 1, 0..2_000, 100);
    await_copies(&nodes, 1, 3, 2_000);
    let [first, second, third] = [1, 2, 3].map(|node| file_of(&nodes, node));
    nodes.stop(3);
    let outdated = fs::read(&third).unwrap();
    nodes.start_nodes(&[3]);

    fs::remove_dir_all(first.parent().unwrap()).unwrap();
    publish(&nodes, 1, 2_000..3_000, 100);
    await_copies(&nodes, 1, 3, 3_000);

    nodes.stop(2);
    let mut bytes = fs::read(&second).unwrap();
    bytes[100_000..140_000].fill(0xA5);
    fs::write(&second, bytes).unwrap();
    publish(&nodes, 1, 3_000..3_100, 100);
    nodes.start_nodes(&[2]);
    assert_eq!(exported(&nodes, 2), Vec::from_iter(0..3_100));
    await_copies(&nodes, 1, 3, 3_100);

    nodes.stop(3);
    fs::write(&third, outdated).unwrap();
    nodes.start_nodes(&[3]);
    assert_eq!(exported(&nodes, 3), Vec::from_iter(0..3_100));
    await_copies(&nodes, 1, 3, 3_100);
}

#[test]
fn a_repair_does_not_trust_a_file_that_is_replaced_between_its_pages() {
    const READINGS: u32 = 1_400;
    let mut nodes = start(3, "");
    await_copies(&nodes, 1, 3, 0);
    let [source, target] = [1, 3].map(|node| file_of(&nodes, node));
    nodes.stop(1);
    fs::copy(&source, nodes.path("empty.db")).unwrap();
    nodes.start_nodes(&[1]);
    publish(&nodes, 1, 0..READINGS, 20_000);
    await_copies(&nodes, 1, 3, READINGS);

    // Node 3 fetches from node 1 first.
    nodes.stop(3);
    fs::remove_dir_all(target.parent().unwrap()).unwrap();
    nodes.start_nodes(&[3]);
    let status = || nodes.json("archive --config 3.toml")["copies"][2]["status"].take();
    eventually(|| status()["readings"].as_u64() > Some(0));
    for suffix in ["-wal", "-shm"] {
        fs::remove_file(format!("{}{suffix}", source.display())).unwrap();
    }
    fs::rename(nodes.path("empty.db"), &source).unwrap();
    let complete = poll_until(status, |status| status.is_object() && status["problem"].is_null());
    assert_eq!(complete["readings"], READINGS);
}

#[test]
fn a_damaged_reading_is_never_exported_and_costs_a_single_node_no_other_one() {
    let mut nodes = start(1, "");
    publish(&nodes, 1, 0..700, 20);
    await_copies(&nodes, 1, 1, 700);
    assert_eq!(exported(&nodes, 1).len(), 700);
    let file = file_of(&nodes, 1);
    nodes.stop(1);
    let mut bytes = fs::read(&file).unwrap();
    // Free pages can have old copies of the reading.
    while let Some(reading) = bytes.windows(4).position(|window| window == b"310 ") {
        bytes[reading] = b'9';
    }
    fs::write(&file, bytes).unwrap();
    nodes.start_nodes(&[1]);

    let export = || nodes.run("export --config 1.toml --format jsonl --raw");
    export().assert_error(1, "does not match its checksum");
    let export = poll_until(export, |export| export.status.success());
    assert_eq!(numbers(&export.stdout), Vec::from_iter((0..700).filter(|number| *number != 310)));
    assert!(export.stderr.contains("was damaged"), "{}", export.stderr);
    assert!(nodes.succeed("backup --config 1.toml a.backup").contains("It has 1 gap"));
    let history =
        poll_until(|| nodes.succeed("alerts history --config 1.toml"), |it| it.contains("was damaged"));
    assert_eq!(history.matches("archive_gap").count(), 1, "{history}");
}

#[test]
fn at_its_budget_the_archive_has_a_gap_and_an_offline_logger_loses_nothing() {
    let mut nodes = start(3, "archive.size_max_mib = 1\nbacklog.when_full = 'refuse'");
    Client::connect(nodes.address(2), v5("logger").durable()).subscribe_and_leave("lab/#");
    publish(&nodes, 1, 0..5_000, 1_000);
    let export = nodes.run("export --config 3.toml --format jsonl --raw").assert_success();
    assert!(export.stderr.contains("disk budget, so messages from"), "{}", export.stderr);
    let kept = numbers(&export.stdout).len();
    assert!((200..1_500).contains(&kept), "{kept}");
    nodes.process(1).expect_log("the archive has reached its disk budget");

    let mut logger = Client::connect(nodes.address(3), v5("logger").durable());
    let mut next = || {
        let payload = logger.take_message().payload;
        String::from_utf8_lossy(&payload).split(' ').next().unwrap().parse::<u32>().unwrap()
    };
    let mut received = Vec::from_iter((0..5_000).map(|_| next()));
    received.sort_unstable();
    assert_eq!(received, Vec::from_iter(0..5_000));

    nodes.succeed("archive --config 1.toml delete lab/# --yes");
    publish(&nodes, 1, 5_000..5_010, 1);
    assert_eq!(
        numbers(&nodes.succeed("export --config 2.toml --format jsonl --raw")),
        Vec::from_iter(5_000..5_010)
    );
    nodes.process(1).expect_log("resolved: the archive has reached its disk budget");
}

#[test]
fn a_deletion_reaches_a_stopped_copy_and_removing_a_filter_deletes_nothing() {
    let mut nodes = start(3, "");
    publish(&nodes, 1, 0..70, 1);
    let published_at = Instant::now();
    await_copies(&nodes, 1, 3, 70);
    nodes.stop(3);
    nodes.run("archive --config 1.toml delete lab/0").assert_error(2, "--yes");
    nodes.succeed("archive --config 1.toml delete lab/0 --yes");
    nodes.succeed("archive --config 1.toml remove lab/#");
    publish(&nodes, 1, 70..140, 1);
    nodes.start_nodes(&[3]);
    await_copies(&nodes, 1, 3, 60);
    assert_eq!(exported(&nodes, 3), Vec::from_iter((0..70).filter(|number| number % 7 != 0)));

    // The command asks only if it would delete readings.
    eventually(|| published_at.elapsed() > Duration::from_secs(1));
    nodes.run("archive --config 1.toml add lab/# --keep 1s").assert_error(2, "delete 60 readings");
    nodes.succeed("archive --config 1.toml add lab/# --keep 1s --yes");
    await_copies(&nodes, 1, 3, 0);
}

#[test]
fn the_full_queue_of_an_absent_copy_refuses_no_publisher() {
    let limits =
        "limits.queue_messages_max = 2000\nbacklog = { bounded_by_disk = false, when_full = 'refuse' }";
    let mut nodes = start(3, limits);
    await_copies(&nodes, 1, 3, 0);
    nodes.stop(3);
    for round in 0..20 {
        publish(&nodes, 1, round * 1_000..(round + 1) * 1_000, 1);
        // This lets the running copies empty their queues.
        nodes.succeed("archive --config 1.toml");
    }
    nodes.start_nodes(&[3]);
    await_copies(&nodes, 1, 3, 20_000);
    assert_eq!(return_code(nodes.address(1), v5("$archive/3")), Some(0x85));
}

#[test]
fn the_last_complete_copy_is_protected() {
    let mut nodes =
        Cluster::builder(3).shards(4).config("archive.directory = '../disk-{node}/archive'").start();
    // The disks of the other two members are not mounted.
    fs::create_dir(nodes.path("disk-1")).unwrap();
    nodes.succeed("archive --config 1.toml add lab/#");
    publish(&nodes, 2, 0..50, 1);
    assert_eq!(exported(&nodes, 3), Vec::from_iter(0..50));
    poll_until(|| nodes.members(2, "safe-to-stop 1").stderr, |text| text.contains("the only complete copy"));
    nodes.members(2, "replace 1 4 127.0.0.1:1").assert_error(1, "--lose-archive");

    fs::create_dir(nodes.path("disk-2")).unwrap();
    nodes.members(2, "safe-to-stop 1 --wait --timeout 60").assert_success();
    nodes.kill(1);
    assert_eq!(exported(&nodes, 3), Vec::from_iter(0..50));
}

#[test]
fn without_a_quorum_an_export_needs_the_consent_to_be_partial() {
    let mut nodes = start(3, "");
    publish(&nodes, 1, 0..10, 1);
    await_copies(&nodes, 1, 3, 10);
    [2, 3].into_iter().for_each(|node| nodes.kill(node));
    nodes.run("export --config 1.toml -o all.csv").assert_error(1, "--partial");
    assert!(!nodes.path("all.csv").exists());
    let export = nodes.run("export --config 1.toml --format jsonl --raw --partial").assert_success();
    assert!(numbers(&export.stdout).len() == 10 && export.stderr.contains("may be missing"), "{export:?}");
}

#[test]
fn a_federation_refuses_an_archive() {
    let nodes = Cluster::builder(2).cluster_options("architecture = 'flooding'").start();
    nodes.run("archive --config 1.toml add lab/#").assert_error(1, "quorate recorder");
}
