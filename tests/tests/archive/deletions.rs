//! The commands that delete readings, directly or through a retention.

use super::{await_copies, exported, publish, start};
use tests::{Client, Cluster, ConnectExt as _, eventually, v3};

fn rows(nodes: &Cluster, filter: &str) -> usize {
    nodes.succeed(&format!("export --config 1.toml {filter}")).lines().count() - 1
}

#[test]
fn a_narrower_filter_shortens_the_retention_and_a_removed_one_keeps_it_in_all_copies() {
    let nodes = start(3, "");
    let archive = |line: &str| nodes.run(&format!("archive --config 2.toml {line}"));
    publish(&nodes, 1, 0..70, 1);
    let wider = archive("add # --keep 1s").assert_success().stdout;
    assert!(wider.contains("the filter lab/# keeps its readings for ever"), "{wider}");
    // A reading outside `lab/#` shows how far retention has advanced.
    let await_retention = || {
        nodes.succeed("publish --config 1.toml control 0 --qos 1");
        eventually(|| rows(&nodes, "control") == 0);
    };
    await_retention();

    archive("add lab/3 --keep 1s").assert_error(2, "delete 10 readings of 1 topic in lab/3");
    let narrower = archive("add lab/3 --keep 1s --yes").assert_success();
    assert!(narrower.stderr.starts_with("deleting 10 readings"), "{}", narrower.stderr);
    assert!(narrower.stdout.contains("deletes 10 readings") && narrower.stdout.contains("lab/#"));
    await_copies(&nodes, 1, 3, 60);

    assert!(archive("remove lab/#").assert_success().stdout.contains("still kept for ever"));
    publish(&nodes, 3, 70..77, 1);
    await_retention();
    await_copies(&nodes, 1, 3, 60);
    assert_eq!(exported(&nodes, 3), Vec::from_iter((0..70).filter(|number| number % 7 != 3)));

    // Without any current filter, the readings of a removed one still expire.
    archive("add late --keep 4s").assert_success();
    nodes.succeed("publish --config 1.toml late 0 --qos 1");
    ["#", "lab/3", "late"]
        .into_iter()
        .for_each(|filter| drop(archive(&format!("remove {filter}")).assert_success()));
    await_copies(&nodes, 1, 3, 60);
}

#[test]
fn an_unchecked_queue_is_named_as_a_guess_and_only_if_readings_were_deleted() {
    let nodes = start(1, "");
    let delete = |filter: &str| nodes.run(&format!("archive delete {filter} --yes --config 1.toml"));
    Client::connect(nodes.address(1), v3("logger").durable()).subscribe_and_leave("lab/#");
    let mut sensor = Client::connect(nodes.address(1), v3("sensor"));
    (0..25).for_each(|_| sensor.publish("lab/freezer", "-80"));

    let mistyped = delete("lab/typo/#");
    assert!(!mistyped.stderr.contains("logger"), "{mistyped:?}");
    mistyped.assert_error(1, "no archived reading matches");
    let seen = "remain in:\n- at least 20 of 25 messages in the queue of \"logger\"";
    let deleted = delete("lab/freezer").assert_success();
    assert!(deleted.stdout.contains(seen), "{deleted:?}");
    let repeated = delete("lab/freezer");
    assert!(repeated.stderr.contains(seen), "{repeated:?}");

    sensor.publish("lab/oven", "200");
    let output = delete("lab/oven").assert_success().stdout;
    assert!(
        output.contains("may be in:\n- 6 unchecked of 26 messages") && !output.contains("remain"),
        "{output}"
    );
}

#[test]
fn a_deletion_is_counted_and_names_the_other_places_with_their_commands() {
    let nodes = start(1, "");
    let run = |line: &str| nodes.run(&format!("{line} --config 1.toml"));
    for (client, filter) in [("logger", "lab/#"), ("worker", "$share/pool/lab/+/pulse"), ("cook", "lab/oven")]
    {
        Client::connect(nodes.address(1), v3(client).durable()).subscribe_and_leave(filter);
    }
    let mut sensor = Client::connect(nodes.address(1), v3("sensor"));
    ["lab/p07/pulse", "lab/p07/pulse", "lab/oven"]
        .into_iter()
        .for_each(|topic| sensor.publish(topic, "private"));
    sensor.publish_retained("lab/p07/age", "private");

    run("archive delete lab/p07 --yes").assert_error(1, "but 'lab/p07/#' has 3 readings of 2 topics");
    run("archive delete lab/# --until 6m --yes").assert_error(2, "not months");
    run("archive delete lab/p07/#").assert_error(2, "delete 3 readings of 2 topics");
    let output = run("archive delete lab/p07/# --yes").assert_success().stdout;
    assert!(output.starts_with("deleted 3 readings of 2 topics"), "{output}");
    assert!(
        output.contains("3 of 4 messages in the queue of \"logger\"") && !output.contains("cook"),
        "{output}"
    );
    assert!(!run("topics list lab/p07").assert_success().stdout.contains("private"));

    let commands = output.lines().filter_map(|line| line.strip_prefix("    quorate "));
    let commands = Vec::from_iter(commands.filter(|line| !line.starts_with("backup")));
    assert_eq!(commands, ["retained delete 'lab/p07/#'", "sessions delete logger", "sessions delete worker"]);
    for command in commands {
        run(&format!("{} --yes", command.replace('\'', ""))).assert_success();
    }
    // The deletion of a retained message is itself archived, as an empty message.
    run("archive delete lab/p07/pulse --yes").assert_error(1, "nothing was deleted");
}

#[cfg(full_campaign)]
#[test]
fn deleted_readings_leave_the_log_of_each_member_once_an_absent_holder_has_returned() {
    let mut nodes = start(3, "storage.segment_bytes = 1048576\n");
    // The archive's own files are in a subdirectory. A running node may delete a file after the listing.
    let files_with_readings = |nodes: &Cluster, node: u8| {
        let entries = std::fs::read_dir(nodes.path(&node.to_string())).expect("the data directory exists");
        let paths = entries.map(|entry| entry.expect("the directory is readable").path());
        Vec::from_iter(paths.filter(|path| {
            std::fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains("private"))
        }))
    };
    let publish_private = |nodes: &Cluster| {
        let messages = (0..50).map(|_| tests::qos1("lab/p07/pulse", "private"));
        let mut sensor = Client::when_available(nodes.address(1), &tests::v5("sensor"));
        sensor.publish_batches(50, messages).expect("the node accepts all readings");
    };
    publish(&nodes, 1, 0..7, 1);
    publish_private(&nodes);
    await_copies(&nodes, 1, 3, 57);
    nodes.kill(3);
    assert!(!files_with_readings(&nodes, 3).is_empty());
    publish_private(&nodes);

    let deleted = nodes.run("archive delete lab/p07/# --yes --config 1.toml");
    assert_eq!(rows(&nodes, "lab/p07/#"), 0, "{deleted:?}");
    // The first erasure does not wait for the queue of node 3, which still has the later readings.
    eventually(|| [1, 2].iter().all(|node| !nodes.path(&format!("{node}/wal-{:016x}", 1)).exists()));

    nodes.start_nodes(&[3]);
    tests::poll_within(
        2 * tests::TIMEOUT,
        || [1, 2, 3].map(|node| files_with_readings(&nodes, node)).concat(),
        Vec::is_empty,
    );
    nodes.kill_all();
    nodes.start_all();
    await_copies(&nodes, 1, 3, 7);
}

#[test]
fn undelete_revives_only_the_named_deletion() {
    let nodes = start(1, "");
    let archive = |line: &str| nodes.run(&format!("archive --config 1.toml {line}"));
    publish(&nodes, 1, 0..14, 1);
    nodes.succeed("export --config 1.toml -o all.db");
    archive("delete lab/0 --yes").assert_success();
    archive("delete lab/# --yes").assert_success();
    publish(&nodes, 1, 15..16, 1);
    let second = nodes.json("archive --config 1.toml delete lab/# --yes")["requested_ms"].take();

    archive("undelete lab/1").assert_error(1, "no such deletion");
    archive("undelete lab/#").assert_error(1, "several deletions");
    archive(&format!("undelete lab/# --id {second}")).assert_success();
    assert_eq!(nodes.json("archive --config 1.toml import all.db")["added"], 0);
    assert!(archive("undelete lab/#").assert_success().stdout.contains("the deletion of lab/0"));
    archive("import all.db").assert_success();
    assert_eq!(exported(&nodes, 1), Vec::from_iter((0..14).filter(|number| number % 7 != 0)));
}

#[test]
fn today_is_the_day_on_the_users_clock() {
    let nodes = start(1, "");
    publish(&nodes, 1, 0..1, 1);
    for (zone, options, midnight) in [
        ("LAB-5:30", "", "T18:30:00.000Z"),
        ("LAB+8", "", "T08:00:00.000Z"),
        ("LAB+8", "--time-zone UTC", "T00:00:00.000Z"),
    ] {
        let mut delete =
            nodes.command(&format!("archive --config 1.toml delete lab/# --until yesterday {options}"));
        tests::run(delete.env("TZ", zone)).assert_error(1, midnight);
        let mut export =
            nodes.command(&format!("export --config 1.toml --since today --until yesterday {options}"));
        tests::run(export.env("TZ", zone)).assert_error(2, midnight);
    }
}
