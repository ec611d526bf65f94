//! Finds broken devices with `quorate devices`, `topics` and `trace`, also after failures of nodes.

use super::{ADMIN, get, start};
use broker_core::codec::Packet;
use broker_core::codec::packet::{Connect, Will};
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use tests::{
    Client, Cluster, ConnectExt as _, Workdir, eventually, http, poll_until, qos1, return_code, v3, will,
};

const PASSWORD: &str = "correct-horse";
const CONFIG: &str = "password_file = 'passwords'\n[limits]\npacket_bytes_max = 2000\n\
    [[acl]]\nuser = 'sensor'\naccess = 'allow'\naction = 'all'\nfilter = 'lab/#'\n\
    [[acl]]\nuser = 'operator'\naccess = 'allow'\naction = 'subscribe'\nfilter = '$SYS/#'\n";

fn secured(count: u8) -> Cluster {
    let dir = Workdir::with_users(&[("sensor", PASSWORD), ("operator", PASSWORD)]);
    Cluster::builder(count).dir(&dir).standalone_if_single().shards(3).config(CONFIG).start()
}

fn login(nodes: &Cluster, node: u8, user: &str, client: &str) -> Client {
    Client::when_available(nodes.address(node), &v3(client).login((user, PASSWORD)))
}

fn ask(nodes: &Cluster, node: u8, line: &str) -> Value {
    nodes.json(&format!("{line} --config {node}.toml"))
}

/// The values at `pointer` in the items of a list.
fn column(list: &Value, pointer: &str) -> Value {
    list["items"].as_array().expect("items").iter().map(|item| item.pointer(pointer).cloned()).collect()
}

fn next_json(subscriber: &mut Client) -> (String, Value) {
    let message = subscriber.take_message();
    (message.topic.to_string(), serde_json::from_slice(&message.payload).expect("JSON"))
}

#[test]
fn five_causes_are_found_and_outlive_their_node() {
    let mut nodes = secured(3);
    let mut silent = login(&nodes, 1, "sensor", "e-silent");
    let mut publish = || {
        silent.publish("lab/freezer", "-80");
        let device = ask(&nodes, 1, "devices show e-silent");
        [&device["published"], &device["last_publish"]["time_ms"]]
            .map(|number| number.as_u64().expect("a number"))
    };
    let [mut published, first_ms] = publish();
    let (mut last_ms, mut pause_max_ms) = (first_ms, 1_000);
    // The device must become regular, even if the host stalls.
    eventually(|| {
        let previous_ms = last_ms;
        [published, last_ms] = publish();
        pause_max_ms = pause_max_ms.max(last_ms - previous_ms);
        published >= 5 && last_ms - first_ms >= 2 * pause_max_ms
    });
    silent.disconnect();
    assert_eq!(return_code(nodes.address(1), v3("a-password").login(("sensor", "wrong"))), Some(4));
    login(&nodes, 1, "sensor", "b-denied").publish("Lab/t", "1");
    let _twins = [1, 2, 1, 3].map(|node| login(&nodes, node, "sensor", "c-twin"));
    let mut large = login(&nodes, 1, "sensor", "d-large");
    large.send(Packet::Publish(qos1("lab/image", [0; 3_000])));
    large.await_close();
    let mut healthy = login(&nodes, 2, "sensor", "a-healthy");
    healthy.publish("lab/t", "21");

    let kinds = json!(["refused", "denied", "duplicate_id", "disconnected", "silent"]);
    let await_problems = |nodes: &Cluster, node| {
        poll_until(|| ask(nodes, node, "devices problems"), |list| column(list, "/problem/kind") == kinds)
    };
    await_problems(&nodes, 2);
    assert_eq!(ask(&nodes, 3, "devices list")["items"][5]["client"], "a-healthy");
    assert_eq!(ask(&nodes, 3, "clients show a-healthy")["device"]["last_publish"]["detail"], "lab/t");

    nodes.kill(1);
    nodes.start_joiner(4, "");
    nodes.members(2, &format!("replace 1 4 {}", nodes.peer_address(4))).assert_success();
    nodes.await_ready(4);
    let list = await_problems(&nodes, 4);
    assert_eq!(column(&list, "/published"), json!([0, 0, 0, 0, published]));
    assert_eq!(column(&list, "/denied"), json!([0, 1, 0, 0, 0]));
    let text = nodes.succeed("devices problems --config 4.toml");
    for cause in
        ["password is wrong; the user exists", "\"Lab/t\": no rule matches", "packet_bytes_max` is 2000"]
    {
        assert!(text.contains(cause), "{text}");
    }
}

#[test]
fn random_identifiers_have_one_row_that_all_nodes_forget() {
    let nodes = secured(3);
    let mut denied = login(&nodes, 1, "sensor", "denied");
    denied.publish("Lab/t", "1");
    for (node, client) in [(1, "board-3fa2"), (2, "board-91c0"), (3, "board-77de")] {
        assert_eq!(return_code(nodes.address(node), v3(client).login(("sensor", "wrong"))), Some(4));
    }
    let await_rows = |node, identifiers: Value| {
        poll_until(
            || ask(&nodes, node, "devices problems"),
            |list| column(list, "/problem/identifiers") == identifiers,
        )
    };
    assert_eq!(await_rows(2, json!([3, 1]))["unused_users"]["items"], json!(["operator"]));
    assert_eq!(column(&ask(&nodes, 2, "users list --logins"), "/last_login/detail"), json!([null, "denied"]));
    let clients = ask(&nodes, 2, "clients list");
    assert_eq!(["/published", "/denied"].map(|field| column(&clients, field)), [json!([0]), json!([1])]);

    assert_eq!(nodes.succeed("devices forget board-3fa2 --config 2.toml"), "forgot 3 records\n");
    await_rows(3, json!([1]));
    nodes.run("devices forget --search board --config 3.toml").assert_error(1, "no device matches");
}

#[test]
fn text_output_keeps_its_released_columns_and_lines() {
    fn cells(line: &str) -> Vec<&str> {
        line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect()
    }
    let nodes = secured(1);
    let mut device = login(&nodes, 1, "sensor", "esp");
    device.publish("Lab/t", "1");

    let output = nodes.run("devices problems --config 1.toml").assert_success();
    let rows: Vec<_> = output.stdout.lines().map(cells).collect();
    assert_eq!(rows.len(), 2, "{rows:?}");
    assert_eq!(rows[0], ["client", "last seen", "problem", "cause"]);
    assert!(rows[1][3].ends_with("no rule matches"), "{rows:?}");
    assert!(output.stderr.contains("1 user with no known login: operator"), "{}", output.stderr);

    let wide = nodes.succeed("devices problems --wide --config 1.toml");
    assert_eq!(Vec::from_iter(wide.lines().map(|line| cells(line)[4])), ["user", "sensor"]);

    let record = nodes.succeed("devices show esp --config 1.toml");
    assert_eq!(
        Vec::from_iter(record.lines().map(|line| cells(line)[0])).join(","),
        "client,user,address,state,last seen,last publish,last close,last refusal,logins,published,denied,\
         dropped,problem"
    );
}

#[test]
fn tls_on_a_plaintext_port_is_a_problem_but_an_idle_health_check_is_not() {
    let nodes =
        Cluster::builder(1).standalone_if_single().config("[limits]\nconnect_timeout_ms = 2000\n").start();
    let kinds_after = |bytes: &[u8]| {
        let mut socket = TcpStream::connect(nodes.address(1)).expect("the node listens");
        socket.write_all(bytes).expect("the socket is open");
        socket.read_to_end(&mut Vec::new()).expect("the node closes the connection");
        column(&ask(&nodes, 1, "devices problems"), "/problem/kind")
    };
    assert_eq!(kinds_after(b""), json!([]));
    assert!(nodes.run("devices problems --config 1.toml").stderr.contains("no problems found"));
    assert_eq!(kinds_after(b"\x16\x03\x01\x02\x00\x01"), json!(["handshake"]));
}

#[test]
fn a_silence_alert_fires_once_and_another_node_resolves_it() {
    let mut nodes = secured(3);
    let mut operator = login(&nodes, 3, "operator", "operator");
    operator.subscribe("$SYS/alerts/topic_silent");
    login(&nodes, 2, "sensor", "freezer").publish("lab/7/freezer", "-80");
    nodes.succeed("topics watch lab/+/freezer --after 3s --config 3.toml");
    let (_, alert) = next_json(&mut operator);
    assert_eq!(alert["about"], "lab/7/freezer");
    assert_eq!(ask(&nodes, 2, "topics watched")["items"][0]["silent"], json!(["lab/7/freezer"]));

    nodes.kill(1);
    let mut freezer = login(&nodes, 3, "sensor", "freezer");
    eventually(|| {
        freezer.publish("lab/7/freezer", "-79");
        ask(&nodes, 3, "topics watched")["items"][0]["silent"] == json!([])
    });
    nodes.succeed("topics unwatch lab/+/freezer --config 3.toml");
    let first = nodes.process(2).await_output("no message on");
    assert!(first.contains("resolved: "), "the new reporter has fired the alert again: {first}");
    nodes.run("topics watch lab/#/x --after 1m --config 3.toml").assert_error(2, "`filter` is invalid");
    nodes.run("topics forget lab/8/# --config 3.toml").assert_error(1, "watched topic");
}

#[test]
fn a_deletion_is_no_reading() {
    let nodes = start(1);
    let connect = |connect| Client::connect(nodes.address(1), connect);
    let mut freezer = connect(v3("freezer"));
    freezer.publish_retained("lab/freezer", "-80");
    connect(v3("door")).publish("lab/door", "");
    nodes.succeed("topics watch lab/+ --after 1h --config 1.toml");
    let records = || {
        let (device, topics) = (ask(&nodes, 1, "devices show freezer"), ask(&nodes, 1, "topics list lab"));
        let columns = ["/topic", "/messages", "/value/time_ms", "/value/text"].map(|at| column(&topics, at));
        let last = &device["last_publish"];
        json!([
            columns,
            last["time_ms"],
            last["detail"],
            column(&ask(&nodes, 1, "topics watched"), "/topics")
        ])
    };
    let before = records();
    assert_eq!(before[3], json!([2]), "an empty message without RETAIN is a reading");

    let mut listener = connect(v3("listener"));
    listener.subscribe("lab/freezer");
    assert_eq!(listener.take_message().payload, "-80");
    nodes.succeed("retained delete lab/freezer --yes --config 1.toml");
    let deletion = Will { retain: true, ..will("lab/freezer", "") };
    drop(connect(Connect { will: Some(deletion), ..v3("operator") }));
    freezer.publish_retained("lab/freezer", "");
    freezer.publish_retained("lab/unused", "");
    (0..3).for_each(|_| assert_eq!(listener.take_message().payload, ""));
    assert_eq!(records(), before);
    assert_eq!(ask(&nodes, 1, "devices show freezer")["published"], 3);
}

#[test]
fn presence_topics_follow_the_access_rules_and_quote_the_identifier() {
    const HOSTILE: &str = "a/+/\"#";
    let nodes = secured(3);
    let mut operator = login(&nodes, 1, "operator", "operator");
    operator.subscribe("$SYS/brokers/+/clients/+/+");
    let mut earlier = login(&nodes, 2, "sensor", "connected-while-off");
    assert_eq!(earlier.try_subscribe("$SYS/brokers/+/clients/#"), 0x80);
    assert_eq!(nodes.succeed("devices presence on --config 3.toml"), "presence topics are on\n");
    let device = login(&nodes, 2, "sensor", HOSTILE);
    let (topic, event) = next_json(&mut operator);
    assert_eq!(topic, "$SYS/brokers/2/clients/a%2F%2B%2F\"%23/connected");
    assert_eq!(
        json!([event["clientid"], event["username"], event["proto_ver"]]),
        json!([HOSTILE, "sensor", 4])
    );
    device.disconnect();
    let (topic, end) = next_json(&mut operator);
    assert!(topic.ends_with("%23/disconnected") && end["reason"] == "normal", "{topic} {end}");
    assert_eq!(
        json!([end["connected_at"], end["sockport"], end["protocol"], end["proto_name"]]),
        json!([event["connected_at"].as_u64().expect("a time"), nodes.address(2).port(), "mqtt", "MQTT"])
    );
}

#[test]
fn a_silence_rule_excludes_topics_at_all_nodes() {
    let nodes = secured(3);
    let mut freezer = login(&nodes, 2, "sensor", "freezer");
    ["lab/1/status", "lab/1/log", "lab/1/t"].iter().for_each(|topic| freezer.publish_retained(topic, "1"));
    let watch = |except: &str| nodes.run(&format!("topics watch lab/# --after 1s {except} --config 1.toml"));
    let await_silent = |count: usize| {
        let has_count =
            |list: &Value| list["items"][0]["silent"].as_array().is_some_and(|all| all.len() == count);
        poll_until(
            || ask(&nodes, 3, "topics watched"),
            |list| has_count(list) && list["items"][0]["topics"] == count,
        )
    };
    watch("--except lab/#/x").assert_error(2, "`except` is invalid");
    watch("--except #").assert_error(2, "excludes every topic");
    watch("--except lab/+/status --except lab/+/log").assert_success();
    let rule = &await_silent(1)["items"][0];
    assert_eq!(json!([rule["except"], rule["silent"]]), json!([["lab/+/status", "lab/+/log"], ["lab/1/t"]]));
    let output = nodes.run("topics watched --config 2.toml").assert_success();
    assert!(output.stdout.starts_with("filter") && !output.stdout.contains("status"), "{}", output.stdout);
    assert_eq!(output.stderr, "note: lab/# excludes lab/+/status, lab/+/log\n");

    let output = watch("--except lab/+/status").assert_success();
    assert!(output.stdout.contains("no longer excludes lab/+/log"), "{}", output.stdout);
    await_silent(2);
}

#[test]
fn a_refused_login_is_traced_without_its_password_and_recorded_across_a_restart() {
    let mut nodes = secured(1);
    let mut trace = nodes.start("trace esp --config 1.toml");
    eventually(|| {
        assert_eq!(return_code(nodes.address(1), v3("esp").login(("nobody\u{1b}", PASSWORD))), Some(4));
        trace.count_lines("-> node 1 CONNECT MQTT 3.1.1") > 0
    });
    trace.await_output("CONNACK [0x86] the user name or password is wrong; there is no such user");
    assert_eq!([PASSWORD, "\u{1b}"].map(|text| trace.count_lines(text)), [0, 0]);
    trace.kill();

    nodes.stop(1);
    nodes.append("1/activity", "damaged\n");
    nodes.start_all();
    nodes.process(1).await_output("cannot load some records");
    assert_eq!(ask(&nodes, 1, "devices show esp")["problem"]["kind"], "refused");
}

#[test]
fn the_topic_tree_merges_and_pages_the_topics_of_all_nodes() {
    let nodes = start(3);
    let long = "x".repeat(2_000);
    let messages =
        [(1, "lab/a", "old"), (2, "lab/a/x", "1"), (1, "lab/a-b", &long), (3, "/x", ""), (3, "lab/a", "new")];
    for (node, topic, payload) in messages {
        Client::connect(nodes.address(node), v3("sensor")).publish(topic, payload);
    }
    let address = nodes.http_address(2);
    let list = |query: &str| {
        poll_until(|| get(address, &format!("topics?{query}")), |list| list["is_complete"] == true)
    };
    assert_eq!(column(&list(""), "/topic"), json!(["", "lab"]));
    assert_eq!(column(&list("parent="), "/topic"), json!(["/x"]));
    assert_eq!(column(&list("search=X"), "/topic"), json!(["/x", "lab/a/x"]));
    let first = list("parent=lab&limit=1");
    let node = &first["items"][0];
    assert_eq!(
        json!([node["messages"], node["has_children"], node["value"]["text"]]),
        json!([3, true, "new"])
    );
    let second =
        list(&format!("parent=lab&limit=1&cursor={}", first["next_cursor"].as_str().expect("a cursor")));
    assert_eq!((column(&second, "/topic"), &second["next_cursor"]), (json!(["lab/a-b"]), &Value::Null));
    assert_eq!(get(address, "topic?topic=lab/a-b")["text"], long[..100]);
    assert_eq!(
        http::request(address, "GET", "/api/v1/topic?topic=lab/a-b", ADMIN, "").json()["text"],
        long[..1_024]
    );
}
