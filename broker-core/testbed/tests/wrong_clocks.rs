//! Expiry after a power cut, on hosts whose wall clocks are wrong.

use quorate_testbed::prelude::*;

const HOUR_S: i64 = 3_600;
const YEAR_S: i64 = 365 * 24 * HOUR_S;
const VALVES: usize = 8;
const SETTLING: Duration = Duration::from_secs(5);

fn valve(number: usize) -> Connect {
    durable_for(&format!("valve-{number}"), 3_600)
}

/// Offline sessions in all shards, each with a message. Both last an hour.
fn with_valves(shape: ClusterSize) -> Testbed {
    let mut bed = Testbed::new(shape);
    let control = bed.connect_with(clean("control"));
    for number in 0..VALVES {
        let conn = bed.subscriber(valve(number), &format!("valve/{number}"));
        bed.send(conn, disconnect());
        bed.publish(control, expiring(&format!("valve/{number}"), "close", 3_600));
    }
    bed
}

/// The numbers of sessions and of messages that are left.
fn survivors(bed: &mut Testbed) -> (usize, usize) {
    (0..VALVES).fold((0, 0), |(sessions, messages), number| {
        let (conn, connack) = bed.try_connect_at(bed.running()[0], valve(number));
        (sessions + usize::from(connack.session_present), messages + bed.drain(conn).len())
    })
}

/// Cuts the power for `seconds`, and boots the given nodes with their clock errors.
fn power_cut(bed: &mut Testbed, seconds: i64, boots: &[(u32, i64)]) {
    bed.running().into_iter().for_each(|node| bed.kill(node));
    bed.now = bed.now + Duration::from_secs(seconds.unsigned_abs());
    bed.clock_errors_s.extend(boots.iter().copied());
    boots.iter().for_each(|(node, _)| bed.start(*node));
    bed.advance(SETTLING);
}

fn set_clocks(bed: &mut Testbed, errors_s: &[(u32, i64)]) {
    bed.clock_errors_s.extend(errors_s.iter().copied());
    bed.advance(SETTLING);
}

fn all(shape: ClusterSize, error_s: i64) -> Vec<(u32, i64)> {
    shape.nodes().map(|node| (node, error_s)).collect()
}

#[test]
fn one_wrong_clock_at_boot_expires_nothing() {
    for error_s in [2 * HOUR_S, 10 * YEAR_S, -2 * HOUR_S, -50 * YEAR_S] {
        for boots in [&[(3, error_s), (1, 0), (2, 0)][..], &[(1, 0), (3, error_s)]] {
            let mut bed = with_valves(THREE);
            power_cut(&mut bed, 5, boots);
            set_clocks(&mut bed, &[(3, 0)]);
            power_cut(&mut bed, 5, boots);
            power_cut(&mut bed, 5, &all(THREE, 0));
            assert_eq!(survivors(&mut bed), (VALVES, VALVES), "{boots:?}");
        }
    }
}

#[test]
fn a_downtime_counts_if_a_majority_has_measured_it() {
    let mut bed = with_valves(THREE);
    power_cut(&mut bed, 2 * HOUR_S, &[(1, -2 * HOUR_S), (2, 0), (3, 0)]);
    assert_eq!(survivors(&mut bed), (0, 0));
}

#[test]
fn a_member_that_joins_with_a_wrong_clock_expires_nothing() {
    let mut bed = with_valves(THREE);
    bed.clock_errors_s.insert(4, YEAR_S);
    bed.add_member(4);
    bed.advance(6 * SETTLING);
    assert!(bed.leaders(1).contains(&4));
    power_cut(&mut bed, 5, &[(4, YEAR_S), (1, 0), (2, 0), (3, 0)]);
    assert_eq!(survivors(&mut bed), (VALVES, VALVES));
}

#[test]
fn a_late_correction_ages_only_the_messages_from_before_the_power_cut() {
    for shape in [SINGLE, THREE] {
        let mut bed = Testbed::new(shape);
        bed.add_absent_subscriber("valve", "valve/#");
        let control = bed.connect_with(clean("control"));
        // Enough messages to fill some segments on disk.
        (0..100).for_each(|_| bed.publish(control, expiring("valve/set", "stale", 600)));
        bed.publish(control, expiring("valve/set", "lasting", 36_000));
        bed.publish(control, Publish { retain: true, ..expiring("state/old", "stale", 600) });
        power_cut(&mut bed, 8 * HOUR_S, &all(shape, -8 * HOUR_S));
        let control = bed.connect_with(clean("control"));
        bed.publish(control, expiring("valve/set", "fresh", 600));
        bed.publish(control, Publish { retain: true, ..expiring("state/new", "fresh", 600) });
        set_clocks(&mut bed, &all(shape, 0));
        bed.check();
        // The correction is durable, and counts once.
        power_cut(&mut bed, 5, &all(shape, 0));

        let conn = bed.connect("valve", true);
        let queued = bed.drain(conn);
        assert_eq!(payloads(&queued), ["lasting", "fresh"], "{shape:?}");
        let left_s = queued[0].properties.message_expiry_s.expect("the message expires");
        assert!((7_150..7_200).contains(&left_s), "{left_s}");
        bed.send(conn, subscribe("state/#", QOS1));
        assert_eq!(bed.drain_payloads(conn), ["fresh"]);
    }
}

#[test]
fn a_late_correction_needs_a_majority_and_ends_no_session() {
    for (stepped, messages) in [(&[(1, YEAR_S)][..], VALVES), (&[(1, YEAR_S), (2, 2 * HOUR_S)], 0)] {
        let mut bed = with_valves(THREE);
        power_cut(&mut bed, 5, &all(THREE, 0));
        set_clocks(&mut bed, stepped);
        assert_eq!(survivors(&mut bed), (VALVES, messages));
    }
}

#[test]
fn a_step_without_a_recent_outage_expires_nothing() {
    let mut single = with_valves(SINGLE);
    power_cut(&mut single, 5, &all(SINGLE, 0));
    single.advance(Duration::from_secs(1_800));
    let mut rolled = with_valves(THREE);
    for node in THREE.nodes() {
        rolled.restart_node(node);
        rolled.advance(SETTLING);
    }
    for mut bed in [single, rolled, with_valves(SINGLE)] {
        set_clocks(&mut bed, &all(THREE, YEAR_S));
        assert_eq!(survivors(&mut bed), (VALVES, VALVES));
    }
}

#[test]
fn the_error_of_a_clock_that_boots_in_the_past_twice_is_no_downtime() {
    for shape in [SINGLE, THREE] {
        let mut bed = with_valves(shape);
        (0..2).for_each(|_| power_cut(&mut bed, 5, &all(shape, -50 * YEAR_S)));
        set_clocks(&mut bed, &all(shape, 0));
        assert_eq!(survivors(&mut bed), (VALVES, VALVES), "{shape:?}");
    }
}

#[test]
fn a_late_correction_spares_the_messages_from_between_two_power_cuts() {
    for shape in [SINGLE, THREE] {
        for (has_older, flickers) in [(true, 1), (false, 1), (true, 3)] {
            let mut bed = Testbed::new(shape);
            bed.add_absent_subscriber("valve", "valve/#");
            let command = |bed: &mut Testbed, payload: &str| {
                let control = bed.connect_with(clean("control"));
                bed.publish(control, expiring("valve/set", payload, 3_600));
            };
            if has_older {
                command(&mut bed, "stale");
            }
            power_cut(&mut bed, 8 * HOUR_S, &all(shape, -8 * HOUR_S));
            for _ in 0..flickers {
                command(&mut bed, "fresh");
                power_cut(&mut bed, 1, &all(shape, -8 * HOUR_S));
            }
            set_clocks(&mut bed, &all(shape, 0));
            assert_eq!(bed.payloads_of("valve"), vec!["fresh"; flickers], "{shape:?}");
        }
    }
}

#[test]
fn an_outage_after_a_corrected_one_is_corrected_too() {
    for shape in [SINGLE, THREE] {
        let mut bed = Testbed::new(shape);
        bed.add_absent_subscriber("valve", "valve/#");
        for _ in 0..2 {
            let control = bed.connect_with(clean("control"));
            bed.publish(control, expiring("valve/set", "stale", 3_600));
            power_cut(&mut bed, 8 * HOUR_S, &all(shape, -8 * HOUR_S));
            set_clocks(&mut bed, &all(shape, 0));
        }
        assert!(bed.payloads_of("valve").is_empty(), "{shape:?}");
    }
}
