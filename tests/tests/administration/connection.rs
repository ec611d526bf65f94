//! Every administrative command reaches a cluster through the same options.

use super::{ADMIN, MONITOR, start};
use rustix::process::Signal;
use std::net::Ipv4Addr;
use tests::http::{self, MockServer};
use tests::installed::has_loopback_network;
use tests::{FinishedProcess, Workdir, await_ready, eventually, free_address, run, send_signal};

const OPTIONS: [&str; 5] = ["--connection", "--config", "--url", "--token-file", "--ca-file"];

/// The commands that do not administer a running cluster.
const LOCAL: &str = "deploy upgrade configure renew reboot add-host replace-host dev prepare install serve config check \
                     join passwd certs import-mosquitto import-acl bench completions man";

fn run_with_variable(dir: &Workdir, file: &str, line: &str) -> FinishedProcess {
    run(dir.command(line).env("QUORATE_CONNECTION", file))
}

/// The names of the commands that `help` lists.
fn subcommands(help: &str, is_root: bool) -> Vec<&str> {
    let is_list =
        |section: &&str| section.starts_with("Commands:") || is_root && !section.starts_with("Examples:");
    let lines = help.split("\n\n").filter(is_list).flat_map(str::lines);
    let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| name.starts_with(char::is_alphabetic) && *name != "help").collect()
}

#[test]
fn every_command_is_in_a_group_and_takes_the_connection_options() {
    let dir = Workdir::new();
    let root = dir.succeed("--help");
    assert!(root.contains("\nRun nodes by hand:\n  dev ") && !root.contains("Commands:"), "{root}");
    assert!(root.lines().all(|line| line.len() <= 100), "{root}");
    let mut pending: Vec<String> = subcommands(&root, true).into_iter().map(str::to_owned).collect();
    let mut visited = 0;
    while let Some(command) = pending.pop() {
        let help = dir.succeed(&format!("{command} --help"));
        let section = help.split_once("\nConnection:\n").map_or("", |(_, section)| section);
        let has_all = OPTIONS.iter().all(|option| section.contains(&format!("{option} <")));
        assert_eq!(has_all, !LOCAL.split(' ').any(|local| local == command), "{help}");
        pending.extend(subcommands(&help, false).iter().map(|name| format!("{command} {name}")));
        visited += 1;
    }
    dir.succeed("man pages");
    let pages = dir.path("pages").read_dir().expect("the pages were written").count();
    assert_eq!(visited + 1, pages, "each command with a manual page is listed in the help");
}

#[test]
fn a_saved_connection_works_while_its_first_node_is_down() {
    if !has_loopback_network() {
        return;
    }
    let dir = Workdir::new();
    dir.write("passwords", "");
    dir.prepare("", &[1, 2, 3].map(|host| Ipv4Addr::new(127, 0, 0, host)));
    let mut nodes = [1, 2, 3].map(|node| dir.start(&format!("serve --config lab/node-{node}/quorate.toml")));
    await_ready(&mut nodes);
    let saved = |line: &str| run_with_variable(&dir, "lab/connection.toml", line);
    let output = |line: &str| saved(line).assert_success().stdout;
    let webhook = MockServer::start(|_| (200, String::new()));
    let set = format!("alerts destinations set chat --webhook {}", webhook.url());
    eventually(|| saved(&set).status.success());
    output("config reload");
    saved("invite lab").assert_error(2, "the IP address or name of the new host");
    dir.succeed("invite lab --hours 2 127.0.0.4");

    // A frozen node accepts connections, but never responds.
    let [first, _second, _third] = nodes;
    send_signal(first.pid(), Signal::STOP);
    output("users list");
    first.kill();
    eventually(|| saved("publish kept 1 --qos 1 --retain").status.success());
    eventually(|| saved("health").status.success());
    eventually(|| output("members").contains("node 1 cannot be reached"));
    assert!(output("top").contains("2 of 3 nodes up"));
    assert_eq!(output("alerts test"), "chat: delivered\n");
    for command in ["clients", "sessions", "retained", "users", "acl", "bans", "revocations", "limits"] {
        dir.succeed(&format!("{command} list --connection lab/connection.toml"));
    }
    output("bridges");
    output("backup saved");
    saved("restore saved").assert_error(1, "empty");

    let mut joined = dir.start(&format!("join {}", output("invite 127.0.0.4")));
    joined.expect_line("cluster ready");
    let file = dir.read("lab/connection.toml");
    let urls: Vec<&str> = file.split('"').filter(|text| text.starts_with("http://")).collect();
    assert_eq!(urls.len(), 4, "{file}");
    assert!(output(&format!("members leave 1 --url {}", urls[3])).contains("node 1 leaves"));
    saved(&format!("health --url {}", urls[0])).assert_error(1, "Connection refused");
}

#[test]
fn members_works_over_https_and_changes_need_the_admin_token() {
    let nodes = start(3);
    let url = format!("--url https://{} --ca-file certs/ca.crt", nodes.https_address(2));
    let with_token = |line: &str, token: &str| nodes.run(&format!("{line} {url} --token-file {token}"));
    eventually(|| {
        with_token("members", "monitoring-token").assert_success().stdout == nodes.members(1, "").stdout
    });
    nodes.run(&format!("members {url}")).assert_error(1, "--token-file");
    with_token("members drain 1", "monitoring-token").assert_error(1, "read-only");
    assert_eq!(with_token("members drain 1", "admin-token").error(1), nodes.members(1, "drain 1").error(1));

    // Only status queries and changes are relayed. This body encodes a member call.
    let status = |method, route: &str, token, body| {
        http::request(nodes.http_address(1), method, &format!("/api/v1/members/{route}"), token, body)
            .status()
    };
    assert_eq!(status("POST", "change?node=2", ADMIN, "\x01\0\x05\x01a\x02{}"), 400);
    assert_eq!(status("GET", "view?node=2&part=clients", MONITOR, ""), 400);

    // On another host, neither the node's admin socket nor its loopback listener exists.
    let (closed, open) = (free_address(), nodes.https_address(1));
    let config = format!(
        "[monitoring]\nlisten = ['{closed}']\nlisten_tls = ['{open}']\ntoken_file = 'monitoring-token'"
    );
    nodes.write("copy.toml", config);
    nodes.succeed("users list --config copy.toml --ca-file certs/ca.crt");
}

#[test]
fn health_and_top_need_no_monitoring_section() {
    let dir = Workdir::new();
    let (node, _) = dir.serve("data = 'data'");
    eventually(|| dir.run("health --config q.toml").stdout == "ready\n");
    let top = run_with_variable(&dir, "overridden.toml", "top --config q.toml").assert_success();
    assert!(top.stdout.contains("1 of 1 node up"), "{top:?}");
    dir.write("token", "unused");
    dir.succeed("users list --config q.toml --token-file token");
    node.stop();
    dir.run("health --config q.toml").assert_error(1, "admin socket");
}

#[test]
fn a_ready_node_is_preferred_and_unlisted_urls_get_no_token() {
    let dir = Workdir::new();
    let [unready, ready, unlisted] =
        [503, 200, 200].map(|status| MockServer::start(move |_| (status, "drained".to_owned())));
    dir.write("token", "secret");
    let health = |urls: [String; 2], options: &str| {
        dir.write("c.toml", format!("urls = {urls:?}\ntoken_file = 'token'"));
        run_with_variable(&dir, "c.toml", &format!("health {options}"))
    };
    let closed = || free_address().to_string();
    health([unready.url(), ready.url()], "").assert_success();
    health([closed(), unready.url()], "").assert_error(1, "not ready: drained");
    health([closed(), closed()], "").assert_error(1, "no node responds");
    health([closed(), closed()], &format!("--url {}", unlisted.url())).assert_success();
    assert!(!unlisted.requests.try_recv().expect("a request").head.contains("secret"));
}

#[test]
fn unusable_connection_files_are_explained() {
    let dir = Workdir::new();
    for (text, expected) in [
        ("urls = []", "`urls` is empty"),
        ("\nlisten = []", "line 2: unknown field `listen`"),
        ("a-secret-token", "line 1"),
        ("urls = ['mqtt://127.0.0.1']", "does not start with http://"),
    ] {
        dir.write("c.toml", text);
        let finished = dir.run("members --connection c.toml");
        finished.assert_error(2, expected);
        assert!(!finished.stderr.contains("a-secret-token"));
    }
    dir.run("users --config q.toml list --connection c.toml").assert_error(2, "pass only one");
}
