//! A broker with a full disk refuses the messages that it cannot store, serves all other requests, also after
//! a restart, and recovers without intervention.

use broker_core::codec::packet::{
    Connect, ConnectProperties, Publish, Subscribe, SubscribeFilter, SubscribeProperties, SubscriptionOptions,
};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use broker_core::ids::PacketId;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tests::broker::quorate_binary;
use tests::link::Link;
use tests::process::Process;
use tests::small_disk::SmallDisk;

/// The timeout for a broker's start, and for its detection of free space.
const LIMIT: Duration = Duration::from_secs(30);
/// The payload size of a message.
const BYTES: usize = 100_000;

fn start(disk: &SmallDisk) -> (Process, SocketAddr) {
    let mut command = disk.command(quorate_binary());
    command.args(["serve", "--listen", "127.0.0.1:0", "--data"]).arg(disk.folder().join("data"));
    let mut process = Process::start("quorate", &mut command);
    let address = process
        .expect("listening mqtt ADDR:PORT", LIMIT, |line| line.strip_prefix("listening mqtt ")?.parse().ok());
    (process, address)
}

fn connect(address: SocketAddr, version: Version, client_id: &str, is_durable: bool) -> Link {
    let session_expiry_s = (is_durable && version == Version::V5).then_some(u32::MAX);
    let properties = ConnectProperties { session_expiry_s, ..ConnectProperties::default() };
    let connect =
        Connect { clean_start: !is_durable, properties, ..Connect::new(version, client_id.to_owned()) };
    Link::open(address, connect).expect("the broker accepts the client").0
}

fn subscribe(link: &mut Link, filter: &str) {
    let options = SubscriptionOptions { qos: QoS::AtLeastOnce, ..SubscriptionOptions::default() };
    let subscribe = Subscribe {
        id: PacketId::new(1).expect("the identifier is not 0"),
        properties: SubscribeProperties::default(),
        filters: vec![SubscribeFilter { filter: filter.to_owned().into(), options }],
    };
    link.send(&[Packet::Subscribe(subscribe)]).expect("the connection is open");
    assert!(matches!(link.receive().expect("the broker responds"), Packet::SubAck(_)));
}

/// Publishes message `number` with QoS 1, and returns the reason code.
fn publish(link: &mut Link, number: usize) -> io::Result<ReasonCode> {
    let mut payload = number.to_string().into_bytes();
    payload.resize(BYTES, b' ');
    let publish = Publish { qos: QoS::AtLeastOnce, id: PacketId::new(7), ..Publish::new("kept", payload) };
    link.send(&[Packet::Publish(publish)])?;
    match link.receive()? {
        Packet::PubAck(ack) => Ok(ack.reason),
        other => panic!("PUBLISH was answered with {other:?}"),
    }
}

/// Publishes from message `next` on until one is refused, and returns its number.
fn publish_until_refused(link: &mut Link, mut next: usize) -> usize {
    loop {
        match publish(link, next).expect("the connection is open") {
            ReasonCode::Success => next += 1,
            ReasonCode::QuotaExceeded => return next,
            other => panic!("message {next} was answered with {other}"),
        }
    }
}

/// Receives the messages up to `end`, in order.
fn take(reader: &mut Link, end: usize) {
    for number in 0..end {
        let Packet::Publish(publish) = reader.receive().expect("the connection is open") else {
            panic!("another packet arrived before message {number}");
        };
        let payload = String::from_utf8_lossy(&publish.payload);
        assert_eq!(payload.trim_end(), number.to_string());
        let ack = broker_core::codec::packet::Ack::new(publish.id.expect("QoS 1"), ReasonCode::Success);
        reader.send(&[Packet::PubAck(ack)]).expect("the connection is open");
    }
}

#[test]
fn a_full_disk_neither_stops_the_broker_nor_loses_acknowledged_messages() {
    let Some(disk) = SmallDisk::mount(24) else { return };
    let (mut broker, address) = start(&disk);
    subscribe(&mut connect(address, Version::V5, "reader", true), "kept");
    let mut writer = connect(address, Version::V5, "writer", false);
    let end = publish_until_refused(&mut writer, 0);
    assert!(end * BYTES > 14_000_000, "only {end} messages fit on the disk");

    // Traffic that needs no disk continues, also for new clients.
    let mut hearer = connect(address, Version::V3, "hearer", false);
    subscribe(&mut hearer, "live");
    writer.send(&[Packet::Publish(Publish::new("live", "now"))]).expect("the connection is open");
    assert!(matches!(hearer.receive(), Ok(Packet::Publish(publish)) if publish.payload == "now"));
    // MQTT 3.1.1 cannot refuse a publish, so the broker closes the connection instead of acknowledging it.
    let refused = publish(&mut connect(address, Version::V3, "older", false), end)
        .expect_err("the broker closes the connection");
    assert!(Link::was_lost(&refused), "{refused}");
    let told =
        |broker: &mut Process, what: &str| broker.lines().iter().filter(|line| line.contains(what)).count();
    // The log line may arrive after the refusal.
    if told(&mut broker, "the disk is full:") == 0 {
        broker
            .expect("the full-disk warning", LIMIT, |line| line.contains("the disk is full:").then_some(()));
    }
    assert_eq!(told(&mut broker, "the disk is full:"), 1, "{}", broker.transcript());
    broker.kill_9();

    // The broker starts on the full disk, and regains space once its queue is consumed.
    let (mut broker, address) = start(&disk);
    take(&mut connect(address, Version::V5, "reader", true), end);
    let mut writer = connect(address, Version::V5, "writer", false);
    let begun = Instant::now();
    while publish(&mut writer, 0).expect("the connection is open") != ReasonCode::Success {
        assert!(
            begun.elapsed() < LIMIT,
            "the broker does not detect the free space: {}",
            broker.transcript()
        );
    }
    // The log line may arrive after the acknowledgement.
    if told(&mut broker, "the disk is full:") > told(&mut broker, "has free space again") {
        broker.expect("the free-space message", LIMIT, |line| {
            line.contains("has free space again").then_some(())
        });
    }
    assert!(told(&mut broker, "the disk is full:") <= 1, "{}", broker.transcript());
}
