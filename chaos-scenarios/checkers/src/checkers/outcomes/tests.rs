use super::END_TO_END_OUTCOMES;
use crate::checkers::history_builder::{HistoryBuilder, QOS1, QOS2};
use crate::checkers::is_liveness_failure;
use broker_core::event::{DropReason, Event};
use broker_core::ids::WriteId;
use sim::history::{ClosedBy, Connect, Will};

/// An empty history of a Quorate node.
fn history() -> HistoryBuilder {
    let mut builder = HistoryBuilder::new();
    builder.starts();
    builder.emits(Event::Durable { write: WriteId(1) });
    builder
}

#[test]
fn a_drop_reason_is_no_excuse() {
    for is_delivered in [true, false] {
        let mut builder = history();
        let [sensor, logger] = ["sensor", "logger"].map(|name| builder.durable(name));
        builder.subscribes(logger, "a", QOS1);
        builder.wait_ms(10);
        let tag = builder.says(sensor, "a", QOS1);
        match is_delivered {
            true => builder.takes(logger, tag, 1),
            false => builder.drops(logger, tag, DropReason::QueueFull),
        }
        builder.ends();
        assert_eq!(builder.verdict(END_TO_END_OUTCOMES).violation().is_none(), is_delivered);
    }
}

#[test]
fn an_ended_member_excuses_only_qos_2_from_before_its_end() {
    for is_published_first in [true, false] {
        let mut builder = history();
        let (sensor, healthy, failed) =
            (builder.durable("sensor"), builder.durable("healthy"), builder.clean("failed"));
        [healthy, failed].into_iter().for_each(|member| builder.subscribes(member, "$share/g/a", QOS2));
        builder.wait_ms(10);
        if !is_published_first {
            builder.closes(failed, ClosedBy::Network);
            builder.wait_ms(2_000);
        }
        builder.says(sensor, "a", QOS2);
        if is_published_first {
            builder.closes(failed, ClosedBy::Network);
        }
        builder.ends();
        assert_eq!(builder.verdict(END_TO_END_OUTCOMES).violation().is_none(), is_published_first);
    }
}

#[test]
fn a_dead_device_must_be_shown_as_offline() {
    for is_will_delivered in [true, false] {
        let mut builder = history();
        let [device, listener] = ["device", "listener"].map(|name| builder.durable(name));
        builder.subscribes(listener, "state", QOS1);
        builder.leaves(device, 0);
        let (offline, will) = builder.will(device, "state", 0);
        let connect = Connect { will: Some(Will { retain: true, ..will }), ..builder.connect_of(device) };
        builder.join_as(device, connect, true);
        let online = builder.retains(device, "state");
        builder.takes(listener, online, 1);
        builder.closes(device, ClosedBy::Network);
        if is_will_delivered {
            builder.takes(listener, offline, 2);
        }
        builder.ends();
        let what = builder.verdict(END_TO_END_OUTCOMES).violation().map(|it| it.what.clone());
        let expected = "device 'state' has died, but 'listener' shows it as online";
        assert_eq!(what.as_deref(), (!is_will_delivered).then_some(expected));
    }
}

#[test]
fn a_client_that_keeps_trying_must_be_connected() {
    let mut builder = history();
    let device = builder.durable("device");
    builder.closes(device, ClosedBy::Network);
    builder.ends_with(&[device]);
    assert!(builder.violation(END_TO_END_OUTCOMES).what.contains("keeps trying"));
}

#[test]
fn a_client_that_keeps_trying_is_a_liveness_failure_that_hides_no_loss() {
    for is_delivered in [true, false] {
        let mut builder = history();
        let [sensor, logger] = ["sensor", "logger"].map(|name| builder.durable(name));
        builder.subscribes(logger, "a", QOS1);
        builder.wait_ms(10);
        let tag = builder.says(sensor, "a", QOS1);
        if is_delivered {
            builder.takes(logger, tag, 1);
        }
        builder.closes(sensor, ClosedBy::Network);
        builder.ends_with(&[sensor]);
        assert_eq!(
            is_liveness_failure(END_TO_END_OUTCOMES.number, &builder.violation(END_TO_END_OUTCOMES)),
            is_delivered
        );
    }
}

#[test]
fn a_will_is_owed_to_a_group() {
    for is_delivered in [true, false] {
        let mut builder = history();
        let [device, worker] = ["device", "worker"].map(|name| builder.durable(name));
        builder.subscribes(worker, "$share/g/state", QOS1);
        builder.leaves(device, 0);
        let tag = builder.resumes_with_will(device, "state", 0);
        builder.closes(device, ClosedBy::Network);
        if is_delivered {
            builder.takes(worker, tag, 1);
        }
        builder.wait_ms(2_000);
        builder.ends();
        assert_eq!(builder.verdict(END_TO_END_OUTCOMES).violation().is_none(), is_delivered);
    }
}
