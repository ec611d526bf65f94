//! Bridges and alerts while the members of a cluster fail and change.

use super::{BridgeRemoteBroker, MockWebhook, runner};
use std::collections::BTreeMap;
use tests::installed::has_loopback_network;
use tests::{Cluster, Process, Workdir, await_ready, eventually, free_hosts};

fn table(central: &BridgeRemoteBroker, filter: &str) -> String {
    format!("[[bridge]]\nname = 'central'\naddress = '{}'\nout = ['{filter}']\n", central.address)
}

/// Configures one founder for each of the `tables`.
fn configure(dir: &Workdir, tables: &[&str]) -> Cluster {
    let cluster = Cluster::builder(tables.len() as u8).dir(dir).shards(2).build();
    (1..).zip(tables).for_each(|(node, tables)| dir.append(&format!("{node}.toml"), tables));
    cluster
}

#[test]
fn definitions_reach_all_members_also_one_that_starts_later() {
    let (dir, webhook) = (Workdir::new(), MockWebhook::start());
    let central = BridgeRemoteBroker::start(&dir, "");
    let bridge = format!("bridges set central --address {} --out lab/# --config 1.toml", central.address);
    let destination = format!("alerts destinations set chat --webhook {} --config 1.toml", webhook.url);
    let mut cluster = configure(&dir, &[""; 3]);
    cluster.start_nodes(&[1, 2]);
    dir.succeed(&bridge);
    cluster.start_all();
    central.expect_forwarding(&dir, "3.toml", "first");
    assert!(dir.succeed(&destination).contains("travel unencrypted"));

    let first = runner(&dir, "1.toml");
    cluster.stop(first);
    let other = format!("{}.toml", first % 3 + 1);
    central.expect_forwarding(&dir, &other, "second");
    assert_eq!(dir.succeed(&format!("alerts destinations test --config {other}")), "chat: delivered\n");
    assert!(
        dir.succeed(&format!("bridges remove central --yes --config {other}"))
            .contains("deleted its session")
    );
    eventually(|| dir.json(&format!("bridges --config {other}"))["total"] == 0);
}

#[test]
fn members_with_different_files_lose_no_message_and_no_alert() {
    let (dir, webhook) = (Workdir::new(), MockWebhook::start());
    let central = BridgeRemoteBroker::start(&dir, "");
    let (wide, hook) = (table(&central, "lab/#"), format!("[alerts]\nwebhook = '{}'\n", webhook.url));
    let narrow = table(&central, "lab/b");
    let mut cluster = configure(&dir, &["", &wide, &hook]);
    cluster.start_all();
    assert_eq!(runner(&dir, "1.toml"), 2);
    dir.append("3.toml", &narrow);
    dir.succeed("config reload --config 1.toml");
    // Node 1 raises this alert but has no alert destination, so node 3 must relay it to the webhook.
    let text = webhook.await_alert("settings_differ", "bridge central");
    assert!(text.contains("is missing on node 1") && text.contains("`quorate bridges set central"), "{text}");

    cluster.kill(2);
    webhook.await_alert("node_down", "node 2");
    dir.succeed("publish lab/a queued --qos 1 --config 3.toml");
    let bridges = dir.succeed("bridges --config 1.toml");
    assert!(bridges.contains("node 3 stands by"), "{bridges}");
    dir.succeed("bridges set central --from-file 2.toml --config 1.toml");
    central.await_message("queued");
}

#[test]
fn a_member_without_a_replica_runs_the_bridge_of_its_file() {
    let dir = Workdir::new();
    let central = BridgeRemoteBroker::start(&dir, "");
    let _cluster = Cluster::builder(2).dir(&dir).shards(2).cluster_options("replicas = 1").start();
    // With one replica, only one node holds the shard of the bridge's session. Try the bridge on each node.
    for node in [1, 2] {
        let (config, without) = (format!("{node}.toml"), dir.read(&format!("{node}.toml")));
        dir.write(&config, &(without.clone() + &table(&central, "lab/#")));
        dir.succeed("config reload --config 1.toml");
        assert_eq!(runner(&dir, &config), node);
        central.expect_forwarding(&dir, &config, &format!("from-{node}"));
        dir.write(&config, &without);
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
    if !has_loopback_network() {
        return;
    }
    let (dir, webhook) = (Workdir::new(), MockWebhook::start());
    dir.set_password("north", "SECRET");
    dir.write("input", "SECRET");
    let central = BridgeRemoteBroker::start(&dir, "password_file = 'passwords'\nallow_anonymous = true");
    let login = format!("user = 'north'\npassword_file = '{}'", dir.path("input").display());
    let tables = format!("{}{login}\n[alerts]\nwebhook = '{}'\n", table(&central, "lab/#"), webhook.url);
    let hosts = free_hosts::<6>();
    let host = |node: usize| hosts[node - 1];
    let config = |node: usize| format!("lab/node-{node}/quorate.toml");
    let serve = |node: usize| dir.start(&format!("serve --config {}", config(node)));
    dir.prepare("", &hosts[..3]);
    for node in 1..=3 {
        // Use few shards, because replacing a member moves only one replica per second.
        dir.replace(&config(node), "[cluster]\n", "[cluster]\nshards = 2\n");
        dir.append(&config(node), if uses_files { &tables } else { "" });
    }
    let mut nodes: BTreeMap<usize, Process> = (1..=3).map(|node| (node, serve(node))).collect();
    await_ready(nodes.values_mut());
    if !uses_files {
        dir.write("tables.toml", &tables);
        for set in ["bridges set central", "alerts destinations set alerts.webhook"] {
            let output = dir.succeed(&format!("{set} --from-file tables.toml --config {}", config(1)));
            assert!(!output.contains("note:"), "{output}");
        }
    }

    for (old, new) in [(1, 4), (2, 5), (3, 6)] {
        nodes.remove(&old).expect("a founder").kill();
        // With `uses_files`, the new nodes reuse the founders' addresses. Otherwise no founder's address
        // answers at the last join, which therefore needs `--via`.
        let token = dir.succeed(&format!("invite lab {}", host(if uses_files { old } else { new })));
        let via = if uses_files || old < 3 { String::new() } else { format!(" --via {}", host(4)) };
        let join = format!("join --folder lab/node-{new} --replace {old} {}{via}", token.trim());
        nodes.entry(new).or_insert(dir.start(&join)).expect_line("cluster ready");
        eventually(|| {
            let members = dir.run(&format!("members --config {}", config(new))).stdout;
            members.contains(&format!("\n{new} ")) && !members.contains(&format!("\n{old} "))
        });
        central.expect_forwarding(&dir, &config(new), &format!("after-{old}"));
    }
    dir.write("input", "no longer valid");
    for (killed, other) in [(4, 5), (5, 6), (6, 4)] {
        nodes.remove(&killed).expect("a successor").kill();
        central.expect_forwarding(&dir, &config(other), &format!("without-{killed}"));
        webhook.await_alert("node_down", &format!("node {killed}"));
        nodes.entry(killed).or_insert(serve(killed)).expect_line("cluster ready");
    }
}
