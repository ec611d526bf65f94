//! A session belongs to the user who created it, on one node and in a cluster. Other users are refused, and
//! the session stays unchanged.

use broker_core::codec::packet::Connect;
use broker_core::codec::{ReasonCode, Version};
use std::net::SocketAddr;
use tests::{Client, Cluster, ConnectExt as _, TestBroker};

fn connect(address: SocketAddr, version: Version, client_id: &str, user: Option<&str>) -> Client {
    let connect = Connect { user_name: user.map(Into::into), ..Connect::new(version, client_id) };
    Client::when_available(address, &connect.durable_for(300))
}

/// `here` and `there` are addresses of one broker or cluster.
fn assert_only_the_owner_resumes(here: SocketAddr, there: SocketAddr) {
    let mut alice = connect(here, Version::V5, "door", Some("alice"));
    assert_eq!(alice.connack(), [0, 0], "the session is new");
    alice.subscribe("lab/#");
    let assert_others_are_refused = |when: &str| {
        for (version, user) in [(Version::V5, Some("bob")), (Version::V3, Some("bob")), (Version::V5, None)] {
            let answer = connect(there, version, "door", user).answer;
            assert_eq!(answer.reason, ReasonCode::NotAuthorized, "{user:?} {when}");
            assert!(
                !format!("{answer:?}").contains("alice"),
                "the refusal must not name the owner: {answer:?}"
            );
        }
    };
    assert_others_are_refused("while alice is connected");
    let mut publisher = connect(there, Version::V5, "publisher", None).accepted();
    publisher.publish("lab/door", "1");
    assert_eq!(alice.next_payload("lab/door"), "1", "alice's connection must not be affected");
    drop(alice);
    publisher.publish("lab/door", "2");
    assert_others_are_refused("while alice is offline");
    let mut alice = connect(there, Version::V5, "door", Some("alice"));
    assert_eq!(alice.connack(), [1, 0], "alice's session must still exist");
    assert_eq!([(); 2].map(|()| alice.next_payload("lab/door")), ["1", "2"]);
}

#[test]
fn a_session_of_one_node_is_kept_from_other_users() {
    let broker = TestBroker::start();
    assert_only_the_owner_resumes(broker.address(), broker.address());
}

#[test]
fn a_session_of_a_cluster_is_kept_from_other_users() {
    let cluster = Cluster::of_three();
    assert_only_the_owner_resumes(cluster.address(1), cluster.address(2));
}
