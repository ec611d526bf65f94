//! Another program damages files of queued messages.

use std::collections::BTreeMap;
use std::fs;
use tests::sources::{file_name, files_with_prefix};
use tests::{Client, Cluster, ConnectExt as _, eventually, poll_until, v3};

type FileContents = BTreeMap<String, Vec<u8>>;

fn files(nodes: &Cluster, node: u8) -> FileContents {
    let segments = files_with_prefix(&nodes.path(&node.to_string()), "messages-").into_iter();
    segments
        .map(|path| (file_name(&path).to_owned(), fs::read(&path).expect("the file is readable")))
        .collect()
}

fn has_files(nodes: &Cluster, node: u8, wanted: &FileContents) -> bool {
    let found = files(nodes, node);
    wanted.iter().all(|(name, content)| found.get(name) == Some(content))
}

/// Three members with so many files that the scrub needs minutes. Also returns the intact files.
fn with_backlog() -> (Cluster, FileContents) {
    let storage = "[storage]\nsegment_bytes = 65536\nsnapshot_log_bytes = 65536\n";
    let nodes = Cluster::builder(3).shards(1).config(storage).start();
    Client::when_available(nodes.address(1), &v3("logger").durable()).subscribe_and_leave("lab/#");
    let mut sensor = Client::connect(nodes.address(1), v3("sensor"));
    (0..200).for_each(|number| sensor.publish("lab/camera", &format!("{number:03} ").repeat(4_000)));
    eventually(|| files(&nodes, 1).len() > 30);
    let intact = files(&nodes, 1);
    eventually(|| has_files(&nodes, 2, &intact) && has_files(&nodes, 3, &intact));
    nodes.members(1, "safe-to-stop 1 --wait").assert_success();
    (nodes, intact)
}

#[test]
fn lost_files_stop_a_rolling_restart_until_all_are_repaired() {
    let (nodes, mut intact) = with_backlog();
    // No member can repair this file, so the damage lasts. Each member loses it in another way.
    let (name, content) = intact.pop_last().expect("a file");
    let path = |node: u8| nodes.path(&format!("{node}/{name}"));
    fs::write(path(1), vec![0; content.len()]).expect("the file is writable");
    fs::write(path(2), &content[..10]).expect("the file is writable");
    fs::remove_file(path(3)).expect("the file exists");
    nodes.members(1, "safe-to-stop 2").assert_error(1, "do not stop node 2 now: node 1 ");
    nodes.members(1, "safe-to-stop 1").assert_error(1, "do not stop node 1 now: node 2 ");

    for name in intact.keys() {
        nodes.remove(&format!("3/{name}"));
    }
    eventually(|| has_files(&nodes, 3, &intact));
    let has_alert = |node, text: &str| text.contains(&format!("alert segment_damaged (node {node})"));
    let listing = poll_until(|| nodes.members(1, ""), |it| (1..=3).all(|node| has_alert(node, &it.stderr)));
    assert!(listing.stdout.contains("as configured, 0 right now"), "{listing:?}");
    nodes.members(1, "safe-to-stop 1").assert_error(1, "node 2 has lost files of queued messages");

    // A single intact copy repairs all members.
    fs::write(path(1), &content).expect("the file is writable");
    nodes.members(1, "safe-to-stop 1 --wait").assert_success();
    intact.insert(name, content);
    assert!((1..=3).all(|node| has_files(&nodes, node, &intact)));
}

#[test]
fn file_that_rots_while_its_member_is_stopped_is_repaired_before_the_next_member_may_stop() {
    let (mut nodes, intact) = with_backlog();
    nodes.stop(3);
    let (name, content) = intact.iter().nth(intact.len() / 2).expect("a file");
    fs::write(nodes.path(&format!("3/{name}")), vec![0; content.len()]).expect("the file is writable");
    nodes.start_node(3);
    nodes.members(1, "safe-to-stop 1 --wait").assert_success();
    assert!(has_files(&nodes, 3, &intact));
}
