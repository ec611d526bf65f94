//! Dates, numbers and limits in a spreadsheet.

use super::Fixture;
use crate::export::findings::{CELL_LEN_MAX, SHEET_ROWS_MAX};
use crate::export::{PreparedExport, RowSource, TableFormat};
use jiff::tz::TimeZone;
use std::io;

fn for_excel(mut fixture: Fixture) -> Fixture {
    fixture.request.layout.format = TableFormat::Csv { is_for_excel: true, has_semicolons: false };
    fixture
}

fn with_strings(strings: &[&str]) -> Fixture {
    Fixture::with_fields(&Vec::from_iter(strings.iter().map(|text| format!(r#"{{"a":"{text}"}}"#))))
}

#[test]
fn times_are_local_dates_and_a_repeated_hour_is_counted() {
    let mut fixture = for_excel(Fixture::sample(3));
    fixture.execute("UPDATE messages SET arrived_ms = unixepoch('2027-10-30 22:30') * 1000 + id * 3600001");
    assert_eq!(fixture.export().1, "");
    fixture.request.layout.zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
    let times = ["2027-10-31 01:30:00.001", "2027-10-31 02:30:00.002", "2027-10-31 02:30:00.003"];
    assert_eq!(fixture.column("time"), times);
    fixture.assert_warning(&["ambiguous in 2 of", times[1], "--time-zone"]);
}

#[test]
fn times_in_fields_are_dates_or_counted() {
    let (strings, cells): (Vec<_>, Vec<_>) = [
        ("2027-01-31T08:00:05", "2027-01-31 08:00:05.000"),
        ("2027-01-31T08:00:05.25+01:00", "2027-01-31 07:00:05.250"),
        ("2027-01-31", "2027-01-31 00:00:00.000"),
        ("01/02/2027", "'01/02/2027"),
        ("2027-02-30 08:00:05", "'2027-02-30 08:00:05"),
        ("20270131T08", "20270131T08"),
        ("2027.1.0", "'2027.1.0"),
    ]
    .into_iter()
    .unzip();
    let fixture = for_excel(with_strings(&strings));
    assert_eq!(fixture.column("a"), cells);
    fixture.assert_warning(&["date stays text in 2 of", "`01/02/2027`"]);
}

#[test]
fn quoted_numbers_are_numbers_and_identifiers_stay_text() {
    let numbers = ["34.9", "-3.5", "0", " 9.50", "09.0", "-05", "+5", "1e-05", "1798980000123"];
    let fixture = with_strings(&numbers);
    assert_eq!(fixture.column("a")[0], "34.9");
    fixture.assert_warning(&["as a number in 9 of", "`34.9`", "--keep-text"]);
    let fixture = for_excel(fixture);
    assert_eq!(
        fixture.column("a"),
        ["34.9", "-3.5", "0", "9.50", "9.0", "-5", "5", "1e-05", "1798980000123"]
    );
    fixture.assert_warning(&["as a number in 9 of", "\"a\"", "--keep-text"]);

    let identifiers = ["007", "12E3", "+4930123", "8949020000123456789", "1.2.3", "3.", "-1+1", "1e5-1"];
    let fixture = for_excel(with_strings(&identifiers));
    assert_eq!(fixture.column("a"), identifiers.map(|text| format!("'{text}")));
    fixture.assert_warning(&["leading zeros stays text in 1 of", "`007`"]);
}

#[test]
fn a_quoted_payload_is_a_number_and_keeps_its_bytes() {
    let fixture = for_excel(Fixture::with_payloads(&["\"1.5\"", "+5"]));
    assert_eq!(fixture.column("payload"), ["1.5", "5"]);
    assert_eq!(fixture.column("payload_base64"), ["IjEuNSI=", "KzU="]);
}

#[test]
fn a_column_can_stay_text() {
    let mut fixture = for_excel(with_strings(&["1.10"]));
    fixture.request.layout.text_columns = vec!["a".to_owned()];
    assert_eq!(fixture.column("a"), ["'1.10"]);
    assert_eq!(fixture.export().1, "");
}

#[test]
fn units_and_integers_that_a_spreadsheet_rounds_are_counted() {
    let fixture = for_excel(Fixture::with_fields(&[
        r#"{"a":"21.5 °C","b":"12AB","id":1234567890123456}"#,
        r#"{"a":"60%","id":123456789012345000,"f":0.30000000000000004}"#,
    ]));
    fixture.assert_warning(&["unit stays text in 2 of", "`21.5 °C`"]);
    fixture.assert_warning(&["15 digits in 1 of", "`1234567890123456`"]);
}

#[test]
fn cells_beyond_the_limit_are_counted_as_excel_counts() {
    let payloads = ["é".repeat(CELL_LEN_MAX), "=".repeat(CELL_LEN_MAX), "🌡".repeat(CELL_LEN_MAX / 2 + 1)];
    let fixture = Fixture::with_payloads(&payloads);
    assert_eq!(fixture.export().1, "");
    for_excel(fixture).assert_warning(&["32,767 characters in 2 of", "`'==="]);
}

#[test]
fn rows_beyond_the_limit_are_counted_from_the_first() {
    let warnings = |fixture: &Fixture, earlier_rows| {
        let mut export = PreparedExport::prepare(&fixture.request).unwrap();
        let RowSource::Messages(rows) = &mut export.rows else { panic!("the export has no steps") };
        rows.rows += earlier_rows;
        export.write(&mut io::sink(), false).unwrap().concat()
    };
    let fixture = Fixture::sample(3);
    assert_eq!(warnings(&fixture, SHEET_ROWS_MAX), "");
    let fixture = for_excel(fixture);
    assert_eq!(warnings(&fixture, SHEET_ROWS_MAX - 4), "");
    let warning = warnings(&fixture, SHEET_ROWS_MAX - 2);
    assert!(warning.contains("the last 2 ") && warning.contains("T00:00:00.050Z"), "{warning}");
}
