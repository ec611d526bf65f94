//! The option that refuses the strings on which libmosquitto closes its connection.

use broker_core::internal::admin::{AdminCommand, AdminError, Message};
use quorate_testbed::prelude::*;

fn strict() -> Testbed {
    let mut bed = Testbed::new(SINGLE);
    bed.add_absent_subscriber("logger", "#");
    bed.node_mut(1).refuse_control_characters(true);
    bed
}

#[test]
fn topics_and_properties_are_refused_and_their_neighbours_are_not() {
    let mut bed = strict();
    let conn = bed.connect_at(1, clean("sensor"));
    for character in "\u{1}\n\u{1f}\u{7f}\u{9f}\u{fdd0}\u{fdef}\u{fffe}\u{ffff}\u{1fffe}\u{10ffff}".chars() {
        let reason = bed.try_publish(conn, message(&format!("lab/{character}"), "refused"));
        assert_eq!(reason, Some(ReasonCode::TopicNameInvalid), "{character:?}");
    }
    let mut messages = [(); 3].map(|()| message("lab/a", "refused"));
    messages[0].properties.user.push(("unit".into(), "K\r".into()));
    messages[1].properties.extras.get_or_insert_default().response_topic = Some("reply\n".into());
    messages[2].properties.extras.get_or_insert_default().content_type = Some("\t".into());
    for message in messages {
        assert_eq!(bed.try_publish(conn, message), Some(ReasonCode::ImplementationSpecificError));
    }
    bed.publish(conn, message("lab/ ~\u{a0}\u{fdcf}\u{fdf0}\u{fffd}\u{10000}", "accepted\n"));
    assert_eq!(bed.payloads_of("logger"), ["accepted\n"]);
}

#[test]
fn a_publisher_that_cannot_be_told_is_disconnected_and_a_will_is_refused() {
    let mut bed = strict();
    for (connect, qos) in [(v3(clean("old")), QOS1), (clean("new"), QoS::AtMostOnce)] {
        let conn = bed.connect_at(1, connect);
        bed.send(conn, publish("lab/pump\n", "refused", qos, 1));
        assert!(!bed.is_open(conn));
    }
    let refusal = bed.try_connect(with_will(will("state/pump\n", "offline", 0), clean("pump")));
    assert_eq!(refusal.reason, ReasonCode::TopicNameInvalid);
    assert_eq!(bed.payloads_of("logger"), [""; 0]);
}

#[test]
fn an_administrator_cannot_publish_to_such_a_topic_but_can_delete_its_retained_message() {
    let mut bed = Testbed::new(SINGLE);
    let conn = bed.connect_at(1, clean("pump"));
    bed.publish(conn, retained("lab/pump\n", "1"));
    let command = |payload: &'static str| {
        AdminCommand::Publish(Message { retain: true, ..stored_message("lab/pump\n", payload, QOS1) })
    };
    assert!(matches!(bed.execute(command("2")), Err(AdminError::Invalid(why)) if why.contains("U+000A")));
    bed.execute(command("")).expect("a deletion is accepted");
    bed.subscribe(conn, "lab/#");
    assert_eq!(bed.drain_payloads(conn), [""; 0]);
}
