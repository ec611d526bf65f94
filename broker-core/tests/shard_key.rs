//! The shard key: its effect, the agreement of founders, and its change by a restore.

use crate::testbed::memory_disk::MemoryDisk;
use crate::testbed::{Shape, THREE, Testbed, message, payload};
use broker_core::event::Event;
use broker_core::internal::architecture::ownership::FoundingKey;
use broker_core::time::Duration;

const WAIT: Duration = Duration::from_secs(5);

fn founded(key: FoundingKey) -> Testbed {
    let mut lab = Testbed::stopped(Shape(3, 16, 3));
    lab.key = key;
    lab.started()
}

#[test]
fn reconnect_with_a_wildcard_below_the_key_costs_as_much_as_with_an_exact_filter() {
    let frames = |key, suffix| {
        let mut lab = founded(key);
        (0..20).for_each(|n| lab.add_absent_subscriber(&format!("device{n}"), &format!("dev/{n}/{suffix}")));
        lab.frame_count = 0;
        for n in 0..20 {
            let conn = lab.connect(&format!("device{n}"), true);
            lab.hang_up(conn);
        }
        lab.frame_count
    };
    let exact = frames(FoundingKey::DEFAULT, "set");
    assert_eq!(frames(FoundingKey::DEFAULT, "#"), exact);
    assert!(frames(FoundingKey::WHOLE_TOPIC, "#") > 4 * exact);
}

#[test]
fn existing_cluster_keeps_its_key_and_a_restore_changes_it() {
    let numbers: Vec<String> = (10..40).map(|n| n.to_string()).collect();
    let publish = |lab: &mut Testbed, client_id| {
        let sensor = lab.connect(client_id, false);
        numbers.iter().for_each(|n| lab.publish(sensor, message(&format!("lab/1/{n}"), n)));
    };
    let mut old = founded(FoundingKey::WHOLE_TOPIC);
    old.add_absent_subscriber("logger", "lab/1/#");
    old.key = FoundingKey { levels: 2, is_explicit: true };
    old.restart();
    assert_eq!(old.key_levels(1), 0);
    publish(&mut old, "before");

    let mut new = founded(FoundingKey::DEFAULT);
    new.restore(&old.backup()).expect("restored");
    publish(&mut new, "after");
    let logger = new.connect("logger", true);
    let mut delivered: Vec<String> = new.drain(logger).iter().map(payload).collect();
    delivered[..numbers.len()].sort();
    assert_eq!(delivered, [&numbers[..], &numbers[..]].concat());
}

#[test]
fn founder_with_another_key_is_refused_until_its_configuration_is_corrected() {
    let mut lab = Testbed::stopped(THREE);
    for (node, levels) in [(1, 3), (2, 2), (3, 2)] {
        lab.key = FoundingKey { levels, is_explicit: true };
        lab.start(node, MemoryDisk::default());
    }
    lab.advance(WAIT);
    assert!(
        lab.events.iter().any(|event| matches!(event, Event::ShardKeyMismatch { own: 3, theirs: 2, .. }))
    );
    assert!(lab.why_unready().is_some());
    for _ in 0..2 {
        lab.restart();
        assert_eq!((lab.key_levels(1), lab.why_unready()), (2, None));
    }
}
