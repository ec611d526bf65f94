//! Finds blocked and shared queues with `quorate sessions`, and hears of the messages that are dropped.

use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, Write as _};
use tests::installed::are_installed;
use tests::{Client, Cluster, ConnectExt as _, Process, eventually, poll_until, quorate_binary, v3};

const GROUP: &str = "$share/store/+/heat";

fn ask(nodes: &Cluster, line: &str) -> Value {
    nodes.json(&format!("sessions {line} --config 1.toml"))
}

/// Creates a durable session with a subscription, and waits until it is offline.
fn subscribe_and_leave(nodes: &Cluster, client_id: &str, filter: &str) {
    Client::when_available(nodes.address(1), &v3(client_id).durable()).subscribe_and_leave(filter);
    eventually(|| ask(nodes, &format!("show {client_id}"))["connected_to"].is_null());
}

fn next_alert(operator: &mut Client) -> String {
    let alert: Value = serde_json::from_slice(&operator.take_message().payload).expect("JSON");
    alert["text"].as_str().expect("a text").to_owned()
}

#[test]
fn a_group_is_listed_with_its_queue_whose_drop_is_announced_and_raises_an_alert() {
    let nodes = Cluster::builder(3).shards(3).start();
    ["first", "last"].into_iter().for_each(|worker| subscribe_and_leave(&nodes, worker, GROUP));
    let mut operator = Client::when_available(nodes.address(2), &v3("operator"));
    operator.subscribe("$SYS/alerts/messages_dropped");
    (0..12).for_each(|room| operator.publish(&format!("room-{room}/heat"), "21"));

    let list = poll_until(|| ask(&nodes, "list --sort messages"), |list| list["is_complete"] == true);
    let group = &list["items"][0];
    assert_eq!(json!([list["total"], group["client"], group["messages"]]), json!([4, GROUP, 12]));
    assert_eq!(ask(&nodes, &format!("show {GROUP}"))["group"]["clients"], json!(["first", "last"]));
    assert_eq!(ask(&nodes, "show last")["groups"][0]["messages"], 12);
    assert!(nodes.succeed("sessions list --config 2.toml").contains("0 of 2 members connected"));

    let delete = |arguments: &str| nodes.run(&format!("sessions delete {arguments} --config 3.toml"));
    delete(GROUP).assert_error(1, "ends with its last member");
    delete("first").assert_error(2, " 0 queued messages;");
    delete("first --yes").assert_success();
    eventually(|| ask(&nodes, "show last")["groups"][0]["group"]["members"] == 1);
    delete("last").assert_error(2, &format!(" 12 queued messages, including 12 of \"{GROUP}\""));
    let deleted = delete("last --yes").assert_success();
    assert!(
        deleted.stderr.starts_with("deleting the session of \"last\" with 12 queued"),
        "{}",
        deleted.stderr
    );
    assert_eq!(deleted.stdout, "deleted 1 session with 12 queued messages\n");
    let alert = next_alert(&mut operator);
    assert!(
        alert.contains("the last member left") && alert.contains("shared subscription \"store"),
        "{alert}"
    );
}

#[test]
fn a_clean_session_is_not_listed_after_its_disconnect() {
    let nodes = Cluster::builder(3).shards(3).start();
    let listed_after_disconnect = || {
        Client::when_available(nodes.address(2), &v3("sensor")).disconnect();
        ask(&nodes, "list")["total"].clone()
    };
    // A leader change can delay the end of the session, so a series may need another attempt.
    poll_until(
        || [(); 5].map(|()| listed_after_disconnect()),
        |totals| totals.iter().all(|total| total == 0),
    );
}

#[test]
fn selected_offline_sessions_are_deleted_in_bulk() {
    let nodes = Cluster::builder(3).shards(3).start();
    let connect = |id: &str| Client::when_available(nodes.address(1), &v3(id).durable());
    // The command needs two pages for these.
    (0..260).for_each(|number| connect(&format!("probe-{number}")).disconnect());
    subscribe_and_leave(&nodes, "probe-logger", "lab/#");
    subscribe_and_leave(&nodes, "old-probe-1", GROUP);
    let mut connected = connect("probe-live");
    connected.publish("lab/door", "open");
    eventually(|| ask(&nodes, "delete --offline-for 1s --dry-run")["total"] == 262);
    assert_eq!(ask(&nodes, "delete --search OLD --dry-run")["items"][0]["client"], "old-probe-1");

    let delete = |arguments: &str| nodes.run(&format!("sessions delete {arguments} --config 2.toml"));
    for invalid in ["--yes", "--prefix= --yes", "probe-1 --offline --yes", "probe-1 --dry-run --yes"] {
        assert_eq!(delete(invalid).status.code(), Some(2), "{invalid}");
    }
    assert!(delete("--offline-for 30 --yes").stderr.contains("add a unit"));
    assert!(delete("--offline-for 6m --yes").stderr.contains("minutes or months"));
    assert_eq!(ask(&nodes, "delete --prefix probe- --empty --dry-run")["total"], 260);
    for unmet in ["--offline-for 1h", "--user alice", "--search old"] {
        delete(&format!("--prefix probe- {unmet} --yes")).assert_error(1, "nothing was deleted");
    }
    delete("--prefix probe-").assert_error(2, "261 offline sessions with 1 queued message");
    assert_eq!(
        ask(&nodes, "delete --prefix probe- --yes"),
        json!({ "deleted": 261, "messages": 1, "skipped": 0 })
    );
    assert_eq!(ask(&nodes, "list --search probe")["total"], 2);
    assert_eq!(ask(&nodes, "delete --offline --yes")["deleted"], 1);
    connected.ping();
}

#[test]
fn a_bulk_deletion_keeps_sessions_that_reconnect_or_appear_during_its_question() {
    if !are_installed(&["script"]) {
        return;
    }
    let nodes = Cluster::builder(1).standalone_if_single().start();
    ["gone", "returning"].into_iter().for_each(|client| subscribe_and_leave(&nodes, client, "lab/#"));
    let (input, mut keyboard) = io::pipe().expect("a pipe");
    let screen = File::create(nodes.path("screen")).expect("the directory is writable");
    let mut terminal = nodes.program("script", "--quiet --return /dev/null --command");
    terminal.arg(format!("'{}' sessions delete --offline --config 1.toml", quorate_binary().display()));
    let deletion = Process::spawn(terminal.stdin(input).stdout(screen));
    poll_until(|| nodes.read("screen"), |text| text.contains("This will delete 2 offline sessions"));

    let mut returning = Client::connect(nodes.address(1), v3("returning").durable());
    subscribe_and_leave(&nodes, "new", "lab/#");
    keyboard.write_all(b"y\n").expect("the terminal is open");
    deletion.finish().assert_success();
    assert!(nodes.read("screen").contains("deleted 1 session with 0 queued messages; skipped 1"));
    assert_eq!(ask(&nodes, "list")["total"], 2);
    returning.ping();
}

#[test]
fn the_list_shows_the_node_and_all_subscriptions_of_a_connected_client() {
    for last in [1, 3] {
        let nodes = Cluster::builder(last).standalone_if_single().shards(3).start();
        let _clients = [v3("clean"), v3("durable").durable()].map(|connect| {
            let mut client = Client::when_available(nodes.address(last), &connect);
            ["lab/#", "office/door", GROUP].into_iter().for_each(|filter| client.subscribe(filter));
            client
        });
        for client in ["clean", "durable"] {
            let list =
                poll_until(|| ask(&nodes, &format!("list --search {client}")), |list| list["total"] == 1);
            for session in [&list["items"][0], &ask(&nodes, &format!("show {client}"))] {
                assert_eq!(
                    json!([session["connected_to"], session["subscriptions"]]),
                    json!([last, 3]),
                    "{session}"
                );
            }
        }
    }
}

#[test]
fn a_blocked_logger_is_reported_and_its_message_is_moved_aside() {
    const TOPIC: &str = "lab/pump\n";
    let nodes = Cluster::builder(3).shards(3).start();
    subscribe_and_leave(&nodes, "logger", "lab/#");
    let mut operator = Client::when_available(nodes.address(2), &v3("operator"));
    operator.subscribe("$SYS/alerts/session_stuck");
    operator.publish(TOPIC, "on");
    for node in nodes.nodes() {
        nodes.run("sessions skip logger --config 2.toml").assert_error(1, "retransmitted message");
        let mut logger = Client::when_available(nodes.address(node), &v3("logger").durable());
        assert_eq!(logger.next_message().topic, TOPIC);
        logger.disconnect();
    }
    operator.publish("lab/freezer", "-80");
    assert!(next_alert(&mut operator).starts_with("client \"logger\" keeps closing"));
    assert_eq!(ask(&nodes, "show logger")["stuck_on"]["message"]["topic"], TOPIC);

    assert_eq!(ask(&nodes, "skip logger")["topic"], TOPIC);
    let mut logger = Client::when_available(nodes.address(3), &v3("logger").durable());
    assert_eq!(logger.take_message().topic, "lab/freezer");
    let kept = &ask(&nodes, "dead-letters logger")["items"][0]["message"];
    assert_eq!(json!([kept["topic"], kept["text"]]), json!([TOPIC, "on"]));
    assert!(!nodes.succeed("bridges --config 1.toml").contains("logger"));
    assert_eq!(ask(&nodes, "discard logger --yes")["messages"], 1);
    assert_eq!(ask(&nodes, "dead-letters logger")["total"], 0);
}

#[test]
fn the_option_refuses_a_topic_with_a_line_feed() {
    let config = "[validation]\nrefuse_control_characters = true";
    let nodes = Cluster::builder(1).standalone_if_single().config(config).start();
    let mut pump = Client::when_available(nodes.address(1), &v3("pump"));
    assert!(pump.try_publish(tests::qos1("lab/pump\n", "on")).is_err());
    assert!(nodes.succeed("devices problems --config 1.toml").contains("U+000A"));
}
