//! Payloads as real firmware sends them. Each is read correctly, or counted in a warning.

use super::Fixture;
use crate::export::{FieldSelection, TableFormat};

#[test]
fn hand_formatted_json_is_read_and_counted() {
    let cases = [
        (r#"{"t":09.0,"h":60}"#, "9.0"),
        (r#"{"t":-04.5,"h":060}"#, "-4.5"),
        (r#"{"t":+3,"h":60.}"#, "3"),
        (r#"{"t": -.5e+01, "h": 60,}"#, "-0.5e+01"),
        (r#"{"t":21,5,"h":60}"#, "21.5"),
        (r#"{"h":60,"t":-0,125}"#, "-0.125"),
        ("{'t': 2.5, 'h': 60, 'ok': True, 'note': 'it\\'s \"on\"'}", "2.5"),
        ("{'t': None, 'h': 60}", ""),
        ("{t:7,\r\n h:60}", "7"),
        ("{\"t\":1,\"h\":60,\"note\":\"a\tb\n\"}", "1"),
        (r#"{"t":+inf,"h":60}"#, "inf"),
        (r#"{"t":ovf,"h":60}"#, "ovf"),
        (r#"{"t":,"h":60}"#, ""),
        (r#""{\"t\": 4, \"h\": 60}""#, "4"),
    ];
    let payloads = cases.map(|(payload, _)| payload);
    let mut fixture = Fixture::with_fields(&payloads);
    fixture.request.layout.is_raw = true;
    assert_eq!(fixture.column("t"), cases.map(|(_, value)| value));
    assert_eq!(fixture.column("h"), ["60"; 14]);
    assert_eq!(fixture.column("note")[6], "it's \"on\"");
    assert_eq!(fixture.column("payload"), payloads);
    fixture.assert_warning(&[
        "invalid JSON",
        "in 14 of",
        payloads[0],
        "lab/sensor-0/",
        "1970-01-01T00:00:00",
    ]);
    fixture.assert_warning(&["\"t\" has numbers", "in 2 of", "`ovf`"]);
}

#[test]
fn ambiguous_or_incomplete_json_is_counted_and_not_guessed() {
    let deep = format!("{}09{}", "{t:".repeat(50_000), "}".repeat(50_000));
    let payloads: [&[u8]; 13] = [
        br#"{"t":21.5,"h":6"#,
        br#"{"t":1 "h":2}"#,
        br#"{"t":1}{"t":2}"#,
        br#"{"t":1,2,3}"#,
        br#"{"t":21,5,"a":[1,5,2,5]}"#,
        br#"{"t":21. 5}"#,
        br#"{"t":1,"path":"C:\data"}"#,
        br#"DATA {"t":1}"#,
        b"{t:1;h:2}",
        b"[21,05]",
        b"[1,,2]",
        b"{\"t\":1}\0stale",
        deep.as_bytes(),
    ];
    let mut fixture = Fixture::with_payloads(&payloads);
    fixture.request.fields = FieldSelection::Named(vec!["t".to_owned()]);
    assert_eq!(fixture.column("t"), [""; 13]);
    fixture.assert_warning(&["fields are empty in 13 of", "JSON", r#"`{"t":21.5,"h":6`"#]);
}

#[test]
fn invalid_json_is_reported_if_the_output_is_json() {
    let mut fixture = Fixture::with_payloads(&[r#"{"t":10.0}"#, r#"{"t":09.0}"#]);
    assert_eq!(fixture.export().1, "", "CSV has the text of both payloads");
    fixture.request.layout.format = TableFormat::JsonLines;
    fixture.assert_warning(&["as a string in 1 of", "09.0", "--all-fields"]);
}

#[test]
fn ordinary_payloads_cause_no_warning() {
    let mut fixture =
        Fixture::with_fields(&[r#"{"t":1.5,"id":"A07","e":[]}"#, r#"{"t":NaN}"#, r#"{"t":null}"#, ""]);
    fixture.add(1, &["online", "offline", "[boot] ready"]);
    fixture.add(2, &["21.5", "nan", "", "-3"]);
    for is_for_excel in [false, true] {
        fixture.request.layout.format = TableFormat::Csv { is_for_excel, has_semicolons: false };
        assert_eq!(fixture.export().1, "");
    }
}

#[test]
fn values_that_differ_in_kind_from_their_neighbours_are_counted() {
    let fixture = Fixture::with_fields(&[r#"{"t":"09"}"#, "sensor failed", r#"{"t":12}"#]);
    fixture.add(1, &["08", "09", "10"]);
    fixture.assert_warning(&["fields are empty in 1 of", "`sensor failed`"]);
    fixture.assert_warning(&["\"t\" has numbers", "in 1 of", "`09`"]);
    fixture.assert_warning(&["not a number in 2 of", "`08`", "sensor-1"]);
}

#[test]
fn a_field_with_several_values_is_counted() {
    let payloads =
        [r#"{"t":1,"t":1}"#, r#"{"t":1,"t":2}"#, r#"{"a.b":1,"a":{"b":2}}"#, r#"{"\ud800":0,"t":3}"#];
    let fixture = Fixture::with_fields(&payloads);
    assert_eq!(fixture.column("t"), ["1", "2", "", "3"]);
    assert_eq!(fixture.column("a.b")[2], "1");
    fixture.assert_warning(&["several values in 2 of", r#""a.b", "t""#, payloads[1]]);
}

#[test]
fn a_comma_that_may_not_be_decimal_needs_an_option() {
    let mut fixture = Fixture::with_fields(&[r#"{"t":"-21,5"}"#, r#"{"t":1,234}"#]);
    fixture.add(1, &["21,60", "1,2,3"]);
    assert_eq!(fixture.column("t")[..2], ["'-21,5", "'1,234"]);
    fixture.assert_warning(&["in 3 of", "`-21,5`", "--read-decimal-commas"]);
    fixture.request.layout.reads_decimal_commas = true;
    assert_eq!(fixture.column("t")[..2], ["-21.5", "1.234"]);
    assert_eq!(fixture.column("payload")[2..], ["21.60", "'1,2,3"]);
    assert_eq!(fixture.column("payload_base64")[2..], ["MjEsNjA=", ""]);
}

#[test]
fn c_strings_are_read_only_in_topics_that_mostly_have_them() {
    let mut fixture =
        Fixture::with_payloads(&[&b"9\0"[..], b"21.53\0", b"\xff\x01", b"-4.25\0\0\0", b"ON\0"]);
    fixture.add(1, &[49_u16, 50, 51].map(u16::to_le_bytes));
    fixture.add(2, &[0x0033_3231_u32, 0x0033_3201, 0x0033_32f0].map(u32::to_le_bytes));
    fixture.add(3, &[0x3231_u32.to_le_bytes()]);
    let cells = fixture.column("payload");
    assert_eq!(cells[..5], ["9", "21.53", "", "-4.25", "ON"]);
    assert_eq!(cells[5..], [""; 7]);
    assert!(fixture.column("payload_base64").iter().all(|cell| !cell.is_empty()));
    fixture.assert_warning(&["repaired in 4 of", "`9\\u{0}`"]);
    fixture.assert_warning(&["empty in 8 of", "`\\xff\\u{1}`"]);
    fixture.request.layout.is_raw = true;
    assert_eq!(fixture.column("payload"), [""; 12]);
    fixture.assert_warning(&["empty in 4 of", "without --raw"]);
}

#[test]
fn faults_of_the_encoding_and_of_the_syntax_can_coincide() {
    let payloads: [&[u8]; 4] =
        [b"{\"t\":09.5}\0", b"\xef\xbb\xbf{'t':2}", b"{\"t\":03,\"u\":\"\xb0C\"}", b"\xef\xbb\xbf21.5"];
    let fixture = Fixture::with_fields(&payloads);
    assert_eq!(fixture.column("t"), ["9.5", "2", "3", ""]);
    assert_eq!(fixture.column("payload")[3], "21.5");
}

#[test]
fn an_example_is_short_and_safe_to_print() {
    let fixture = Fixture::with_fields(&[format!("{{\u{202e}\n{}", "é".repeat(5_000))]);
    fixture.execute("UPDATE topics SET name = char(27) || '[2J' WHERE id = 1");
    let (_, warnings) = fixture.export();
    assert!(warnings.len() < 400 && warnings.contains("é...`"), "{warnings}");
    assert!(!warnings.contains(['\u{202e}', '\n', '\x1b']), "{warnings}");
}
