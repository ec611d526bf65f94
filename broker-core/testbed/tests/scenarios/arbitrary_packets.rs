//! Property test with arbitrary well-formed packets in any order. The node must not panic, and its
//! state must stay consistent.

use super::harness::Harness;
use broker_core::codec::packet::{Ack, Disconnect};
use broker_core::ids::PacketId;
use proptest::prelude::*;
use quorate_testbed::prelude::*;
use std::num::{NonZeroU16, NonZeroU32};

const NAMES: [&str; 4] = ["1", "2", "3", "4"];
const CLIENT_IDS: [&str; 3] = ["a", "b", ""];
const TOPICS: [&str; 3] = ["t", "t/1", "$s"];
const FILTERS: [&str; 5] = ["t", "#", "t/+", "$share/g/t", "$share/g/#"];

#[derive(Clone, Debug)]
enum FuzzAction {
    Connect { name: usize, connect: Box<Connect> },
    Send { name: usize, packets: Vec<Packet> },
    Drop { name: usize },
    Advance { ms: u64 },
    Disk { fast: bool },
    Sync,
    PowerLoss,
}

fn qos() -> impl Strategy<Value = QoS> {
    prop_oneof![Just(QOS0), Just(QOS1), Just(QOS2)]
}

/// Packet identifiers that the node assigns early: from 1 (gateway queues) and from 32768 (shard queues).
fn id() -> impl Strategy<Value = u16> {
    prop_oneof![1..6_u16, 32_768..32_774_u16]
}

fn publish() -> impl Strategy<Value = Packet> {
    let shape = (0..TOPICS.len(), qos(), any::<bool>(), 0..40_usize, id());
    let extras = (proptest::option::of(1..4_u16), proptest::option::of(0..3_u32), any::<bool>());
    (shape, extras).prop_map(|((topic, qos, retain, bytes, id), (alias, expiry_s, by_alias))| {
        let mut publish = Publish::new(TOPICS[topic], vec![b'x'; bytes]);
        (publish.qos, publish.retain) = (qos, retain);
        publish.id = PacketId::new(id).filter(|_| qos > QOS0);
        publish.properties.topic_alias = alias.and_then(NonZeroU16::new);
        publish.properties.message_expiry_s = expiry_s;
        if by_alias && alias.is_some() {
            publish.topic = "".into();
        }
        Packet::Publish(publish)
    })
}

fn packet() -> impl Strategy<Value = Packet> {
    let reason = prop_oneof![4 => Just(ReasonCode::Success), 1 => Just(ReasonCode::UnspecifiedError)];
    let answer = (id(), reason).prop_map(|(id, reason)| Ack { reason, ..ack(id) });
    let filter = 0..FILTERS.len();
    prop_oneof![
        6 => publish(),
        4 => id().prop_map(|id| Packet::PubAck(ack(id))),
        4 => answer.prop_map(Packet::PubRec),
        4 => id().prop_map(|id| Packet::PubRel(ack(id))),
        4 => id().prop_map(|id| Packet::PubComp(ack(id))),
        3 => (filter.clone(), qos()).prop_map(|(filter, qos)| subscribe(FILTERS[filter], qos)),
        1 => filter.prop_map(|filter| unsubscribe(FILTERS[filter])),
        1 => Just(Packet::PingReq),
        1 => proptest::option::of(0..5_u32).prop_map(|expiry_s| {
            let mut disconnect = Disconnect::new(ReasonCode::NORMAL_DISCONNECTION);
            disconnect.properties.session_expiry_s = expiry_s;
            Packet::Disconnect(disconnect)
        }),
    ]
}

fn connect() -> impl Strategy<Value = Connect> {
    let session = (0..CLIENT_IDS.len(), any::<bool>(), prop_oneof![Just(0), 1..20_u32, Just(u32::MAX)]);
    let maxima = (proptest::option::of(1..4_u16), proptest::option::of(20..60_u32), 0..4_u16);
    let last_will = proptest::option::of((0..5_u32, any::<bool>()));
    (session, maxima, last_will, 0..3_u16).prop_map(|(session, maxima, last_will, keep_alive_s)| {
        let mut connect = Connect::new(Version::V5, CLIENT_IDS[session.0]);
        connect.clean_start = session.1 && session.2 == 0;
        connect.keep_alive_s = keep_alive_s * 10;
        connect.properties.session_expiry_s = Some(session.2);
        connect.properties.receive_max = maxima.0.and_then(NonZeroU16::new);
        connect.properties.packet_bytes_max = maxima.1.and_then(NonZeroU32::new);
        connect.properties.topic_alias_max = Some(maxima.2);
        connect.will = last_will.map(|(delay_s, retain)| Will { retain, ..will("t", "gone", delay_s) });
        connect
    })
}

fn action() -> impl Strategy<Value = FuzzAction> {
    let name = 0..NAMES.len();
    let packets = proptest::collection::vec(packet(), 1..6);
    prop_oneof![
        5 => (name.clone(), connect()).prop_map(|(name, connect)| FuzzAction::Connect { name, connect: Box::new(connect) }),
        20 => (name.clone(), packets).prop_map(|(name, packets)| FuzzAction::Send { name, packets }),
        2 => name.prop_map(|name| FuzzAction::Drop { name }),
        2 => (1..9_000_u64).prop_map(|ms| FuzzAction::Advance { ms }),
        2 => any::<bool>().prop_map(|fast| FuzzAction::Disk { fast }),
        2 => Just(FuzzAction::Sync),
        1 => Just(FuzzAction::PowerLoss),
    ]
}

fn perform(harness: &mut Harness, action: &FuzzAction) {
    match action {
        FuzzAction::Connect { name, connect } => {
            if harness.is_open(NAMES[*name]) {
                harness.drop_connection(NAMES[*name]);
            }
            harness.connect(NAMES[*name], (**connect).clone());
        }
        FuzzAction::Send { name, packets } if harness.is_open(NAMES[*name]) => {
            harness.send_all(NAMES[*name], packets);
        }
        FuzzAction::Drop { name } if harness.is_open(NAMES[*name]) => harness.drop_connection(NAMES[*name]),
        FuzzAction::Send { .. } | FuzzAction::Drop { .. } => {}
        FuzzAction::Advance { ms } => harness.advance(Duration::from_millis(*ms)),
        FuzzAction::Disk { fast: true } => harness.resume_disk(),
        FuzzAction::Disk { fast: false } => harness.stall_disk(),
        FuzzAction::Sync => harness.sync(),
        FuzzAction::PowerLoss => harness.power_loss(Duration::from_secs(1)),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn well_formed_traffic_never_panics_or_breaks_invariants(
        actions in proptest::collection::vec(action(), 1..60)
    ) {
        let limits = Limits {
            receive_max: 5,
            inflight_max: 3,
            queue_messages_max: 4,
            queue_bytes_max: 200,
            outbox_bytes_max: 200,
            subscriptions_max: 3,
            sessions_max: 3,
            retained_messages_max: 1,
            topic_alias_max: 2,
            ..Limits::default()
        };
        let mut harness = Harness::with_limits(limits);
        for action in &actions {
            perform(&mut harness, action);
            harness.check();
        }
        harness.resume_disk();
        harness.advance(Duration::from_secs(60));
        harness.check();
    }
}
