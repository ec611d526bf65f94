//! Columns for arrays and SenML, and the limit on the number of columns.

use super::Fixture;
use crate::export::FieldSelection;
use serde_json::Value;

fn expanded(payloads: &[impl AsRef<[u8]>]) -> Fixture {
    let mut fixture = Fixture::with_payloads(payloads);
    fixture.request.fields = FieldSelection::AllWithElements;
    fixture.request.layout.is_raw = true;
    fixture
}

fn table(prefix: &str, fields: usize) -> String {
    Value::from_iter((0..fields).map(|index| (format!("{prefix}{index}"), 1))).to_string()
}

#[test]
fn elements_get_columns_only_with_the_option_that_a_warning_names() {
    let mut fixture = expanded(&[r#"{"p":[410,{"x":23.5}]}"#, "[0,1,2,3,4,5,6,7,8,9,10]"]);
    assert_eq!(fixture.header(), "time,topic,p,p.0,p.1.x,0,1,2,3,4,5,6,7,8,9,10,payload,payload_base64");
    assert_eq!(fixture.column("p.1.x"), ["23.5", ""]);
    assert_eq!(fixture.export().1, "");
    fixture.request.fields = FieldSelection::All;
    assert_eq!(fixture.header(), "time,topic,p,payload,payload_base64");
    fixture.assert_warning(&["in 2 of", "[410,", "--expand-arrays"]);
}

#[test]
fn senml_measurements_are_found_by_name_in_any_order() {
    let mut fixture = expanded(&[
        &br#"[{"bn":"a/","n":"t","u":"Cel","v":23.1},{"n":"door","vb":true,"rssi":-60}]"#[..],
        b"[{\"bn\":\"a/\"},{\"n\":\"door\",\"vb\":false},{\"n\":\"t\",\"v\":09.5}]\0",
    ]);
    assert_eq!(fixture.header(), "time,topic,a/door,a/door.rssi,a/t,a/t.unit,payload,payload_base64");
    assert_eq!(fixture.column("a/door"), ["true", "false"]);
    fixture.request.fields = FieldSelection::Named(vec!["a/t".to_owned(), "0.v".to_owned()]);
    assert_eq!(fixture.column("a/t"), ["23.1", "9.5"]);
    assert_eq!(fixture.column("0.v"), ["23.1", ""]);
}

#[test]
fn senml_base_values_are_added_exactly_and_repeated_names_lose_nothing() {
    let fixture = expanded(&[r#"[{"bn":"i","bt":1.8e9,"bu":"A","bv":0.1,"v":0.2,"t":-0.5},{"v":-0.15},
                                 {"bn":"e","bs":100,"s":5,"u":"J"}]"#]);
    let names = ["i", "i.time", "i.unit", "i.1", "i.1.time", "e.sum", "e.unit"];
    let cells = names.map(|name| fixture.column(name).concat());
    assert_eq!(cells, ["0.3", "1799999999.5", "A", "-0.05", "1.8e9", "105", "J"]);
    fixture.assert_warning(&["several records in 1 of", "`i`", "NAME.1"]);
}

#[test]
fn arrays_that_are_not_understood_as_senml_get_columns_by_index() {
    let fixture = expanded(&[
        r#"[{"v":1}]"#,
        r#"[{"n":"a","v":2,"scale_":10}]"#,
        r#"[{"bver":11,"n":"a","v":3}]"#,
        r#"[{"bv":1e99,"n":"a","v":4}]"#,
        r#"[{"n":7,"v":5}]"#,
    ]);
    assert_eq!(fixture.column("0.v"), ["1", "2", "3", "4", "5"]);
}

#[test]
fn no_single_message_displaces_the_columns_of_the_others() {
    let reading = r#"{"t":12.5,"battery":90}"#;
    for large in [table("k", 4_000), table("k", 999), table(&"k".repeat(600_000), 2)] {
        for (sensor, is_first) in [(0, true), (0, false), (1, true)] {
            let fixture = Fixture::with_fields(&[reading][..usize::from(!is_first)]);
            fixture.add(sensor, &[&large]);
            fixture.add(0, &[reading]);
            let (output, warnings) = fixture.export();
            assert!(output.starts_with("time,topic,battery,t,payload,"));
            for part in ["no column in 1 of", &format!("lab/sensor-{sensor}/"), "--except"] {
                assert!(warnings.contains(part), "{warnings}");
            }
        }
    }
}

#[test]
fn a_topic_with_data_as_keys_does_not_displace_a_later_sensor() {
    let fixture =
        Fixture::with_fields(&Vec::from_iter((0..1_100).map(|time| table(&format!("at{time}"), 1))));
    fixture.add(1, &[table("t", 20)]);
    assert_eq!(fixture.column("t19").last().unwrap(), "1");
}

#[test]
fn a_long_array_does_not_displace_the_fields_beside_it() {
    let fixture = expanded(&[format!(r#"{{"rms":0.5,"wave":{:?}}}"#, [1; 1_024])]);
    assert_eq!(fixture.header(), "time,topic,rms,wave,payload,payload_base64");
    fixture.assert_warning(&["no column in 1 of"]);
}
