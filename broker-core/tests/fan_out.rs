//! The traffic between nodes for many durable subscribers.

use crate::testbed::{THREE, Testbed, ack, message};
use broker_core::codec::Packet;
use broker_core::time::Duration;

/// The frames for one publish and its acknowledgements, with the periodic frames of three seconds.
fn frames(subscribers: usize) -> usize {
    let mut lab = Testbed::new(THREE);
    let sirens: Vec<_> = (0..subscribers).map(|n| lab.connect(&format!("siren{n}"), false)).collect();
    sirens.iter().for_each(|siren| lab.subscribe(*siren, "alarm"));
    let control = lab.connect("control", false);
    // Leadership is balanced in the meantime.
    lab.advance(Duration::from_secs(30));
    lab.frame_count = 0;
    lab.publish(control, message("alarm", "fire"));
    for siren in sirens {
        let Some(Packet::Publish(publish)) = lab.next(siren) else { panic!("the alarm is missing") };
        lab.send(siren, Packet::PubAck(ack(publish.id.expect("QoS 1"))));
    }
    lab.advance(Duration::from_secs(3));
    let frames = lab.frame_count;
    lab.restart();
    assert!(lab.payloads_of("siren7").is_empty(), "the acknowledgement was not stored");
    frames
}

#[test]
fn frames_do_not_grow_with_the_number_of_subscribers() {
    let (few, many) = (frames(90), frames(300));
    assert!(many <= few, "{many} frames for 300 subscribers, and {few} for 90");
}
