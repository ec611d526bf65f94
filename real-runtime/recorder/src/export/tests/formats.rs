//! Cells, columns and encodings.

use super::Fixture;
use crate::export::{FieldSelection, PreparedExport, TableFormat, parse_zone};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

#[test]
fn numbers_and_ordinary_text_are_unchanged() {
    let payloads = [
        "-3.50",
        "1e5",
        "1E-999",
        "123456789012345678901234567890",
        "nan",
        "-inf",
        "true",
        "",
        "door \"A\",\nopen",
        "21 °C",
        "E42",
        "[1,-2]",
        "2027-01-01T08:00:00Z",
    ];
    assert_eq!(Fixture::with_payloads(&payloads).column("payload"), payloads);
    let padded = Fixture::with_payloads(&[" 21.5\r\n", "+05.30", "-.5", " nan"]);
    assert_eq!(padded.column("payload"), ["21.5", "5.30", "-0.5", "nan"]);
}

#[test]
fn text_that_a_spreadsheet_would_interpret_gets_an_apostrophe_unless_raw() {
    let payloads = [
        "=1+1", " =A1", "-2+3", "+4930123", "@A1", "007", "3/4", "5%", "SEPT2", "1 pm", "TRUE", "#N/A", "'a",
    ];
    let mut fixture = Fixture::with_payloads(&payloads);
    assert_eq!(fixture.column("payload"), payloads.map(|text| format!("'{text}")));
    fixture.request.layout.is_raw = true;
    assert_eq!(fixture.column("payload"), payloads);
}

#[test]
fn formulas_are_disabled_in_topics_headers_fields_and_after_other_separators() {
    let mut fixture = Fixture::with_payloads(&[r#"{"=A1":"=A2","id":"1e5","note":"a;=A3;-3;-SUM(A4)"}"#]);
    fixture.execute("UPDATE topics SET name = '=A5' WHERE id = 1");
    fixture.request.fields = FieldSelection::All;
    let cells = ["topic", "'=A1", "id", "note"].map(|name| fixture.column(name).concat());
    assert_eq!(cells, ["'=A5", "'=A2", "'1e5", "a;'=A3;-3;'-SUM(A4)"]);
    assert!(!fixture.export().0.contains(";="));
}

#[test]
fn raw_json_lines_preserve_every_payload() {
    let mut payloads: Vec<Vec<u8>> = (0..=255).map(|byte| vec![b'1', byte]).collect();
    payloads.extend(["", "{\n}", "[\\é", "\u{202e}é"].map(Vec::from));
    let mut fixture = Fixture::with_payloads(&payloads);
    (fixture.request.layout.format, fixture.request.layout.is_raw) = (TableFormat::JsonLines, true);
    let decode = |line| {
        let row: Value = serde_json::from_str(line).unwrap();
        row["payload"]
            .as_str()
            .map_or_else(|| STANDARD.decode(row["payload_base64"].as_str().unwrap()).unwrap(), Vec::from)
    };
    let (text, _) = fixture.export();
    assert_eq!(text.lines().map(decode).collect::<Vec<_>>(), payloads);
}

#[test]
fn json_lines_keep_types_digits_and_properties() {
    let mut fixture = Fixture::with_payloads(&["{\"a\":1.50,\n\"b\":NaN}"]);
    fixture.execute(r#"UPDATE messages SET properties = '{"content_type":"json"}'"#);
    fixture.request.fields = FieldSelection::All;
    (fixture.request.layout.format, fixture.request.layout.has_properties) = (TableFormat::JsonLines, true);
    let expected = concat!(
        r#"{"time":"1970-01-01T00:00:00.000Z","topic":"lab/sensor-0/temperature","a":1.50,"b":"NaN","#,
        r#""payload":{"a":1.50, "b":"NaN"},"payload_base64":null,"qos":1,"retain":false,"#,
        r#""properties":{"content_type":"json"},"arrived":"1970-01-01T00:00:00.000Z"}"#,
        "\n"
    );
    assert_eq!(fixture.export().0, expected);
}

#[test]
fn numbers_beyond_the_range_of_a_float_are_strings_in_json() {
    let huge = "9".repeat(400);
    let nested = r#"{"a":[1e308,-1E+999],"b":"\"1e999","c":0.0e999}"#;
    let mut fixture = Fixture::with_payloads(&["1e999", "1e-999", &huge, nested]);
    assert_eq!(fixture.column("payload")[0], "1e999");
    fixture.request.fields = FieldSelection::Named(vec!["a.1".to_owned()]);
    fixture.request.layout.format = TableFormat::JsonLines;
    let (text, _) = fixture.export();
    let rows: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let payloads: Vec<Value> = rows.iter().map(|row| row["payload"].clone()).collect();
    let nested = json!({"a": [1e308, "-1E+999"], "b": "\"1e999", "c": 0.0});
    assert_eq!(payloads, [json!("1e999"), json!("1e-999"), json!(huge), nested]);
    assert_eq!(rows[3]["a.1"], "-1E+999");
}

#[test]
fn named_fields_can_be_nested_and_absent_ones_are_reported() {
    let mut fixture = Fixture::with_payloads(&[r#"{"air":{"pm2.5":7},"g":[0,{"x":-1}]}"#, "{broken", "[4]"]);
    fixture.request.fields =
        FieldSelection::Named(["air.pm2.5", "g.1.x", "0", "typo", "typo"].map(String::from).into());
    let columns = ["air.pm2.5", "g.1.x", "'0"].map(|name| fixture.column(name).join("|"));
    assert_eq!(columns, ["7||", "-1||", "||4"]);
    let (_, warnings) = fixture.export();
    assert!(warnings.contains("\"typo\"") && warnings.contains("`{broken`"), "{warnings}");
    assert_eq!(warnings.lines().count(), 2, "{warnings}");
}

#[test]
fn discovered_fields_never_collide_with_other_columns() {
    let deep = format!("{}1{}", "{\"a\":".repeat(50_000), "}".repeat(50_000));
    let mut fixture = Fixture::with_payloads(&[r#"{"time":1}"#, &deep, r#"{"payload":{"time":2},"g":[1]}"#]);
    fixture.request.fields = FieldSelection::All;
    assert_eq!(
        fixture.export().0.lines().next(),
        Some("time,topic,g,payload.payload.time,payload.time,payload,payload_base64")
    );
}

#[test]
fn discovery_is_bounded() {
    let mut fixture = Fixture::sample(1_001);
    fixture.execute("UPDATE messages SET payload = json_object('k' || id, 1)");
    fixture.request.fields = FieldSelection::All;
    assert_eq!(fixture.header().split(',').filter(|name| name.starts_with('k')).count(), 1_000);
    fixture.assert_warning(&["no column in 1 of the rows", "k1001"]);
}

#[test]
fn semicolon_format_has_decimal_commas_only_in_numbers() {
    let mut fixture = Fixture::with_payloads(&["-1.5", "v1.5;ü"]);
    fixture.request.layout.format = TableFormat::Csv { is_for_excel: true, has_semicolons: true };
    fixture.request.layout.zone = parse_zone("+05:30").unwrap();
    let start = "1970-01-01 05:30:00,000;lab/sensor-0/temperature";
    assert_eq!(
        fixture.export().0,
        format!("\u{feff}time;topic;payload;payload_base64\n{start};-1,5;\n{start};\"v1.5;ü\";\n")
    );
}

#[test]
fn a_terminal_receives_no_control_characters() {
    let mut fixture = Fixture::with_payloads(&[r#"{"\u001b[2J":"\u009b\r\u202e"}"#, "\x1b[2J"]);
    (fixture.request.fields, fixture.request.layout.is_raw) = (FieldSelection::All, true);
    for format in [fixture.request.layout.format, TableFormat::JsonLines] {
        fixture.request.layout.format = format;
        let mut output = Vec::new();
        PreparedExport::prepare(&fixture.request).unwrap().write(&mut output, true).unwrap();
        assert!(
            !output.is_empty() && output.iter().all(|byte| matches!(byte, b'\n' | b' '..=b'~')),
            "{output:?}"
        );
    }
}

#[test]
fn repaired_payloads_have_values_and_keep_their_bytes() {
    let payloads: [&[u8]; 5] =
        [b"{\"t\":1}\0", b"\xef\xbb\xbf{\"t\":2}", b"{\"t\":\"\xb0C\"}", b"21.5\0\0", b"A\xb0\0"];
    let mut fixture = Fixture::with_payloads(&payloads);
    fixture.request.fields = FieldSelection::All;
    assert_eq!(fixture.column("t"), ["1", "2", "°C", "", ""]);
    assert_eq!(fixture.column("payload")[3..], ["", ""]);
    assert_eq!(fixture.column("payload_base64"), payloads.map(|bytes| STANDARD.encode(bytes)));
    let (_, warnings) = fixture.export();
    assert!(warnings.contains("repaired in 3 of") && warnings.contains("empty in 2 of"), "{warnings}");
    fixture.request.layout.is_raw = true;
    assert_eq!(fixture.column("t"), ["1", "2", "°C", "", ""]);
}

#[test]
fn binary_readings_are_not_repaired_into_values() {
    let payloads: [&[u8]; 5] = [b"1\0", b"1\0\0\0", b"1.5\0", b"{}\0\0", b"[1]\0"];
    let fixture = Fixture::with_payloads(&payloads);
    assert_eq!(fixture.column("payload"), [""; 5]);
    let (_, warnings) = fixture.export();
    assert!(warnings.contains("empty in 5 of") && !warnings.contains("repaired"), "{warnings}");
}

#[test]
fn binary_readings_that_resemble_numbers_keep_their_bytes() {
    let payloads: Vec<Vec<u8>> = (0..=255).flat_map(|byte| [vec![b'1', byte], vec![byte, b'1']]).collect();
    let mut fixture = Fixture::with_payloads(&payloads);
    fixture.request.layout.format = TableFormat::JsonLines;
    let decode = |line: &str| {
        let row: Value = serde_json::from_str(line).unwrap();
        match (&row["payload"], row["payload_base64"].as_str()) {
            (_, Some(encoded)) => STANDARD.decode(encoded).unwrap(),
            (Value::String(text), None) => text.as_bytes().to_vec(),
            (number, None) => number.to_string().into_bytes(),
        }
    };
    let (text, warnings) = fixture.export();
    assert_eq!(text.lines().map(decode).collect::<Vec<_>>(), payloads);
    assert!(warnings.contains("were normalized in"), "{warnings}");
}

#[test]
fn a_json_array_is_valid_with_any_number_of_rows() {
    for rows in 0..3_u8 {
        let mut fixture = Fixture::sample(rows.into());
        fixture.request.layout.format = TableFormat::JsonArray;
        let array: Vec<Value> = serde_json::from_str(&fixture.export().0).unwrap();
        assert_eq!(array.len(), usize::from(rows));
    }
}
