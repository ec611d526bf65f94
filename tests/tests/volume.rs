//! Many large retained messages, and a burst of large messages, reach QoS 0 and QoS 1 subscribers intact,
//! within the broker's memory limits.

use broker_core::codec::QoS;
use broker_core::codec::packet::Publish;
use quorate_loadgen::proc_stats;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use tests::installed::skip_on_this_system;
use tests::{Client, Cluster, Workdir, qos1, v5};

/// The number and the size of the retained messages.
const SMALL: (usize, usize) = (20_000, 2_000);
const PICTURES: (usize, usize) = (10, 500_000);
/// The number and the size of the messages in the burst.
const BURST: (usize, usize) = (30, 600_000);

/// The `[limits]` options. They are below the defaults, and leave room for this test's retained and queued
/// messages.
const LIMITS: &str =
    "[limits]\nconnections_max = 900\nretained_bytes_max = 67108864\nqueue_bytes_max = 67108864\n";
/// The bound on the broker's memory: 64 MiB each for the two byte limits in `LIMITS`,
/// `storage.queue_bytes_max` and the process itself.
const MEMORY_KIB_MAX: u64 = (64 + 64 + 64 + 64) * 1024;

#[test]
fn a_single_node_delivers_large_volumes() {
    let dir = Workdir::new();
    let (process, address) = dir.serve(LIMITS);
    assert_delivers_all(address, address);
    assert_peak_memory(process.pid());
}

#[test]
fn a_cluster_delivers_large_volumes() {
    let storage = "[storage]\nsegment_bytes = 1048576\nsnapshot_log_bytes = 4194304";
    let mut cluster = Cluster::builder(3).config(&format!("log.level = 'debug'\n{LIMITS}{storage}")).start();
    assert_delivers_all(cluster.address(1), cluster.address(2));
    cluster.running().for_each(|node| assert_peak_memory(cluster.process(node).pid()));
}

/// Publishes at one address, and subscribes at the other.
fn assert_delivers_all(here: SocketAddr, there: SocketAddr) {
    let mut writer = Client::connect(here, v5("writer"));
    let kinds = [("small", SMALL), ("pictures", PICTURES)];
    for (kind, (count, bytes)) in kinds {
        let message =
            |number| Publish { retain: true, ..qos1(&format!("kept/{kind}/{number}"), vec![b'x'; bytes]) };
        writer.publish_batches(100, (0..count).map(message)).expect("the connection is open");
    }
    let mut readers = [QoS::AtMostOnce, QoS::AtLeastOnce].map(|qos| {
        let mut reader = Client::connect(there, v5(&format!("reader {qos:?}"))).buffered();
        reader.subscribe_at(qos, &["kept/#", "live/#"]);
        for _ in 0..SMALL.0 + PICTURES.0 {
            let message = reader.take_message();
            let size = if message.topic.contains("small") { SMALL.1 } else { PICTURES.1 };
            assert_eq!((message.retain, message.payload.len()), (true, size), "{}", message.topic);
        }
        reader
    });
    let burst = (0..BURST.0).map(|number| qos1(&format!("live/{number}"), vec![b'y'; BURST.1]));
    writer.publish_batches(100, burst).expect("the connection is open");
    for reader in &mut readers {
        // Topics of different shards arrive in any order.
        let mut left: BTreeSet<String> = (0..BURST.0).map(|number| format!("live/{number}")).collect();
        while !left.is_empty() {
            let message = reader.take_message();
            assert!(left.remove(&*message.topic), "{} was delivered twice", message.topic);
            assert_eq!(message.payload.len(), BURST.1);
        }
    }
}

/// Asserts that the peak memory of a process is within its limit.
fn assert_peak_memory(pid: u32) {
    if !cfg!(target_os = "linux") {
        return skip_on_this_system("the check of peak memory needs Linux's /proc");
    }
    let peak_kib = proc_stats::peak(pid).expect("the process is running") >> 10;
    assert!(peak_kib <= MEMORY_KIB_MAX, "the peak is {peak_kib} KiB, but the limit is {MEMORY_KIB_MAX} KiB");
}
