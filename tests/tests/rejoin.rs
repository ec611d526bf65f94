//! Tests `recovery.rejoin`: members with empty data directories return under their own configuration.

use tests::{Client, Cluster, Process, http, read_retained, v3};

const CONFIG: &str = "recovery.rejoin = true\nmonitoring.listen = ['{http}']";

fn serve(cluster: &Cluster, node: u8) -> Process {
    cluster.start(&format!("serve --config {node}.toml"))
}

fn ready(mut node: Process) -> Process {
    node.expect_line("cluster ready");
    node
}

/// Starts three members, and stores a retained message.
fn start() -> (Cluster, [Process; 3]) {
    let cluster = Cluster::builder(3).shards(2).config(CONFIG).tls().build();
    let mut nodes = [1, 2, 3].map(|node| serve(&cluster, node)).map(ready);
    nodes[0].await_output("the cluster raised its feature level");
    Client::connect(cluster.address(1), v3("sensor")).publish_retained("kept", "21.5");
    (cluster, nodes)
}

fn members(cluster: &Cluster) -> Vec<u32> {
    let table = cluster.succeed("members --config 1.toml");
    table.lines().filter_map(|line| line.split(' ').next()?.parse().ok()).collect()
}

#[test]
fn every_member_can_lose_its_data_as_soon_as_the_previous_one_is_ready() {
    let (cluster, nodes) = start();
    assert_eq!(members(&cluster), [1, 2, 3]);
    let mut nodes = Vec::from(nodes);
    for node in [1, 2, 3, 1] {
        nodes.remove(0).kill();
        cluster.remove(&node.to_string());
        nodes.push(ready(serve(&cluster, node)));
    }
    assert_eq!(members(&cluster), [1002, 1003, 2001]);
    assert!(cluster.succeed("check 1.toml").contains("node 2001 of"));
    assert!(!cluster.succeed("config reload --config 1.toml").contains("cluster."));
    cluster.run("join --replace 2001 --config 1.toml").assert_error(2, "empty data directory");

    drop(nodes);
    let _nodes = [1, 2].map(|node| serve(&cluster, node)).map(ready);
    assert_eq!(read_retained(cluster.address(1), "kept"), "21.5");
}

#[test]
fn two_emptied_members_wait_for_a_majority_and_a_replaced_disk_stays_refused() {
    let (cluster, nodes) = start();
    drop(nodes);
    cluster.rename("2", "old-2");
    cluster.rename("3", "old-3");
    let [mut second, mut third] = [2, 3].map(|node| serve(&cluster, node));
    let survivor_is_down = format!("the node at {} may have the cluster's data", cluster.peer_address(1));
    second.expect_log(&survivor_is_down);
    third.expect_log(&survivor_is_down);
    let _first = serve(&cluster, 1);
    second.expect_log("no majority of the members answers with its data");
    third.expect_log("no majority of the members answers with its data");
    second.stop();
    assert!(!cluster.path("2").exists() && !cluster.path("3").exists());

    cluster.rename("old-2", "2");
    let _second = serve(&cluster, 2);
    let third = ready(third);
    assert_eq!(read_retained(cluster.address(3), "kept"), "21.5");

    third.kill();
    cluster.rename("3", "new-3");
    cluster.rename("old-3", "3");
    let mut replaced = serve(&cluster, 3);
    replaced.expect_log("not in the member list");
    assert_eq!(http::request(cluster.http_address(3), "GET", "/ready", "", "").status(), 503);
    assert_eq!(members(&cluster), [1, 2, 1003]);
}

#[test]
fn added_member_starts_under_its_configured_id_and_rejoins_too() {
    let (mut cluster, _nodes) = start();
    cluster.configure(4, &[1, 2, 3], "joins = true");
    cluster.start_node(4);
    cluster.members(1, &format!("join 4 {} --wait", cluster.peer_address(4))).assert_success();
    cluster.wipe(4);
    cluster.start_nodes(&[4]);
    cluster.members(1, "--wait").assert_success();
    assert_eq!(members(&cluster), [1, 2, 3, 1004]);

    let address = cluster.peer_address(4);
    for removal in ["leave 4", &format!("replace 4 5 {address}")] {
        cluster.members(1, removal).assert_error(1, "node 4 has rejoined as node 1004");
    }
    for (line, expected) in [
        ("safe-to-stop 4 --wait", "is safe to stop"),
        (&format!("replace 4 1004 {address}"), "node 1004 takes the place of node 4"),
        (&format!("address 4 {address}"), "node 1004 has the address"),
        ("drain 4", "node 1004 is drained"),
        ("serve 4", "node 1004 serves"),
    ] {
        let output = cluster.members(1, line).assert_success().stdout;
        assert!(output.contains(expected), "{line}: {output}");
    }
    cluster.members(1, "drain 2004").assert_error(1, "node 2004 is not a member");
}
