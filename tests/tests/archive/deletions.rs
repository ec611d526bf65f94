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

    archive("undelete lab/1").assert_error(1, "no deletion");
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
