//! Runs the commands at one node of a cluster, on clients that are connected to the others.

use super::{get, start};
use serde_json::{Value, json};
use tests::{Client, Cluster, ConnectExt as _, connack, poll_until, v3};

/// A client identifier with HTML, an escape sequence and characters that are special in URLs.
const HOSTILE: &str = "<img/src=x>\u{1b}[2J&id=../#";
const ESCAPED: &str = "<img/src=x>\\u{1b}[2J&id=../#";

/// Repeats a command at node 1 until its result covers all nodes, and returns its output.
fn text(nodes: &Cluster, line: &str) -> String {
    let is_complete =
        |stdout: &str| !stdout.contains("incomplete") && !stdout.contains("\"is_complete\":false");
    let run = || nodes.run(&format!("{line} --config 1.toml"));
    let stdout =
        poll_until(run, |finished| finished.status.success() && is_complete(&finished.stdout)).stdout;
    assert!(!stdout.contains('\u{1b}'), "{line}: {stdout:?}");
    stdout
}

fn json(nodes: &Cluster, line: &str) -> Value {
    serde_json::from_str(&text(nodes, &format!("{line} --json"))).expect("JSON")
}

/// The values of `field` on all pages of the list at `path`, two to a page.
fn paged(nodes: &Cluster, path: &str, field: &str) -> Value {
    let (mut values, mut cursor) = (Vec::new(), Some(String::new()));
    while let Some(after) = cursor {
        let get = || get(nodes.http_address(2), &format!("{path}&limit=2&cursor={after}"));
        let page = poll_until(get, |page| page["is_complete"] == true);
        values.extend(page["items"].as_array().expect("items").iter().map(|item| item[field].clone()));
        cursor = page["next_cursor"].as_str().map(str::to_owned);
    }
    values.into()
}

#[test]
fn commands_act_on_the_whole_cluster() {
    let mut nodes = start(3);

    let mut hostile = Client::connect(nodes.address(3), v3(HOSTILE).durable());
    hostile.subscribe("lab/#");
    let mut sensor = Client::connect(nodes.address(2), v3("sensor"));
    let started_ms = real_runtime::wall_time().as_millis();
    let _bystander = Client::connect(nodes.address(1), v3("bystander"));
    assert_eq!(paged(&nodes, "clients?", "client"), json!([HOSTILE, "bystander", "sensor"]));
    assert!(text(&nodes, "clients list --search IMG").contains(ESCAPED));
    assert_eq!(json(&nodes, "clients list --address 192.0.2.0/24")["total"], 0);
    let client = json(&nodes, &format!("clients show {HOSTILE}"));
    assert_eq!((&client["node"], &client["filters"][0]["filter"]), (&json!(3), &json!("lab/#")));

    let unconfirmed = nodes.run(&format!("clients kick {HOSTILE} --config 1.toml"));
    unconfirmed.assert_error(2, ESCAPED);
    hostile.ping();
    assert_eq!(text(&nodes, &format!("clients kick {HOSTILE} --yes")), "disconnected 1 client\n");
    hostile.await_close();
    let show = format!("sessions show {HOSTILE}");
    poll_until(|| text(&nodes, &show), |shown| shown.contains("offline for "));

    (1..=5).for_each(|number| sensor.publish_retained(&format!("lab/{number}"), "<b>\u{1b}[31m"));
    nodes.write("binary", [0xFF, 0]);
    assert_eq!(
        text(&nodes, "publish lab/raw --file binary --qos 1 --retain"),
        "published 2 bytes to lab/raw\n"
    );
    text(&nodes, "publish other -21.5 --retain --qos 1");
    let session = poll_until(|| json(&nodes, &show), |session| session["messages"] == 6);
    assert_eq!(session["queued"].as_array().map(Vec::len), Some(6));
    assert!(text(&nodes, &show).contains("<b>\\u{1b}[31m"));
    assert!(text(&nodes, "sessions list").contains(ESCAPED));
    assert_eq!(paged(&nodes, "sessions?search=img", "messages"), json!([6]));
    assert_eq!(paged(&nodes, "subscriptions?", "filter"), json!(["lab/#"]));
    let topics = json!(["lab/1", "lab/2", "lab/3", "lab/4", "lab/5", "lab/raw", "other"]);
    assert_eq!(paged(&nodes, "retained?", "topic"), topics);
    assert_eq!(json(&nodes, "retained show lab/raw")["payload_base64"], "/wA=");
    for message in [&session["queued"][0], &json(&nodes, "retained show lab/raw")] {
        let arrived_ms = message["arrived_ms"].as_u64().expect("an arrival time");
        assert!((started_ms..real_runtime::wall_time().as_millis()).contains(&arrived_ms), "{message}");
        assert!(message["age_s"].is_u64(), "{message}");
    }
    assert!(text(&nodes, "retained list").contains(" s\n"), "the list shows ages");

    nodes.run("retained delete lab/+ --config 1.toml").assert_error(2, "6 retained messages");
    assert_eq!(text(&nodes, "retained delete lab/+ --yes"), "deleted 6 retained messages\n");
    nodes.run("retained delete lab/+ --yes --config 1.toml").assert_error(1, "no retained message matches");
    nodes.run("sessions discard nobody --yes --config 1.toml").assert_error(1, "nothing was deleted");
    nodes.run("sessions delete nobody --config 1.toml").assert_error(1, "no session");
    assert_eq!(paged(&nodes, "retained?", "text"), json!(["-21.5"]));
    assert!(text(&nodes, &format!("sessions delete {HOSTILE} --yes")).starts_with("deleted 1 session with "));
    assert_eq!(
        connack(nodes.address(2), v3(HOSTILE).durable()),
        [0, 0],
        "the deleted session must not be resumed"
    );
    sensor.ping();

    let has_all_nodes = |history: &Value| {
        history["samples"].as_array().expect("samples").iter().any(|sample| sample["nodes"][2].is_object())
    };
    poll_until(|| get(nodes.http_address(1), "history"), has_all_nodes);

    nodes.kill(3);
    let kicked = nodes.run("clients kick sensor --yes --config 1.toml");
    assert!(kicked.stderr.contains("node 3 did not respond") && !kicked.status.success(), "{kicked:?}");
    assert!(nodes.succeed("clients list --config 1.toml").contains("incomplete"));
}

#[test]
fn commands_and_top_work_over_tls() {
    let nodes = start(1);
    let mut client = Client::connect(nodes.address(1), v3("lamp"));
    client.subscribe("light");
    let url = format!("--url https://{}", nodes.https_address(1));
    let trusted = format!("{url} --ca-file certs/ca.crt --token-file");
    assert!(nodes.succeed(&format!("top --once {trusted} monitoring-token")).contains("lamp"));
    let read_only = nodes.run(&format!("publish light off --qos 1 {trusted} monitoring-token"));
    read_only.assert_error(1, "read-only");
    nodes.succeed("certs other node");
    let untrusted = nodes
        .run(&format!("publish light off --qos 1 {url} --ca-file other/ca.crt --token-file admin-token"));
    untrusted.assert_error(1, "TLS handshake");
    nodes.succeed(&format!("publish light on --qos 1 {trusted} admin-token"));
    assert_eq!(client.next_payload("light"), "on");
}

#[test]
fn reload_replaces_the_admin_token_unless_the_new_file_is_invalid() {
    let nodes = start(1);
    let url = format!("--url http://{}", nodes.http_address(1));
    let is_accepted = |file| nodes.run(&format!("publish a b {url} --token-file {file}")).status.success();
    nodes.write("old", "admin-0123456789abcdef");
    nodes.write("admin-token", "");
    assert!(nodes.run("config reload --config 1.toml").stdout.contains("is shorter than"));
    assert!(is_accepted("old"));

    nodes.write("admin-token", "admin-fedcba9876543210");
    assert!(nodes.succeed("config reload --config 1.toml").contains("reloaded the tokens"));
    assert_eq!(["old", "admin-token"].map(is_accepted), [false, true]);
}
