//! Tests the replacement of a member that has lost its data, and the change of a member's address.

use std::fs;
use std::net::SocketAddr;
use tests::{Client, Cluster, Process, free_address, read_retained, succeed, v3};

/// Starts three members, and stores a retained message.
fn start() -> (Cluster, [Process; 3]) {
    let mut cluster = Cluster::builder(3).shards(2).start();
    Client::connect(cluster.address(1), v3("sensor")).publish_retained("kept", "21.5");
    let nodes = [1, 2, 3].map(|node| cluster.take(node));
    (cluster, nodes)
}

/// Waits until `node` serves, and returns its MQTT address.
fn ready(node: &mut Process) -> SocketAddr {
    let address = node.address();
    node.expect_line("cluster ready");
    address
}

const REPLACE: &str = "join --replace 3 --config 3.toml";
const ADVICE: &str = "`quorate join --replace 3 --config FILE`";

#[test]
fn empty_member_is_replaced_with_the_command_that_the_errors_name() {
    let (cluster, [mut first, _second, third]) = start();
    assert!(
        cluster.run(REPLACE).error(1).starts_with("cannot replace node 3"),
        "a running node must not be replaced"
    );
    cluster.run("join --replace 2 --config 3.toml").assert_error(2, "configures node 3, not node 2");
    third.kill();
    cluster.remove("3");
    let mut empty = cluster.start("serve --config 3.toml");
    empty.expect_log(ADVICE);
    first.expect_log(ADVICE);
    empty.kill();

    let mut successor = cluster.start(REPLACE);
    successor.expect_line("node 4 takes the place of node 3; 3.toml now configures node 4");
    let address = ready(&mut successor);
    cluster.succeed("members --config 1.toml --wait");
    assert_eq!(read_retained(address, "kept"), "21.5");
    cluster.run(REPLACE).assert_error(2, "quorate serve --config 3.toml");
    successor.kill();
    ready(&mut cluster.start("serve --config 3.toml"));
}

#[test]
fn interrupted_replacement_of_a_damaged_member_is_repeated_and_keeps_its_data() {
    let (cluster, [_first, _second, third]) = start();
    third.kill();

    let segment = cluster.path("3/wal-0000000000000001");
    let mut bytes = fs::read(&segment).expect("a segment");
    bytes[20] ^= 1;
    fs::write(&segment, &bytes).expect("the file is writable");
    let refused = cluster.run("serve --config 3.toml");
    refused.assert_error(1, ADVICE);

    // Make the command fail after the cluster has committed the replacement: a file blocks the subdirectory
    // for the old data.
    let kept = cluster.path("3/replaced-node-3");
    fs::write(&kept, "").expect("the file is writable");
    cluster.run(REPLACE).assert_error(1, "repeat this command");
    fs::remove_file(&kept).expect("the path can be removed");
    assert!(cluster.succeed(&format!("{REPLACE} --no-serve")).contains("node 4 takes the place of node 3"));
    assert_eq!(fs::read(kept.join("wal-0000000000000001")).expect("the old WAL is kept"), bytes);
    assert_eq!(read_retained(ready(&mut cluster.start("serve --config 3.toml")), "kept"), "21.5");
}

#[test]
fn member_keeps_its_id_and_data_at_a_new_address() {
    let (cluster, [mut first, second, third]) = start();
    // Nodes 1 and 2 can become ready before node 3 has linked with both.
    first.expect_log("the cluster raised its feature level");
    let [taken, old, new] =
        &[cluster.peer_address(1), cluster.peer_address(3), free_address()].map(|it| it.to_string());
    let refused = cluster.run(&format!("members --config 1.toml address 3 {taken}"));
    refused.assert_error(1, "node 1 is already a member at this address");
    third.kill();
    cluster.succeed(&format!("members --config 1.toml address 3 {new}"));
    cluster.replace("3.toml", old, new);
    let mut third = cluster.start("serve --config 3.toml");
    assert_eq!(read_retained(ready(&mut third), "kept"), "21.5");
    let table = cluster.succeed("members --config 1.toml");
    assert!(table.contains(&format!("\n3     {new} ")) && !table.contains(old), "{table}");

    // Node 1 restarts with the old address in its configuration, and needs node 3 for a quorum.
    first.kill();
    second.kill();
    assert_eq!(read_retained(ready(&mut cluster.start("serve --config 1.toml")), "kept"), "21.5");
}

#[test]
fn rolled_back_member_stays_refused_until_its_latest_data_is_back() {
    let mut cluster = Cluster::builder(3).shards(2).start();
    cluster.kill(3);
    succeed(&mut cluster.program("cp", "-a 3 copy"));
    cluster.start_nodes(&[3]);
    Client::connect(cluster.address(3), v3("sensor")).publish_retained("kept", "21.5");
    cluster.kill(3);
    cluster.rename("3", "latest");
    cluster.rename("copy", "3");
    // These starts raise the copy's boot epoch above the next one of the latest data.
    for _ in 0..3 {
        cluster.start_node(3);
        cluster.process(3).expect_log("this node's data directory is an outdated copy");
        let report = cluster.succeed("members --config 1.toml");
        assert!(report.contains(ADVICE) && report.matches("cannot serve").count() == 1, "{report}");
        cluster.kill(3);
    }
    cluster.rename("3", "copy");
    cluster.rename("latest", "3");
    cluster.start_nodes(&[3]);
    assert_eq!(read_retained(cluster.address(3), "kept"), "21.5");
}
