//! The shard key: its effect, the agreement of founders, and its change by a restore.

use crate::fan_out::count_frames;
use broker_core::internal::architecture::ownership::FoundingKey;
use quorate_testbed::prelude::*;

const WAIT: Duration = Duration::from_secs(5);

fn founded(key: FoundingKey) -> Testbed {
    Testbed::with(ClusterSize::cluster(3, 16, 3), |config| config.key = key)
}

#[test]
fn reconnect_with_a_wildcard_below_the_key_costs_as_much_as_with_an_exact_filter() {
    let frames = |key, suffix| {
        let mut bed = founded(key);
        (0..20).for_each(|n| bed.add_absent_subscriber(&format!("device{n}"), &format!("dev/{n}/{suffix}")));
        count_frames(&mut bed, |bed| {
            for n in 0..20 {
                let conn = bed.connect(&format!("device{n}"), true);
                bed.drop_connection(conn);
            }
        })
    };
    let exact = frames(FoundingKey::DEFAULT, "set");
    assert_eq!(frames(FoundingKey::DEFAULT, "#"), exact);
    assert!(frames(FoundingKey::WHOLE_TOPIC, "#") > 4 * exact);
}

#[test]
fn existing_cluster_keeps_its_key_and_a_restore_changes_it() {
    let numbers: Vec<String> = (10..40).map(|n| n.to_string()).collect();
    let publish = |bed: &mut Testbed, client_id| {
        let sensor = bed.connect(client_id, false);
        numbers.iter().for_each(|n| bed.publish(sensor, message(&format!("lab/1/{n}"), n)));
    };
    let mut old = founded(FoundingKey::WHOLE_TOPIC);
    old.add_absent_subscriber("logger", "lab/1/#");
    old.config.key = FoundingKey { levels: 2, is_explicit: true, extension: None };
    old.restart();
    assert_eq!(old.metadata(1).placement().key_levels(), 0);
    publish(&mut old, "before");

    let mut new = founded(FoundingKey::DEFAULT);
    new.restore(&old.backup()).expect("restored");
    publish(&mut new, "after");
    let mut delivered = new.resume("logger");
    delivered[..numbers.len()].sort();
    assert_eq!(delivered, [&numbers[..], &numbers[..]].concat());
}

#[test]
fn founder_with_another_key_is_refused_until_its_configuration_is_corrected() {
    let mut bed = Testbed::stopped(Config::new(THREE));
    for (node, levels) in [(1, 3), (2, 2), (3, 2)] {
        bed.config.key = FoundingKey { levels, is_explicit: true, extension: None };
        bed.start(node);
    }
    bed.advance(WAIT);
    assert!(bed.has_event(|event| matches!(event, Event::ShardKeyMismatch { own: 3, theirs: 2, .. })));
    assert!(bed.health(1).why_unready().is_some());
    for _ in 0..2 {
        bed.restart();
        assert_eq!((bed.metadata(1).placement().key_levels(), bed.health(1).why_unready()), (2, None));
    }
}
