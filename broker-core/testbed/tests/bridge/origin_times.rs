//! Arrival times across a bridge.

use super::{config, connack, publishes};
use broker_core::auth::{AclEntry, Action, Permissions};
use broker_core::codec::packet::{ConnAck, PublishProperties};
use broker_core::internal::annotation::{ARRIVAL_PROPERTY, MessageOptions};
use quorate_testbed::prelude::*;

const HOUR_MS: u64 = 3_600_000;

fn start(shape: ClusterSize) -> Testbed {
    let mut bed = Testbed::with(shape, |node| {
        (node.messages, node.bridges) = (Some(MessageOptions::default()), vec![config()]);
    });
    bed.advance(Duration::from_secs(5));
    bed
}

/// The CONNACK of a Quorate site that answers the request for arrival times with `answer`.
fn site(answer: &str) -> ConnAck {
    let mut connack = connack(true);
    connack.properties.user =
        vec![("quorate-site".into(), "far".into()), (ARRIVAL_PROPERTY.into(), answer.into())];
    connack
}

fn timed(topic: &str, value: &str) -> Publish {
    let properties =
        PublishProperties { user: vec![(ARRIVAL_PROPERTY.into(), value.into())], ..Default::default() };
    Publish { properties, ..message(topic, "21.5") }
}

fn times(messages: &[Publish]) -> Vec<String> {
    let properties = messages.iter().flat_map(|message| &message.properties.user);
    properties.filter(|(name, _)| name == ARRIVAL_PROPERTY).map(|(_, value)| value.to_string()).collect()
}

/// Connects a client that asks for arrival times, and that may claim to be another site's bridge.
fn connect_asking(bed: &mut Testbed, client_id: &str, is_bridge: bool) -> ConnId {
    let mut connect = durable(client_id);
    connect.properties.user.push((ARRIVAL_PROPERTY.into(), "1".into()));
    connect.properties.user.extend(is_bridge.then(|| ("quorate-site".into(), "far".into())));
    bed.connect_at(1, connect)
}

#[test]
fn an_outgoing_backlog_has_its_times_only_for_a_site_that_supports_them() {
    for (shape, answer) in [(SINGLE, "bridged"), (THREE, "bridged"), (SINGLE, "on")] {
        let mut bed = start(shape);
        let sensor = bed.connect_with(clean("sensor"));
        let arrived_ms = bed.wall().as_millis();
        bed.publish(sensor, timed("out/a", "1 1"));
        bed.advance(Duration::from_secs(60));
        let dialed_ms = bed.wall().as_millis();
        let remote = bed.accept(site(answer));
        let sent = publishes(&mut bed, remote);
        assert_eq!(payloads(&sent), ["21.5"]);
        let times = times(&sent);
        assert_eq!(times.len(), usize::from(answer == "bridged"));
        let is_sent_at = |sent_ms| times.iter().all(|time| *time == format!("{arrived_ms} {sent_ms}"));
        assert!((dialed_ms..=bed.wall().as_millis()).any(is_sent_at), "{times:?}");
    }
}

#[test]
fn an_incoming_message_keeps_its_time_only_from_a_site_that_supports_that() {
    for (shape, answer, age_ms) in
        [(SINGLE, "bridged", HOUR_MS), (THREE, "bridged", HOUR_MS), (SINGLE, "on", 0)]
    {
        let mut bed = start(shape);
        let recorder = connect_asking(&mut bed, "recorder", false);
        bed.subscribe(recorder, "#");
        let remote = bed.accept(site(answer));
        let now_ms = bed.wall().as_millis();
        bed.remote_send(
            remote,
            &with_qos(timed("site/in/a", &format!("{} {now_ms}", now_ms - HOUR_MS)), QOS1, 1),
        );
        assert_eq!(times(&bed.drain(recorder)), [(now_ms - age_ms).to_string()]);
    }
}

#[test]
fn a_client_can_state_a_time_only_as_a_bridge_that_a_rule_allows() {
    for (is_bridge, allowed, age_ms) in [(true, "$bridge", HOUR_MS), (true, "#", 0), (false, "$bridge", 0)] {
        let mut bed = start(SINGLE);
        let recorder = connect_asking(&mut bed, "recorder", false);
        bed.subscribe(recorder, "lab/#");
        let rule = AclEntry { allow: true, action: Action::Publish, filter: topic_filter(allowed) };
        bed.permissions = Permissions { rules: vec![rule].into(), otherwise: true };
        let station = connect_asking(&mut bed, "station", is_bridge);
        let now_ms = bed.wall().as_millis();
        (0..2).for_each(|_| bed.publish(station, timed("lab/a", &format!("{} {now_ms}", now_ms - HOUR_MS))));
        assert_eq!(times(&bed.drain(recorder)), vec![(now_ms - age_ms).to_string(); 2]);
        let warnings = bed.count_events(|event| matches!(event, Event::OriginTimeIgnored { .. }));
        assert_eq!(warnings, usize::from(is_bridge && age_ms == 0));
    }
}

#[test]
fn the_bridge_of_another_site_gets_the_times_that_it_asks_for() {
    let mut bed = start(SINGLE);
    let institute = connect_asking(&mut bed, "institute", true);
    bed.subscribe(institute, "lab/#");
    let sensor = bed.connect_with(clean("sensor"));
    bed.publish(sensor, timed("lab/a", "1 1"));
    let now_ms = bed.wall().as_millis();
    assert_eq!(times(&bed.drain(institute)), [format!("{now_ms} {now_ms}")]);
}
