//! Copies of old retained messages, which a bridge fetches or another broker's bridge sends again.

use super::{config, connack, publishes, rule, suback};
use broker_core::codec::encode;
use broker_core::internal::activity::{ActivityTracker, Diagnostics, SilenceRule, TABLE_BYTES_MAX};
use broker_core::internal::annotation::MessageOptions;
use broker_core::internal::bridge::{BridgeConfig, BridgeProtocol};
use bytes::BytesMut;
use quorate_testbed::bridge::RemoteBrokerEnd;
use quorate_testbed::prelude::*;

const STATE: &str = "lab/state";

/// The protocols, each with a value of `clean_start` with which it fetches two-way topics.
const FETCHING: [(BridgeProtocol, bool); 2] = [(BridgeProtocol::V311, false), (BridgeProtocol::V5, true)];

/// Starts nodes that mirror `lab/#` in both directions, and have a durable listener.
fn mirror(shape: ClusterSize, protocol: BridgeProtocol, clean_start: bool) -> Testbed {
    let (outgoing, incoming) = (vec![rule("lab/#", "", "")], vec![rule("lab/#", "", "")]);
    let addresses = vec!["only".to_owned()];
    let bridge = BridgeConfig { protocol, clean_start, outgoing, incoming, addresses, ..config() };
    let mut bed = Testbed::with(shape, |config| {
        config.bridges.push(bridge);
        config.messages = Some(MessageOptions::default());
    });
    bed.add_absent_subscriber("listener", "lab/#");
    bed
}

fn connect_device(bed: &mut Testbed, node: u32, will_payload: &str, qos: QoS) -> ConnId {
    let will = Will { retain: true, qos, ..will(STATE, will_payload, 0) };
    let device = bed.connect_at(node, with_will(will, clean("device")));
    bed.publish(device, retained(STATE, "online"));
    device
}

/// Plays a remote broker that retains one value, and returns it for each SUBSCRIBE.
struct FakeMosquitto {
    remote: RemoteBrokerEnd,
    value: String,
}

impl FakeMosquitto {
    fn serve(&mut self, bed: &mut Testbed, seconds: u32) {
        for _ in 0..seconds * 10 {
            bed.advance(TICK);
            if let Some((remote, _)) = bed.poll_dial() {
                bed.remote_send(remote, &Packet::ConnAck(connack(!bed.config.bridges[0].clean_start)));
                self.remote = remote;
            }
            while let Some(packet) = bed.remote_next(self.remote) {
                match packet {
                    Packet::Publish(publish) => {
                        acknowledgement(&publish).iter().for_each(|ack| bed.remote_send(self.remote, ack));
                        self.value = payload(&publish);
                    }
                    Packet::Subscribe(_) => {
                        bed.remote_send(self.remote, &suback(1, ReasonCode::GrantedQoS2));
                        self.send(bed, &self.value);
                    }
                    Packet::PingReq => bed.remote_send(self.remote, &Packet::PingResp),
                    other => assert!(matches!(other, Packet::PubAck(_)), "{other:?}"),
                }
            }
        }
    }

    fn send(&self, bed: &mut Testbed, value: &str) {
        if !value.is_empty() {
            bed.remote_send(self.remote, &retain(STATE, value, QOS1, 1));
        }
    }
}

fn start_mosquitto(bed: &mut Testbed) -> FakeMosquitto {
    let mut mosquitto = FakeMosquitto { remote: bed.accept(connack(false)), value: String::new() };
    mosquitto.serve(bed, 12);
    mosquitto
}

/// The retained value, and the values that the listener has got.
fn outcome(bed: &mut Testbed) -> (String, Vec<String>) {
    let reader = bed.connect_with(clean("reader"));
    bed.send(reader, subscribe(STATE, QOS1));
    (bed.drain_payloads(reader).concat(), bed.resume("listener"))
}

#[track_caller]
fn assert_outcome(bed: &mut Testbed, values: &[&str]) {
    let (stored, delivered) = outcome(bed);
    assert_eq!(delivered, values);
    assert_eq!(Some(&&*stored), values.last());
    bed.check();
}

#[test]
fn a_fetched_copy_does_not_supersede_a_late_will() {
    for (protocol, clean_start) in FETCHING {
        let mut bed = mirror(THREE, protocol, clean_start);
        let mut mosquitto = start_mosquitto(&mut bed);
        connect_device(&mut bed, mosquitto.remote.node, "offline", QOS1);
        mosquitto.serve(&mut bed, 2);
        bed.kill(mosquitto.remote.node);
        mosquitto.serve(&mut bed, 20);
        assert_eq!(mosquitto.value, "offline");
        assert_outcome(&mut bed, &["online", "online", "offline"]);
    }
}

#[test]
fn a_device_that_returns_behind_the_bridge_supersedes_its_late_will() {
    let mut bed = mirror(THREE, BridgeProtocol::V311, false);
    let mut mosquitto = start_mosquitto(&mut bed);
    let node = mosquitto.remote.node;
    connect_device(&mut bed, node, "offline", QOS1);
    mosquitto.serve(&mut bed, 2);
    bed.kill(node);
    mosquitto.serve(&mut bed, 7);
    assert_ne!(mosquitto.remote.node, node);
    mosquitto.send(&mut bed, "online");
    mosquitto.serve(&mut bed, 15);
    assert_eq!(mosquitto.value, "online");
    // The second value is the fetched copy, and the third is the device's return.
    assert_outcome(&mut bed, &["online"; 3]);
}

#[test]
fn a_copy_that_crosses_a_will_is_withheld() {
    for (shape, (protocol, clean_start)) in [SINGLE, THREE].into_iter().zip(FETCHING) {
        for will_payload in ["offline", ""] {
            let mut bed = mirror(shape, protocol, clean_start);
            let device = connect_device(&mut bed, 1, will_payload, QOS1);
            let remote = bed.accept(connack(false));
            let mut is_subscribed = false;
            for _ in 0..20 {
                for packet in bed.remote_receive(remote) {
                    match packet {
                        Packet::Publish(sent) => {
                            bed.remote_send(remote, &acknowledgement(&sent).expect("QoS 1"));
                        }
                        _ => is_subscribed = true,
                    }
                }
            }
            assert!(is_subscribed);
            bed.drop_connection(device);
            assert_eq!(payloads(&publishes(&mut bed, remote)), [will_payload]);
            bed.remote_send(remote, &suback(1, ReasonCode::GrantedQoS2));
            bed.remote_send(remote, &retain(STATE, "online", QOS1, 1));
            assert!(matches!(bed.remote_receive(remote)[..], [Packet::PubAck(_)]));
            assert_outcome(&mut bed, &["online", will_payload]);
        }
    }
}

#[test]
fn a_will_that_the_remote_broker_has_missed_is_sent_again() {
    let mut bed = mirror(SINGLE, BridgeProtocol::V311, false);
    let mut mosquitto = start_mosquitto(&mut bed);
    connect_device(&mut bed, 1, "offline", QOS0);
    mosquitto.serve(&mut bed, 2);
    bed.restart();
    mosquitto.serve(&mut bed, 10);
    assert_eq!((outcome(&mut bed).0, mosquitto.value), ("offline".to_owned(), "offline".to_owned()));
}

#[test]
fn a_value_that_the_remote_site_wrote_during_an_outage_is_fetched() {
    let mut bed = mirror(SINGLE, BridgeProtocol::V5, true);
    let mut mosquitto = start_mosquitto(&mut bed);
    let writer = bed.connect_with(clean("writer"));
    bed.publish(writer, retained(STATE, "here"));
    mosquitto.serve(&mut bed, 20);
    bed.remote_close(mosquitto.remote);
    mosquitto.value = "there".to_owned();
    mosquitto.serve(&mut bed, 10);
    assert_eq!(mosquitto.value, "there");
    assert_outcome(&mut bed, &["here", "there"]);
}

/// Connects like a mosquitto bridge for both directions, which then sends `copies`.
fn connect_edge(bed: &mut Testbed, is_v5: bool, copies: &[&str]) -> ConnId {
    let state = Will { retain: true, ..will("$SYS/broker/connection/edge/state", "0", 0) };
    let connect = if is_v5 { with_will(state, clean("edge")) } else { v3(clean("edge")) };
    let (bridge, mut bytes) = (bed.open(1, connect.version), BytesMut::new());
    encode(connect.version, &Packet::Connect(Box::new(connect)), &mut bytes);
    // The protocol level carries the bridge flag of MQTT 3.
    bytes[8] |= u8::from(!is_v5) << 7;
    bed.write_bytes(bridge, bytes.freeze());
    assert!(matches!(bed.next(bridge), Some(Packet::ConnAck(ack)) if !ack.reason.is_error()));
    bed.send(bridge, subscribe("lab/#", QOS0));
    bed.send_together((2..).zip(copies).map(|(id, value)| (bridge, retain(STATE, value, QOS1, id))));
    bridge
}

#[test]
fn another_brokers_bridge_delivers_a_value_from_an_outage() {
    let mut bed = Testbed::with(SINGLE, |config| config.messages = Some(MessageOptions::default()));
    bed.add_absent_subscriber("listener", "lab/#");
    let (bridge, writer) = (connect_edge(&mut bed, false, &[]), bed.connect_with(clean("writer")));
    bed.publish(writer, retained(STATE, "here"));
    bed.advance(Duration::from_secs(15));
    bed.send(bridge, Packet::PingReq);
    bed.drop_connection(bridge);
    bed.advance(Duration::from_secs(15));
    connect_edge(&mut bed, false, &["there"]);
    assert_outcome(&mut bed, &["here", "there"]);
}

#[test]
fn a_return_to_the_replaced_value_is_new_if_the_bridge_has_acknowledged_the_write() {
    for (shape, acknowledges) in [(SINGLE, true), (THREE, true), (THREE, false)] {
        let mut bed = Testbed::with(shape, |config| config.messages = Some(MessageOptions::default()));
        bed.add_absent_subscriber("listener", "lab/#");
        let writer = bed.connect_with(clean("writer"));
        bed.publish(writer, retained(STATE, "shut"));
        let bridge = connect_edge(&mut bed, false, &[]);
        bed.send(bridge, subscribe("lab/#", QOS1));
        bed.publish(writer, retained(STATE, "open"));
        if acknowledges {
            bed.drain_payloads(bridge);
        }
        bed.advance(Duration::from_secs(5));
        bed.drop_connection(bridge);
        connect_edge(&mut bed, false, &["shut"]);
        assert_outcome(&mut bed, &["shut", "open", "shut"][..2 + usize::from(acknowledges)]);
    }
}

#[test]
fn a_new_message_is_not_lost_when_it_is_the_first_of_a_connection() {
    for shape in [SINGLE, THREE] {
        for new in ["offline", "online"] {
            let mut bed = Testbed::new(shape);
            bed.add_absent_subscriber("listener", "lab/#");
            let writer = bed.connect_with(clean("writer"));
            bed.publish(writer, retained(STATE, "online"));
            connect_edge(&mut bed, false, &[new]);
            assert_outcome(&mut bed, &["online", new]);
        }
    }
}

#[test]
fn another_brokers_bridge_does_not_undo_a_will() {
    for (shape, is_v5) in [(SINGLE, false), (THREE, true)] {
        let mut bed = Testbed::new(shape);
        bed.add_absent_subscriber("listener", "lab/#");
        let device = connect_device(&mut bed, 1, "offline", QOS1);
        bed.drop_connection(device);
        let bridge = connect_edge(&mut bed, is_v5, &["online"; 3]);
        bed.advance(Duration::from_secs(1));
        let reader = bed.connect_with(clean("first reader"));
        bed.send(reader, subscribe(STATE, QOS1));
        assert_eq!(bed.drain_payloads(reader), ["offline"]);
        bed.send(bridge, retain(STATE, "back", QOS1, 1));
        assert_outcome(&mut bed, &["online", "offline", "back"]);
    }
}

fn activity(bed: &mut Testbed) -> &mut ActivityTracker {
    Diagnostics::of(bed.node_mut(1)).and_then(Diagnostics::activity).expect("the node records activity")
}

#[test]
fn a_fetched_copy_is_no_sign_of_life() {
    for (protocol, clean_start) in FETCHING {
        let mut bed = mirror(SINGLE, protocol, clean_start);
        Diagnostics::of(bed.node_mut(1)).expect("a node").record_activity(1, TABLE_BYTES_MAX);
        let rule =
            SilenceRule { filter: topic_filter("lab/+"), except: Vec::new(), after_ms: 20_000, since_ms: 0 };
        activity(&mut bed).set_silence_rules(vec![rule]);
        let silent = |bed: &mut Testbed| {
            let now_ms = bed.wall().as_millis();
            let report = activity(bed).silence.evaluate(now_ms, u64::MAX, &|_| false);
            report.silent.iter().map(|silent| silent.topic.to_string()).collect::<Vec<_>>()
        };
        let mut mosquitto = FakeMosquitto { remote: bed.accept(connack(false)), value: "-80".to_owned() };
        for _ in 0..3 {
            mosquitto.serve(&mut bed, 11);
            bed.remote_close(mosquitto.remote);
            // Without its session, an MQTT 3 bridge subscribes again too.
            mosquitto.remote = bed.accept(connack(false));
        }
        mosquitto.serve(&mut bed, 3);
        assert_eq!(silent(&mut bed), [STATE]);
        mosquitto.send(&mut bed, "-80");
        assert_eq!(silent(&mut bed), [""; 0], "a new message with the same value is a sign of life");
    }
}

#[test]
fn a_bridged_deletion_is_no_sign_of_life() {
    // The protocol, `try_private`, and whether the remote broker then keeps the RETAIN flag.
    for (protocol, try_private, keeps_retain) in [
        (BridgeProtocol::V5, false, true),
        (BridgeProtocol::V311, true, true),
        (BridgeProtocol::V311, false, false),
    ] {
        let incoming = vec![rule("lab/#", "", "")];
        let bridge = BridgeConfig { protocol, try_private, outgoing: Vec::new(), incoming, ..config() };
        let mut bed = Testbed::with(SINGLE, |config| config.bridges.push(bridge));
        Diagnostics::of(bed.node_mut(1)).expect("a node").record_activity(1, TABLE_BYTES_MAX);
        let listener = bed.subscriber(clean("listener"), STATE);
        let mut mosquitto = FakeMosquitto { remote: bed.accept(connack(false)), value: "-80".to_owned() };
        mosquitto.serve(&mut bed, 3);
        let mut value_after = |retain| {
            bed.remote_send(mosquitto.remote, &Packet::Publish(Publish { retain, ..message(STATE, "") }));
            mosquitto.serve(&mut bed, 1);
            activity(&mut bed).topics.get(STATE).expect("a record").value.clone()
        };
        assert_eq!(value_after(keeps_retain), b"-80");
        assert_eq!(value_after(false).is_empty(), keeps_retain, "an empty heartbeat is a reading");
        assert_eq!(bed.drain_payloads(listener), ["-80", "", ""]);
    }
}

fn add_absent_recorder(bed: &mut Testbed) {
    let recorder = bed.connect("recorder", false);
    bed.send(recorder, subscribe_recording("lab/#"));
    assert!(matches!(bed.next(recorder), Some(Packet::SubAck(_))));
    bed.drop_connection(recorder);
}

#[test]
fn a_connecting_bridge_adds_no_copy_to_a_recording() {
    for (shape, is_v5) in [(SINGLE, false), (THREE, true)] {
        let mut bed = Testbed::with(shape, |config| config.messages = Some(MessageOptions::default()));
        add_absent_recorder(&mut bed);
        // The last connection has a backlog, with a copy from each attempt to connect.
        for sent in [&["20"][..], &["20", "20"], &["20", "21", "21", "22", "22", "22"]] {
            let bridge = connect_edge(&mut bed, is_v5, sent);
            bed.advance(Duration::from_secs(5));
            bed.drop_connection(bridge);
        }
        let bridge = connect_edge(&mut bed, is_v5, &["22"]);
        bed.advance(Duration::from_secs(5));
        bed.send(bridge, retain(STATE, "22", QOS1, 9));
        assert_eq!(bed.resume("recorder"), ["20", "21", "22", "22"], "only a later repetition is a reading");
    }
}

#[test]
fn a_fetch_adds_no_copy_to_a_recording_and_keeps_repeated_readings() {
    for backlog in [&[][..], &["21"], &["20", "20"], &["21", "21"], &["21", "22"], &["21", "22", "22"]] {
        let bridge = BridgeConfig {
            protocol: BridgeProtocol::V311,
            incoming: vec![rule("lab/#", "", "")],
            outgoing: Vec::new(),
            addresses: vec!["only".to_owned()],
            clean_start: true,
            ..config()
        };
        let mut bed = Testbed::with(SINGLE, |config| {
            config.bridges.push(bridge);
            config.messages = Some(MessageOptions::default());
        });
        add_absent_recorder(&mut bed);
        let writer = bed.connect_with(clean("writer"));
        bed.publish(writer, retained(STATE, "20"));
        let remote = bed.accept(connack(false));
        assert!(matches!(bed.remote_next(remote), Some(Packet::Subscribe(_))));
        bed.remote_send(remote, &suback(1, ReasonCode::GrantedQoS2));
        let copy = backlog.last().unwrap_or(&"20");
        for (id, value) in (1..).zip(backlog.iter().chain([copy])) {
            bed.remote_send(remote, &retain(STATE, value, QOS1, id));
        }
        assert_eq!(bed.resume("recorder"), [&["20"], backlog].concat());
    }
}
