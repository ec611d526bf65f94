//! The rows of an export, their order, and the work to find them.

use super::Fixture;
use crate::archive::batch::BATCH_BYTES;
use crate::export::scan::recorder::MESSAGES;
use crate::export::{PreparedExport, TimeRange, time};
use broker_core::TopicFilter;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use rusqlite::StatementStatus;
use std::io;

/// Exports, and returns SQLite's counter for the statements that read messages.
fn count(fixture: &Fixture, counter: StatementStatus) -> i32 {
    let mut export = PreparedExport::prepare(&fixture.request).unwrap();
    export.write(&mut io::sink(), false).unwrap();
    export.reader.read(|connection| Ok(connection.prepare_cached(MESSAGES)?.get_status(counter))).unwrap()
}

#[test]
fn rows_are_ordered_by_time_and_then_as_recorded() {
    let fixture = Fixture::sample(8_000);
    fixture.execute("UPDATE messages SET topic_id = id % 2 + 1, arrived_ms = id % 3, payload = id || ''");
    let mut expected: Vec<u32> = (1..=8_000).collect();
    expected.sort_by_key(|id| id % 3);
    assert_eq!(fixture.column("payload"), expected.iter().map(u32::to_string).collect::<Vec<_>>());
}

#[test]
fn range_is_half_open_and_overlapping_filters_repeat_nothing() {
    let mut fixture = Fixture::sample(500);
    fixture.select("+/sensor-0/# lab/sensor-0/+", "2027-01-01T00:00:05", "2027-01-01T00:00:15");
    assert_eq!(fixture.column("time"), ["2027-01-01T00:00:05.000Z", "2027-01-01T00:00:10.000Z"]);
}

#[test]
fn work_for_one_sensor_does_not_depend_on_other_topics_or_times() {
    let mut fixture = Fixture::sample(6_000);
    fixture.select("+/sensor-0/#", "2027-01-01T00:02", "2027-01-01T00:03");
    fixture.request.layout.has_arrival_times = true;
    let steps = count(&fixture, StatementStatus::VmStep);
    // The neighbours of the 12 selected rows remain.
    fixture.execute("DELETE FROM messages WHERE topic_id != 1 OR id NOT BETWEEN 2300 AND 3700");
    assert!(steps > 0);
    assert_eq!(count(&fixture, StatementStatus::VmStep), steps);
}

#[test]
fn work_is_linear_and_needs_no_sorting_even_with_equal_times() {
    for times in ["id", "0"] {
        let steps = [2_000, 20_000].map(|rows| {
            let fixture = Fixture::sample(rows);
            fixture.execute(&format!("UPDATE messages SET topic_id = 1, arrived_ms = {times}"));
            assert_eq!(count(&fixture, StatementStatus::Sort), 0);
            count(&fixture, StatementStatus::VmStep)
        });
        assert!(steps[1] < steps[0] * 11, "{steps:?}");
    }
}

/// Deleting everything during the first row reveals how many messages were in memory.
#[test]
fn only_one_batch_is_buffered_and_deletions_are_noticed() {
    let large = Fixture::with_payloads(&vec![vec![0; BATCH_BYTES / 2]; 5]);
    let small = Fixture::with_payloads(&vec![[0; 88]; 3_000]);
    for (fixture, batch_len) in [(small, BATCH_BYTES / 128), (large, 1)] {
        let (export, mut rows) = (PreparedExport::prepare(&fixture.request).unwrap(), 0);
        let outcome = export.selection.scan(&export.reader, &mut |_| {
            if rows == 0 {
                fixture.execute("DELETE FROM messages; VACUUM");
            }
            rows += 1;
            Ok(())
        });
        assert_eq!((rows, outcome.unwrap().has_deletions), (batch_len, true));
    }
}

#[test]
fn a_recorder_can_start_write_and_checkpoint_during_an_export() {
    let fixture = Fixture::sample(3_000);
    let (export, mut rows) = (PreparedExport::prepare(&fixture.request).unwrap(), 0);
    let recorder = fixture.connect();
    let insert =
        "INSERT INTO messages (topic_id, arrived_ms, qos, retain, payload) VALUES (1, 2e12, 1, 0, '')";
    let outcome = export.selection.scan(&export.reader, &mut |_| {
        if rows % 500 == 0 {
            recorder.execute(insert, [])?;
            let is_blocked: bool =
                recorder.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| row.get(0))?;
            assert!(!is_blocked);
        }
        rows += 1;
        Ok(())
    });
    assert_eq!((rows, outcome.unwrap().has_deletions), (3_000, false));
    recorder.execute(insert, []).unwrap();
    assert_eq!(fixture.column("time").len(), 3_007, "the next export includes the rows in the WAL");
}

#[test]
fn an_empty_export_says_why() {
    assert!(Fixture::sample(0).export().1.ends_with("the database has no messages"));
    let mut fixture = Fixture::sample(101);
    fixture.select("lab/+", "2027-01-01", "2027-01-02");
    assert!(fixture.export().1.ends_with("has the topic \"lab/sensor-0/temperature\""));
    fixture.select("lab/#", "2027-01-02", "2027-01-03");
    let (output, warnings) = fixture.export();
    assert_eq!(output, "time,topic,payload,payload_base64\n");
    assert!(warnings.ends_with("from 2027-01-01T00:00:00.000Z to 2027-01-01T00:00:05.000Z"), "{warnings}");
}

#[test]
fn staged_messages_are_exported_like_indexed_ones() {
    let mut fixture = Fixture::sample(3_000);
    fixture.select("lab/#", "1970-01-01", "2028-01-01");
    let indexed = fixture.export();
    for first in [1_500, 1] {
        fixture.execute(&format!(
            "INSERT INTO recorder_staging SELECT * FROM messages WHERE id >= {first};
             DELETE FROM messages WHERE id >= {first}"
        ));
        assert_eq!(fixture.export(), indexed);
    }
}

#[test]
fn only_gaps_in_the_range_are_reported() {
    let mut fixture = Fixture::sample(1);
    fixture.execute("INSERT INTO gaps (from_ms, to_ms, reason) VALUES (0, 1000, 'session_lost')");
    assert!(fixture.export().1.ends_with("00:00:01.000Z may be missing (session_lost)"));
    fixture.select("#", "2027-01-01", "2027-01-02");
    assert_eq!(fixture.export().1, "");
}

#[test]
fn times_are_read_in_the_zone_across_a_change_to_summer_time() {
    let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
    let now = "2027-03-28T22:30Z".parse::<Timestamp>().unwrap().try_into().unwrap();
    for (text, expected) in [
        ("1d", "2027-03-27T23:30:00.000+01:00"),
        ("1w", "2027-03-21T23:30:00.000+01:00"),
        ("today", "2027-03-29T00:00:00.000+02:00"),
        ("yesterday", "2027-03-28T00:00:00.000+01:00"),
        ("2027-01-31", "2027-01-31T00:00:00.000+01:00"),
        ("1801382400", "2027-01-31T09:00:00.000+01:00"),
        ("1801382400500", "2027-01-31T09:00:00.500+01:00"),
        ("2027-01-31 08:00", "2027-01-31T08:00:00.000+01:00"),
        ("2027-01-31T08:00:00.5Z", "2027-01-31T09:00:00.500+01:00"),
    ] {
        let range = TimeRange::parse(Some(text), None, &zone, now).unwrap();
        assert_eq!(time::describe(range.since_ms, &zone), expected);
    }
    for text in ["", "2027", "-1d", "2027-02-30", "1/2/2027", "2027-01-31T08:00[Asia/Tokyo]", "now"] {
        assert!(TimeRange::parse(Some(text), Some("now"), &zone, now).is_err(), "{text}");
    }
}

#[test]
fn each_filter_without_a_topic_is_reported() {
    let mut fixture = Fixture::sample(3);
    fixture.select("# lab/# typo/+ out.csv", "2027-01-01", "2027-01-02");
    let (_, warnings) = fixture.export();
    assert_eq!(warnings.lines().count(), 2, "{warnings}");
    assert!(warnings.contains("typo/+") && warnings.ends_with("put -o before it"), "{warnings}");
}

#[test]
fn exceptions_remove_topics_and_their_fields() {
    let mut fixture = Fixture::with_fields(&[r#"{"a":1}"#]);
    fixture.add(1, &[r#"{"b":2}"#]);
    fixture.request.exceptions =
        ["+/sensor-0/#", "typo"].map(|text| TopicFilter::parse(&text.into()).unwrap()).into();
    assert_eq!(fixture.header(), "time,topic,b,payload,payload_base64");
    assert_eq!(fixture.column("b"), ["2"]);
    assert_eq!(
        fixture.export().1,
        "--except \"typo\" has no effect, because it matches none of the selected topics"
    );
}

#[test]
fn every_gap_is_explained() {
    let mut fixture = Fixture::sample(1);
    fixture.select("#", "1970-01-01T00:00:01", "2028-01-01");
    let gaps = [
        ("session_lost", "lost the recorder's session"),
        ("filter_changed", "filters were changed"),
        ("restored", "older copy"),
        ("queue_full", "was full"),
        ("later", "does not know"),
        ("\x1b[2J", "(\\u{1b}[2J)"),
    ];
    for (reason, _) in gaps {
        // A clock that was ahead has reversed the times.
        fixture.execute(&format!("INSERT INTO gaps (from_ms, to_ms, reason) VALUES (2000, 0, '{reason}')"));
    }
    let (_, warnings) = fixture.export();
    assert_eq!(warnings.lines().count(), gaps.len(), "{warnings}");
    for (line, (_, cause)) in warnings.lines().zip(gaps) {
        assert!(line.contains(cause) && line.contains("00.000Z to 1970-01-01T00:00:02.000Z"), "{line}");
    }
}
