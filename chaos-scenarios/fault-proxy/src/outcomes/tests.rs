//! Scripted clients that do or do not resume their work, on a virtual clock.

use super::readings::sequence_number;
use super::{remedies, storage};
use crate::checks::{CATALOGUE, Check, Results};
use crate::connection::encode;
use crate::generate::TrafficProfile;
use crate::history::{Conn, Event, Timeouts};
use crate::monitor::RunMonitor;
use crate::payload::Payload;
use crate::plan::RunPlan;
use crate::proxy::Proxy;
use crate::report;
use crate::run::FinishedRun;
use crate::schedule::Side::{self, Broker, Client};
use crate::schedule::{Fault, FaultKind, Step};
use crate::summary::TestSummary;
use broker_core::TopicName;
use broker_core::codec::packet::{Ack, ConnAck, Connect, Publish, Subscribe, SubscribeFilter, Will};
use broker_core::codec::{Packet, PacketType, QoS, ReasonCode, Version};
use broker_core::ids::PacketId;
use std::sync::Arc;
use std::time::Duration;

const TIMING: Timeouts = Timeouts::new(Duration::from_secs(5), None);
const ID: PacketId = PacketId::new(1).unwrap();

struct Script {
    proxy: Proxy,
    monitor: RunMonitor,
    conn: Conn,
    now: Duration,
    id: &'static str,
    number: u64,
    is_session_present: bool,
}

impl Script {
    /// The first PINGREQ cuts the connection.
    fn new(baseline: Option<&Script>) -> Self {
        let cuts = vec![Fault::new(FaultKind::CutAfter, Step(Client, PacketType::PingReq))];
        let baseline = baseline.map(|it| it.monitor.outcomes.baseline(it.now));
        let plan = RunPlan { baseline, ..RunPlan::new(cuts, TIMING) };
        let (proxy, monitor) = (Proxy::new(&plan.schedule, TIMING), RunMonitor::new(&plan, Some("1".into())));
        Script { proxy, monitor, conn: 0, now: Duration::ZERO, id: "a", number: 0, is_session_present: false }
    }

    /// A sensor with this period and, unlike its baseline, the identifier `id`. Its connection was just cut.
    fn after_cut(period_ms: u64, id: &'static str) -> Self {
        let mut script = Script { id, ..Script::new(Some(Script::new(None).start().work(period_ms, 9))) };
        script.start().work(period_ms, 3).send(Client, &Packet::PingReq).wait_ms(1_000);
        script
    }

    fn send(&mut self, from: Side, packet: &Packet) -> &mut Self {
        self.proxy.on_bytes(from, self.conn, &encode(4, packet));
        self.wait_ms(0)
    }

    fn wait_ms(&mut self, millis: u64) -> &mut Self {
        self.is_over();
        self.now += Duration::from_millis(millis);
        self.proxy.advance(self.now);
        self
    }

    fn is_over(&mut self) -> bool {
        self.monitor.update(&self.proxy.history);
        self.monitor.is_over(&self.proxy, self.now)
    }

    fn connect(&mut self) -> &mut Self {
        self.connect_with(|_| {})
    }

    fn connect_with(&mut self, edit: fn(&mut Connect)) -> &mut Self {
        self.conn = self.proxy.on_open(0, String::new());
        let (topic, payload) = (TopicName::parse("status".into()).unwrap(), "offline".into());
        let will =
            Will { qos: QoS::AtMostOnce, retain: true, topic, payload, properties: Default::default() };
        let mut connect = Connect { will: Some(will), keep_alive_s: 0, ..Connect::new(Version::V3, self.id) };
        edit(&mut connect);
        self.send(Client, &Packet::Connect(Box::new(connect)));
        self.send(Broker, &Packet::ConnAck(ConnAck::new(self.is_session_present, ReasonCode::Success)))
    }

    fn deliver(&mut self, payload: bytes::Bytes) -> &mut Self {
        self.send(
            Broker,
            &Packet::Publish(Publish { id: Some(ID), qos: QoS::AtLeastOnce, ..Publish::new("a", payload) }),
        )
    }

    fn subscribe(&mut self) -> &mut Self {
        let filters =
            vec![SubscribeFilter { filter: format!("{}/in", self.id).into(), options: Default::default() }];
        let subscribe = Subscribe { id: PacketId::new(1).unwrap(), properties: Default::default(), filters };
        self.send(Client, &Packet::Subscribe(subscribe))
    }

    fn announce(&mut self) -> &mut Self {
        self.send(Client, &Packet::Publish(Publish { retain: true, ..Publish::new("status", "online") }))
    }

    fn start(&mut self) -> &mut Self {
        self.connect().subscribe().announce()
    }

    fn work(&mut self, period_ms: u64, count: u64) -> &mut Self {
        for _ in 0..count {
            self.number += 1;
            let publish = Publish::new(format!("{}/out", self.id), format!("{},{:?}", self.number, self.now));
            self.wait_ms(period_ms).send(Client, &Packet::Publish(publish));
        }
        self
    }

    fn continue_after(&mut self, number: u64) -> &mut Self {
        self.number = number;
        self
    }

    fn exit(&mut self, is_success: bool) -> &mut Self {
        self.proxy.on_close(Client, self.conn);
        self.proxy.record(0, Event::Exited { is_success, status: "a status".to_owned() });
        self.wait_ms(0)
    }

    /// The failed outcomes, as lines with their names and messages.
    fn failures(&mut self) -> String {
        self.proxy.record(0, Event::End);
        self.monitor.update(&self.proxy.history);
        let line =
            |check| Some(format!("{check:?}: {}\n", self.monitor.results.findings.get(&check)?.message));
        CATALOGUE.iter().map(|it| it.check).filter(|it| it.is_outcome()).filter_map(line).collect()
    }

    /// The text of the report on two such runs of a program that has printed `output`.
    fn report(mut self, output: &str) -> String {
        self.failures();
        let run = FinishedRun {
            work: self.monitor.outcomes.baseline(self.now),
            history: self.proxy.history,
            results: self.monitor.results,
            has_numbers: true,
            output: output.to_owned(),
            is_truncated: false,
        };
        let (mut summary, folder) = (TestSummary::default(), tempfile::tempdir().unwrap());
        let run = Arc::new(run);
        (0..2).for_each(|_| _ = summary.add(&[], &run));
        report::text(&report::store(&summary, folder.path()).unwrap(), folder.path())
    }

    #[track_caller]
    fn fails(&mut self, expected: &str) {
        let failures = self.failures();
        assert!(failures.contains(expected) && failures.lines().count() == 1, "{failures}");
    }
}

fn cut() -> Script {
    Script::after_cut(500, "a")
}

#[test]
fn a_run_lasts_until_the_work_has_resumed_under_any_identifier() {
    for (before, after) in [("a", "a"), ("b", "c")] {
        let mut script = Script { id: after, ..Script::after_cut(500, before) };
        assert!(!script.start().wait_ms(3_000).is_over());
        assert!(script.work(500, 3).is_over());
        assert_eq!(script.failures(), "");
        assert_eq!(script.monitor.results.outage_max, Some(Duration::from_millis(4_500)));
    }
}

#[test]
fn each_part_of_the_work_must_resume() {
    cut().wait_ms(30_000).fails("did not reconnect");
    cut().start().wait_ms(30_000).fails("no longer publishes 'a/out'; the outage lasted 31.0 s");
    cut().start().work(1, 5).wait_ms(30_000).fails("no longer publishes");
    cut().connect().announce().work(500, 60).fails("no longer receives 'a/in'");
    cut().connect().subscribe().work(500, 60).fails("RestoreStatus");
    cut().exit(false).fails("ended with a status after a fault");
    cut().exit(true).fails("exited with status 0");
}

#[test]
fn a_run_that_ends_before_the_deadline_neither_fails_nor_passes() {
    let mut script = cut();
    assert_eq!(script.wait_ms(10_000).failures(), "");
    assert!(!script.monitor.results.cases.contains_key(&Check::KeepWorking));
}

#[test]
fn the_deadline_follows_the_period() {
    let mut script = Script::after_cut(60_000, "a");
    assert!(!script.start().wait_ms(100_000).is_over());
    assert!(script.work(20_000, 1).is_over());
    assert_eq!(script.failures(), "");
}

#[test]
fn a_second_timer_or_connection_changes_the_rate_but_a_backlog_does_not() {
    cut().start().work(250, 120).fails("every 0.25 s instead of 0.50 s");
    cut().start().work(3_000, 10).fails("KeepRate");
    assert_eq!(cut().start().wait_ms(18_000).work(250, 60).failures(), "");
    let mut script = cut();
    script.start().id = "b";
    script.connect().id = "a";
    script.work(500, 60).fails("2 connections instead of 1");
}

#[test]
fn a_one_shot_program_may_fail_but_not_hang() {
    let after_cut = || {
        let mut script = Script::new(Some(Script::new(None).connect().work(1, 1).exit(true)));
        script.connect().send(Client, &Packet::PingReq);
        script
    };
    assert_eq!(after_cut().exit(false).failures(), "");
    after_cut().wait_ms(90_000).fails("still ran");
}

#[test]
fn only_repeated_takeovers_show_a_shared_identifier() {
    let mut script = Script::new(None);
    script.connect();
    for displaced in 1..=3 {
        assert_eq!(script.failures(), "");
        script.connect().proxy.on_close(Broker, displaced);
    }
    script.fails("UniqueClientId");
}

#[test]
fn a_gap_counts_unless_a_backlog_fills_it() {
    cut()
        .start()
        .continue_after(5)
        .work(500, 60)
        .fails("2 of 65 readings of 'a/out' never reached the broker: 4 to 5");
    cut().start().continue_after(0).work(500, 60).fails("began again at 1");
    let mut script = cut();
    assert!(!script.start().continue_after(5).work(500, 9).is_over());
    assert!(script.continue_after(3).work(500, 2).is_over());
    assert_eq!(script.failures(), "");
}

#[test]
fn a_counter_that_overflows_still_shows_its_gaps() {
    for last in [255_u64, 65_535] {
        for (skipped, missing) in [(0, None), (2, Some(format!("{} to {}", last + 2, last + 3)))] {
            let mut script = Script::new(None);
            script.connect().continue_after(last - 5).work(1, 5);
            script.send(Client, &Packet::Publish(Publish::new("a/out", "0,")));
            let failures = script.continue_after(skipped).work(1, 5).exit(true).failures();
            assert_eq!(failures.rsplit_once(": ").map(|(_, ranges)| ranges.trim()), missing.as_deref());
        }
    }
}

#[test]
fn a_late_reading_is_no_overflow() {
    for highest in [244, 255] {
        let mut script = Script::new(None);
        script.connect().work(1, 2).continue_after(3).work(1, highest - 3);
        script.continue_after(2).work(1, 1).continue_after(highest).work(1, 2);
        assert_eq!(script.exit(true).failures(), "");
    }
}

#[test]
fn a_single_reading_cannot_show_a_gap() {
    for (readings, is_judged) in [(1, false), (2, true)] {
        let mut script = Script::new(None);
        assert_eq!(script.connect().work(1, readings).exit(true).failures(), "");
        assert_eq!(script.monitor.results.cases.contains_key(&Check::PublishEveryReading), is_judged);
    }
}

#[test]
fn sequence_numbers_are_found_in_common_formats() {
    let json = r#"{"m": {"n": 7}, "text": "7"}"#;
    for (field, payload) in
        [("m.n", json), ("text", json), ("1", "7"), ("2", "1.5, 7"), ("n", "air t=2,n=7i")]
    {
        assert_eq!(sequence_number(field, payload.as_bytes()), Some(7), "{field} in {payload}");
    }
    for (field, payload) in [("n", json), ("0", "7"), ("1", "7.5"), ("n", "")] {
        assert_eq!(sequence_number(field, payload.as_bytes()), None);
    }
}

#[test]
fn a_logger_owes_the_acknowledged_and_the_skipped_messages() {
    let (payload, mut script) = (Payload::new("n={seq}"), Script::new(None));
    let first = payload.reserve();
    script.connect();
    for (offset, is_acknowledged) in [(1, true), (2, false), (4, true), (5, false)] {
        let id = PacketId::new(offset);
        let message = Publish::new("a", payload.take(&mut (first + u64::from(offset))));
        script.send(Broker, &Packet::Publish(Publish { id, qos: QoS::AtLeastOnce, ..message }));
        if is_acknowledged {
            script.send(Client, &Packet::PubAck(Ack::new(id.unwrap(), ReasonCode::Success)));
        }
    }
    let judge = |offsets: &[u64]| {
        let listing: String = offsets.iter().map(|offset| format!("a,{}\n", first + offset)).collect();
        let mut results = Results::default();
        storage::judge(&script.proxy.history, &payload, listing.as_bytes(), &mut results);
        results.findings.remove(&Check::StoreEveryMessage).map(|it| format!("{}; {}", it.message, it.change))
    };
    assert_eq!(judge(&[1, 1, 3, 4]), None);
    assert!(judge(&[1]).unwrap().contains("2 of 3 messages are not stored (1 acknowledged, 1 not queued"));
    assert!(judge(&[1, 3]).unwrap().contains("before acknowledging"));
    assert!(judge(&[1, 4]).unwrap().ends_with("; turn off clean session"));
    assert!(judge(&[]).unwrap().contains("printed none"));
}

#[test]
fn a_logger_stores_no_more_rows_than_it_got_and_may_skip_the_unexpected_payload() {
    let (payload, mut script) = (Payload::new("n={seq}"), Script::new(None));
    let first = payload.reserve();
    script.proxy =
        Proxy::new(&[Fault { kind: FaultKind::UnexpectedPayload, at: Step::DELIVERY, nth: 2 }], TIMING);
    script.connect();
    for offset in [0, 1, 2, 3, 4, 4] {
        script
            .deliver(payload.take(&mut (first + offset)))
            .send(Client, &Packet::PubAck(Ack::new(ID, ReasonCode::Success)));
    }
    let judge = |offsets: &[u64]| {
        let listing: String = offsets.iter().map(|offset| format!("{0},n={0}\n", first + offset)).collect();
        let mut results = Results::default();
        storage::judge(&script.proxy.history, &payload, listing.as_bytes(), &mut results);
        (Vec::from_iter(results.findings.into_keys()), results.duplicate_rows)
    };
    assert_eq!(judge(&[0, 2, 3, 4, 4]), (vec![], 1));
    assert_eq!(judge(&[0, 1, 2, 2, 3, 3, 4, 4, 4, 4]), (vec![Check::StoreOnce], 5));
    script.deliver("unanswered".into()).wait_ms(20_000).is_over();
    assert!(script.report("").contains("catch the errors of decoding"));
}

#[test]
fn a_client_that_hangs_without_a_fault_is_not_blamed_on_one() {
    let mut script = Script::new(None);
    script.start().deliver("21.5".into()).wait_ms(19_000);
    assert!(!script.is_over() && !script.monitor.results.is_broken());
    script.wait_ms(1_000).is_over();
    assert!(script.monitor.results.is_broken());
    let text = script.report("");
    assert!(text.contains("even without a fault") && text.contains("wait in a callback"), "{text}");
}

#[test]
fn the_remedy_fits_the_recorded_packets() {
    let remedy = |script: &mut Script| {
        script.wait_ms(30_000).failures();
        script.monitor.results.findings[&Check::KeepWorking].change.clone()
    };
    assert_eq!(remedy(&mut cut()), remedies::NO_ATTEMPT);
    assert_eq!(remedy(cut().connect().announce()), remedies::SUBSCRIBE_AGAIN);
    assert_eq!(remedy(cut().start()), remedies::PUBLISHING_ENDED);
    assert_eq!(remedy(cut().connect().deliver("1".into())), remedies::BLOCKED_LOOP);

    let mut script = cut();
    script.conn = script.proxy.on_open(0, String::new());
    script.proxy.on_close(Client, script.conn);
    assert_eq!(remedy(&mut script), remedies::GAVE_UP);

    let mut script = Script::new(Some(Script::new(None).start().work(500, 9)));
    script.connect().send(Client, &Packet::PingReq).is_session_present = true;
    assert_eq!(remedy(script.connect().announce().work(500, 9)), remedies::FIRST_SUBSCRIBE_LOST);
}

#[test]
fn no_fault_waits_for_the_subscriptions_of_the_start_to_recur() {
    let profile = TrafficProfile::of(&Script::new(None).start().subscribe().work(500, 9).proxy.history);
    let faults = (0..50).flat_map(|seed| profile.schedule(seed, true));
    assert_eq!(faults.filter(|it| it.at.1 == PacketType::Subscribe).map(|it| it.nth).max(), Some(1));
}

#[test]
fn a_retained_status_needs_a_retained_will() {
    let edits: [fn(&mut Connect); 2] = [|it| it.will = None, |it| it.will.as_mut().unwrap().retain = false];
    for edit in edits {
        cut().connect_with(edit).subscribe().announce().work(500, 9).fails("without a retained will");
    }
}

#[test]
fn a_restarted_subscriber_needs_its_identifier() {
    for id in ["a", "b"] {
        let mut script = Script::new(None);
        script.connect_with(|it| it.clean_start = false).subscribe().proxy.record(0, Event::Restarted);
        script.id = id;
        script.connect_with(|it| it.clean_start = false).id = "a";
        script.subscribe();
        assert_eq!(script.report("").contains("another identifier"), id == "b");
    }
}

#[test]
fn the_report_explains_lost_work() {
    let mut script = cut();
    script.wait_ms(30_000);
    let text = script.report("Traceback\nOSError\n\n");
    for part in ["reconnect until", "last line OSError", "KeepWorking.log"] {
        assert!(text.contains(part), "{text}");
    }
    let parts: Vec<&str> = text.split("not exercised").collect();
    assert!(parts.len() == 2 && parts[1].contains("PublishEveryReading"), "{text}");
}

#[test]
fn a_recovery_does_not_pass_if_the_proxy_had_to_close_a_dead_connection() {
    let mut script = cut();
    script.start().work(500, 9).monitor.results.fail(Check::NoticeDeadConnection, &[0], String::new());
    let text = script.report("");
    let (_, rest) = text.split_once("advice NoticeDeadConnection").expect("the advice is given");
    assert!(rest.contains("KeepWorking needs a client that notices"), "{text}");
}

#[test]
fn a_packet_before_connect_may_be_the_fault_of_the_library() {
    let mut script = Script::new(None);
    script.conn = script.proxy.on_open(0, String::new());
    script.announce();
    assert!(script.report("").contains("The library may be at fault"));
}

#[test]
fn advice_on_sessions_omits_the_settings_that_the_client_has() {
    let remedy = |ids: [&'static str; 2], edit: fn(&mut Connect), has_qos_0| {
        let mut script = Script::new(None);
        for id in ids {
            script.id = id;
            script.connect_with(edit);
        }
        remedies::keep_session(&script.proxy.history, has_qos_0)
    };
    assert_eq!(remedy(["a", "a"], |it| it.clean_start = true, false), "turn off clean session");
    assert_eq!(remedy(["a", "b"], |it| it.clean_start = false, false), "use a fixed client identifier");
    assert_eq!(remedy(["a", "a"], |it| it.clean_start = false, true), "use QoS 1 instead of 0");
    assert!(remedy(["a", "a"], |it| it.clean_start = false, false).contains("in the timeline"));
}

#[test]
fn a_faster_rate_needs_no_longer_baseline() {
    let mut script = cut();
    assert!(script.start().work(200, 200).failures().contains("KeepRate"));
    assert_eq!(script.monitor.results.assumed_duration, None);
}
