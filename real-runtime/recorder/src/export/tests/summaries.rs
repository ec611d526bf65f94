//! Tables in steps, wide tables, Parquet and plots. `tests/clients/summaries.py` compares them with pandas.

use super::Fixture;
use super::times::START_MS;
use crate::export::plot::Plotter;
use crate::export::reader::DbReader;
use crate::export::{FieldSelection, PreparedExport, StepLength, TableFormat, TimeRange, time};
use broker_core::internal::archive::{DAY_MS, HOUR_MS};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use quorate_common::admin_types::archive::{Plot, PlotQuery};

const MINUTE_MS: i64 = 60_000;

/// A fixture with a payload for each of these minutes.
fn at_minutes(payloads: &[(i64, &str)]) -> Fixture {
    let fixture = Fixture::sample(0);
    fixture.add_at(
        0,
        &Vec::from_iter(payloads.iter().map(|(minute, text)| (START_MS + minute * MINUTE_MS, text))),
    );
    fixture
}

/// The plot of four hours, with a step for each.
fn plot(fixture: &Fixture, field: Option<&str>) -> Plot {
    let mut fixture = fixture.archived();
    fixture.request.range = TimeRange { since_ms: START_MS, until_ms: START_MS + 4 * HOUR_MS };
    let (topic, field) = ("lab/sensor-0/temperature".to_owned(), field.map(str::to_owned));
    let query = &PlotQuery { topic, field, since: None, until: None, steps: Some(4), arrival_time: false };
    let reader = DbReader::open(&fixture.request.database).unwrap();
    Plotter { reader, request: &fixture.request, query, is_wanted: &|| true }.plot().unwrap()
}

fn means(plot: &Plot) -> Vec<f64> {
    plot.points.iter().map(|point| point.mean).collect()
}

#[test]
fn a_mean_holds_each_value_and_a_step_without_readings_is_empty() {
    let mut fixture =
        at_minutes(&[(0, "0"), (30, "950 W"), (31, "1.20 kW"), (32, "0"), (40, "0xFF"), (150, "60 W")]);
    fixture.request.every = Some(StepLength::parse("1h").unwrap());
    let (table, warnings) = fixture.export();
    let expected = "time,topic,field,mean,min,max,count,unit
2027-01-15T08:00:00.000Z,lab/sensor-0/temperature,,35.8333333333,0.0,1200.0,4,W
2027-01-15T09:00:00.000Z,lab/sensor-0/temperature,,,,,0,W
2027-01-15T10:00:00.000Z,lab/sensor-0/temperature,,60.0,60.0,60.0,1,W
";
    assert_eq!(table, expected);
    assert!(
        warnings.ends_with("1 value is left out for not being a number in W (the first is `0xFF`)"),
        "{warnings}"
    );
    let plot = plot(&fixture, Some(""));
    assert_eq!((means(&plot), &*plot.unit, plot.warnings.len()), (vec![35.833_333_333_3, 60.0], "W", 1));
}

#[test]
fn steps_follow_the_clock_of_the_zone() {
    let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
    for (length, time, start, hours) in [
        ("1d", "2027-10-31T12:00Z", "2027-10-31T00:00:00.000+02:00", 25),
        ("1d", "2027-03-28T12:00Z", "2027-03-28T00:00:00.000+01:00", 23),
        ("1h", "2027-10-31T01:30Z", "2027-10-31T02:00:00.000+01:00", 1),
        ("6h", "2027-10-31T01:30Z", "2027-10-31T00:00:00.000+02:00", 7),
        ("2h", "2027-03-28T01:30Z", "2027-03-28T03:00:00.000+02:00", 1),
        ("1w", "2027-01-31T12:00Z", "2027-01-25T00:00:00.000+01:00", 168),
        ("month", "2027-01-31T23:30Z", "2027-02-01T00:00:00.000+01:00", 672),
    ] {
        let time_ms = time.parse::<Timestamp>().unwrap().as_millisecond();
        let step = StepLength::parse(length).unwrap().step(time_ms, &zone).unwrap();
        assert_eq!((&*time::describe(step.start, &zone), step.end - step.start), (start, hours * HOUR_MS));
    }
    assert!(["", "0s", "7min", "36h", "5"].iter().all(|text| StepLength::parse(text).is_err()));
}

#[test]
fn a_wide_table_has_a_column_for_each_measured_field() {
    let mut fixture =
        at_minutes(&[(0, r#"{"seq":1,"c":"1.5","door":"OPEN"}"#), (15, r#"{"seq":2,"door":"CLOSED"}"#)]);
    fixture.add_at(1, &[(START_MS, "[1,2,3,4,10]")]);
    fixture.request.is_wide = true;
    let header = "time,lab/sensor-0/temperature:c,lab/sensor-0/temperature:door,lab/sensor-1/temperature";
    assert_eq!(fixture.header(), header);
    assert_eq!(fixture.column("lab/sensor-0/temperature:door"), ["OPEN", "", "", "", "", "CLOSED"]);
    assert_eq!(fixture.column("lab/sensor-1/temperature"), ["1.0", "2.0", "3.0", "4.0", "10.0", ""]);
    fixture.request.every = Some(StepLength::Fixed(HOUR_MS));
    assert_eq!(
        fixture.export(),
        (format!("{header}\n2027-01-15T08:00:00.000Z,1.5,0.25,4.0\n"), String::new())
    );
    fixture.request.fields = FieldSelection::Named(vec!["seq".to_owned()]);
    assert_eq!(fixture.column("lab/sensor-0/temperature"), ["1.75"]);
}

#[test]
fn each_column_of_a_parquet_file_has_the_narrowest_type() {
    let mut fixture =
        at_minutes(&[(0, r#"{"b":true,"f":1,"i":"7","s":"007"}"#), (1, r#"{"f":1.5,"i":8,"s":9}"#)]);
    (fixture.request.fields, fixture.request.layout.format) = (FieldSelection::All, TableFormat::Parquet);
    let mut bytes = Vec::new();
    PreparedExport::prepare(&fixture.request).unwrap().write(&mut bytes, false).unwrap();
    let rows = SerializedFileReader::new(bytes::Bytes::from(bytes)).unwrap();
    let rows = Vec::from_iter(rows.get_row_iter(None).unwrap().map(|row| format!("{:?}", row.unwrap())));
    for (row, cells) in rows.iter().zip([
        ["TimestampMillis(1800000000000)", "Bool(true)", "Double(1.0)", "Long(7)", r#"Str("007")"#],
        ["TimestampMillis(1800000060000)", r#""b", Null"#, "Double(1.5)", "Long(8)", r#"Str("9")"#],
    ]) {
        assert!(rows.len() == 2 && cells.iter().all(|cell| row.contains(cell)), "{rows:?}");
    }
}

#[test]
fn a_plot_offers_all_fields_with_the_measured_ones_first() {
    let first = r#"{"battery":90,"id":"a1","name":"Hall","celsius":4,"tilt":[1,2],"code":"007"}"#;
    let fixture = at_minutes(&[(0, first), (1, r#"{"celsius":null}"#)]);
    assert_eq!(plot(&fixture, None).fields, ["celsius", "tilt.0", "tilt.1", "battery", "id", "name", "tilt"]);
    assert_eq!(plot(&fixture, Some("celsius")).warnings, ["1 value is null, NaN or unavailable"]);
}

#[test]
fn a_state_holds_into_later_steps() {
    let mut fixture = at_minutes(&[(0, "OFF"), (45, "ON"), (135, "OFF"), (180, "ON")]);
    fixture.request.every = Some(StepLength::Fixed(HOUR_MS));
    assert_eq!(fixture.column("mean"), ["0.25", "1.0", "0.25", "1.0"]);
    assert_eq!(fixture.column("count"), ["2", "0", "1", "1"]);
}

#[test]
fn a_state_holds_from_before_the_range() {
    let changing = plot(&at_minutes(&[(-9_000, "ON"), (60, "OFF"), (75, "on")]), Some(""));
    assert_eq!(
        (&changing.states[..], changing.first_state),
        (&["OFF", "ON"].map(str::to_owned)[..], Some(1.0))
    );
    assert_eq!(means(&changing), [0.75]);
    let quiet = at_minutes(&[(-9_000, r#"{"celsius":1,"mode":"heat"}"#)]);
    assert_eq!(plot(&quiet, None).fields, ["mode"]);
    assert_eq!(
        [Some("mode"), Some("celsius")].map(|field| plot(&quiet, field).first_state),
        [Some(0.0), None]
    );
}

#[test]
fn a_plot_says_if_the_clock_is_always_wrong() {
    for (offset_ms, warning) in
        [(-2 * HOUR_MS, "at least 120 minutes after"), (DAY_MS, "wrong in all of these")]
    {
        let fixture = Fixture::sample(0);
        let times = [2, 3].map(|hour| START_MS + hour * HOUR_MS);
        fixture.add_at(0, &times.map(|it| (it, format!(r#"{{"c":1,"measured_ms":{}}}"#, it + offset_ms))));
        let plot = plot(&fixture, Some("c"));
        assert!(plot.points.len() == 2 && plot.warnings[0].contains(warning), "{plot:?}");
    }
}
