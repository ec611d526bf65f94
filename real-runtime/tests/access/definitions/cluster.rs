//! Bridges and alerts while the members of a cluster fail and change.

use super::{Central, Lab, Webhook, eventually, runner};
use crate::support::{Running, free_address, has_loopback_network};
use std::collections::BTreeMap;

fn is_full_campaign() -> bool {
    std::env::var_os("QUORATE_CAMPAIGN").is_some_and(|length| length == "full")
}

fn table(central: &Central, filter: &str) -> String {
    format!("[[bridge]]\nname = 'central'\naddress = '{}'\nout = ['{filter}']\n", central.address)
}

/// Configures one founder for each of the `tables`.
fn configure(lab: &Lab, tables: &[&str]) {
    let peers: Vec<_> = tables.iter().map(|_| free_address()).collect();
    let members: Vec<_> =
        (1..).zip(&peers).map(|(node, peer)| format!("{{ node = {node}, address = '{peer}' }}")).collect();
    for (node, (peer, tables)) in (1..).zip(peers.iter().zip(tables)) {
        let text = format!(
            "listen = ['127.0.0.1:0']\ndata = 'data-{node}'\n[cluster]\nname = 'lab'\nnode = {node}\nshards = 2\n\
             listen = '{peer}'\nmembers = [{}]\n{tables}",
            members.join(", ")
        );
        lab.write(&format!("{node}.toml"), &text);
    }
}

fn start(lab: &Lab, nodes: &[usize]) -> BTreeMap<usize, Running> {
    let mut running: BTreeMap<_, _> = nodes.iter().map(|node| (*node, lab.serve(*node).0)).collect();
    running.values_mut().for_each(|node| node.line("cluster ready"));
    running
}

#[test]
fn definitions_reach_all_members_once_the_cluster_has_raised_its_level() {
    let (lab, webhook) = (Lab::new(), Webhook::start());
    let central = Central::start(&lab, "");
    let bridge = format!("bridges set central --address {} --out lab/# --config 1.toml", central.address);
    let destination = format!("alerts destinations set chat --webhook {} --config 1.toml", webhook.url);
    configure(&lab, &[""; 3]);
    let mut nodes = start(&lab, &[1, 2]);
    for set in [&bridge, &destination] {
        assert!(lab.run(set).sentence(1).contains("upgrade and start all members"));
    }
    nodes.append(&mut start(&lab, &[3]));
    eventually(|| lab.run(&bridge).status.success());
    central.expect_forwarding(&lab, "3.toml", "first");
    assert!(lab.succeed(&destination).contains("travel unencrypted"));

    let first = runner(&lab, "1.toml");
    let stopped = nodes.remove(&first).expect("a member");
    stopped.terminate();
    stopped.end();
    let other = format!("{}.toml", first % 3 + 1);
    central.expect_forwarding(&lab, &other, "second");
    assert_eq!(lab.succeed(&format!("alerts destinations test --config {other}")), "chat: delivered\n");
    assert!(
        lab.succeed(&format!("bridges remove central --yes --config {other}"))
            .contains("deleted its session")
    );
    eventually(|| lab.json(&format!("bridges --config {other}"))["total"] == 0);
}

#[test]
fn members_with_different_files_lose_no_message_and_no_alert() {
    if !is_full_campaign() {
        return;
    }
    let (lab, webhook) = (Lab::new(), Webhook::start());
    let central = Central::start(&lab, "");
    let (wide, hook) = (table(&central, "lab/#"), format!("[alerts]\nwebhook = '{}'\n", webhook.url));
    let narrow = table(&central, "lab/b");
    configure(&lab, &["", &wide, &hook]);
    let mut nodes = start(&lab, &[1, 2, 3]);
    assert_eq!(runner(&lab, "1.toml"), 2);
    lab.write("3.toml", &(lab.read("3.toml") + &narrow));
    lab.succeed("config reload --config 1.toml");
    // Node 1 reports this alert, and has no destination.
    let text = webhook.await_alert("settings_differ", "bridge central");
    assert!(text.contains("is missing on node 1") && text.contains("`quorate bridges set central"), "{text}");

    nodes.remove(&2).expect("a member").kill();
    webhook.await_alert("node_down", "node 2");
    lab.succeed("publish lab/a queued --qos 1 --config 3.toml");
    let bridges = lab.succeed("bridges --config 1.toml");
    assert!(bridges.contains("node 3 stands by"), "{bridges}");
    lab.succeed("bridges set central --from-file 2.toml --config 1.toml");
    central.await_message("queued");
}

#[test]
fn a_member_without_a_replica_runs_the_bridge_of_its_file() {
    if !is_full_campaign() {
        return;
    }
    let lab = Lab::new();
    let central = Central::start(&lab, "");
    configure(&lab, &["replicas = 1\n"; 2]);
    let _nodes = start(&lab, &[1, 2]);
    // Only one of the two nodes has the session's shard.
    for node in [1, 2] {
        let (config, without) = (format!("{node}.toml"), lab.read(&format!("{node}.toml")));
        lab.write(&config, &(without.clone() + &table(&central, "lab/#")));
        lab.succeed("config reload --config 1.toml");
        assert_eq!(runner(&lab, &config), node);
        central.expect_forwarding(&lab, &config, &format!("from-{node}"));
        lab.write(&config, &without);
    }
}

#[test]
fn replicated_definitions_outlive_all_founders() {
    replace_all_founders(false);
}

#[test]
fn tables_in_files_outlive_all_founders() {
    replace_all_founders(true);
}

/// Replaces the founders through invitations, and then kills each successor in turn.
fn replace_all_founders(uses_files: bool) {
    if !is_full_campaign() || !has_loopback_network() {
        return;
    }
    let (lab, webhook) = (Lab::new(), Webhook::start());
    lab.with_password("passwd --stdin passwords north", "SECRET");
    let central = Central::start(&lab, "password_file = 'passwords'\nallow_anonymous = true");
    let login = format!("user = 'north'\npassword_file = '{}'", lab.0.path().join("input").display());
    let tables = format!("{}{login}\n[alerts]\nwebhook = '{}'\n", table(&central, "lab/#"), webhook.url);
    let pid = std::process::id();
    let host = |node: usize| format!("127.{}.{}.{node}", 64 + pid / 250 % 64, pid % 250);
    let config = |node: usize| format!("lab/node-{node}/quorate.toml");
    let serve = |node: usize| Running::start(&mut lab.command(&format!("serve --config {}", config(node))));
    lab.succeed(&format!("prepare lab {} {} {}", host(1), host(2), host(3)));
    let ports = ["8883", "7001", "9883"].map(|usual| (usual, free_address().port()));
    for node in 1..=3 {
        let replace = |text: String, (usual, port): &(_, _)| {
            text.replace(&format!(":{usual}\""), &format!(":{port}\""))
        };
        // A replacement moves one replica a second.
        let text = lab.read(&config(node)).replace("[cluster]\n", "[cluster]\nshards = 2\n");
        let text = ports.iter().fold(text, replace);
        lab.write(&config(node), &(text + if uses_files { &tables } else { "" }));
    }
    let mut nodes: BTreeMap<usize, Running> = (1..=3).map(|node| (node, serve(node))).collect();
    nodes.values_mut().for_each(|node| node.line("cluster ready"));
    if !uses_files {
        lab.write("tables.toml", &tables);
        for set in ["bridges set central", "alerts destinations set alerts.webhook"] {
            let output = lab.succeed(&format!("{set} --from-file tables.toml --config {}", config(1)));
            assert!(!output.contains("note:"), "{output}");
        }
    }

    for (old, new) in [(1, 4), (2, 5), (3, 6)] {
        nodes.remove(&old).expect("a founder").kill();
        // One run reuses the founders' addresses. In the other, none is left for the last join.
        let token = lab.succeed(&format!("invite lab {}", host(if uses_files { old } else { new })));
        let via = if uses_files || old < 3 { String::new() } else { format!(" --via {}", host(4)) };
        let join = format!("join --folder lab/node-{new} --replace {old} {}{via}", token.trim());
        nodes.entry(new).or_insert(Running::start(&mut lab.command(&join))).line("cluster ready");
        eventually(|| {
            let members = lab.run(&format!("members --config {}", config(new))).stdout;
            members.contains(&format!("\n{new} ")) && !members.contains(&format!("\n{old} "))
        });
        central.expect_forwarding(&lab, &config(new), &format!("after-{old}"));
    }
    lab.write("input", "no longer valid");
    for (killed, other) in [(4, 5), (5, 6), (6, 4)] {
        nodes.remove(&killed).expect("a successor").kill();
        central.expect_forwarding(&lab, &config(other), &format!("without-{killed}"));
        webhook.await_alert("node_down", &format!("node {killed}"));
        nodes.entry(killed).or_insert(serve(killed)).line("cluster ready");
    }
}
