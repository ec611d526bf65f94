//! Messages arrive as they were published (checker 76).

use crate::checkers::cases;
use crate::checkers::{Checker, Verdict, Violation};
use crate::model::Model;
use crate::model::admin::AdminRequest;
use sim::history::{Packet, Publish, What};
use std::collections::BTreeMap;

/// Exemptions:
/// - `$SYS` messages, and messages whose topic alias cannot be resolved.
/// - The properties of will messages, and of deliveries in MQTT 3.1.1 or between bridged clusters.
pub(in crate::checkers) const UNALTERED: Checker = Checker {
    number: 76,
    name: "Unaltered",
    statement: "every delivery has the topic, payload, User Properties, Response Topic and Correlation Data of an earlier PUBLISH or will",
    clause: "MQTT-3.3.2-15, MQTT-3.3.2-16, MQTT-3.3.2-17",
    check: unaltered,
};

fn unaltered(model: &Model<'_>) -> Verdict {
    let is_bridged = model.scenario.bridge_count() > 0;
    // The PUBLISH packets that carried each payload and topic. `None` stands for a will or a command.
    let mut sent: BTreeMap<_, Vec<Option<&Publish>>> = BTreeMap::new();
    let commands = model.ground.admin.requests.iter().filter_map(AdminRequest::message);
    let commands: Vec<_> = commands
        .map(|message| (message.tag.map(|tag| tag.payload(0)).unwrap_or_default(), message.topic.into()))
        .collect();
    sent.extend(commands.iter().map(|(payload, topic)| ((payload, topic), vec![None])));
    for (index, record) in model.history.records.iter().enumerate() {
        match &record.what {
            What::Sent { packet: Packet::Publish(publish), .. } => {
                sent.entry((&publish.payload, &publish.topic)).or_default().push(Some(publish));
            }
            What::Sent { packet: Packet::Connect(connect), .. } => {
                if let Some(will) = &connect.will {
                    sent.entry((&will.payload, &will.topic)).or_default().push(None);
                }
            }
            What::Received { conn, packet: Packet::Publish(delivered), .. }
                if !delivered.is_report() && !delivered.topic.is_empty() =>
            {
                cases::judged("deliveries");
                let is_copy = |original: &Option<&Publish>| {
                    original.is_none_or(|original| have_equal_properties(original, delivered))
                };
                let altered = match sent.get(&(&delivered.payload, &delivered.topic)) {
                    None => "a payload",
                    Some(originals)
                        if originals.iter().any(is_copy) || is_bridged || !model.conns[conn].is_v5() =>
                    {
                        continue;
                    }
                    Some(_) => "properties",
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

fn have_equal_properties(one: &Publish, other: &Publish) -> bool {
    one.user_properties == other.user_properties
        && one.response_topic == other.response_topic
        && one.correlation == other.correlation
}

#[cfg(test)]
mod tests {
    use super::{Packet, Publish, UNALTERED};
    use crate::checkers::history_builder::{HistoryBuilder, QOS0};

    #[test]
    fn each_alteration_is_found() {
        let alterations: [fn(&mut Publish); 7] = [
            |publish| publish.payload = [b"x", &publish.payload[..]].concat().into(),
            |publish| publish.payload = [&publish.payload[..], b"|x"].concat().into(),
            |publish| publish.payload.clear(),
            |publish| publish.topic = "b".into(),
            |publish| publish.user_properties.push(("k".into(), "v".into())),
            |publish| publish.response_topic = Some("b".into()),
            |publish| publish.correlation = Some("b".into()),
        ];
        for alter in alterations {
            let mut builder = HistoryBuilder::new();
            let (alice, bob) = (builder.durable("alice"), builder.durable("bob"));
            let payload = builder.says(alice, "a", QOS0).payload(0);
            let mut publish = Publish { topic: "a".into(), payload, ..Publish::default() };
            builder.got(bob, Packet::Publish(publish.clone()));
            builder.holds(&[UNALTERED.number]);
            alter(&mut publish);
            builder.got(bob, Packet::Publish(publish));
            assert_eq!(builder.violation(UNALTERED.number).client, Some(bob));
        }
    }
}
