//! Selects and orders readings by their measured times, in a recorder's database and in an archive.

use super::Fixture;
use crate::archive::{Store, SyncMode};
use crate::export::{FieldSelection, TimeRange, copy_archive, time};
use broker_core::internal::archive::{ArchiveGap, DAY_MS, GapReason, HOUR_MS, Row};
use proptest::prelude::{Just, ProptestConfig, Strategy as _, prop_oneof, proptest};
use proptest::test_runner::RngSeed;
use rusqlite::Connection;

/// 2027-01-15T08:00:00Z.
pub(super) const START_MS: i64 = 1_800_000_000_000;

fn reading(time_ms: i64, number: usize) -> String {
    format!(r#"{{"measured_ms":{time_ms},"n":{number},"padding":"{number:300}"}}"#)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    /// Each phase has 500 messages with one delay, which fill more than a run. Some are batches.
    #[test]
    fn any_delays_give_the_sorted_samples_of_the_range(
        phases in proptest::collection::vec((0..3_u32, prop_oneof![Just(0), -50_000..HOUR_MS, 0..80 * DAY_MS].boxed()), 1..9),
        (since_ms, length_ms) in (-DAY_MS..2 * DAY_MS, HOUR_MS..90 * DAY_MS),
    ) {
        let (mut fixture, mut expected, mut arrived_ms) = (Fixture::sample(0), Vec::new(), START_MS);
        for (sensor, delay_ms) in phases {
            let mut sample = |time_ms| {
                expected.push((time_ms, expected.len()));
                reading(time_ms, expected.len() - 1)
            };
            let messages = Vec::from_iter((0..500).map(|index| {
                arrived_ms += 60_000;
                let time_ms = arrived_ms - if index % 7 == 0 { 0 } else { delay_ms };
                match index % 50 {
                    0 => (arrived_ms, format!("[{},{}]", sample(time_ms), sample(time_ms - 2 * DAY_MS))),
                    _ => (arrived_ms, sample(time_ms)),
                }
            }));
            fixture.add_at(sensor, &messages);
        }
        expected.sort_unstable();
        fixture.request.fields = FieldSelection::Named(vec!["n".to_owned()]);
        for range in [TimeRange::ALL, TimeRange { since_ms: START_MS + since_ms - length_ms, until_ms: START_MS + since_ms }] {
            fixture.request.range = range;
            let expected = Vec::from_iter(expected.iter().filter(|it| range.contains(it.0)).map(|it| it.1.to_string()));
            assert!(fixture.column("n") == expected && fixture.archived().column("n") == expected, "{range:?}");
        }
    }
}

#[test]
fn the_arrival_is_a_column_and_an_option() {
    let mut fixture = Fixture::sample(0);
    fixture.add_at(0, &[(START_MS, "1"), (START_MS + 1_000, r#"{"ts":1799996400}"#)]);
    fixture.request.layout.has_properties = true;
    assert_eq!(fixture.column("time"), ["2027-01-15T07:00:00.000Z", "2027-01-15T08:00:00.000Z"]);
    assert_eq!(fixture.column("arrived"), ["2027-01-15T08:00:01.000Z", "2027-01-15T08:00:00.000Z"]);
    fixture.request.layout.has_arrival_times = true;
    assert_eq!(fixture.header(), "time,topic,payload,payload_base64,qos,retain,properties");
    assert_eq!(fixture.column("time"), ["2027-01-15T08:00:00.000Z", "2027-01-15T08:00:01.000Z"]);
}

#[test]
fn a_batch_is_one_row_unless_the_table_has_fields() {
    let pack = r#"[{"bn":"p/","n":"t","t":-60,"v":1},{"n":"t","v":2}]"#;
    let mut fixture = Fixture::sample(0);
    fixture.add_at(0, &[(START_MS, pack)]);
    assert_eq!(fixture.column("payload"), [pack]);
    fixture.request.fields = FieldSelection::All;
    assert_eq!(fixture.column("p/t"), ["1", "2"]);
    assert_eq!(fixture.column("time"), ["2027-01-15T07:59:00.000Z", "2027-01-15T08:00:00.000Z"]);
}

#[test]
fn a_later_gap_is_reported_while_the_sensor_may_have_buffered_the_range() {
    let mut fixture = Fixture::sample(0);
    fixture.add_at(
        0,
        &[0, 5].map(|hour| (START_MS + hour * HOUR_MS, reading(START_MS + hour * HOUR_MS - 9, 0))),
    );
    fixture.request.range = TimeRange { since_ms: 0, until_ms: START_MS + HOUR_MS };
    let fixture = fixture.archived();
    let gaps = [4, 6].map(|hour| {
        ArchiveGap::open(START_MS + hour * HOUR_MS, START_MS + hour * HOUR_MS, GapReason::QueueFull)
    });
    let mut store = Store::open(&fixture.request.database, SyncMode::Simulated).unwrap();
    store.update_state(|state| state.gaps = gaps.into()).unwrap();
    let (_, warnings) = fixture.export();
    assert_eq!(
        gaps.map(|gap| warnings.contains(&time::describe_utc(gap.from_ms))),
        [true, false],
        "{warnings}"
    );
}

#[test]
fn a_download_has_the_measured_times() {
    let mut fixture = Fixture::sample(0);
    fixture.add_at(0, &[(START_MS, reading(START_MS - DAY_MS, 0)), (START_MS, "1".to_owned())]);
    fixture.request.range = TimeRange { since_ms: 0, until_ms: START_MS };
    let fixture = fixture.archived();
    let target = fixture.dir.path().join("plain.db");
    copy_archive(&fixture.request, (false, &|_| true), &target, (u64::MAX, &|| true)).unwrap();
    let sql = "SELECT count(*), min(time_ms), min(arrived_ms) FROM timed_readings";
    let found = Connection::open(target).unwrap().query_row(sql, [], |row| row.try_into());
    assert_eq!(found, Ok((1, START_MS - DAY_MS, START_MS)));
}

#[test]
fn an_import_skips_the_readings_that_arrived_at_another_time() {
    let (fixture, late, part) = (Fixture::sample(0), reading(START_MS - DAY_MS, 0), reading(START_MS - 9, 1));
    fixture.add_at(0, &[(START_MS, late.clone()), (START_MS, format!("[{part}]"))]);
    let fixture = fixture.archived();
    let rows = [(DAY_MS, late), (9, part.clone()), (0, part), (9, "new".to_owned())]
        .into_iter()
        .zip(-9..)
        .map(|((age_ms, payload), id)| Row {
            topic: "lab/sensor-0/temperature".into(),
            arrived_ms: START_MS - age_ms,
            id,
            qos: 0,
            retain: false,
            properties: None,
            payload: payload.into(),
        });
    let mut store = Store::open(&fixture.request.database, SyncMode::Simulated).unwrap();
    assert_eq!(store.insert(&Vec::from_iter(rows), true).unwrap(), 1);
}
