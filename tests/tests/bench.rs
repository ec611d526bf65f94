//! Tests that `quorate bench` counts messages correctly against a real broker, and leaves no state
//! behind. Timings are not checked.

use broker_core::codec::QoS;
use serde_json::Value;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;
use tests::{Client, FinishedProcess, Process, Workdir, free_address, quorate_binary, v5};

/// The timeout for one run.
const BENCH_TIMEOUT: Duration = Duration::from_secs(120);

/// Makes a broker publish its counters each second.
const CONFIG: &str = "sys_interval_s = 1\n";

fn bench(address: SocketAddr, options: &str) -> Process {
    let mut command = Command::new(quorate_binary());
    command.arg("bench").arg(address.to_string()).args(options.split_whitespace());
    Process::start(&mut command).with_timeout(BENCH_TIMEOUT)
}

/// Parses the JSON output into the name and the only round of each workload.
fn measured(finished: &FinishedProcess) -> Vec<(String, Value)> {
    assert!(finished.status.success(), "{finished:?}");
    assert_eq!(finished.stderr.contains("not a release build"), cfg!(debug_assertions), "{finished:?}");
    let workloads: Vec<Value> = serde_json::from_str(&finished.stdout).expect("the output is valid JSON");
    let round = |workload: Value| {
        let name = workload["workload"].as_str().expect("the workload has a name").to_owned();
        (name, workload["brokers"][0]["rounds"][0].clone())
    };
    workloads.into_iter().map(round).collect()
}

/// A client that is subscribed to the topics of the benchmark.
fn observer(address: SocketAddr) -> Client {
    let mut client = Client::connect(address, v5("observer")).buffered();
    client.subscribe_at(QoS::AtMostOnce, &["quorate-bench/#"]);
    client
}

#[test]
fn every_workload_counts_all_messages_and_leaves_nothing_behind() {
    let dir = Workdir::new();
    let (_broker, address) = dir.serve(CONFIG);
    let options = "--json --rate 200 --seconds 2 --warm-up 0 --qos 2 --workload";
    let workloads = "fan-in,fan-out,pairs,shared,persistent,logger,wake,wake-durable";
    let finished = bench(address, &format!("{options} {workloads}")).finish();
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
    let (_, connected) = measured(&bench(address, &format!("{options} connect")).finish()).remove(0);
    assert_eq!((&connected["failed"], connected["sent"].as_u64() > Some(0)), (&Value::from(0), true));

    // Any retained message of the benchmark would arrive before the messages of the next subscription.
    let mut observer = observer(address);
    observer.subscribe_at(QoS::AtMostOnce, &["$SYS/broker/clients/disconnected"]);
    let fresh = loop {
        let message = observer.next_message();
        assert!(message.topic.starts_with("$SYS/"), "unexpected message on {}", message.topic);
        if !message.retain {
            break message;
        }
    };
    assert_eq!(&*fresh.payload, b"0", "the benchmark must not leave a session behind");
}

#[test]
fn interrupted_measurement_prints_its_results() {
    let dir = Workdir::new();
    let (_broker, address) = dir.serve(CONFIG);
    let mut observer = observer(address);
    let running = bench(address, "--json --seconds 3600 --warm-up 0 --publishers 2");
    // Skip the probe messages, whose sequence number is `u64::MAX`.
    while observer.next_message().payload[4..12] == [0xFF; 8] {}
    let (_, round) = measured(&running.stop()).remove(0);
    assert!(round["sent"].as_u64() > Some(0) && round["seconds"].as_f64() < Some(3600.0), "{round}");
    assert_eq!(round["lost"], 0, "{round}");
}

#[test]
fn errors_name_the_cause_and_a_remedy() {
    let dir = Workdir::with_users(&[("alice", "secret")]);
    let rules = "[[acl]]\naccess = \"allow\"\naction = \"all\"\nfilter = \"%u/#\"\n";
    let (_broker, address) = dir.serve(&format!("{CONFIG}password_file = 'passwords'\n{rules}"));
    dir.write("password", "secret\n");
    let password = dir.path("password");
    let login =
        format!("--user alice --password-file {} --rate 10 --seconds 1 --warm-up 0", password.display());
    let refused = |address, options: &str, status, advice| {
        let finished = bench(address, options).finish();
        let has_remedy =
            finished.lines.last().is_some_and(|line| line.starts_with("quorate: ") && line.contains(advice));
        assert!(has_remedy && finished.status.code() == Some(status), "{options}: {finished:?}");
    };
    refused(address, "", 1, "--user");
    refused(address, &login, 1, "--prefix");
    refused(address, "--cafile /nowhere/ca.crt", 2, "/nowhere/ca.crt");
    refused(address, "--process 1073741824", 1, "give the PID");
    bench(address, &format!("{login} --prefix alice/bench")).finish().assert_success();
    refused(free_address(), "", 1, "check that the broker is running");
}

#[test]
fn sleeping_sensors_complete_their_cycles_with_each_qos() {
    let dir = Workdir::new();
    let (_broker, address) = dir.serve(CONFIG);
    for qos in 0..=2 {
        let options = format!("--json --workload wake --publishers 2 --seconds 1 --warm-up 0 --qos {qos}");
        let (_, round) = measured(&bench(address, &options).finish()).remove(0);
        assert!(round["sent"].as_u64() > Some(0), "{round}");
        assert_eq!(round["lost"], 0, "{round}");
    }
}

#[test]
fn scaled_presets_schedule_their_share_of_the_load() {
    let dir = Workdir::new();
    let (_broker, address) = dir.serve(CONFIG);
    let presets = "fanout-1-1K-1-1K,p2p-1K-1K-1K-1K,sharedsub-1K-5-1K-1K";
    let options = format!("--json --preset {presets} --scale 0.01 --seconds 1 --warm-up 0");
    let all = measured(&bench(address, &options).finish());
    let counts = all.iter().map(|(name, round)| {
        let count = |key: &str| round[key].as_u64().expect(key);
        (name.as_str(), count("sent") + count("unsent"), count("lost"))
    });
    assert_eq!(counts.collect::<Vec<_>>(), [("fan-out", 1, 0), ("pairs", 10, 0), ("shared", 10, 0)]);
}

#[test]
fn idle_clients_connect_once() {
    let dir = Workdir::new();
    let (_broker, address) = dir.serve(CONFIG);
    let options = "--json --workload idle --publishers 5 --rate 100 --seconds 1";
    let (_, round) = measured(&bench(address, options).finish()).remove(0);
    assert_eq!(["sent", "unsent", "failed"].map(|key| round[key].as_u64()), [Some(5), Some(0), Some(0)]);
}
