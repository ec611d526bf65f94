//! Bridges of real clusters, under `kill -9` on either side and a partition.
//!
//! A partition lasts until the alert fires, and at least `QUORATE_PARTITION_S` seconds.

mod flow;
mod wan;

use broker_core::codec::QoS::{AtLeastOnce, ExactlyOnce};
use flow::BridgeWorkload;
use rustix::process::Signal;
use serde_json::Value;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};
use tests::installed::are_installed;
use tests::{Cluster, Workdir, free_address, http, number_from_env, poll_within, send_signal, succeed};
use wan::WanProxy;

/// The timeout for a reconnection, an alert, or the delivery of a backlog.
const BRIDGE_TIMEOUT: Duration = Duration::from_secs(90);

#[test]
fn two_clusters_lose_and_repeat_nothing() {
    let wan = WanProxy::default();
    let mut remote = Cluster::builder(3).shards(4).config(Cluster::FOR_TRAFFIC).start();
    let [first, second, third] = addresses(&remote).map(|address| wan.proxy(address));
    let options = format!("address = '{first}'\nfallback_addresses = ['{second}', '{third}']");
    let mut local = start(&Workdir::new(), Cluster::FOR_TRAFFIC, &options);
    let (near, far) = (addresses(&local), addresses(&remote));
    let flows = start_flows(&near, &far);
    kill_runner(&mut local, &flows);

    let connected_to = await_connected(&local)["address"].clone();
    let (node, _) = (1..)
        .zip([first, second, third])
        .find(|(_, address)| connected_to == address.to_string())
        .expect("a known address");
    remote.kill(node);
    flows.iter().for_each(BridgeWorkload::await_deliveries);
    remote.start_all();

    partition(&local, &wan, &flows);
    flows.into_iter().for_each(BridgeWorkload::finish);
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
    if !are_installed(&["mosquitto", "mosquitto_passwd"]) {
        return;
    }
    let (wan, dir, far, tls) = (WanProxy::default(), Workdir::new(), [free_address()], free_address());
    dir.succeed("certs certs central,central.example site");
    succeed(&mut dir.program("mosquitto_passwd", "-c -b users site secret"));
    dir.write("password", "secret\r\n");
    let mosquitto = || dir.start_mosquitto(&mosquitto_config(far[0], tls, protocol), far[0]);
    let mut broker = mosquitto();
    let address = wan.proxy(tls);
    let options = format!(
        "address = '{address}'\nprotocol = '{protocol}'\nuser = 'site'\npassword_file = 'password'\n\
         server_name = 'central.example'\nca = 'certs/ca.crt'\n\
         certificate = 'certs/site.crt'\nkey = 'certs/site.key'"
    );
    let config = Cluster::FOR_TRAFFIC.replace("connections_max = 900", "receive_max = 65535");
    let mut local = start(&dir, &config, &options);
    let near = addresses(&local);
    let flows = start_flows(&near, &far);
    kill_runner(&mut local, &flows);
    partition(&local, &wan, &flows);
    flows.into_iter().for_each(BridgeWorkload::finish);

    // mosquitto acknowledges messages before it saves them. To lose none, cut the link and make it save
    // before the kill, so that only unacknowledged messages are in flight.
    eventually_across_bridge(|| status(&local)["queued_messages"] == 0);
    wan.set_cut(true);
    let flows = [
        BridgeWorkload::start("out/3", AtLeastOnce, &near, &far),
        BridgeWorkload::start("out/4", ExactlyOnce, &near, &far),
    ];
    flows.iter().for_each(BridgeWorkload::await_acknowledgements);
    send_signal(broker.pid(), Signal::USR1);
    eventually_across_bridge(|| dir.path("mosquitto.db").exists());
    broker.kill();
    wan.set_cut(false);
    broker = mosquitto();
    flows.iter().for_each(BridgeWorkload::await_deliveries);
    flows.into_iter().for_each(BridgeWorkload::finish);
    broker.stop();
}

/// The configuration of the remote mosquitto. Version 2.0.11 reorders messages when a subscriber's backlog
/// exceeds its in-flight window, so the window must be large. It is `max_inflight_messages` in MQTT 3, and
/// the bridge's `limits.receive_max` in MQTT 5.0.
fn mosquitto_config(plain: SocketAddr, tls: SocketAddr, protocol: &str) -> String {
    let window = if protocol == "5.0" { "" } else { "max_inflight_messages 0\n" };
    let (port, tls_port) = (plain.port(), tls.port());
    format!(
        "per_listener_settings true\npersistence true\nmax_queued_messages 0\nset_tcp_nodelay true\n\
         {window}listener {port} 127.0.0.1\nallow_anonymous true\n\
         listener {tls_port} 127.0.0.1\npassword_file users\nrequire_certificate true\n\
         cafile certs/ca.crt\ncertfile certs/central.crt\nkeyfile certs/central.key\n"
    )
}

fn addresses(cluster: &Cluster) -> [SocketAddr; 3] {
    [1, 2, 3].map(|node| cluster.address(node))
}

/// Starts three nodes that bridge all topics in both directions, with further `options` for the bridge.
fn start(dir: &Workdir, config: &str, options: &str) -> Cluster {
    let config = format!(
        "{config}[monitoring]\nlisten = ['{{http}}']\n\
         [[bridge]]\nname = 'central'\nout = ['#']\nin = ['#']\nqos = 2\nkeep_alive_s = 2\n\
         backoff_min_ms = 100\nbackoff_max_ms = 500\n{options}"
    );
    let cluster = Cluster::builder(3).dir(dir).shards(4).config(&config).start();
    await_connected(&cluster);
    cluster
}

/// Starts flows of QoS 1 and QoS 2 in both directions.
fn start_flows(near: &[SocketAddr], far: &[SocketAddr]) -> [BridgeWorkload; 4] {
    [
        BridgeWorkload::start("out/1", AtLeastOnce, near, far),
        BridgeWorkload::start("out/2", ExactlyOnce, near, far),
        BridgeWorkload::start("in/1", AtLeastOnce, far, near),
        BridgeWorkload::start("in/2", ExactlyOnce, far, near),
    ]
}

/// Kills the node that runs the bridge, and restarts it once another node has taken over.
fn kill_runner(cluster: &mut Cluster, flows: &[BridgeWorkload]) {
    flows.iter().for_each(BridgeWorkload::await_deliveries);
    let node = await_connected(cluster)["node"].as_u64().expect("a node runs the bridge");
    cluster.kill(node as u8);
    assert_ne!(await_connected(cluster)["node"], node);
    flows.iter().for_each(BridgeWorkload::await_deliveries);
    cluster.start_all();
}

fn partition_time() -> Duration {
    Duration::from_secs(number_from_env("QUORATE_PARTITION_S", 0))
}

fn partition(cluster: &Cluster, wan: &WanProxy, flows: &[BridgeWorkload]) {
    let until = Instant::now() + partition_time();
    let metrics = |node| http::get(cluster.http_address(node), "/metrics");
    let nodes_with = |line: &str| cluster.running().filter(|node| metrics(*node).contains(line)).count();
    wan.set_cut(true);
    eventually_across_bridge(|| nodes_with("quorate_alert_active{alert=\"bridge_down\"} 1") > 0);
    assert!(status(cluster)["queued_messages"].as_u64() > Some(0));
    // During the partition, the brokers at both ends of the bridge keep serving their own clients.
    flows.iter().for_each(BridgeWorkload::await_acknowledgements);
    thread::sleep(until.saturating_duration_since(Instant::now()));
    wan.set_cut(false);
    eventually_across_bridge(|| nodes_with("quorate_bridge_connected{bridge=\"central\"} 1") == 1);
    flows.iter().for_each(BridgeWorkload::await_deliveries);
}

fn status(cluster: &Cluster) -> Value {
    let node = cluster.running().next().expect("a node is running");
    cluster.json(&format!("bridges --config {node}.toml"))["items"][0].take()
}

fn await_connected(cluster: &Cluster) -> Value {
    poll_within(BRIDGE_TIMEOUT, || status(cluster), |status| status["state"] == "connected")
}

#[track_caller]
fn eventually_across_bridge(condition: impl FnMut() -> bool) {
    poll_within(BRIDGE_TIMEOUT, condition, |holds| *holds);
}
