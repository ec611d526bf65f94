//! Tests that a new host joins a cluster with one command and an invitation token.

use quorate_common::config::ConfigSource;
use tests::installed::has_loopback_network;
use tests::{Workdir, await_ready, free_address, free_hosts, run};

#[test]
fn new_host_joins_with_a_token() {
    if !has_loopback_network() {
        return;
    }
    let dir = Workdir::with_users(&[("alice", "correct horse")]);
    let hosts = free_hosts::<4>();
    let (_, peer_port) = dir.prepare("", &hosts[..3]);
    let mut members = Vec::from([1, 2, 3].map(|node| {
        // Change settings that the new node must inherit: no client CA, a client identifier prefix, and a
        // limit.
        let file = format!("lab/node-{node}/quorate.toml");
        let text = dir.read(&file).replace("client_ca = \"./ca.crt\"\n", "");
        dir.write(&file, format!("client_id_prefixes = ['%u:']\n{text}\n[limits]\nsubscriptions_max = 7\n"));
        // Start outside the node's directory, in one that has a different file named `passwords`.
        dir.start(&format!("serve --config {file}"))
    }));
    await_ready(&mut members);

    // A webhook and a bridge take effect without a restart, and the new node must inherit both.
    let remote = free_address();
    let tables = format!(
        "[alerts]\nwebhook = 'http://{remote}/'\n[[bridge]]\nname = 'uplink'\naddress = '{remote}'\nout = ['a']\n"
    );
    (1..=3).for_each(|node| dir.append(&format!("lab/node-{node}/quorate.toml"), &tables));
    for member in &mut members {
        member.reload("reloaded the alert destinations");
    }

    let invitation = dir.succeed(&format!("invite lab {}", hosts[3]));
    let secret = dir.read("lab/node-1/cluster-secret");
    let token = invitation.trim();
    assert!(!token.contains(secret.trim()) && token.lines().count() == 1, "{token}");

    let wrong = dir.run(&format!("join {}", &token[..token.len() - 9]));
    wrong.assert_error(2, "the token is incomplete");

    let mut joined = dir.start(&format!("join {token}"));
    joined.expect_line(
        "node 4 joins; to restart it later, run `quorate serve --config quorate.toml` in quorate-node",
    );
    joined.expect_line("cluster ready");
    members[0].expect_log("a host presented an invitation: sent the cluster secret");
    let own = dir.path("quorate-node");
    assert_eq!(dir.read("quorate-node/cluster-secret"), secret);
    assert!(dir.read("quorate-node/passwords").contains("alice"));
    assert!(dir.read("quorate-node/quorate.toml").contains("filter = \"%u/#\""));
    assert!(own.join("monitoring-token").exists(), "the new node must inherit the monitoring token");
    let admin_token = own.join("admin-token").metadata().expect("the new node has the admin token");
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&admin_token) & 0o777, 0o600);
    let configuration = dir.read("quorate-node/quorate.toml");
    assert!(configuration.contains("[admin]\ntoken_file = \"./admin-token\""), "{configuration}");
    assert!(configuration.contains("webhook = ") && configuration.contains("[[bridge]]"), "{configuration}");
    let inherited =
        ConfigSource::read(&own.join("quorate.toml")).and_then(|source| source.checked()).expect("valid");
    assert_eq!(
        (inherited.client_id_prefixes, inherited.limits.subscriptions_max),
        (vec!["%u:".to_owned()], 7)
    );
    assert_eq!(inherited.tls.expect("the new node uses TLS").client_ca, None);
    let checked = dir.run("check quorate-node/quorate.toml").stdout;
    assert!(
        checked.contains("4 members")
            && checked.contains("tolerates 1 node failure (3 replicas of each shard)"),
        "{checked}"
    );
    let shown = run(dir.command("members --config quorate.toml").current_dir(&own)).stdout;
    assert!(shown.contains(&format!("\n4     {}:{} ", hosts[3], peer_port)), "{shown}");

    let again = dir.run(&format!("join {token}"));
    again.assert_failure(1, "already contains a node");

    // The token cannot add a second member, whether or not the first one is running.
    let twice = || dir.run(&format!("join --folder again {token}"));
    assert!(twice().error(1).starts_with("node 4 is already a member at"));
    let busy = dir.run(&format!("join --folder again --replace 4 {token}"));
    busy.assert_error(1, "the address is in use");
    joined.stop();
    assert!(twice().error(1).starts_with("node 4 is already a member at"));
    let checked = dir.run("check quorate-node/quorate.toml").stdout;
    assert!(checked.contains("4 members") && !checked.contains("running"), "{checked}");

    // From now on the node starts like any other member.
    let mut joined = dir.start_in("quorate-node", "serve --config quorate.toml");
    joined.expect_line("cluster ready");

    // A founder that has lost its data rejoins at its old address with a new node ID.
    members.remove(2).kill();
    let token = dir.run(&format!("invite lab {}", hosts[2])).stdout;
    dir.succeed_with_input("join --no-serve --folder new --replace 3 -", &token);
    let mut successor = dir.start("serve --config new/quorate.toml");
    successor.expect_line("cluster ready");
    dir.succeed("members --config new/quorate.toml --wait");
    dir.succeed("members --config new/quorate.toml safe-to-stop 5 --wait");
    for node in members.iter_mut().chain([&mut joined, &mut successor]) {
        assert_eq!(node.count_lines("correct the addresses"), 0);
    }
    assert!(!dir.path("data").exists(), "each node must keep its data in its own directory");
}
