//! Scripted conversations through the proxy, judged by the checks. No test uses a socket or the clock.

use crate::checks::{CATALOGUE, Check};
use crate::connection::encode;
use crate::generate::TrafficProfile;
use crate::history::{Conn, Event, Timeouts};
use crate::monitor::RunMonitor;
use crate::plan::RunPlan;
use crate::progress::TestProgress;
use crate::proxy::{Command, Proxy};
use crate::report;
use crate::schedule::Side::{Broker, Client};
use crate::schedule::{self, Fault, FaultKind, Side, Step};
use broker_core::codec::packet::{Ack, ConnAck, Connect, Publish};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use broker_core::ids::PacketId;
use serde_json::json;
use std::num::{NonZeroU16, NonZeroU32};
use std::time::Duration;

const TIMING: Timeouts = Timeouts::new(Duration::from_secs(5), Some(Duration::from_secs(20)));

/// Plays both ends of an MQTT 5 connection with a persistent session.
struct Script {
    proxy: Proxy,
    conn: Conn,
    now: Duration,
    keep_alive_s: u16,
}

fn fault(kind: FaultKind, at: &str) -> Fault {
    Fault::new(kind, Step::try_from(at.to_owned()).unwrap())
}

fn message(id: u16, qos: u8) -> Publish {
    let (id, qos, payload) = (PacketId::new(id), QoS::try_from(qos).unwrap(), id.to_string());
    Publish { id, qos, ..Publish::new("a", payload) }
}

fn ack(id: u16) -> Ack {
    Ack::new(PacketId::new(id).unwrap(), ReasonCode::Success)
}

impl Script {
    fn new(schedule: &[Fault]) -> Self {
        Script { proxy: Proxy::new(schedule, TIMING), conn: 0, now: Duration::ZERO, keep_alive_s: 0 }
    }

    fn connected(schedule: &[Fault]) -> Self {
        let mut script = Script::new(schedule);
        script.connect(false);
        script
    }

    fn send(&mut self, from: Side, packet: &Packet) -> &mut Self {
        self.proxy.on_bytes(from, self.conn, &encode(5, packet));
        self
    }

    fn attempt(&mut self) -> &mut Self {
        self.proxy.on_close(Broker, self.conn);
        self.conn = self.proxy.on_open(0, "127.0.0.1:1".to_owned());
        let mut connect = Connect::new(Version::V5, "sensor");
        (connect.clean_start, connect.keep_alive_s) = (false, self.keep_alive_s);
        connect.properties.session_expiry_s = Some(60);
        self.send(Client, &Packet::Connect(Box::new(connect)))
    }

    fn connect(&mut self, is_present: bool) -> &mut Self {
        self.attempt().send(Broker, &Packet::ConnAck(ConnAck::new(is_present, ReasonCode::Success)))
    }

    fn publish(&mut self, id: u16, qos: u8) -> &mut Self {
        self.send(Client, &Packet::Publish(message(id, qos)))
    }

    fn resend(&mut self, id: u16, qos: u8) -> &mut Self {
        self.send(Client, &Packet::Publish(Publish { dup: true, ..message(id, qos) }))
    }

    fn release(&mut self, id: u16) -> &mut Self {
        self.publish(id, 2).send(Broker, &Packet::PubRec(ack(id))).send(Client, &Packet::PubRel(ack(id)))
    }

    fn wait_ms(&mut self, millis: u64) -> &mut Self {
        self.now += Duration::from_millis(millis);
        self.proxy.advance(self.now);
        self.proxy.on_timer();
        self
    }

    /// The client pings once a second.
    fn stay_active(&mut self, seconds: u64) -> &mut Self {
        (0..seconds).fold(self, |script, _| script.wait_ms(1_000).send(Client, &Packet::PingReq))
    }

    fn findings(&mut self) -> Vec<Check> {
        let mut monitor = RunMonitor::new(&RunPlan::new(Vec::new(), TIMING), None);
        self.proxy.record(0, Event::End);
        monitor.update(&self.proxy.history);
        CATALOGUE.iter().map(|it| it.check).filter(|it| monitor.results.findings.contains_key(it)).collect()
    }

    /// Takes the writes to `side` since the last call.
    fn writes(&mut self, side: Side) -> Vec<Vec<u8>> {
        let write = |command| match command {
            Command::Write(to, _, bytes) if to == side => Some(bytes.to_vec()),
            _ => None,
        };
        self.proxy.commands.drain(..).filter_map(write).collect()
    }
}

#[test]
fn the_catalogue_is_in_the_order_of_the_checks() {
    assert!(CATALOGUE.iter().all(|entry| entry.check.entry().check == entry.check));
}

#[test]
fn a_forwarded_acknowledgement_may_or_may_not_have_been_read() {
    for resends in [false, true] {
        let mut script = Script::connected(&[fault(FaultKind::CutAfter, "broker PUBACK")]);
        script.publish(1, 1).send(Broker, &Packet::PubAck(ack(1))).connect(true);
        if resends {
            script.resend(1, 1);
        }
        assert_eq!(script.stay_active(9).findings(), []);
    }
}

#[test]
fn a_missing_resend_needs_the_evidence_of_later_packets() {
    for kind in [FaultKind::CutBefore, FaultKind::CutWithin] {
        let mut script = Script::connected(&[fault(kind, "broker PUBACK")]);
        script.publish(1, 1).send(Broker, &Packet::PubAck(ack(1))).connect(true);
        assert_eq!(script.wait_ms(60_000).stay_active(1).findings(), [], "a pause proves nothing");
        assert_eq!(script.stay_active(4).findings(), [Check::ResendUnacknowledged]);
    }
}

#[test]
fn a_client_may_resend_one_message_at_a_time() {
    let mut script = Script::connected(&[]);
    assert_eq!(script.publish(1, 1).publish(2, 1).connect(true).resend(1, 1).stay_active(9).findings(), []);
    assert_eq!(
        script.send(Broker, &Packet::PubAck(ack(1))).stay_active(5).findings(),
        [Check::ResendUnacknowledged]
    );
}

#[test]
fn a_lost_session_ends_all_obligations() {
    let mut script = Script::connected(&[]);
    assert_eq!(script.release(1).connect(false).publish(1, 2).stay_active(4).findings(), []);
}

#[test]
fn a_retransmission_may_cross_its_acknowledgement() {
    let mut script = Script::connected(&[]);
    script.publish(1, 1).send(Broker, &Packet::PubAck(ack(1))).resend(1, 1);
    assert_eq!(script.connect(true).stay_active(9).findings(), []);
}

#[test]
fn a_released_message_must_not_be_published_again_unless_pubcomp_was_forwarded() {
    for (kind, expected) in
        [(FaultKind::CutBefore, &[Check::NoPublishAfterRelease][..]), (FaultKind::CutAfter, &[])]
    {
        let mut script =
            Script::connected(&[fault(kind, "broker PUBCOMP"), Fault::new(FaultKind::Refuse, Step::CONNECT)]);
        script.release(1).send(Broker, &Packet::PubComp(ack(1))).attempt().connect(true).publish(1, 2);
        assert_eq!(script.findings(), expected);
    }
}

#[test]
fn resends_need_dup_their_order_and_their_own_identifier() {
    let resumed = || {
        let mut script = Script::connected(&[]);
        script.publish(2, 1).publish(1, 2).connect(true);
        script
    };
    assert_eq!(resumed().publish(3, 1).resend(2, 1).resend(1, 2).stay_active(9).findings(), []);
    assert_eq!(resumed().resend(1, 2).resend(2, 1).findings(), [Check::ResendInOrder]);
    assert_eq!(resumed().publish(2, 1).findings(), [Check::DupOnResend]);
    assert_eq!(resumed().publish(2, 2).findings(), [Check::UnusedIdentifier]);
}

#[test]
fn a_message_whose_original_was_not_seen_has_no_known_position() {
    let mut script = Script::connected(&[]);
    script.publish(2, 1).resend(1, 1).connect(true).resend(1, 1).resend(2, 1);
    assert_eq!(script.findings(), []);
}

#[test]
fn deliveries_must_be_answered_in_order() {
    let delivered = || {
        let mut script = Script::connected(&[]);
        script.send(Broker, &Packet::Publish(message(1, 1))).send(Broker, &Packet::Publish(message(2, 1)));
        script
    };
    let [first, second] = [1, 2].map(|id| Packet::PubAck(ack(id)));
    assert_eq!(delivered().wait_ms(60_000).send(Client, &first).send(Client, &second).findings(), []);
    assert_eq!(delivered().send(Client, &second).findings(), [Check::AnswerInOrder]);
    assert_eq!(delivered().send(Client, &first).stay_active(5).findings(), [Check::AnswerEveryPacket]);
}

#[test]
fn a_backlog_may_take_longer_than_the_patience() {
    let mut script = Script::connected(&[]);
    (1..=9).for_each(|id| _ = script.send(Broker, &Packet::Publish(message(id, 1))));
    (1..=8).for_each(|id| _ = script.wait_ms(1_000).send(Client, &Packet::PubAck(ack(id))));
    assert_eq!(script.findings(), []);
    assert_eq!(script.stay_active(5).findings(), [Check::AnswerEveryPacket]);
}

#[test]
fn limits_apply_once_the_client_has_had_time_to_read_connack() {
    let mut script = Script::connected(&[Fault::new(FaultKind::ReceiveMaximum, Step::CONNACK)]);
    assert_eq!(script.publish(1, 1).publish(2, 1).findings(), []);
    assert_eq!(script.stay_active(2).publish(3, 1).findings(), [Check::ReceiveMaximum]);

    let mut connack = ConnAck::new(false, ReasonCode::Success);
    (connack.properties.qos_max, connack.properties.retain_available) = (Some(QoS::AtLeastOnce), Some(false));
    connack.properties.packet_bytes_max = NonZeroU32::new(20);
    let mut aliased = message(1, 1);
    aliased.properties.topic_alias = Some(NonZeroU16::MIN);
    for (publish, expected) in [
        (message(1, 1), &[][..]),
        (message(1, 2), &[Check::BrokerLimits]),
        (Publish { retain: true, ..message(1, 1) }, &[Check::BrokerLimits]),
        (Publish { payload: vec![0; 20].into(), ..message(1, 1) }, &[Check::BrokerLimits]),
        (aliased, &[Check::TopicAlias]),
    ] {
        let mut script = Script::new(&[]);
        script.attempt().send(Broker, &Packet::ConnAck(connack.clone())).stay_active(2);
        assert_eq!(script.send(Client, &Packet::Publish(publish)).findings(), expected);
    }
}

#[test]
fn each_limit_that_affects_the_messages_is_injected_and_judged() {
    let mut publish = Publish { retain: true, payload: vec![0; 9].into(), ..message(1, 1) };
    let plain = Packet::Publish(publish.clone());
    publish.properties.topic_alias = Some(NonZeroU16::MIN);
    let aliased = Packet::Publish(publish);
    let schedules =
        TrafficProfile::of(&Script::connected(&[]).send(Client, &aliased).proxy.history).limit_schedules();
    assert_eq!(schedules.len(), 4);
    for faults in schedules {
        assert_eq!(schedule::parse(&schedule::to_toml(&faults)).as_ref(), Ok(&faults));
        let (packet, expected) = match faults[0].kind {
            FaultKind::TopicAliasMaximum => (&aliased, Check::TopicAlias),
            _ => (&plain, Check::BrokerLimits),
        };
        let mut connack = ConnAck::new(false, ReasonCode::Success);
        connack.properties.topic_alias_max = Some(9);
        let mut script = Script::new(&faults);
        script.attempt().send(Broker, &Packet::ConnAck(connack)).stay_active(2);
        let mut monitor = RunMonitor::new(&RunPlan::new(Vec::new(), TIMING), None);
        monitor.update(&script.proxy.history);
        assert!(!monitor.is_over(&script.proxy, script.now));
        assert_eq!(script.send(Client, packet).findings(), [expected]);
    }
}

#[test]
fn a_message_that_exceeds_a_new_limit_may_be_resent_or_discarded() {
    for resends in [false, true] {
        let mut script =
            Script::connected(&[Fault { nth: 2, ..Fault::new(FaultKind::MaximumQos, Step::CONNACK) }]);
        script.publish(1, 1).connect(true).stay_active(2);
        if resends {
            script.resend(1, 1);
        }
        assert_eq!(script.stay_active(9).findings(), []);
    }
}

#[test]
fn a_client_that_obeys_maximum_qos_gets_no_advice() {
    let publish = Packet::Publish(Publish::new("a", "1"));
    assert_eq!(Script::connected(&[]).send(Client, &publish).findings(), [Check::ProtectMessages]);
    let mut script = Script::connected(&[Fault::new(FaultKind::MaximumQos, Step::CONNACK)]);
    assert_eq!(script.stay_active(2).send(Client, &publish).findings(), []);
}

#[test]
fn a_padded_length_is_legal_before_mqtt_5_and_hides_no_invalid_packet() {
    // The second packet has a length of 130 in a single byte.
    for (bytes, is_valid) in [(&b"\xC0\x80\x80\0\xC0\0"[..], true), (b"\x30\x82\0\x01ab", false)] {
        let mut script = Script::new(&[]);
        let conn = script.proxy.on_open(0, String::new());
        let connect = Packet::Connect(Box::new(Connect::new(Version::V3, "sensor")));
        script.proxy.on_bytes(Client, conn, &[&encode(4, &connect), bytes].concat());
        assert_eq!(script.proxy.open_connections(), usize::from(is_valid));
        assert_eq!(script.findings(), Vec::from_iter((!is_valid).then_some(Check::WellFormed)));
    }
}

#[test]
fn an_invalid_packet_on_a_half_open_connection_provokes_no_advice() {
    let mut script =
        Script { keep_alive_s: 2, ..Script::new(&[fault(FaultKind::HalfOpen, "client PINGREQ")]) };
    script.connect(false).stay_active(1).proxy.on_bytes(Client, 1, b"\0\0");
    assert_eq!(script.findings(), [Check::WellFormed]);
}

#[test]
fn the_report_fits_a_screen_with_any_number_of_findings() {
    for findings in 0..=CATALOGUE.len() {
        let entries = CATALOGUE.iter().enumerate().map(|(index, it)| {
            let mut entry = json!({
                "name": format!("{:?}", it.check), "result": "not exercised", "needs": it.needs,
                "clause": it.clauses[1], "failed_runs": 9,
            });
            if index < findings {
                entry["result"] = json!("violated");
                entry["finding"] = json!({
                    "message": "word ".repeat(25), "change": it.change, "faults": vec!["refuse client CONNECT"; 6],
                });
            }
            entry
        });
        let report = json!({ "runs": 33, "invariants": entries.collect::<Vec<_>>() });
        let text = console::strip_ansi_codes(&report::text(&report, "out".as_ref())).into_owned();
        assert!(text.lines().count() <= 40 && text.lines().all(|line| line.len() <= 100), "{text}");
        assert!(CATALOGUE.iter().all(|it| text.contains(&format!("{:?}", it.check))), "{text}");
    }
}

#[test]
fn the_proxy_pings_for_a_silent_client_until_the_silence_is_a_violation() {
    let mut script = Script::connected(&[Fault::new(FaultKind::KeepAlive, Step::CONNACK)]);
    script.proxy.commands.clear();
    assert_eq!(script.wait_ms(6_400).writes(Broker), [[0xC0, 0]]);
    assert!(script.send(Broker, &Packet::PingResp).writes(Client).is_empty());
    assert_eq!(script.findings(), []);
    assert_eq!(script.wait_ms(100).findings(), [Check::KeepAlive]);
}

#[test]
fn split_and_merge_keep_the_bytes() {
    let mut script = Script::connected(&[
        fault(FaultKind::Split, "broker PUBACK"),
        fault(FaultKind::Merge, "broker PUBACK"),
    ]);
    script.proxy.commands.clear();
    let bytes = |id| encode(5, &Packet::PubAck(ack(id))).to_vec();
    script.send(Broker, &Packet::PubAck(ack(1)));
    (0..9).for_each(|_| _ = script.wait_ms(40));
    assert_eq!(script.writes(Client), bytes(1).chunks(1).collect::<Vec<_>>());
    script.send(Broker, &Packet::PubAck(ack(2))).wait_ms(500).send(Broker, &Packet::PubAck(ack(3)));
    assert_eq!(script.writes(Client), [[bytes(2), bytes(3)].concat()]);
}

#[test]
fn invalid_mqtt_is_a_violation_but_another_protocol_is_not() {
    for (bytes, expected) in
        [(&b"\xC0\0"[..], &[Check::WellFormed][..]), (b"\x16\x03\x01", &[]), (b"GET /", &[])]
    {
        let mut script = Script::new(&[]);
        let conn = script.proxy.on_open(0, String::new());
        script.proxy.on_bytes(Client, conn, bytes);
        assert_eq!((script.findings(), script.proxy.open_connections()), (expected.to_vec(), 0));
    }
}

#[test]
fn advice_on_reconnecting() {
    let refusals = [Fault::new(FaultKind::Refuse, Step::CONNECT); 3];
    for (delays_ms, expected) in
        [([0, 0, 0], &[Check::BackOff][..]), ([900; 3], &[Check::BackOff]), ([100, 200, 400], &[])]
    {
        let mut script = Script::new(&refusals);
        delays_ms.into_iter().for_each(|delay| _ = script.attempt().wait_ms(delay));
        assert_eq!(script.connect(false).findings(), expected);
    }
    assert_eq!(Script::new(&refusals).attempt().wait_ms(19_000).findings(), []);
    assert_eq!(Script::new(&refusals).attempt().wait_ms(20_000).findings(), [Check::Reconnect]);
    let mut script = Script::new(&[Fault::new(FaultKind::Redirect, Step::CONNECT)]);
    assert_eq!(script.attempt().connect(false).findings(), [Check::FollowRedirect]);
}

#[test]
fn a_dead_connection_is_judged_only_if_the_wait_was_long_enough() {
    for (keep_alive_s, expected) in [(2, &[Check::NoticeDeadConnection][..]), (60, &[])] {
        let mut script =
            Script { keep_alive_s, ..Script::new(&[fault(FaultKind::HalfOpen, "client PINGREQ")]) };
        assert_eq!(script.connect(false).stay_active(12).findings(), expected);
    }
}

#[test]
fn a_run_lasts_until_the_client_has_resumed_its_session() {
    for kind in [FaultKind::CutBefore, FaultKind::HalfOpen] {
        let mut script = Script::connected(&[fault(kind, "client PUBLISH")]);
        let mut monitor = RunMonitor::new(&RunPlan::new(Vec::new(), TIMING), None);
        let mut is_over = |script: &mut Script| {
            monitor.update(&script.proxy.history);
            monitor.is_over(&script.proxy, script.now)
        };
        script.publish(1, 1).proxy.on_close(Client, 1);
        assert!(!is_over(script.wait_ms(2_000).attempt()));
        assert!(!is_over(script.connect(true).wait_ms(2_000)));
        assert!(is_over(script.resend(1, 1)));
    }
}

#[test]
fn schedules_cover_every_kind_and_survive_their_file() {
    let mut script = Script::connected(&[]);
    let profile = TrafficProfile::of(&script.release(1).release(2).proxy.history);
    let mut kinds = std::collections::BTreeSet::new();
    for seed in 0..100 {
        let faults = profile.schedule(seed, true);
        assert_eq!(schedule::parse(&schedule::to_toml(&faults)).as_ref(), Ok(&faults));
        assert!(profile.schedule(seed, false).iter().all(|fault| fault.kind != FaultKind::LoseSession));
        kinds.extend(faults.iter().map(|fault| fault.kind as u8));
    }
    assert_eq!(kinds.len(), FaultKind::KeepAlive as usize + 1);
}

#[test]
fn an_invalid_schedule_file_is_explained() {
    for (table, expected) in [
        ("kind = 'cut'", "expected one of `cut-before`"),
        ("kind = 'delay'", "needs a step"),
        ("kind = 'refuse'\nat = 'client CONNECT'", "remove `at`"),
        ("kind = 'delay'\nat = 'PUBACK'", "a sender and a packet type"),
        ("kind = 'refuse'\nnth = 0", "line 3"),
    ] {
        let error = schedule::parse(&format!("[[fault]]\n{table}")).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_estimate_learns_from_finished_runs() {
    let plans = vec![RunPlan::new(vec![fault(FaultKind::CutAfter, "broker CONNACK")], TIMING); 5];
    let mut progress = TestProgress::search(&plans, 1, Duration::ZERO, Duration::ZERO);
    assert_eq!(progress.remaining(Duration::ZERO), "15 s");
    progress.on_start(0, Duration::ZERO);
    progress.on_end(0, Duration::from_secs(10));
    assert_eq!(progress.describe(Duration::from_secs(10)), "10 s: 1 of 5 schedules, about 40 s left");
}

#[test]
fn a_delay_that_has_grown_to_its_limit_is_a_backoff() {
    let refusal = Fault::new(FaultKind::Refuse, Step::CONNECT);
    for (first_ms, expected) in [(1_000, &[][..]), (2_000, &[Check::BackOff]), (0, &[Check::BackOff])] {
        let mut script =
            Script::connected(&[fault(FaultKind::CutBefore, "client PINGREQ"), refusal, refusal, refusal]);
        script.send(Client, &Packet::PingReq).wait_ms(first_ms);
        (0..3).for_each(|_| _ = script.attempt().wait_ms(2_000));
        assert_eq!(script.connect(true).findings(), expected);
    }
}
