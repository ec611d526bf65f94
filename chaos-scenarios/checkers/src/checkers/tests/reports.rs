use crate::checkers::history_builder::{HistoryBuilder, QOS0, QOS1};
use crate::checkers::reports::SYS_MESSAGES_VALID;
use sim::history::{ClientIndex, DownReason, Packet, Publish};

fn told(builder: &mut HistoryBuilder, client: ClientIndex, topic: &str, value: &str) {
    let payload = value.to_owned().into();
    builder.got(
        client,
        Packet::Publish(Publish { topic: topic.into(), qos: QOS0, payload, ..Publish::default() }),
    );
}

fn uptimes(builder: &mut HistoryBuilder, client: ClientIndex, values: &[&str]) {
    for value in values {
        told(builder, client, "$SYS/brokers/1/uptime", value);
    }
}

#[test]
fn an_old_report_behind_a_newer_one_is_found() {
    let mut builder = HistoryBuilder::new();
    builder.starts();
    let watcher = builder.durable("watcher");
    uptimes(&mut builder, watcher, &["0", "1", "1", "3"]);
    builder.is_fine();
    uptimes(&mut builder, watcher, &["2"]);
    assert_eq!(builder.violation(SYS_MESSAGES_VALID).client, Some(watcher));
}

#[test]
fn a_node_that_begins_anew_tells_so_once() {
    let mut builder = HistoryBuilder::new();
    builder.starts();
    let watcher = builder.durable("watcher");
    uptimes(&mut builder, watcher, &["7"]);
    builder.goes_down(DownReason::Killed, &[watcher]);
    builder.starts();
    builder.join(watcher);
    uptimes(&mut builder, watcher, &["0", "1"]);
    builder.holds(&[SYS_MESSAGES_VALID]);
    uptimes(&mut builder, watcher, &["0"]);
    builder.violation(SYS_MESSAGES_VALID);
}

#[test]
fn a_retained_report_may_precede_an_older_live_one_but_not_follow_a_newer_one() {
    for is_retained_first in [true, false] {
        let mut builder = HistoryBuilder::new();
        builder.starts();
        let watcher = builder.durable("watcher");
        for (payload, retain) in [("5", is_retained_first), ("2", !is_retained_first)] {
            let (topic, payload) = ("$SYS/brokers/1/uptime".into(), payload.into());
            builder.takes_as(watcher, Publish { topic, payload, retain, ..Publish::default() });
        }
        assert_eq!(builder.violates(SYS_MESSAGES_VALID), !is_retained_first);
    }
}

#[test]
fn what_no_node_can_have_told_is_found() {
    for (topic, value) in [
        ("$SYS/brokers/9/uptime", "1"),
        ("$SYS/brokers/one/uptime", "1"),
        ("$SYS/broker/uptime", "1"),
        ("$SYS/brokers/1/uptime", "long"),
    ] {
        let mut builder = HistoryBuilder::new();
        builder.starts();
        let watcher = builder.clean("watcher");
        told(&mut builder, watcher, topic, value);
        builder.violation(SYS_MESSAGES_VALID);
    }
    let mut builder = HistoryBuilder::new();
    builder.starts();
    let watcher = builder.clean("watcher");
    let publish = Publish { topic: "$SYS/brokers/1/uptime".into(), qos: QOS1, id: 1, ..Publish::default() };
    builder.takes_as(watcher, publish);
    builder.violation(SYS_MESSAGES_VALID);
}
