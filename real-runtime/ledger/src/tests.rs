use super::{
    DeliveryLedger, DeviceState, FinalSessionState, LossExemption, PresenceEvent, PresenceLedger,
    QueueLimits, Reading, SubscriberLog, Subscription,
};
use std::time::Duration;

const GROUP: &str = "$share/store/lab/#";

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// An acknowledged reading, published at 10 s, which none of `consumers` has received.
fn lost(qos: u8, consumers: Vec<SubscriberLog>) -> DeliveryLedger {
    let reading = Reading {
        publisher: "sensor".into(),
        topics: vec![(0, "lab/1".into())],
        qos,
        bytes: 100,
        sent_at: seconds(10),
        is_acknowledged: true,
        ..Reading::default()
    };
    DeliveryLedger { published: vec![reading], consumers, queue_limits: None }
}

/// The number of losses, and the exception if there is one.
fn verdict(readings: &DeliveryLedger) -> (usize, Option<LossExemption>) {
    let balance = readings.balance();
    (balance.losses.len(), balance.excepted.keys().next().copied())
}

#[test]
fn filters_match_as_in_the_standard() {
    let matches = |filter: &str, topic| Subscription::granted(filter, 1, Duration::ZERO).matches(topic);
    assert!(matches("a/#", "a") && matches("a/+", "a/") && matches("$share/g/+/b", "a/b"));
    assert!(
        !matches("a/+", "a") && !matches("a", "a/b") && !matches("#", "$SYS/a") && !matches("a/b", "a/c")
    );
}

#[test]
fn a_reading_is_owed_to_each_session_and_once_to_each_group() {
    let [logger, archive] = ["logger", "archive"].map(|name| SubscriberLog::durable(name, "lab/#", 1));
    let [first, second] = ["first", "second"].map(|name| SubscriberLog::durable(name, GROUP, 1));
    let mut readings = lost(1, vec![logger, archive, first, second]);
    assert_eq!(verdict(&readings), (3, None));
    for consumer in [0, 3] {
        readings.consumers[consumer].received.insert(0);
    }
    let balance = readings.balance();
    assert_eq!((balance.owed, balance.losses.len()), (3, 1));
    assert!(readings.describe(&balance.losses[0]).starts_with("'archive' never received the QoS 1 reading"));
}

#[test]
fn a_reading_is_owed_at_another_site_only_if_a_bridge_forwards_it() {
    let mut readings =
        lost(1, vec![SubscriberLog { site: 1, ..SubscriberLog::durable("central", "north/#", 1) }]);
    assert_eq!(verdict(&readings), (0, None));
    readings.published[0].topics.push((1, "north/lab/1".into()));
    assert_eq!(verdict(&readings), (1, None));
}

#[test]
fn each_exception_needs_its_cause() {
    type LedgerMutation = fn(&mut DeliveryLedger);
    let cases: [(LedgerMutation, _); 11] = [
        (|it| it.published[0].is_acknowledged = false, (0, None)),
        (|it| it.consumers[0].subscriptions[0].granted_at = Some(seconds(11)), (0, None)),
        (|it| it.consumers[0].fate = FinalSessionState::Ended, (0, Some(LossExemption::NoReceiver))),
        (|it| it.consumers[0].subscriptions[0].qos = 0, (0, Some(LossExemption::AtMostOnce))),
        (|it| _ = it.consumers[0].forbidden.insert("lab/1".into()), (0, Some(LossExemption::Forbidden))),
        (|it| _ = it.consumers[0].forbidden.insert("lab/2".into()), (1, None)),
        (|it| it.consumers[0].packet_bytes_max = Some(99), (0, Some(LossExemption::TooLarge))),
        (|it| it.consumers[0].packet_bytes_max = Some(100), (1, None)),
        (
            |it| it.queue_limits = Some(QueueLimits { messages: 1, bytes: 99 }),
            (0, Some(LossExemption::QueueFull)),
        ),
        (|it| it.queue_limits = Some(QueueLimits { messages: 1, bytes: 100 }), (1, None)),
        (|it| it.consumers[0].last_break = Some(seconds(20)), (1, None)),
    ];
    for (case, (change, expected)) in cases.into_iter().enumerate() {
        let mut readings = lost(1, vec![SubscriberLog::durable("logger", "lab/#", 1)]);
        change(&mut readings);
        assert_eq!(verdict(&readings), expected, "case {case}");
    }
}

#[test]
fn a_failed_member_excuses_only_readings_from_before_its_failure_could_be_detected() {
    let in_flight = (0, Some(LossExemption::InFlight));
    let cases = [
        (2, FinalSessionState::Ended, 10, in_flight),
        (2, FinalSessionState::Ended, 9, (1, None)),
        (2, FinalSessionState::Connected, 10, (1, None)),
        (1, FinalSessionState::Ended, 10, (1, None)),
        (1, FinalSessionState::Pending, 10, in_flight),
        (1, FinalSessionState::Pending, 9, (1, None)),
    ];
    for (qos, fate, detected_s, expected) in cases {
        let last_break = Some(seconds(detected_s));
        let failed = SubscriberLog { fate, last_break, ..SubscriberLog::durable("failed", GROUP, qos) };
        let readings = lost(2, vec![SubscriberLog::durable("healthy", GROUP, qos), failed]);
        assert_eq!(verdict(&readings), expected, "QoS {qos}, {fate:?}, detected at {detected_s} s");
    }
}

#[test]
fn queued_qos0_is_owed_once_another_consumer_proves_its_arrival() {
    let logger =
        SubscriberLog { last_break: Some(seconds(9)), ..SubscriberLog::durable("logger", "lab/#", 0) };
    let mut readings = lost(0, vec![logger, SubscriberLog::durable("archive", "lab/#", 0)]);
    (readings.published[0].is_acknowledged, readings.published[0].queues_qos0) = (false, true);
    assert_eq!(verdict(&readings), (0, None));
    readings.consumers[1].received.insert(0);
    assert_eq!(verdict(&readings), (1, None));
    readings.consumers[0].last_break = Some(seconds(10));
    assert_eq!(verdict(&readings), (0, Some(LossExemption::InFlight)));
}

#[test]
fn every_view_must_show_the_true_state() {
    let mut devices = PresenceLedger::default();
    devices.set_state("freezer", DeviceState::Dead);
    devices.set_state("scale", DeviceState::Connected);
    devices.set_state("pump", DeviceState::Trying);
    devices.show("freezer", "the retained state", Some(true));
    devices.show("freezer", "the dashboard", Some(false));
    devices.show("scale", "the dashboard", None);
    devices.show("unknown", "the dashboard", None);
    assert_eq!(
        devices.misreports().iter().map(ToString::to_string).collect::<Vec<_>>(),
        [
            "device 'pump' keeps trying, but is not connected",
            "device 'freezer' has died, but the retained state shows it as online",
            "device 'scale' is connected, but the dashboard does not show it",
        ]
    );
}

#[test]
fn the_end_of_an_earlier_connection_does_not_mark_a_device_as_offline() {
    let mut devices = PresenceLedger::default();
    devices.set_state("scale", DeviceState::Connected);
    for (connected_at, is_disconnected) in [(1, false), (2, false), (1, true)] {
        devices.on_event("scale", "$SYS", PresenceEvent { connected_at, is_disconnected });
    }
    assert_eq!(devices.misreports(), []);
    devices.on_event("scale", "$SYS", PresenceEvent { connected_at: 2, is_disconnected: true });
    assert_eq!(devices.misreports().len(), 1);
}
