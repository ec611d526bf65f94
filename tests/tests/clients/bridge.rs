//! A mosquitto bridge with default settings: messages from either side reach the other, across restarts of
//! both brokers.

use broker_core::codec::packet::{
    Ack, Connect, ConnectProperties, Publish, Subscribe, SubscribeFilter, SubscribeProperties,
    SubscriptionOptions,
};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use broker_core::ids::PacketId;
use chaos_scenarios::run::engines::loopback::{free_net, host_of};
use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::tempdir;
use tests::broker::quorate_binary;
use tests::installed::{has_loopback_network, runs, skip};
use tests::link::Link;
use tests::process::Process;

/// The timeout for each step. A bridge reconnects 5 to 30 s after it has lost its broker.
const LIMIT: Duration = Duration::from_secs(60);
/// The number of messages in each round, on each side.
const MESSAGES: usize = 20;

fn quorate(host: IpAddr, data: &Path) -> Process {
    let mut command = Command::new(quorate_binary());
    command.args(["serve", "--listen", &format!("{host}:1883"), "--data"]).arg(data.join("quorate"));
    let mut process = Process::start("quorate", &mut command);
    process.expect("listening", LIMIT, |line| line.starts_with("listening mqtt").then_some(()));
    process
}

fn mosquitto(host: IpAddr, data: &Path) -> Process {
    let config = data.join("mosquitto.conf");
    let folder = data.display();
    let text = format!(
        "listener 1884 {host}\nallow_anonymous true\npersistence true\npersistence_location {folder}/\nuser root\n\
         connection lab\naddress {host}:1883\ntopic out/# out 2\ntopic in/# in 2\nrestart_timeout 1\n"
    );
    fs::write(&config, text).expect("the folder is writable");
    let mut process = Process::start("mosquitto", Command::new("mosquitto").arg("-v").arg("-c").arg(config));
    process.expect("running", LIMIT, |line| line.contains(" running").then_some(()));
    process
}

fn connect(address: SocketAddr, client_id: &str) -> Link {
    let begun = Instant::now();
    loop {
        let properties =
            ConnectProperties { session_expiry_s: Some(u32::MAX), ..ConnectProperties::default() };
        let connect =
            Connect { clean_start: false, properties, ..Connect::new(Version::V5, client_id.to_owned()) };
        match Link::open(address, connect) {
            Ok((link, _)) => return link,
            Err(error) => assert!(begun.elapsed() < LIMIT, "{client_id} cannot connect: {error}"),
        }
    }
}

fn subscribe(address: SocketAddr, filter: &str) {
    let options = SubscriptionOptions { qos: QoS::ExactlyOnce, ..SubscriptionOptions::default() };
    let id = PacketId::new(1).expect("the identifier is not 0");
    let filters = vec![SubscribeFilter { filter: filter.to_owned().into(), options }];
    let subscribe = Subscribe { id, properties: SubscribeProperties::default(), filters };
    let mut link = connect(address, "reader");
    link.send(&[Packet::Subscribe(subscribe)]).expect("the connection is open");
    assert!(matches!(link.receive(), Ok(Packet::SubAck(_))));
}

/// Publishes the messages of a round, alternating QoS 1 and 2, and waits for each acknowledgement.
fn publish(address: SocketAddr, topic: &str, round: usize) {
    let mut link = connect(address, "writer");
    for number in 0..MESSAGES {
        let (qos, id) = (if number % 2 == 0 { QoS::AtLeastOnce } else { QoS::ExactlyOnce }, PacketId::new(7));
        let payload = format!("{round}/{number}");
        link.send(&[Packet::Publish(Publish { qos, id, ..Publish::new(topic.to_owned(), payload) })])
            .expect("the connection is open");
        if let Packet::PubRec(rec) = link.receive().expect("the broker responds") {
            link.send(&[Packet::PubRel(Ack::new(rec.id, ReasonCode::Success))])
                .expect("the connection is open");
            assert!(matches!(link.receive(), Ok(Packet::PubComp(_))));
        }
    }
}

/// Receives until all messages of these rounds have arrived.
fn take(address: SocketAddr, rounds: usize) {
    let mut link = connect(address, "reader");
    let mut left: BTreeSet<String> =
        (0..rounds).flat_map(|round| (0..MESSAGES).map(move |number| format!("{round}/{number}"))).collect();
    while !left.is_empty() {
        let answer = match link.receive().unwrap_or_else(|error| panic!("{left:?} did not arrive: {error}")) {
            Packet::Publish(publish) => {
                left.remove(std::str::from_utf8(&publish.payload).expect("text"));
                let ack = Ack::new(publish.id.expect("QoS 1 or 2"), ReasonCode::Success);
                if publish.qos == QoS::ExactlyOnce { Packet::PubRec(ack) } else { Packet::PubAck(ack) }
            }
            Packet::PubRel(rel) => Packet::PubComp(Ack::new(rel.id, ReasonCode::Success)),
            other => panic!("{other:?}"),
        };
        link.send(&[answer]).expect("the connection is open");
    }
}

#[test]
fn a_bridge_of_mosquitto_loses_nothing_in_either_direction() {
    if !has_loopback_network() {
        return;
    }
    if !runs("mosquitto", &["--help"]) {
        skip("mosquitto is not installed");
        return;
    }
    let folder = tempdir().expect("a temporary directory can be created");
    let host: IpAddr = host_of(free_net(1), 1).into();
    let (ours, theirs) = (SocketAddr::new(host, 1883), SocketAddr::new(host, 1884));
    let mut broker = quorate(host, folder.path());
    subscribe(ours, "out/#");
    let mut other = mosquitto(host, folder.path());
    subscribe(theirs, "in/#");
    let is_bridged = |line: &str| line.contains("Received SUBACK from local.").then_some(());
    other.expect("the bridge's SUBACK", LIMIT, is_bridged);
    publish(theirs, "out/a", 0);
    publish(ours, "in/a", 0);

    broker.kill_9();
    publish(theirs, "out/a", 1);
    broker = quorate(host, folder.path());
    publish(ours, "in/a", 1);

    other.stop(LIMIT);
    publish(ours, "in/a", 2);
    other = mosquitto(host, folder.path());
    publish(theirs, "out/a", 2);

    take(ours, 3);
    take(theirs, 3);
    drop((broker, other));
}
