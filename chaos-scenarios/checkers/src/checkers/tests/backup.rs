//! The checkers of backups. Each test alters the history of a simulated salvage and its restore.

use super::{HistoryBuilder, QOS1, QOS2};
use crate::checkers::backup::{RESTORE_ADDS_NOTHING, RESTORE_COMPLETES, RESTORE_LOSES_NOTHING};
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use sim::history::{
    BackupEvent, EventKind, Packet, Publish, QoS, Record, SalvageReport, Subscription, Version,
};
use sim::scenario::{Action, ClientSpec, FaultKind, PublishSpec, Scenario, Trigger, WillSpec};
use sim::{CoreFactory, RunOptions};

/// A salvaged node with two absent subscribers, a delayed will, and a session that expires after 3 s.
fn salvaged() -> HistoryBuilder {
    let mut scenario = Scenario::single_node("salvage", 0);
    let at = |ms| Trigger::At(Instant::from_millis(ms));
    for (client_id, filter) in [("logger", "log/#"), ("worker", "$share/g/jobs")] {
        let client = scenario.client(ClientSpec::durable(client_id, Version::V5));
        let filters = vec![Subscription::plain(filter, QOS2)];
        scenario.step(at(0), client, Action::Subscribe { filters, subscription_id: Some(7) });
        scenario.step(at(100), client, Action::Drop);
    }
    let will =
        WillSpec { topic: "log/will".to_owned(), qos: QOS1, retain: false, delay_s: 2, expiry_s: None };
    let sensor =
        ClientSpec { session_expiry_s: 3, will: Some(will), ..ClientSpec::durable("sensor", Version::V5) };
    let sensor = scenario.client(ClientSpec { connect_at: Some(Instant::from_millis(150)), ..sensor });
    for topic in ["log/a", "log/b", "jobs"] {
        let publish = PublishSpec { expiry_s: Some(600), ..PublishSpec::new(topic, QOS1) };
        scenario.step(at(200), sensor, Action::Publish(publish));
    }
    let kind = FaultKind::Salvage {
        nodes: 1,
        shards: 1,
        replicas: 1,
        directories: 1,
        power: true,
        damaged_bytes: 0,
    };
    scenario.fault(1_000, 1_000, kind);
    simulate(scenario)
}

/// Runs `scenario`, and asserts that the checkers of backups hold.
fn simulate(scenario: Scenario) -> HistoryBuilder {
    let mut builder = HistoryBuilder::new();
    builder.history = sim::run(&scenario, &CoreFactory, RunOptions::default()).history;
    builder.scenario = scenario;
    builder.holds(&[RESTORE_COMPLETES, RESTORE_LOSES_NOTHING, RESTORE_ADDS_NOTHING]);
    builder
}

fn events(builder: &mut HistoryBuilder) -> impl Iterator<Item = &mut BackupEvent> {
    builder.history.records.iter_mut().filter_map(|record| match &mut record.kind {
        EventKind::Backup(event) => Some(event),
        _ => None,
    })
}

fn target(builder: &mut HistoryBuilder) -> &mut Vec<Record> {
    let Some(BackupEvent::Restored(run)) = events(builder).last() else { panic!("no restore") };
    &mut run.history.records
}

fn report(builder: &mut HistoryBuilder) -> &mut SalvageReport {
    let Some(BackupEvent::Salvaged(report)) = events(builder).nth(1) else { panic!("no salvage") };
    report
}

/// Changes the first message that the restored node delivers on `topic`.
fn alter(builder: &mut HistoryBuilder, topic: &str, change: fn(&mut Publish)) {
    let delivery = target(builder).iter_mut().find_map(|record| match &mut record.kind {
        EventKind::Received { packet: Packet::Publish(publish), .. } if publish.topic == topic => {
            Some(publish)
        }
        _ => None,
    });
    change(delivery.expect("the message was restored"));
}

fn lose(builder: &mut HistoryBuilder, topic: &str) {
    alter(builder, topic, |publish| publish.payload.clear());
}

#[test]
fn lost_queued_shared_and_will_messages_are_found() {
    for topic in ["log/a", "jobs", "log/will"] {
        let mut builder = salvaged();
        lose(&mut builder, topic);
        assert!(builder.violation(RESTORE_LOSES_NOTHING).what.contains("never delivered"), "{topic}");
    }
}

#[test]
fn a_report_excuses_only_as_many_messages_as_it_counts_and_needs_a_cause() {
    let mut builder = salvaged();
    report(&mut builder).losses.messages = 1;
    assert!(builder.violation(RESTORE_COMPLETES).what.contains("without a cause"));
    lose(&mut builder, "log/a");
    builder.holds(&[RESTORE_LOSES_NOTHING]);
    lose(&mut builder, "log/b");
    assert!(builder.violation(RESTORE_LOSES_NOTHING).what.contains("never delivered"));
}

#[test]
fn a_lost_setting_is_found() {
    let mut builder = salvaged();
    let records = &mut builder.history.records;
    let started = records.iter().position(|it| matches!(it.kind, EventKind::Backup(_))).expect("a salvage");
    let kind = EventKind::Backup(BackupEvent::Settings(vec!["change/1".to_owned()]));
    records.insert(started + 1, Record { at: records[started].at, kind });
    assert!(builder.violation(RESTORE_LOSES_NOTHING).what.contains("setting change/1"));
}

#[test]
fn altered_messages_and_subscription_options_are_found() {
    let finds = |expected: &str, change: fn(&mut Publish)| {
        let mut builder = salvaged();
        alter(&mut builder, "log/a", change);
        assert!(builder.violation(RESTORE_ADDS_NOTHING).what.contains(expected), "{expected}");
    };
    finds("another payload", |it| it.payload = it.tag().expect("tagged").payload(99));
    finds("other properties", |it| it.expiry_s = None);
    finds("too long a lifetime", |it| it.expiry_s = Some(600));
    finds("another QoS", |it| it.qos = QoS::AtMostOnce);
    finds("another Subscription Identifier", |it| it.subscription_ids.clear());
}

#[test]
fn a_session_that_outlives_its_expiry_is_found() {
    let mut builder = salvaged();
    for record in target(&mut builder) {
        if let EventKind::Received { packet: Packet::ConnAck(connack), .. } = &mut record.kind {
            connack.session_present = true;
        }
    }
    assert!(builder.violation(RESTORE_ADDS_NOTHING).what.contains("'sensor' beyond its 3 s"));
}

/// The members sync the second change while they adopt the first, so their directory records are not written.
#[test]
fn a_salvage_has_the_settings_that_only_the_meta_log_holds() {
    for seed in 0..4 {
        let mut scenario = Scenario::cluster("salvage", seed, 3, 1, 3);
        for node in (1..=3).map(NodeId) {
            scenario.fault(3_900, 5_000, FaultKind::SlowSync { node, extra_ms: 200 });
        }
        for at_ms in [4_000, 4_100] {
            scenario.fault(at_ms, at_ms, FaultKind::ChangeSettings { node: NodeId(1), count: 1, bytes: 100 });
        }
        let kind = FaultKind::Salvage {
            nodes: 1,
            shards: 1,
            replicas: 1,
            directories: 3,
            power: false,
            damaged_bytes: 0,
        };
        scenario.fault(4_300, 4_300, kind);
        assert!(events(&mut simulate(scenario)).any(|event| matches!(event, BackupEvent::Settings(_))));
    }
}
