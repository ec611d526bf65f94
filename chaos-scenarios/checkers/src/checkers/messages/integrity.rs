//! Messages arrive as they were published (checker 76).

use crate::checkers::{Checker, Verdict, Violation};
use crate::model::Model;
use crate::model::admin::AdminRequest;
use broker_core::internal::annotation::ARRIVAL_PROPERTY;
use sim::history::{EventKind, Packet, Publish};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Exemptions:
/// - `$SYS` messages, and messages whose topic alias cannot be resolved.
/// - The properties of deliveries in MQTT 3.1.1, which has none.
/// - The arrival time in a run with `annotate-messages`, which `ArrivalTime` (checker 93) judges.
pub(in crate::checkers) const MESSAGE_INTEGRITY: Checker = Checker {
    number: 76,
    name: "MessageIntegrity",
    statement: "every delivery has the topic, payload, Payload Format Indicator, Content Type, Response Topic, Correlation Data and User Properties of an earlier PUBLISH or will",
    clause: "MQTT-3.3.2-4, MQTT-3.3.2-15, MQTT-3.3.2-16, MQTT-3.3.2-17, MQTT-3.3.2-20, MQTT-3.1.3-10",
    check: unaltered,
};

fn unaltered(model: &Model<'_>) -> Verdict {
    let is_timestamped = model.scenario.annotates_messages();
    let commands = model.faults.admin.requests.iter().filter_map(AdminRequest::message);
    let commands: Vec<Publish> = commands
        .map(|message| Publish {
            payload: message.tag.map(|tag| tag.payload(0)).unwrap_or_default(),
            topic: message.topic.into(),
            ..Publish::default()
        })
        .collect();
    // The messages that carried each payload and topic, and the kind of case that their properties count as.
    let mut sent: BTreeMap<_, Vec<(Cow<'_, Publish>, &str)>> = BTreeMap::new();
    for publish in &commands {
        let original = (Cow::Borrowed(publish), "deliveries of requests with all properties");
        sent.entry((&publish.payload, &publish.topic)).or_default().push(original);
    }
    for (index, record) in model.history.records.iter().enumerate() {
        match &record.kind {
            EventKind::Sent { packet: Packet::Publish(publish), .. } => {
                let original = (Cow::Borrowed(publish), "deliveries of requests with all properties");
                sent.entry((&publish.payload, &publish.topic)).or_default().push(original);
            }
            EventKind::Sent { packet: Packet::Connect(connect), .. } => {
                if let Some((will, message)) = connect.will.as_ref().zip(connect.will_message()) {
                    let original = (Cow::Owned(message), "deliveries of wills with all properties");
                    sent.entry((&will.payload, &will.topic)).or_default().push(original);
                }
            }
            EventKind::Received { conn, packet: Packet::Publish(delivered), .. }
                if !delivered.is_report() && !delivered.topic.is_empty() =>
            {
                model.cases.judged("deliveries");
                let altered = match sent.get(&(&delivered.payload, &delivered.topic)) {
                    None => "a payload".to_owned(),
                    Some(_) if !model.conns[conn].is_v5() => continue,
                    Some(originals) => {
                        let (first, kind) = &originals[0];
                        if first.correlation.is_some() {
                            model.cases.judged(kind);
                        }
                        let mut originals = originals.iter().map(|(original, _)| original);
                        if originals.any(|original| match is_timestamped {
                            true => have_equal_properties(
                                &without_timestamp(original),
                                &without_timestamp(delivered),
                            ),
                            false => have_equal_properties(original, delivered),
                        }) {
                            continue;
                        }
                        describe_properties(first, delivered, is_timestamped)
                    }
                };
                let what = format!(
                    "a delivery on {:?} has {altered} that no client published to that topic",
                    &*delivered.topic
                );
                return Verdict::Violated(Violation::at(model, index, what).about(delivered.tag()));
            }
            _ => {}
        }
    }
    Verdict::Holds
}

/// Names the first user property that the broker has added or changed, if there is one.
fn describe_properties(original: &Publish, delivered: &Publish, is_timestamped: bool) -> String {
    let mut foreign = delivered.user_properties.iter().filter(|it| !original.user_properties.contains(it));
    match foreign.find(|(name, _)| !(is_timestamped && name == ARRIVAL_PROPERTY)) {
        Some((name, value)) => format!("the property {:?} = {:?}", &name[..], &value[..]),
        None => "properties".to_owned(),
    }
}

pub(in crate::checkers) fn without_timestamp(publish: &Publish) -> Publish {
    let mut publish = publish.clone();
    publish.user_properties.retain(|(name, _)| name != ARRIVAL_PROPERTY);
    publish
}

pub(in crate::checkers) fn have_equal_properties(one: &Publish, other: &Publish) -> bool {
    one.user_properties == other.user_properties
        && one.response_topic == other.response_topic
        && one.correlation == other.correlation
        && one.content_type == other.content_type
        && one.payload_is_utf8 == other.payload_is_utf8
}

#[cfg(test)]
mod tests {
    use super::{MESSAGE_INTEGRITY, Packet, Publish};
    use crate::checkers::history_builder::{HistoryBuilder, QOS0};
    use sim::history::Connect;

    #[test]
    fn each_alteration_is_found() {
        let alterations: [fn(&mut Publish); 9] = [
            |publish| publish.payload = [b"x", &publish.payload[..]].concat().into(),
            |publish| publish.payload = [&publish.payload[..], b"|x"].concat().into(),
            |publish| publish.payload.clear(),
            |publish| publish.topic = "b".into(),
            |publish| publish.user_properties.push(("k".into(), "v".into())),
            |publish| publish.response_topic = Some("b".into()),
            |publish| publish.correlation = Some("b".into()),
            |publish| publish.content_type = Some("b".into()),
            |publish| publish.payload_is_utf8 = Some(true),
        ];
        for alter in alterations {
            let mut builder = HistoryBuilder::new();
            let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
            let payload = builder.says(alice, "a", QOS0).payload(0);
            let mut publish = Publish { topic: "a".into(), payload, ..Publish::default() };
            builder.got(bob, Packet::Publish(publish.clone()));
            builder.holds(&[MESSAGE_INTEGRITY]);
            alter(&mut publish);
            let has_property = !publish.user_properties.is_empty();
            builder.got(bob, Packet::Publish(publish));
            let violation = builder.violation(MESSAGE_INTEGRITY);
            assert_eq!(violation.client, Some(bob));
            assert_eq!(violation.what.contains(r#"the property "k" = "v""#), has_property);
        }
    }

    #[test]
    fn a_will_that_loses_a_property_is_found() {
        let mut builder = HistoryBuilder::new();
        let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
        let (_, will) = builder.will(alice, "will/request", 0);
        let connect = Connect { will: Some(will), ..builder.connect_of(alice) };
        let mut message = connect.will_message().unwrap();
        builder.join_as(alice, connect, true);
        builder.got(bob, Packet::Publish(message.clone()));
        builder.holds(&[MESSAGE_INTEGRITY]);
        message.user_properties.pop().unwrap();
        builder.got(bob, Packet::Publish(message));
        assert_eq!(builder.violation(MESSAGE_INTEGRITY).client, Some(bob));
    }
}
