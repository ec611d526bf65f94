//! Tests that `quorate bench` counts messages correctly against a real broker, and leaves no state
//! behind. Timings are not checked.

use broker_core::codec::packet::{
    Connect, Publish, Subscribe, SubscribeFilter, SubscribeProperties, SubscriptionOptions,
};
use broker_core::codec::{Packet, Version};
use broker_core::ids::PacketId;
use serde_json::Value;
use std::fs;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use tests::broker::quorate_binary;
use tests::link::Link;
use tests::process::{Finished, Process};

/// The timeout for each step.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Starts a broker that publishes its counters each second.
fn serve(folder: &Path, more: &str) -> (Process, SocketAddr) {
    let (config, data) = (folder.join("quorate.toml"), folder.join("data"));
    let text = format!("listen = [\"127.0.0.1:0\"]\ndata = {data:?}\nsys_interval_s = 1\n{more}");
    fs::write(&config, text).expect("the folder is writable");
    let mut command = Command::new(quorate_binary());
    let mut process = Process::start("quorate", command.args(["serve", "--config"]).arg(config));
    let address = process.expect("listening mqtt ADDR:PORT", TIMEOUT, |line| {
        line.strip_prefix("listening mqtt ")?.parse().ok()
    });
    (process, address)
}

fn bench(address: SocketAddr, options: &str) -> Process {
    let mut command = Command::new(quorate_binary());
    command.arg("bench").arg(address.to_string()).args(options.split_whitespace());
    Process::start("quorate bench", &mut command)
}

/// Parses the JSON output into the name and the only round of each workload.
fn measured(finished: &Finished) -> Vec<(String, Value)> {
    assert!(finished.status.success(), "{finished:?}");
    let workloads: Vec<Value> =
        serde_json::from_str(&finished.lines.join("\n")).expect("the output is valid JSON");
    let round = |workload: Value| {
        let name = workload["workload"].as_str().expect("the workload has a name").to_owned();
        (name, workload["brokers"][0]["rounds"][0].clone())
    };
    workloads.into_iter().map(round).collect()
}

/// A client that is subscribed to `filter`.
fn subscriber(address: SocketAddr, filter: &'static str) -> Link {
    let (mut link, _) =
        Link::open(address, Connect::new(Version::V5, "observer")).expect("the broker accepts the client");
    subscribe(&mut link, filter);
    link
}

fn subscribe(link: &mut Link, filter: &'static str) {
    let filter = SubscribeFilter { filter: filter.into(), options: SubscriptionOptions::default() };
    let id = PacketId::new(1).expect("1 is a valid packet identifier");
    let subscribe = Subscribe { id, properties: SubscribeProperties::default(), filters: vec![filter] };
    link.send(&[Packet::Subscribe(subscribe)]).expect("the connection is open");
}

/// Returns the next message that is `wanted`. Panics on a message that is not `allowed`.
fn message(
    link: &mut Link,
    wanted: impl Fn(&Publish) -> bool,
    allowed: impl Fn(&Publish) -> bool,
) -> Publish {
    loop {
        if let Packet::Publish(publish) = link.receive().expect("a packet arrives") {
            assert!(allowed(&publish), "unexpected message on {}", publish.topic);
            if wanted(&publish) {
                return publish;
            }
        }
    }
}

#[test]
fn every_workload_counts_all_messages_and_leaves_nothing_behind() {
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let (_broker, address) = serve(folder.path(), "");
    let options = "--json --rate 200 --seconds 2 --warm-up 0 --qos 2 --workload";
    let workloads = "fan-in,fan-out,pairs,shared,persistent";
    let finished = bench(address, &format!("{options} {workloads}")).finish(TIMEOUT);
    let all = measured(&finished);
    let names: Vec<&str> = all.iter().map(|(name, _)| &**name).collect();
    assert_eq!(names, workloads.split(',').collect::<Vec<_>>());
    for (name, round) in &all {
        let count = |key: &str| round[key].as_u64().expect(key);
        assert_eq!(count("sent") + count("unsent"), 400, "{name}: {round}");
        for key in ["lost", "doubled", "reordered"] {
            assert_eq!(count(key), 0, "{name}: {key}: {round}");
        }
        assert_eq!(count("returns") > 0, name == "persistent", "{name}: {round}");
    }
    let (_, connected) = measured(&bench(address, &format!("{options} connect")).finish(TIMEOUT)).remove(0);
    assert_eq!((&connected["failed"], connected["sent"].as_u64() > Some(0)), (&Value::from(0), true));

    // Any retained message of the benchmark would arrive before the messages of the next subscription.
    let mut observer = subscriber(address, "quorate-bench/#");
    subscribe(&mut observer, "$SYS/broker/clients/disconnected");
    let fresh =
        message(&mut observer, |message| !message.retain, |message| message.topic.starts_with("$SYS/"));
    assert_eq!(&*fresh.payload, b"0", "no session is left");
}

#[test]
fn interrupted_measurement_prints_its_results() {
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let (_broker, address) = serve(folder.path(), "");
    let mut observer = subscriber(address, "quorate-bench/#");
    let running = bench(address, "--json --seconds 3600 --warm-up 0 --publishers 2");
    // Skip the probe messages, whose sequence number is `u64::MAX`.
    message(&mut observer, |message| message.payload[4..12] != [0xFF; 8], |_| true);
    let (_, round) = measured(&running.stop(TIMEOUT)).remove(0);
    assert!(round["sent"].as_u64() > Some(0) && round["seconds"].as_f64() < Some(3600.0), "{round}");
    assert_eq!(round["lost"], 0, "{round}");
}

#[test]
fn errors_name_the_cause_and_a_remedy() {
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let passwords = folder.path().join("passwords");
    let mut command = Command::new(quorate_binary());
    let mut passwd = command
        .args(["passwd", "--stdin"])
        .args([passwords.as_os_str(), "alice".as_ref()])
        .stdin(Stdio::piped())
        .spawn()
        .expect("quorate passwd starts");
    passwd
        .stdin
        .take()
        .expect("stdin is piped")
        .write_all(b"secret\n")
        .expect("quorate passwd reads the password");
    assert!(passwd.wait().expect("quorate passwd exits").success());
    let rules = "[[acl]]\naccess = \"allow\"\naction = \"all\"\nfilter = \"%u/#\"\n";
    let (_broker, address) = serve(folder.path(), &format!("password_file = {passwords:?}\n{rules}"));
    let password = folder.path().join("password");
    fs::write(&password, "secret\n").expect("the folder is writable");
    let login =
        format!("--user alice --password-file {} --rate 10 --seconds 1 --warm-up 0", password.display());
    let refused = |address, options: &str, status, advice| {
        let finished = bench(address, options).finish(TIMEOUT);
        let has_remedy =
            finished.lines.last().is_some_and(|line| line.starts_with("quorate: ") && line.contains(advice));
        assert!(has_remedy && finished.status.code() == Some(status), "{options}: {finished:?}");
    };
    refused(address, "", 1, "--user");
    refused(address, &login, 1, "--prefix");
    refused(address, "--cafile /nowhere/ca.crt", 2, "/nowhere/ca.crt");
    refused(address, "--process 1073741824", 1, "give the PID");
    let finished = bench(address, &format!("{login} --prefix alice/bench")).finish(TIMEOUT);
    assert!(finished.status.success(), "{finished:?}");

    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("127.0.0.1 has a free port");
    let closed_port = listener.local_addr().expect("a bound socket has an address");
    drop(listener);
    refused(closed_port, "", 1, "check that the broker is running");
}
