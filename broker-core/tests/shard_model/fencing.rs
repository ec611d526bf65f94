//! Fencing of late requests from superseded connections and gateways.

use super::shard::{apply, ask, attach, gateway, publish, retained, session, tell, topic_shard};
use broker_core::ids::{Position, ShardId};
use broker_core::shard::entry::OldConnection;
use broker_core::shard::{Op, PeerOp, Producer, Verdict};
use broker_core::topic::TopicFilter;
use bytes::Bytes;
use bytestring::ByteString;

#[test]
fn stale_retained_publish_is_fenced() {
    let (mut machine, old, new) = (topic_shard(), gateway(1, 1, 0), gateway(2, 1, 0));
    // The request through the old gateway is still in flight while the client retransmits the
    // message and then publishes a newer one.
    for payload in ["first", "second"] {
        assert_eq!(ask(&mut machine, new, publish(2, None, payload)), Verdict::Accepted { matched: false });
    }
    assert_eq!(ask(&mut machine, old, publish(1, None, "first")), Verdict::Fenced);
    assert_eq!(retained(&machine), Some(Bytes::from("second")));
}

#[test]
fn publish_after_session_end_is_fenced() {
    let (mut machine, late) = (topic_shard(), gateway(1, 1, 0));
    tell(&mut machine, PeerOp::Retire { incarnation: session(1).incarnation });
    assert_eq!(ask(&mut machine, late, publish(1, Some(7), "late")), Verdict::Fenced);
    assert!(machine.participant(session(1).incarnation).is_none());
    assert_eq!(retained(&machine), None);
}

#[test]
fn newer_gateway_fences_older_ones_but_keeps_remote_bindings() {
    let mut machine = topic_shard();
    let filter = TopicFilter::parse(&ByteString::from("t")).expect("valid");
    let hear = Op::Hear { filter, retained: false, tag: 1 };
    assert!(matches!(ask(&mut machine, gateway(1, 1, 0), hear.clone()), Verdict::Hearing { .. }));
    // Attached by way of another shard, where the gateway has a generation of its own.
    let bind = PeerOp::Bind {
        attachment: session(1),
        client_id: ByteString::from("a"),
        window: 4,
        gateway: Some(gateway(1, 1, 3)),
    };
    tell(&mut machine, bind);
    assert!(matches!(ask(&mut machine, gateway(1, 1, 1), hear.clone()), Verdict::Hearing { .. }));
    assert!(machine.hub(gateway(1, 1, 0)).is_none());
    assert_eq!(ask(&mut machine, gateway(1, 1, 0), hear.clone()), Verdict::UnknownProducer);
    assert!(machine.participant(session(1).incarnation).is_some_and(|held| held.is_bound(session(1))));
    assert_eq!(apply(&mut machine, None, Op::GatewayLost(gateway(1, 2, 0))).0, Verdict::Applied);
    assert_eq!(ask(&mut machine, gateway(1, 2, 0), hear.clone()), Verdict::UnknownProducer);
    assert!(matches!(ask(&mut machine, gateway(1, 3, 0), hear), Verdict::Hearing { .. }));
}

#[test]
fn operations_from_wrong_producer_kind_are_rejected() {
    let mut machine = topic_shard();
    let (a_gateway, a_shard) = (Producer::Gateway(gateway(1, 1, 0)), Producer::Shard(ShardId(0)));
    let foreign = [
        (Some(a_shard), attach(OldConnection::Unknown)),
        (Some(a_gateway), Op::GatewayLost(gateway(2, 1, 0))),
        (Some(a_gateway), Op::Peer(PeerOp::Retire { incarnation: session(1).incarnation })),
        (None, Op::Heard { upto: Position(1) }),
    ];
    for (producer, op) in foreign {
        assert_eq!(apply(&mut machine, producer, op).0, Verdict::UnknownProducer);
    }
    assert_eq!(machine.counts(), (0, 0));
    assert_eq!(machine.last_sequence(a_gateway), 2, "a refusal uses its number up");
}
