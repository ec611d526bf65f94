//! Tests that a new host joins a cluster with one command and an invitation token.

use crate::support::{Running, free_address, has_loopback_network, quorate, run};
use real_runtime::config::Source;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use tempfile::tempdir;

fn in_folder(folder: &Path, arguments: &[&str]) -> Command {
    let mut command = quorate();
    command.args(arguments).current_dir(folder);
    command
}

/// A port that is currently free on all IPv4 interfaces.
#[test]
fn new_host_joins_with_a_token() {
    if !has_loopback_network() {
        return;
    }
    let folder = tempdir().expect("a temporary folder");
    let folder = folder.path();
    let passwd = "echo 'correct horse' | \"$0\" passwd --stdin passwords alice";
    let made =
        run(Command::new("sh").args(["-c", passwd, env!("CARGO_BIN_EXE_quorate")]).current_dir(folder));
    assert!(made.status.success(), "{made:?}");
    // Use per-process loopback addresses and free ports, so that concurrent test runs do not
    // collide.
    let pid = std::process::id();
    let host = |number: u32| format!("127.{}.{}.{number}", 64 + pid / 250 % 64, pid % 250);
    let made = run(&mut in_folder(folder, &["prepare", "lab", &host(1), &host(2), &host(3)]));
    assert!(made.status.success(), "{made:?}");
    let ports = ["8883", "7001", "9883"].map(|port| (port, free_address().port()));
    for node in 1..=3 {
        let path = folder.join(format!("lab/node-{node}/quorate.toml"));
        let text = fs::read_to_string(&path).expect("it was made");
        let changed = ports
            .iter()
            .fold(text, |text, (usual, port)| text.replace(&format!(":{usual}\""), &format!(":{port}\"")));
        // Change settings that the new node must inherit: no client CA, a client identifier prefix,
        // and a limit.
        let changed = changed.replace("client_ca = \"./ca.crt\"\n", "");
        let changed = format!("client_id_prefixes = [\"%u:\"]\n{changed}\n[limits]\nsubscriptions_max = 7\n");
        fs::write(&path, changed).expect("it was made");
    }
    let mut members: Vec<Running> = (1..=3)
        .map(|node| {
            // Start outside the node's directory, in one that has a different file named
            // `passwords`.
            Running::start(&mut in_folder(
                folder,
                &["serve", "--config", &format!("lab/node-{node}/quorate.toml")],
            ))
        })
        .collect();
    members.iter_mut().for_each(|member| member.line("cluster ready"));

    let invited = run(&mut in_folder(folder, &["invite", "lab", &host(4)]));
    assert!(invited.status.success(), "{invited:?}");
    let secret = fs::read_to_string(folder.join("lab/node-1/cluster-secret")).expect("it is there");
    let token = invited.stdout.trim();
    assert!(!token.contains(secret.trim()) && token.lines().count() == 1, "{token}");

    let wrong = run(&mut in_folder(folder, &["join", &token[..token.len() - 9]]));
    assert!(wrong.sentence(2).contains("the token is incomplete"), "{wrong:?}");

    let mut joined = Running::start(in_folder(folder, &["join", token]).stdin(Stdio::null()));
    joined.line("cluster ready");
    members[0].log_line("a host presented an invitation: sent the cluster secret");
    let own = folder.join("quorate-node");
    assert_eq!(fs::read_to_string(own.join("cluster-secret")).expect("written"), secret);
    assert!(fs::read_to_string(own.join("passwords")).expect("written").contains("alice"));
    assert!(fs::read_to_string(own.join("quorate.toml")).expect("written").contains("filter = \"%u/#\""));
    assert!(own.join("monitoring-token").exists(), "it shows a dashboard like the others");
    let admin_token = own.join("admin-token").metadata().expect("it has the admin token");
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&admin_token) & 0o777, 0o600);
    let configuration = fs::read_to_string(own.join("quorate.toml")).expect("a configuration");
    assert!(configuration.contains("[admin]\ntoken_file = \"./admin-token\""), "{configuration}");
    let inherited =
        Source::read(&own.join("quorate.toml")).and_then(|source| source.checked()).expect("valid");
    assert_eq!(
        (inherited.client_id_prefixes, inherited.limits.subscriptions_max),
        (vec!["%u:".to_owned()], 7)
    );
    assert_eq!(inherited.tls.expect("it encrypts").client_ca, None);
    let checked = run(&mut in_folder(folder, &["check", "quorate-node/quorate.toml"])).stdout;
    assert!(
        checked.contains("4 members")
            && checked.contains("tolerates 1 node failure (3 replicas of each shard)"),
        "{checked}"
    );
    let shown = run(&mut in_folder(&own, &["members", "--config", "quorate.toml"])).stdout;
    assert!(shown.contains(&format!("\n4     {}:{} ", host(4), ports[1].1)), "{shown}");

    let again = run(&mut in_folder(folder, &["join", token]));
    assert_eq!(again.status.code(), Some(1));
    assert!(again.stderr.contains("already contains a node"), "{again:?}");

    // The token cannot add a second member, whether or not the first one is running.
    let twice = || run(&mut in_folder(folder, &["join", "--folder", "again", token]));
    assert!(twice().sentence(1).starts_with("node 4 is already a member at"));
    let busy = run(&mut in_folder(folder, &["join", "--folder", "again", "--replace", "4", token]));
    assert!(busy.sentence(1).contains("the address is in use"), "{busy:?}");
    joined.terminate();
    assert!(joined.end().status.success());
    assert!(twice().sentence(1).starts_with("node 4 is already a member at"));
    let checked = run(&mut in_folder(folder, &["check", "quorate-node/quorate.toml"])).stdout;
    assert!(checked.contains("4 members") && !checked.contains("running"), "{checked}");

    // From now on the node starts like any other member.
    let mut joined = Running::start(&mut in_folder(&own, &["serve", "--config", "quorate.toml"]));
    joined.line("cluster ready");

    // A founder that has lost its data rejoins at its old address with a new node ID.
    members.remove(2).kill();
    let token = run(&mut in_folder(folder, &["invite", "lab", &host(3)])).stdout;
    let mut successor =
        Running::start(&mut in_folder(folder, &["join", "--folder", "new", "--replace", "3", token.trim()]));
    successor.line("node 5 joins; to restart it later, run `quorate serve --config quorate.toml` in new");
    successor.line("cluster ready");
    assert!(!folder.join("data").exists(), "each node keeps its data in its own folder");
}
