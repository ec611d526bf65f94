//! Checks the interface for scripts: output lines, exit codes and `$SYS` topics. Also checks that the
//! configurations and recipes in `tests/fixtures/COMMIT/files` still open. `docs/compatibility.md` states the
//! guarantees. `chaos-scenarios/tests/documents/promised.rs` does the same for `chaos`.

use broker_core::codec::QoS;
use chaos_scenarios::run::engines::torture::Recipe;
use quorate_common::config::Config;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tests::installed::has_loopback_network;
use tests::{Client, FinishedProcess, Process, Workdir, free_hosts, free_port_range, quorate_binary, v5};

fn data(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/9b8caab/files").join(name)
}

/// Runs `quorate` until it exits.
fn run(arguments: &[&str]) -> FinishedProcess {
    tests::run(Command::new(quorate_binary()).args(arguments))
}

/// Starts `quorate` with a configuration in which `{dir}` and `{host}` are replaced.
fn serve(config: &str, host: &str) -> (Process, Workdir) {
    let dir = Workdir::new();
    let text = fs::read_to_string(data(config)).expect("the fixture exists");
    dir.write(
        "quorate.toml",
        text.replace("{dir}", &dir.root().display().to_string()).replace("{host}", host),
    );
    dir.write("secret", "a secret of some length\n");
    dir.write("passwords", "");
    (dir.start("serve --config quorate.toml"), dir)
}

#[test]
fn the_note_about_the_build_goes_to_standard_error() {
    let dir = Workdir::with_binary(quorate_binary());
    dir.create_dir("service");
    for line in ["prepare lab 127.0.0.1 127.0.0.2 127.0.0.3", "install lab/node-1 --into service"] {
        let finished = dir.run(line).assert_success();
        let has_note = [&finished.stdout, &finished.stderr].map(|text| text.contains("not a release build"));
        assert_eq!(has_note, [false, cfg!(debug_assertions)], "{finished:?}");
    }
}

#[test]
fn a_configuration_with_every_released_option_parses() {
    let text = include_str!("../fixtures/c8cb122c/files/options.toml");
    let config: Config = toml::from_str(text).expect("every option is still known");
    assert!(config.password_file.is_some() && config.acl.len() == 1);
}

#[test]
fn a_node_accepts_released_options_and_publishes_released_sys_topics() {
    let (mut node, _dir) = serve("alone.toml", "");
    let mut reader = Client::connect(node.address(), v5("reader")).buffered();
    let mut names = BTreeSet::from([
        "bytes/received",
        "bytes/sent",
        "clients/connected",
        "publish/messages/dropped",
        "publish/messages/received",
        "publish/messages/sent",
        "sessions",
        "shards/led",
        "store/messages",
        "uptime",
        "version",
    ]);
    reader.subscribe_at(QoS::AtMostOnce, &["$SYS/brokers/1/#"]);
    while !names.is_empty() {
        let topic = reader.next_message().topic;
        names.remove(topic.strip_prefix("$SYS/brokers/1/").expect("the topic matches the subscription"));
    }
    drop(reader);
    node.stop();
}

#[test]
fn a_member_accepts_released_options_and_lists_its_cluster() {
    if !has_loopback_network() {
        return;
    }
    let [host] = free_hosts().map(|host| host.to_string());
    let (mut node, dir) = serve("member.toml", &host);
    for line in [format!("listening mqtt {host}:1883"), format!("listening peers {host}:7001")] {
        node.expect_line(&line);
    }
    node.expect_line("cluster ready");
    let config = dir.path("quorate.toml").display().to_string();
    let shown = run(&["members", "--config", &config]);
    let words: Vec<Vec<&str>> = shown.lines.iter().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(
        words[0],
        ["node", "address", "standing", "weight", "domain", "replicas", "share"],
        "{shown:?}"
    );
    assert_eq!(words[1], ["1", &format!("{host}:7001"), "serves", "1", "-", "17", "17.0"], "{shown:?}");
    assert_eq!(shown.lines[2], "everything is where it should be");
    let refused = run(&["members", "--config", &config, "drain", "1"]);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(refused.lines[0].starts_with("quorate: "), "{refused:?}");
}

#[test]
fn quorate_dev_prints_its_node_lines() {
    let (dir, port) = (Workdir::new(), free_port_range().start);
    let mut dev = dir.start(&format!("dev --nodes 1 --port {port} --data dev"));
    let start = format!("node 1 mqtt 127.0.0.1:{port} pid ");
    dev.expect(&start, |line| line.strip_prefix(&start)?.parse::<u32>().ok());
    dev.expect_line("cluster ready");
    dev.stop();
}

#[test]
fn errors_have_an_exit_status_and_one_sentence() {
    for (arguments, status) in [
        (&["serve", "--config", "/nowhere/q.toml"][..], 2),
        (&["members", "--config", "/nowhere/q.toml"], 2),
        (&["serve", "--data", "/dev/null/data", "--listen", "127.0.0.1:0"], 1),
    ] {
        let finished = run(arguments);
        assert_eq!(finished.status.code(), Some(status), "{arguments:?}: {finished:?}");
        let last = finished.lines.last().expect("the command prints an error");
        assert!(last.starts_with("quorate: "), "{arguments:?}: {finished:?}");
    }
    assert!(run(&["--version"]).lines[0].starts_with("quorate "));
}

#[test]
fn the_version_is_the_second_word_and_the_commit_follows() {
    let line = run(&["--version"]).lines.concat();
    let rest = line.strip_prefix(concat!("quorate ", env!("CARGO_PKG_VERSION"))).expect(&line);
    let git_dir = concat!("--git-dir=", env!("CARGO_MANIFEST_DIR"), "/../.git");
    let is_commit = |name: &str| tests::installed::runs("git", &[git_dir, "cat-file", "commit", name]);
    // `HEAD` may have moved since the build, so only check that the version names an existing commit.
    let commit = rest.strip_prefix(" (").and_then(|rest| rest.strip_suffix(')'));
    assert_eq!(commit.is_some_and(is_commit), is_commit("HEAD"), "{line}");
}

#[test]
fn a_recipe_takes_its_keys() {
    let recipe = Recipe::load(&data("recipe.toml")).expect("the released recipe loads");
    assert_eq!((recipe.name.as_str(), recipe.nodes, recipe.settles_ms), ("ours", 2, 100));
}
