//! Runs the commands at one node of a cluster, on clients that are connected to the others.

use super::nodes::{Nodes, eventually};
use crate::support::Client;
use serde_json::{Value, json};

/// A client identifier with HTML, an escape sequence and characters that are special in URLs.
const HOSTILE: &str = "<img/src=x>\u{1b}[2J&id=../#";
const ESCAPED: &str = "<img/src=x>\\u{1b}[2J&id=../#";

/// Runs a command at node 1, until its result covers all nodes.
fn text(nodes: &Nodes, line: &str) -> String {
    let is_complete =
        |stdout: &str| !stdout.contains("incomplete") && !stdout.contains("\"is_complete\":false");
    let run = || nodes.run(&format!("{line} --config 1.toml"));
    let stdout = eventually(run, |ended| ended.status.success() && is_complete(&ended.stdout)).stdout;
    assert!(!stdout.contains('\u{1b}'), "{line}: {stdout:?}");
    stdout
}

fn json(nodes: &Nodes, line: &str) -> Value {
    serde_json::from_str(&text(nodes, &format!("{line} --json"))).expect("JSON")
}

/// The values of `field` on all pages of the list at `path`, two to a page.
fn paged(nodes: &Nodes, path: &str, field: &str) -> Value {
    let (mut values, mut cursor) = (Vec::new(), Some(String::new()));
    while let Some(after) = cursor {
        let get = || nodes.nodes[1].get(&format!("{path}&limit=2&cursor={after}"));
        let page = eventually(get, |page| page["is_complete"] == true);
        values.extend(page["items"].as_array().expect("items").iter().map(|item| item[field].clone()));
        cursor = page["next_cursor"].as_str().map(str::to_owned);
    }
    values.into()
}

#[test]
fn commands_act_on_the_whole_cluster() {
    let mut nodes = Nodes::start(3);
    let mqtt = |node: usize| nodes.nodes[node - 1].mqtt;
    let (mut hostile, _) = Client::connect(mqtt(3), HOSTILE, false, None);
    hostile.subscribe("lab/#");
    let (mut sensor, _) = Client::connect(mqtt(2), "sensor", true, None);
    let _bystander = Client::connect(mqtt(1), "bystander", true, None);
    assert_eq!(paged(&nodes, "clients?", "client"), json!([HOSTILE, "bystander", "sensor"]));
    assert!(text(&nodes, "clients list --search IMG").contains(ESCAPED));
    assert_eq!(json(&nodes, "clients list --address 192.0.2.0/24")["total"], 0);
    let client = json(&nodes, &format!("clients show {HOSTILE}"));
    assert_eq!((&client["node"], &client["filters"][0]["filter"]), (&json!(3), &json!("lab/#")));

    let unconfirmed = nodes.run(&format!("clients kick {HOSTILE} --config 1.toml"));
    assert!(unconfirmed.sentence(2).contains(ESCAPED), "{unconfirmed:?}");
    hostile.ping();
    assert_eq!(text(&nodes, &format!("clients kick {HOSTILE} --yes")), "disconnected 1 client\n");
    hostile.rest();
    let show = format!("sessions show {HOSTILE}");
    eventually(|| text(&nodes, &show), |shown| shown.contains("offline for "));

    (1..=5).for_each(|number| sensor.publish(&format!("lab/{number}"), "<b>\u{1b}[31m", true));
    nodes.write("binary", [0xFF, 0]);
    assert_eq!(
        text(&nodes, "publish lab/raw --file binary --qos 1 --retain"),
        "published 2 bytes to lab/raw\n"
    );
    text(&nodes, "publish other -21.5 --retain --qos 1");
    let session = eventually(|| json(&nodes, &show), |session| session["messages"] == 6);
    assert_eq!(session["queued"].as_array().map(Vec::len), Some(6));
    assert!(text(&nodes, &show).contains("<b>\\u{1b}[31m"));
    assert!(text(&nodes, "sessions list").contains(ESCAPED));
    assert_eq!(paged(&nodes, "sessions?search=img", "messages"), json!([6]));
    assert_eq!(paged(&nodes, "subscriptions?", "filter"), json!(["lab/#"]));
    let topics = json!(["lab/1", "lab/2", "lab/3", "lab/4", "lab/5", "lab/raw", "other"]);
    assert_eq!(paged(&nodes, "retained?", "topic"), topics);
    assert_eq!(json(&nodes, "retained show lab/raw")["payload_base64"], "/wA=");

    assert!(nodes.run("retained delete lab/+ --config 1.toml").sentence(2).contains("6 retained messages"));
    assert_eq!(text(&nodes, "retained delete lab/+ --yes"), "deleted 6 retained messages\n");
    assert_eq!(paged(&nodes, "retained?", "text"), json!(["-21.5"]));
    assert_eq!(text(&nodes, &format!("sessions delete {HOSTILE} --yes")), "deleted 1 session\n");
    assert_eq!(Client::connect(mqtt(2), HOSTILE, false, None).1, [0, 0], "no session is present");
    sensor.ping();

    let has_all_nodes = |history: &Value| {
        history["samples"].as_array().expect("samples").iter().any(|sample| sample["nodes"][2].is_object())
    };
    eventually(|| nodes.nodes[0].get("history"), has_all_nodes);

    nodes.nodes.pop().expect("node 3").process.kill();
    let kicked = nodes.run("clients kick sensor --yes --config 1.toml");
    assert!(kicked.stderr.contains("node 3 did not respond") && !kicked.status.success(), "{kicked:?}");
    assert!(nodes.succeed("clients list --config 1.toml").contains("incomplete"));
}

#[test]
fn commands_and_top_work_over_tls() {
    let nodes = Nodes::start(1);
    let (mut client, _) = Client::connect(nodes.nodes[0].mqtt, "lamp", true, None);
    client.subscribe("light");
    let url = format!("--url https://{}", nodes.nodes[0].https);
    let trusted = format!("{url} --ca-file certs/ca.crt --token-file");
    assert!(nodes.succeed(&format!("top --once {trusted} monitoring-token")).contains("lamp"));
    let read_only = nodes.run(&format!("publish light off --qos 1 {trusted} monitoring-token"));
    assert!(read_only.sentence(1).contains("read-only"), "{read_only:?}");
    nodes.succeed("certs other node");
    let untrusted = nodes
        .run(&format!("publish light off --qos 1 {url} --ca-file other/ca.crt --token-file admin-token"));
    assert!(untrusted.sentence(1).contains("TLS handshake"), "{untrusted:?}");
    nodes.succeed(&format!("publish light on --qos 1 {trusted} admin-token"));
    assert_eq!(client.message("light"), "on");
}

#[test]
fn reload_replaces_the_admin_token_unless_the_new_file_is_invalid() {
    let nodes = Nodes::start(1);
    let url = format!("--url http://{}", nodes.nodes[0].http);
    let is_accepted = |file| nodes.run(&format!("publish a b {url} --token-file {file}")).status.success();
    nodes.write("old", "admin-0123456789abcdef");
    nodes.write("admin-token", "");
    assert!(nodes.run("config reload --config 1.toml").stdout.contains("is shorter than"));
    assert!(is_accepted("old"));

    nodes.write("admin-token", "admin-fedcba9876543210");
    assert!(nodes.succeed("config reload --config 1.toml").contains("reloaded the tokens"));
    assert_eq!(["old", "admin-token"].map(is_accepted), [false, true]);
}
