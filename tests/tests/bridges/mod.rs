//! Bridges of real clusters, under `kill -9` on either side and a partition.
//!
//! A partition lasts until the alert fires, and at least `QUORATE_PARTITION_S` seconds.

mod flow;
mod wan;

use broker_core::codec::QoS::{AtLeastOnce, ExactlyOnce};
use flow::Flow;
use serde_json::Value;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs, thread};
use tests::cluster::{Cluster, Settings, binary};
use tests::installed::{has_loopback_network, runs, skip};
use tests::process::Process;
use wan::Wan;

const LIMIT: Duration = Duration::from_secs(90);
const MONITORING_PORT: u16 = 2083;

#[test]
fn two_clusters_lose_and_repeat_nothing() {
    if !has_loopback_network() {
        return;
    }
    let wan = Wan::default();
    let mut remote = Cluster::found(3, settings());
    let [first, second, third] = addresses(&remote).map(|address| wan.proxy(address));
    let mut local = Cluster::new(settings());
    start(&mut local, &format!("address = '{first}'\nfallback_addresses = ['{second}', '{third}']"));
    let (near, far) = (addresses(&local), addresses(&remote));
    let flows = [
        Flow::start("out/1", AtLeastOnce, &near, &far),
        Flow::start("out/2", ExactlyOnce, &near, &far),
        Flow::start("in/1", AtLeastOnce, &far, &near),
        Flow::start("in/2", ExactlyOnce, &far, &near),
    ];
    kill_runner(&mut local, &flows);

    let connected_to = await_connected(&local)["address"].clone();
    let (node, _) = (1..)
        .zip([first, second, third])
        .find(|(_, address)| connected_to == address.to_string())
        .expect("a known address");
    remote.kill_9(node);
    flows.iter().for_each(Flow::await_deliveries);
    remote.start_all();

    partition(&local, &wan, &flows);
    flows.into_iter().for_each(Flow::finish);
}

#[test]
fn mosquitto_over_mqtt_5_loses_nothing() {
    bridge_to_mosquitto("5.0");
}

#[test]
fn mosquitto_over_mqtt_3_loses_nothing() {
    bridge_to_mosquitto("3.1.1");
}

/// The bridge needs a client certificate and a password.
fn bridge_to_mosquitto(protocol: &str) {
    if !has_loopback_network() || !(runs("mosquitto", &["--help"]) || skip("mosquitto is not installed")) {
        return;
    }
    let (wan, mut local) =
        (Wan::default(), Cluster::new(Settings { limits: "receive_max = 65535\n", ..settings() }));
    let (folder, far) = (local.folder().to_owned(), [local.address(9)]);
    run(&folder, &binary(), "certs certs central,central.example site");
    run(&folder, Path::new("mosquitto_passwd"), "-c -b users site secret");
    fs::write(folder.join("password"), "secret\r\n").expect("the folder is writable");
    let mut broker = mosquitto(&folder, far[0], protocol);
    let address = wan.proxy(SocketAddr::new(far[0].ip(), 8883));
    let options = format!(
        "address = '{address}'\nprotocol = '{protocol}'\nuser = 'site'\npassword_file = 'password'\n\
         server_name = 'central.example'\nca = 'certs/ca.crt'\n\
         certificate = 'certs/site.crt'\nkey = 'certs/site.key'"
    );
    start(&mut local, &options);
    let near = addresses(&local);
    let flows = [
        Flow::start("out/1", AtLeastOnce, &near, &far),
        Flow::start("out/2", ExactlyOnce, &near, &far),
        Flow::start("in/1", AtLeastOnce, &far, &near),
        Flow::start("in/2", ExactlyOnce, &far, &near),
    ];
    kill_runner(&mut local, &flows);
    partition(&local, &wan, &flows);
    flows.into_iter().for_each(Flow::finish);

    // mosquitto acknowledges before it saves. So it is killed after a save, with only unanswered messages in flight.
    eventually("an empty queue", || status(&local)["queued_messages"] == 0);
    wan.set_cut(true);
    let flows =
        [Flow::start("out/3", AtLeastOnce, &near, &far), Flow::start("out/4", ExactlyOnce, &near, &far)];
    flows.iter().for_each(Flow::await_acknowledgements);
    broker.signal("USR1");
    eventually("mosquitto's save", || folder.join("mosquitto.db").exists());
    broker.kill_9();
    wan.set_cut(false);
    broker = mosquitto(&folder, far[0], protocol);
    flows.iter().for_each(Flow::await_deliveries);
    flows.into_iter().for_each(Flow::finish);
    broker.stop(LIMIT);
}

/// mosquitto 2.0.11 lets new messages overtake a backlog that exceeds its window, for any subscriber. The
/// window is `max_inflight_messages` in MQTT 3, and the bridge's `limits.receive_max` in MQTT 5.0.
fn mosquitto(folder: &Path, address: SocketAddr, protocol: &str) -> Process {
    let window = if protocol == "5.0" { "" } else { "max_inflight_messages 0\n" };
    let (host, port) = (address.ip(), address.port());
    let config = format!(
        "per_listener_settings true\nuser root\npersistence true\nmax_queued_messages 0\nset_tcp_nodelay true\n\
         {window}listener {port} {host}\nallow_anonymous true\n\
         listener 8883 {host}\npassword_file users\nrequire_certificate true\n\
         cafile certs/ca.crt\ncertfile certs/central.crt\nkeyfile certs/central.key\n"
    );
    fs::write(folder.join("mosquitto.conf"), config).expect("the folder is writable");
    let mut process = Process::start(
        "mosquitto",
        Command::new("mosquitto").args(["-c", "mosquitto.conf"]).current_dir(folder),
    );
    process.expect("running", LIMIT, |line| line.contains(" running").then_some(()));
    process
}

fn settings() -> Settings {
    Settings { shape: (4, 3), ..Settings::default() }
}

fn addresses(cluster: &Cluster) -> [SocketAddr; 3] {
    [1, 2, 3].map(|node| cluster.address(node))
}

/// Starts three nodes that bridge all topics in both directions.
fn start(cluster: &mut Cluster, options: &str) {
    for node in 1..=3 {
        cluster.configure(node, &[1, 2, 3], "");
        let (path, host) = (cluster.configuration(node), cluster.address(node).ip());
        let text = format!(
            "{}[monitoring]\nlisten = ['{host}:{MONITORING_PORT}']\n\
             [[bridge]]\nname = 'central'\nout = ['#']\nin = ['#']\nqos = 2\nkeep_alive_s = 2\n\
             backoff_min_ms = 100\nbackoff_max_ms = 500\n{options}\n",
            fs::read_to_string(&path).expect("the file was written")
        );
        fs::write(path, text).expect("the folder is writable");
    }
    cluster.start_all();
    await_connected(cluster);
}

fn kill_runner(cluster: &mut Cluster, flows: &[Flow]) {
    flows.iter().for_each(Flow::await_deliveries);
    let node = await_connected(cluster)["node"].as_u64().expect("a node runs the bridge");
    cluster.kill_9(node as u8);
    assert_ne!(await_connected(cluster)["node"], node);
    flows.iter().for_each(Flow::await_deliveries);
    cluster.start_all();
}

fn partition(cluster: &Cluster, wan: &Wan, flows: &[Flow]) {
    let seconds =
        env::var("QUORATE_PARTITION_S").map_or(0, |text| text.parse().expect("a number of seconds"));
    let until = Instant::now() + Duration::from_secs(seconds);
    let nodes_with =
        |line: &str| cluster.running().filter(|node| metrics(cluster, *node).contains(line)).count();
    wan.set_cut(true);
    eventually("the alert", || nodes_with("quorate_alert_active{alert=\"bridge_down\"} 1") > 0);
    assert!(status(cluster)["queued_messages"].as_u64() > Some(0));
    // Both sides keep serving their own clients.
    flows.iter().for_each(Flow::await_acknowledgements);
    thread::sleep(until.saturating_duration_since(Instant::now()));
    wan.set_cut(false);
    eventually("one connected node", || nodes_with("quorate_bridge_connected{bridge=\"central\"} 1") == 1);
    flows.iter().for_each(Flow::await_deliveries);
}

fn metrics(cluster: &Cluster, node: u8) -> String {
    let (host, mut text) = (cluster.address(node).ip(), String::new());
    let mut stream = TcpStream::connect((host, MONITORING_PORT)).expect("the node listens");
    write!(stream, "GET /metrics HTTP/1.0\r\nHost: {host}\r\n\r\n").expect("the node reads");
    stream.read_to_string(&mut text).expect("the node responds");
    text
}

fn status(cluster: &Cluster) -> Value {
    let node = cluster.running().next().expect("a node is running");
    let output = run(cluster.folder(), &binary(), &format!("bridges --json --config {node}.toml"));
    serde_json::from_slice::<Value>(&output).expect("the output is JSON")["items"][0].take()
}

fn await_connected(cluster: &Cluster) -> Value {
    let mut last = Value::Null;
    eventually("a connected bridge", || {
        last = status(cluster);
        last["state"] == "connected"
    });
    last
}

fn run(folder: &Path, program: &Path, arguments: &str) -> Vec<u8> {
    let output = Command::new(program)
        .args(arguments.split(' '))
        .current_dir(folder)
        .output()
        .expect("the program exists");
    assert!(output.status.success(), "{arguments}: {output:?}");
    output.stdout
}

#[track_caller]
fn eventually(expected: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting for {expected}");
        thread::sleep(Duration::from_millis(100));
    }
}
