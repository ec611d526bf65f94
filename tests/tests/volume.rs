//! Many and large retained messages, and a burst of large ones, reach subscribers of QoS 0 and 1
//! whole; and the broker keeps to its memory.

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

/// Retained messages: how many, and how large.
const SMALL: (usize, usize) = (20_000, 2_000);
const PICTURES: (usize, usize) = (10, 500_000);
/// Messages that come all at once.
const BURST: (usize, usize) = (30, 600_000);

/// Beside the defaults: less than what is retained here, and what one session may have in its
/// queue, fits in twice.
const LIMITS: &str = "connections_max = 900\nretained_bytes_max = 67108864\nqueue_bytes_max = 67108864\n";
/// What these limits, `storage.queue_bytes_max` (64 MiB) and the program itself may take.
const MEMORY_KIB_MAX: u64 = (64 + 64 + 64 + 64) * 1024;

#[test]
fn a_node_alone_gives_everything_to_everybody() {
    let folder = tempfile::tempdir().expect("there is room for a folder");
    let config = folder.path().join("quorate.toml");
    let data = folder.path().join("data");
    fs::write(&config, format!("listen = [\"127.0.0.1:0\"]\ndata = {data:?}\n[limits]\n{LIMITS}"))
        .expect("it is ours");
    let mut process =
        Process::start("quorate", Command::new(quorate_binary()).args(["serve", "--config"]).arg(config));
    let address = process.expect("listening mqtt ADDR:PORT", Duration::from_secs(20), |line| {
        line.strip_prefix("listening mqtt ")?.parse().ok()
    });
    try_out(address, address);
    keeps_to_its_memory(process.pid());
}

#[test]
fn a_cluster_gives_everything_to_everybody() {
    if !has_loopback_network() {
        return;
    }
    let cluster = Cluster::found(3, Settings { limits: LIMITS, ..Settings::default() });
    try_out(cluster.address(1), cluster.address(2));
    cluster.running().for_each(|node| keeps_to_its_memory(cluster.pid(node)));
}

/// Publishes at one address, and subscribes at the other.
fn try_out(here: SocketAddr, there: SocketAddr) {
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
        // Topics of different shards come in any order.
        let mut left: BTreeSet<String> = (0..BURST.0).map(|number| format!("live/{number}")).collect();
        while !left.is_empty() {
            let message = take(reader);
            assert!(left.remove(&*message.topic), "{} comes twice", message.topic);
            assert_eq!(message.payload.len(), BURST.1);
        }
    }
}

fn connect(address: SocketAddr, client_id: &str) -> Link {
    let connect = Connect::new(Version::V5, client_id.to_owned());
    Link::open(address, connect).expect("the broker lets it in").0
}

/// Publishes `count` messages with QoS 1, a hundred at a time.
fn publish(writer: &mut Link, count: usize, message: impl Fn(usize) -> Publish) {
    let numbers: Vec<usize> = (0..count).collect();
    for some in numbers.chunks(100) {
        for number in some {
            let id = PacketId::new(u16::try_from(number % 100 + 1).expect("a small number"));
            let publish = Publish { qos: QoS::AtLeastOnce, id, ..message(*number) };
            writer.send(&[Packet::Publish(publish)]).expect("the connection stands");
        }
        for _ in some {
            match writer.receive().expect("an answer") {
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
    let id = PacketId::new(1).expect("it is not 0");
    let subscribe = Subscribe { id, properties: SubscribeProperties::default(), filters: filters.into() };
    reader.send(&[Packet::Subscribe(subscribe)]).expect("the connection stands");
}

/// The next message, acknowledged.
fn take(reader: &mut Link) -> Publish {
    loop {
        match reader.receive().expect("a message") {
            Packet::Publish(publish) => {
                if let Some(id) = publish.id {
                    let ack = Packet::PubAck(Ack::new(id, ReasonCode::Success));
                    reader.send(&[ack]).expect("the connection stands");
                }
                return publish;
            }
            Packet::SubAck(_) => {}
            other => panic!("{other:?}"),
        }
    }
}

/// The most memory that a process has had.
fn keeps_to_its_memory(pid: u32) {
    if !cfg!(target_os = "linux") {
        return skip_on_this_system("the check of peak memory needs Linux's /proc");
    }
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB"));
    let peak_kib: u64 = peak.expect("the system tells").trim().parse().expect("a number");
    assert!(peak_kib <= MEMORY_KIB_MAX, "{peak_kib} KiB, and {MEMORY_KIB_MAX} are configured");
}
