//! Many large retained messages, and a burst of large messages, reach QoS 0 and QoS 1 subscribers intact,
//! within the broker's memory limits.

use broker_core::codec::packet::{
    Ack, Connect, Publish, Subscribe, SubscribeFilter, SubscribeProperties, SubscriptionOptions,
};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use broker_core::ids::PacketId;
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;
use tests::broker::quorate_binary;
use tests::cluster::{Cluster, Settings};
use tests::installed::{has_loopback_network, skip_on_this_system};
use tests::link::Link;
use tests::process::Process;

/// The number and the size of the retained messages.
const SMALL: (usize, usize) = (20_000, 2_000);
const PICTURES: (usize, usize) = (10, 500_000);
/// The number and the size of the messages in the burst.
const BURST: (usize, usize) = (30, 600_000);

/// The `[limits]` options. They are below the defaults, and leave room for this test's retained and queued
/// messages.
const LIMITS: &str = "connections_max = 900\nretained_bytes_max = 67108864\nqueue_bytes_max = 67108864\n";
/// The memory that these limits, `storage.queue_bytes_max` (64 MiB) and the program itself may use.
const MEMORY_KIB_MAX: u64 = (64 + 64 + 64 + 64) * 1024;

#[test]
fn a_single_node_delivers_large_volumes() {
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let config = folder.path().join("quorate.toml");
    let data = folder.path().join("data");
    fs::write(&config, format!("listen = [\"127.0.0.1:0\"]\ndata = {data:?}\n[limits]\n{LIMITS}"))
        .expect("the test owns the file");
    let mut process =
        Process::start("quorate", Command::new(quorate_binary()).args(["serve", "--config"]).arg(config));
    let address = process.expect("listening mqtt ADDR:PORT", Duration::from_secs(20), |line| {
        line.strip_prefix("listening mqtt ")?.parse().ok()
    });
    assert_delivers_all(address, address);
    assert_peak_memory(process.pid());
}

#[test]
fn a_cluster_delivers_large_volumes() {
    if !has_loopback_network() {
        return;
    }
    let cluster = Cluster::found(3, Settings { limits: LIMITS, ..Settings::default() });
    assert_delivers_all(cluster.address(1), cluster.address(2));
    cluster.running().for_each(|node| assert_peak_memory(cluster.pid(node)));
}

/// Publishes at one address, and subscribes at the other.
fn assert_delivers_all(here: SocketAddr, there: SocketAddr) {
    let mut writer = connect(here, "writer");
    let kinds = [("small", SMALL), ("pictures", PICTURES)];
    for (kind, (count, bytes)) in kinds {
        publish(&mut writer, count, |number| Publish {
            retain: true,
            ..Publish::new(format!("kept/{kind}/{number}"), vec![b'x'; bytes])
        });
    }
    let mut readers = [QoS::AtMostOnce, QoS::AtLeastOnce].map(|qos| {
        let mut reader = connect(there, &format!("reader {qos:?}"));
        subscribe(&mut reader, qos);
        let mut left = SMALL.0 + PICTURES.0;
        while left > 0 {
            let message = take(&mut reader);
            let whole = if message.topic.contains("small") { SMALL.1 } else { PICTURES.1 };
            assert_eq!((message.retain, message.payload.len()), (true, whole), "{}", message.topic);
            left -= 1;
        }
        reader
    });
    publish(&mut writer, BURST.0, |number| Publish::new(format!("live/{number}"), vec![b'y'; BURST.1]));
    for reader in &mut readers {
        // Topics of different shards arrive in any order.
        let mut left: BTreeSet<String> = (0..BURST.0).map(|number| format!("live/{number}")).collect();
        while !left.is_empty() {
            let message = take(reader);
            assert!(left.remove(&*message.topic), "{} was delivered twice", message.topic);
            assert_eq!(message.payload.len(), BURST.1);
        }
    }
}

fn connect(address: SocketAddr, client_id: &str) -> Link {
    let connect = Connect::new(Version::V5, client_id.to_owned());
    Link::open(address, connect).expect("the broker accepts the client").0
}

/// Publishes `count` messages with QoS 1, a hundred at a time.
fn publish(writer: &mut Link, count: usize, message: impl Fn(usize) -> Publish) {
    let numbers: Vec<usize> = (0..count).collect();
    for some in numbers.chunks(100) {
        for number in some {
            let id = PacketId::new(u16::try_from(number % 100 + 1).expect("a small number"));
            let publish = Publish { qos: QoS::AtLeastOnce, id, ..message(*number) };
            writer.send(&[Packet::Publish(publish)]).expect("the connection is open");
        }
        for _ in some {
            match writer.receive().expect("the broker responds") {
                Packet::PubAck(ack) => assert!(!ack.reason.is_error(), "{}", ack.reason),
                other => panic!("{other:?}"),
            }
        }
    }
}

fn subscribe(reader: &mut Link, qos: QoS) {
    let options = SubscriptionOptions { qos, ..SubscriptionOptions::default() };
    let filters =
        ["kept/#", "live/#"].map(|filter| SubscribeFilter { filter: filter.to_owned().into(), options });
    let id = PacketId::new(1).expect("the identifier is not 0");
    let subscribe = Subscribe { id, properties: SubscribeProperties::default(), filters: filters.into() };
    reader.send(&[Packet::Subscribe(subscribe)]).expect("the connection is open");
}

/// Receives and acknowledges the next message.
fn take(reader: &mut Link) -> Publish {
    loop {
        match reader.receive().expect("a message") {
            Packet::Publish(publish) => {
                if let Some(id) = publish.id {
                    let ack = Packet::PubAck(Ack::new(id, ReasonCode::Success));
                    reader.send(&[ack]).expect("the connection is open");
                }
                return publish;
            }
            Packet::SubAck(_) => {}
            other => panic!("{other:?}"),
        }
    }
}

/// Asserts that the peak memory of a process is within its limit.
fn assert_peak_memory(pid: u32) {
    if !cfg!(target_os = "linux") {
        return skip_on_this_system("the check of peak memory needs Linux's /proc");
    }
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the process is running");
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB"));
    let peak_kib: u64 = peak.expect("/proc reports the peak memory").trim().parse().expect("a number");
    assert!(peak_kib <= MEMORY_KIB_MAX, "the peak is {peak_kib} KiB, but the limit is {MEMORY_KIB_MAX} KiB");
}
