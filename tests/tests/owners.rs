//! A session belongs to the user who created it, on one node and in a cluster. Other users are refused, and
//! the session stays unchanged.

use broker_core::codec::packet::{
    Connect, Publish, Subscribe, SubscribeFilter, SubscribeProperties, SubscriptionOptions,
};
use broker_core::codec::{Packet, QoS, Version};
use broker_core::ids::PacketId;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tests::broker::Broker;
use tests::cluster::Cluster;
use tests::installed::has_loopback_network;
use tests::link::Link;

const ID: PacketId = PacketId::new(1).expect("the identifier is not 0");

/// The timeout for a new cluster to reach the feature level of session owners.
const RISE_LIMIT: Duration = Duration::from_secs(20);

fn connect(version: Version, client_id: &str, user: Option<&str>) -> Connect {
    let mut connect = Connect::new(version, client_id.to_owned());
    connect.clean_start = false;
    connect.user_name = user.map(Into::into);
    connect.properties.session_expiry_s = (version == Version::V5).then_some(300);
    connect
}

/// Connects, and returns the connection or the reason for the refusal.
fn open(
    address: SocketAddr,
    version: Version,
    client_id: &str,
    user: Option<&str>,
) -> Result<(Link, bool), String> {
    let end = Instant::now() + RISE_LIMIT;
    loop {
        match Link::open(address, connect(version, client_id, user)) {
            Ok((link, answer)) => return Ok((link, answer.session_present)),
            Err(error) if Link::was_sent_away(&error) && Instant::now() < end => {}
            Err(error) => return Err(error.to_string()),
        }
    }
}

fn receive(link: &mut Link) -> Packet {
    link.receive().expect("the broker stays up")
}

fn publish(id: PacketId, payload: &'static [u8]) -> Packet {
    let mut publish = Publish::new("lab/door", payload);
    (publish.qos, publish.id) = (QoS::AtLeastOnce, Some(id));
    Packet::Publish(publish)
}

/// `here` and `there` are addresses of one broker or cluster.
fn is_kept_from_others(here: SocketAddr, there: SocketAddr) {
    let (mut alice, present) = open(here, Version::V5, "door", Some("alice")).expect("the session is new");
    assert!(!present);
    let options = SubscriptionOptions { qos: QoS::AtLeastOnce, ..SubscriptionOptions::default() };
    let filters = vec![SubscribeFilter { filter: "lab/#".into(), options }];
    let subscribe = Subscribe { id: ID, properties: SubscribeProperties::default(), filters };
    alice.send(&[Packet::Subscribe(subscribe)]).expect("the client is connected");
    assert!(matches!(receive(&mut alice), Packet::SubAck(_)));
    let strangers = [(Version::V5, Some("bob")), (Version::V3, Some("bob")), (Version::V5, None)];
    let refused = |when: &str| {
        for (version, user) in strangers {
            let why =
                open(there, version, "door", user).map(|_| ()).expect_err("the session belongs to alice");
            assert!(why.contains("NotAuthorized") && !why.contains("alice"), "{user:?} {when}: {why}");
        }
    };
    refused("while alice is connected");
    let (mut publisher, _) =
        open(there, Version::V5, "publisher", None).expect("any user may create another session");
    publisher.send(&[publish(ID, b"1")]).expect("the client is connected");
    assert!(matches!(receive(&mut publisher), Packet::PubAck(_)));
    assert!(matches!(receive(&mut alice), Packet::Publish(_)), "alice's connection is not affected");
    drop(alice);
    publisher.send(&[publish(ID, b"2")]).expect("the client is connected");
    assert!(matches!(receive(&mut publisher), Packet::PubAck(_)));
    refused("while alice is offline");
    let (mut alice, present) =
        open(there, Version::V5, "door", Some("alice")).expect("alice may resume her session");
    assert!(present, "the session is unchanged");
    for payload in [&b"1"[..], b"2"] {
        let Packet::Publish(message) = receive(&mut alice) else {
            panic!("two messages are queued for alice")
        };
        assert_eq!(message.payload, payload);
    }
}

#[test]
fn a_session_of_one_node_is_kept_from_other_users() {
    let data = tempfile::tempdir().expect("a temporary directory can be created");
    let broker = Broker::start(data.path());
    is_kept_from_others(broker.address(), broker.address());
}

#[test]
fn a_session_of_a_cluster_is_kept_from_other_users() {
    if !has_loopback_network() {
        return;
    }
    let cluster = Cluster::start(3);
    let (here, there) = (cluster.address(1), cluster.address(2));
    // Sessions have owners only once all members have reported that they support feature level 2.
    let (end, mut probe) = (Instant::now() + RISE_LIMIT, 0);
    let mut is_anybodys = || {
        probe += 1;
        let name = format!("probe {probe}");
        open(here, Version::V5, &name, Some("alice")).expect("the session is new");
        open(there, Version::V5, &name, Some("bob")).is_ok()
    };
    while is_anybodys() {
        assert!(Instant::now() < end, "the cluster does not raise its feature level");
    }
    is_kept_from_others(here, there);
}
