//! A broker with a full disk refuses the messages that it cannot store, serves all other requests, also after
//! a restart, and recovers without intervention.

use broker_core::codec::packet::Publish;
use broker_core::codec::{Packet, QoS, ReasonCode};
use std::io;
use std::net::SocketAddr;
use tests::small_disk::SmallDisk;
use tests::{Client, ConnectExt as _, Process, eventually, is_connection_lost, qos1, quorate_binary, v3, v5};

/// The payload size of a message.
const BYTES: usize = 100_000;

fn start(disk: &SmallDisk) -> (Process, SocketAddr) {
    let mut command = disk.command(quorate_binary());
    command.args(["serve", "--listen", "127.0.0.1:0", "--data"]).arg(disk.folder().join("data"));
    let mut process = Process::start(&mut command);
    let address = process.address();
    (process, address)
}

/// Publishes message `number` with QoS 1, and returns the reason code.
fn publish(client: &mut Client, number: usize) -> io::Result<ReasonCode> {
    let mut payload = number.to_string().into_bytes();
    payload.resize(BYTES, b' ');
    client.try_publish(qos1("kept", payload))
}

/// Publishes from message `next` on until one is refused, and returns its number.
fn publish_until_refused(client: &mut Client, mut next: usize) -> usize {
    loop {
        match publish(client, next).expect("the connection is open") {
            ReasonCode::Success => next += 1,
            ReasonCode::QuotaExceeded => return next,
            other => panic!("message {next} was answered with {other}"),
        }
    }
}

/// Receives the messages up to `end`, in order.
fn take(reader: &mut Client, end: usize) {
    for number in 0..end {
        let message = reader.take_message();
        assert_eq!(message.qos, QoS::AtLeastOnce);
        assert_eq!(String::from_utf8_lossy(&message.payload).trim_end(), number.to_string());
    }
}

#[test]
fn a_full_disk_neither_stops_the_broker_nor_loses_acknowledged_messages() {
    let Some(disk) = SmallDisk::mount(24) else { return };
    let (mut broker, address) = start(&disk);
    Client::connect(address, v5("reader").durable()).subscribe("kept");
    let mut writer = Client::connect(address, v5("writer"));
    let end = publish_until_refused(&mut writer, 0);
    assert!(end * BYTES > 14_000_000, "only {end} messages fit on the disk");

    // Traffic that needs no disk continues, also for new clients.
    let mut subscriber = Client::connect(address, v3("subscriber"));
    subscriber.subscribe("live");
    writer.send(Packet::Publish(Publish::new("live", "now")));
    assert_eq!(subscriber.next_message().payload, "now");
    // MQTT 3.1.1 cannot refuse a publish, so the broker closes the connection instead of acknowledging it.
    let refused = publish(&mut Client::connect(address, v3("older")), end)
        .expect_err("the broker closes the connection");
    assert!(is_connection_lost(&refused), "{refused}");
    // The log line may arrive after the refusal.
    broker.await_output("the disk is full:");
    assert_eq!(broker.count_lines("the disk is full:"), 1);
    broker.kill();

    // The broker starts on the full disk, and regains space once its queue is consumed.
    let (mut broker, address) = start(&disk);
    take(&mut Client::connect(address, v5("reader").durable()), end);
    let mut writer = Client::connect(address, v5("writer"));
    eventually(|| publish(&mut writer, 0).expect("the connection is open") == ReasonCode::Success);
    // The log line may arrive after the acknowledgement.
    if broker.count_lines("the disk is full:") > 0 {
        broker.await_output("has free space again");
    }
    assert!(broker.count_lines("the disk is full:") <= 1);
}
