//! Runs `quorate recorder` against real brokers, and reads its database.

mod files;
mod random_actions;
mod setup;

use broker_core::codec::packet::Publish;
use broker_core::codec::{Packet, QoS, USER_PROPERTIES_MAX};
use quorate_process::Signal;
use rusqlite::Connection;
use rusqlite::types::FromSql;
use std::io::{Read as _, Write as _};
use std::iter::repeat_n;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use tests::installed::{are_installed, has_loopback_network};
use tests::small_disk::SmallDisk;
use tests::tls::encrypt;
use tests::{
    Client, Cluster, Process, Workdir, await_ready, bind_loopback, eventually, free_address, poll_until,
    qos1, quorate_binary, run, send_signal, succeed, v3, v5,
};

const CONFIG: &str = "data = 'data'\nlisten = ['127.0.0.1:0']\n";

fn open(dir: &Workdir) -> Connection {
    Connection::open(dir.path("r.db")).expect("the database opens")
}

fn column<T: FromSql>(dir: &Workdir, query: &str) -> Vec<T> {
    let connection = open(dir);
    let mut statement = connection.prepare(query).expect("a valid query");
    statement.query_map([], |row| row.get(0)).and_then(Iterator::collect).expect("readable rows")
}

fn name(dir: &Workdir) -> String {
    column::<String>(dir, "SELECT value ->> '$' FROM recorder_state WHERE key = 'name'").remove(0)
}

/// All payloads, once the last one is `last`.
fn payloads_until(dir: &Workdir, last: &str) -> Vec<String> {
    let read = || column::<String>(dir, "SELECT payload FROM readings ORDER BY id");
    poll_until(read, |payloads| payloads.last().is_some_and(|payload| payload == last))
}

fn record(dir: &Workdir, line: &str) -> Process {
    let mut recorder = dir.start(&format!("recorder {line}"));
    recorder.await_output("recording ");
    recorder
}

/// A node, and a database whose session has subscribed to `lab/#`.
fn subscribed() -> (Workdir, Process, SocketAddr) {
    let dir = Workdir::new();
    let (node, address) = dir.serve(CONFIG);
    dir.succeed("recorder lab/# r.db --config q.toml --setup-only");
    (dir, node, address)
}

#[test]
fn one_command_sets_up_a_secured_cluster_and_later_starts_need_no_token() {
    if !has_loopback_network() {
        return;
    }
    let dir = Workdir::new();
    dir.write("passwords", "");
    dir.prepare("", &[1, 2, 3].map(|host| Ipv4Addr::new(127, 0, 0, host)));
    dir.succeed("certs lab/certs alice");
    let mut nodes =
        [1, 2, 3].map(|node| dir.start_in(&format!("lab/node-{node}"), "serve --config quorate.toml"));
    let address = nodes[2].address_of("mqtts");
    await_ready(&mut nodes);
    let setup = "recorder alice/# r.db --connection lab/connection.toml --setup-only";
    let (first, second) = (dir.succeed(setup), dir.succeed(setup));
    for change in ["added the user", "added a rule", "saved the login"] {
        assert!(first.contains(change) && !second.contains(change), "{change}: {first}{second}");
    }
    let passwd = format!("users passwd {} --stdin --connection lab/connection.toml", name(&dir));
    dir.succeed_with_input(&passwd, "another password");
    eventually(|| dir.run(setup).stdout.contains("a new password"));
    // The last start shows that a refused filter does not replace the accepted one.
    dir.run("recorder other/# r.db --setup-only").assert_error(1, "explicit --connection");
    let mut sensor = Client::connect(encrypt(&dir.path("lab"), address, Some("alice")), v3("sensor"));
    sensor.send(Packet::Publish(Publish::new("alice/a", "QoS 0")));
    sensor.publish("alice/a", "QoS 1");

    let [first_node, _second, _third] = nodes;
    first_node.kill();
    dir.remove("lab/admin-token");
    let _recorder = record(&dir, "r.db");
    assert_eq!(payloads_until(&dir, "QoS 1"), ["QoS 0", "QoS 1"]);
}

#[test]
fn equal_readings_are_stored_once_each_across_kills_and_stops() {
    const READINGS: usize = 20_000;
    let (dir, _node, address) = subscribed();
    let mut sensor = Client::connect(address, v3("sensor"));
    for round in 0..4 {
        sensor.publish_batches(500, repeat_n(qos1("lab/a", "1"), READINGS / 4)).expect("accepted");
        let commits = || column::<i64>(&dir, "SELECT count(*) FROM recorder_deliveries");
        let before = commits();
        let recorder = dir.start("recorder r.db");
        eventually(|| commits() != before);
        if round == 2 {
            recorder.stop();
        } else {
            recorder.kill();
        }
    }
    sensor.publish("lab/a", "end");
    let _recorder = record(&dir, "r.db");
    assert_eq!(payloads_until(&dir, "end").len(), READINGS + 1);
}

#[test]
fn payloads_topics_and_properties_are_exact() {
    let (dir, _node, address) = subscribed();
    let payloads = [vec![], vec![0, 0xff, b'\n'], vec![0xfe; (16 << 20) - 100]];
    let topic = "lab/'\n\u{1b}é";
    let mut sensor = Client::connect(address, v5("sensor"));
    for payload in &payloads {
        let mut message = Publish { qos: QoS::ExactlyOnce, ..qos1(topic, payload) };
        message.properties.user =
            vec![("unit".into(), "K".into()), ("quorate-arrived-ms".into(), "1".into())];
        sensor.publish_message(message);
    }
    let _recorder = record(&dir, "r.db");
    eventually(|| column::<i64>(&dir, "SELECT count(*) FROM readings WHERE arrived_ms > 1") == [3]);
    assert!(column::<Vec<u8>>(&dir, "SELECT payload FROM messages ORDER BY id") == payloads);
    assert_eq!(column::<String>(&dir, "SELECT name FROM topics"), [topic]);
    assert_eq!(
        column::<String>(&dir, "SELECT DISTINCT properties FROM readings"),
        [r#"{"user":[["unit","K"]]}"#]
    );
}

#[test]
fn a_message_with_the_most_user_properties_is_stored() {
    let (dir, _node, address) = subscribed();
    let mut message = qos1("lab/a", "odd");
    message.properties.user = vec![("name".into(), "value".into()); USER_PROPERTIES_MAX];
    let mut sensor = Client::connect(address, v5("sensor"));
    sensor.publish_message(message);
    sensor.publish("lab/a", "end");
    let _recorder = record(&dir, "r.db");
    assert_eq!(payloads_until(&dir, "end"), ["odd", "end"]);
    let lengths = "SELECT json_array_length(properties, '$.user') FROM readings WHERE payload = 'odd'";
    assert_eq!(column::<i64>(&dir, lengths), [USER_PROPERTIES_MAX as i64]);
}

#[test]
fn a_proxy_that_fails_or_refuses_mqtt_5_loses_no_queued_reading() {
    for (answer, failures) in [(&b""[..], 3), (b"HTTP/1.1 503 Unavailable\r\n\r\n", 3), (&[0x20, 2, 0, 1], 1)]
    {
        let (dir, _node, address) = subscribed();
        Client::connect(address, v3("sensor")).publish_retained("lab/a", "queued");
        let (proxy, proxy_address) = bind_loopback();
        let mut recorder = dir.start(&format!("recorder r.db --broker {proxy_address}"));
        for _ in 0..failures {
            let (mut link, _) = proxy.accept().expect("a connection");
            assert!(link.read(&mut [0; 1_000]).expect("a CONNECT") > 0);
            link.write_all(answer).expect("the recorder waits");
        }
        relay(&proxy.accept().expect("a connection").0, address);
        recorder.await_output("recording ");
        payloads_until(&dir, "queued");
        assert_eq!(recorder.count_lines("MQTT 3.1.1") > 0, failures == 1);
    }
}

#[test]
fn a_new_recorder_falls_back_only_if_the_broker_is_up_and_closes_mqtt_5() {
    for closes_v5 in [false, true] {
        let (dir, _node, address) = subscribed();
        let (proxy, proxy_address) = bind_loopback();
        std::thread::spawn(move || {
            for (attempt, near) in proxy.incoming().flatten().enumerate() {
                let mut connect = [0; 16];
                let count = near.peek(&mut connect).expect("a CONNECT");
                let is_v5 = connect[..count].windows(5).any(|bytes| bytes == b"MQTT\x05");
                if attempt >= 3 && !(closes_v5 && is_v5) {
                    relay(&near, address);
                }
            }
        });
        let mut recorder = dir.start(&format!("recorder lab/# new.db --broker {proxy_address}"));
        recorder.await_output("recording ");
        assert_eq!(recorder.count_lines("MQTT 3.1.1") > 0, closes_v5);
    }
}

/// Forwards the connection `near` to `address`, in both directions.
fn relay(near: &TcpStream, address: SocketAddr) {
    let far = tests::dial(address);
    for (from, to) in [(near, &far), (&far, near)] {
        let [mut from, mut to] = [from, to].map(|stream| stream.try_clone().expect("a descriptor"));
        std::thread::spawn(move || std::io::copy(&mut from, &mut to));
    }
}

#[test]
fn changed_and_overlapping_filters_store_no_retained_copy() {
    let (dir, _node, address) = subscribed();
    let mut sensor = Client::connect(address, v3("sensor"));
    sensor.publish_retained("new/a", "copy");
    sensor.publish("lab/b", "queued");
    let mut recorder = record(&dir, "new/# +/a r.db");
    recorder.await_output("the new filters replace lab/#");
    assert_eq!(column::<String>(&dir, "SELECT reason FROM gaps"), ["filter_changed"]);
    dir.run("recorder r.db").assert_error(1, "another recorder is using");
    sensor.publish("lab/b", "unsubscribed");
    sensor.publish_retained("new/a", "live");
    sensor.publish("new/a", "end");
    assert_eq!(payloads_until(&dir, "end"), ["queued", "live", "end"]);
}

#[test]
fn a_full_queue_is_recorded_as_a_gap() {
    let dir = Workdir::new();
    let (_node, address) = dir
        .serve(&format!("{CONFIG}[limits]\nqueue_messages_max = 2\n[backlog]\nwhen_full = 'drop_newest'\n"));
    dir.succeed("recorder lab/# r.db --config q.toml --setup-only");
    let mut sensor = Client::connect(address, v3("sensor"));
    ["1", "2", "3", "4", "5"].into_iter().for_each(|payload| sensor.publish("lab/a", payload));
    let mut recorder = record(&dir, "r.db");
    recorder.await_output("has dropped 3 readings");
    let after_readings = "SELECT reason FROM gaps WHERE from_ms >= (SELECT max(arrived_ms) FROM readings)";
    eventually(|| column::<String>(&dir, after_readings) == ["queue_full"]);
    assert_eq!(payloads_until(&dir, "2"), ["1", "2"]);
    assert!(dir.run("export r.db").stderr.contains("queue at the broker was full"));
}

#[test]
fn a_lost_session_is_recorded_as_a_gap() {
    let (dir, _node, address) = subscribed();
    Client::connect(address, v3(&name(&dir))).disconnect();
    let mut recorder = record(&dir, "r.db");
    recorder.await_output("has lost the session");
    eventually(|| column::<String>(&dir, "SELECT reason FROM gaps") == ["session_lost"]);
}

#[test]
fn nothing_is_acknowledged_while_the_database_is_locked() {
    let (dir, _node, address) = subscribed();
    let other = open(&dir);
    other.execute_batch("BEGIN IMMEDIATE").expect("the lock is free");
    Client::connect(address, v3("sensor")).publish("lab/a", "kept");
    let blocked = || {
        let mut recorder = record(&dir, "r.db");
        recorder.await_output("locked by another program; waiting");
        recorder
    };
    blocked().stop();
    let _recorder = blocked();
    drop(other);
    assert_eq!(payloads_until(&dir, "kept"), ["kept"]);
}

#[test]
fn retention_frees_a_full_disk() {
    let Some(disk) = SmallDisk::mount(8) else { return };
    let dir = Workdir::new();
    let (_node, address) = dir.serve(CONFIG);
    let path = disk.folder().join("r.db");
    let start = |options: &[&str]| {
        let mut command = disk.command(quorate_binary());
        Process::start(
            command.args(["recorder", "--broker", &address.to_string(), "lab/#"]).arg(&path).args(options),
        )
    };
    let mut recorder = start(&[]);
    recorder.await_output("recording ");
    let mut sensor = Client::connect(address, v3("sensor"));
    sensor.publish_batches(100, repeat_n(qos1("lab/a", [b'x'; 1_000]), 10_000)).expect("accepted");
    recorder.await_output("the disk is full");
    recorder.kill();
    let filler = format!("of={}", disk.folder().join("filler").display());
    run(disk.command(Path::new("dd")).args(["if=/dev/zero", "bs=4k", "count=4k", &filler]));

    let mut recorder = start(&["--keep", "1s"]);
    recorder.await_output("deleting readings that are older than 1 s");
    recorder.await_output(" because of --keep");
    eventually(|| dir.json("sessions list --config q.toml")["items"][0]["messages"] == 0);
    recorder.stop();
    succeed(disk.command(Path::new("cp")).arg(&path).arg(dir.path("r.db")));
    assert_eq!(column::<String>(&dir, "PRAGMA integrity_check"), ["ok"]);
}

#[test]
fn a_frozen_node_is_left_for_the_next_one() {
    let mut cluster = Cluster::of_three();
    let mut recorder =
        record(&cluster, &format!("lab/# r.db --broker {},{}", cluster.address(1), cluster.address(2)));
    Client::connect(cluster.address(3), v3("first")).publish("lab/a", "before");
    payloads_until(&cluster, "before");
    send_signal(cluster.process(1).pid(), Signal::STOP);
    recorder.await_output(&format!("recording lab/# at mqtt://{}", cluster.address(2)));
    Client::when_available(cluster.address(3), &v3("second")).publish("lab/a", "after");
    assert_eq!(payloads_until(&cluster, "after"), ["before", "after"]);
}

#[test]
fn mosquitto_is_recorded_with_a_warning() {
    if !are_installed(&["mosquitto"]) {
        return;
    }
    let (dir, address) = (Workdir::new(), free_address());
    let _broker =
        dir.start_mosquitto(&format!("listener {} 127.0.0.1\nallow_anonymous true", address.port()), address);
    let mut sensor = Client::connect(address, v3("sensor"));
    sensor.publish_retained("lab/a", "copy");
    dir.succeed(&format!("recorder lab/# lab/a r.db --broker {address} --setup-only"));
    sensor.publish("lab/a", "queued");
    sensor.publish("lab/b", "end");
    let mut recorder = record(&dir, "r.db");
    recorder.await_output("can be stored twice");
    assert_eq!(payloads_until(&dir, "end"), ["queued", "end"]);
}

#[test]
fn a_copy_runs_no_implicit_setup() {
    let (dir, _node, _) = subscribed();
    std::fs::copy(dir.path("r.db"), dir.path("copy.db")).expect("the database exists");
    let mut command = dir.command("recorder copy.db");
    run(command.env("QUORATE_CONNECTION", "missing.toml")).assert_error(2, "has no saved login");
}

#[test]
fn the_queue_of_a_deleted_database_can_be_adopted() {
    let (dir, _node, address) = subscribed();
    let id = name(&dir);
    for file in ["r.db", "r.db-wal", "r.db-shm"].map(|file| dir.path(file)) {
        if file.exists() {
            std::fs::remove_file(file).expect("a writable directory");
        }
    }
    Client::connect(address, v3("sensor")).publish("lab/a", "queued");
    dir.run("recorder lab/# r.db --config q.toml").assert_error(2, "--client-id");
    assert!(!dir.path("r.db").exists());
    let _recorder = record(&dir, &format!("lab/# r.db --client-id {id}"));
    assert_eq!(payloads_until(&dir, "queued"), ["queued"]);
}

#[test]
fn mistaken_operands_get_a_hint() {
    let (dir, _node, _) = subscribed();
    dir.run("recorder typo.db --config q.toml").assert_error(2, "does not exist");
    dir.run("recorder lab/# r.csv --config q.toml").assert_error(2, "quorate export");
    record(&dir, "lab/* r.db").await_output("is not a wildcard");
}
