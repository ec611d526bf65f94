//! The traffic between nodes for many durable subscribers.

use quorate_testbed::prelude::*;

/// The type of a coalesced heartbeat. Their number depends on whether the quorum checks of groups coincide.
const COALESCED_HEARTBEAT: u8 = 42;

/// The number of frames during `action`, without coalesced heartbeats.
pub(crate) fn count_frames(bed: &mut Testbed, action: impl FnOnce(&mut Testbed)) -> usize {
    bed.capture(action).iter().filter(|frame| frame.kind() != COALESCED_HEARTBEAT).count()
}

/// Counts the frames between nodes for one publish and its PUBACKs, plus three seconds of periodic frames.
fn frames(subscribers: usize) -> usize {
    let mut bed = Testbed::new(THREE);
    let sirens: Vec<_> = (0..subscribers).map(|n| bed.connect(&format!("siren{n}"), false)).collect();
    sirens.iter().for_each(|siren| bed.subscribe(*siren, "alarm"));
    let control = bed.connect("control", false);
    // Wait until the shard leaders are balanced across the nodes.
    bed.advance(Duration::from_secs(30));
    let frames = count_frames(&mut bed, |bed| {
        bed.publish(control, message("alarm", "fire"));
        for siren in sirens {
            let publish = bed.next_publish(siren);
            bed.send(siren, acknowledgement(&publish).expect("QoS 1"));
        }
        bed.advance(Duration::from_secs(3));
    });
    bed.restart();
    assert!(bed.payloads_of("siren7").is_empty(), "the acknowledgement was not stored");
    frames
}

#[test]
fn frames_do_not_grow_with_the_number_of_subscribers() {
    let (few, many) = (frames(90), frames(300));
    assert!(many <= few, "{many} frames for 300 subscribers, and {few} for 90");
}
