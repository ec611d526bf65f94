//! Reads payloads as devices send them.

use crate::time::{DELAY_MS_MAX, ReadingTimes};
use crate::value::{Value, ValueOptions, pair};
use crate::{FieldRole, RawReading, lenient_json, unit};
use proptest::prelude::{Just, Strategy, any, prop, prop_oneof, proptest};
use serde_json::Value as Json;

/// 2027-01-15T08:00:00Z.
const ARRIVED_MS: i64 = 1_800_000_000_000;

fn reading(payload: &str) -> RawReading<'_> {
    RawReading { arrived_ms: ARRIVED_MS, properties: None, payload: payload.as_bytes() }
}

fn age_ms(payload: &str) -> i64 {
    ARRIVED_MS - reading(payload).times().time_ms
}

/// Each sample as `FIELD=VALUE`, followed by its age in seconds unless that is 0. Metadata is left out.
fn samples(payload: &str) -> String {
    let mut all = Vec::new();
    reading(payload).samples(ValueOptions::default(), &mut |time_ms, field, value| {
        let value = match value {
            Value::Number(number, unit) => format!("{number}{unit}"),
            Value::State(state) => format!("<{state}>"),
            Value::Missing => "missing".to_owned(),
            Value::Unreadable(_) => "unreadable".to_owned(),
        };
        let age = if time_ms == ARRIVED_MS {
            String::new()
        } else {
            format!("@{}", (ARRIVED_MS - time_ms) / 1_000)
        };
        all.extend((FieldRole::of(field) != FieldRole::Metadata).then(|| format!("{field}={value}{age}")));
    });
    all.join(" ")
}

#[test]
fn a_time_is_a_unix_time_of_any_unit_or_has_a_zone() {
    for payload in [
        r#"{"celsius":1,"measured_ms":1799999940000}"#,
        r#"{"ts":1799999940}"#,
        r#"{"Timestamp":"1799999940.000"}"#,
        r#"{"time":1799999940000000000}"#,
        r#"{"time":"2027-01-15T08:59:00+01:00"}"#,
        r#"{"t":21.5,"measured_at":"2027-01-15 07:59:00Z"}"#,
        "{'ts': 1799999940, 'ok': True}",
        "\u{feff}{\n  \"ts\": 1799999940\n}\0",
    ] {
        assert_eq!((age_ms(payload), reading(payload).rejected_ms()), (60_000, None), "{payload}");
    }
    for payload in
        ["1799999940", r#"{"Time":"2027-01-15T07:59:00"}"#, r#"{"t":21.5}"#, r#"{"a":{"ts":1799999940}}"#]
    {
        assert_eq!((age_ms(payload), reading(payload).rejected_ms()), (0, None), "{payload}");
    }
}

#[test]
fn a_time_counts_from_90_days_before_the_arrival_to_a_minute_after() {
    for (age, is_accepted) in
        [(DELAY_MS_MAX, true), (DELAY_MS_MAX + 1, false), (-60_000, true), (-60_001, false)]
    {
        let payload = format!(r#"{{"measured_ms":{}}}"#, ARRIVED_MS - age);
        assert_eq!(age_ms(&payload), if is_accepted { age } else { 0 });
        assert_eq!(reading(&payload).rejected_ms(), (!is_accepted).then_some(ARRIVED_MS - age));
    }
    let without_clocks = RawReading { arrived_ms: 9_000, ..reading(r#"{"ts":5}"#) };
    assert_eq!(without_clocks.times().time_ms, 9_000);
}

#[test]
fn the_time_of_a_bridge_counts_unless_the_payload_has_one() {
    let properties = Some(r#"{"user":[["quorate-measured-ms","1799999000000"]]}"#);
    let time_ms = |payload| RawReading { properties, ..reading(payload) }.times().time_ms;
    assert_eq!(time_ms("21.5"), 1_799_999_000_000);
    assert_eq!(time_ms(r#"[{"n":"a","t":-5,"v":1}]"#), 1_799_998_995_000);
    assert_eq!(time_ms(r#"{"ts":1799990000}"#), 1_799_990_000_000);
}

#[test]
fn a_batch_has_a_sample_for_each_reading() {
    let list = r#"[{"ts":1799999990,"g":1},{"ts":1799999980,"g":9.5}]"#;
    assert_eq!(samples(list), "g=1@10 g=9.5@20");
    let times = ReadingTimes { time_ms: ARRIVED_MS - 10_000, batch_from_ms: Some(ARRIVED_MS - 20_000) };
    assert_eq!(reading(list).times(), times);
    assert_eq!(samples("[[1799999990,1],[1799999995,2]]"), "=1@10 =2@5");
    assert_eq!(samples(r#"{"v":3,"log":[{"ts":1799999990,"g":1}]}"#), "log.g=1@10 v=3");
    let pack =
        r#"[{"bn":"p/","bt":1799999990,"bu":"Cel","n":"a","v":1},{"n":"b","vb":true},{"n":"a","t":5,"v":2}]"#;
    assert_eq!(samples(pack), "p/a=1Cel@10 p/b=<true>@10 p/a=2Cel@5");
    assert_eq!(samples(r#"{"g":[1,2,3,4,9.5]}"#), "g=1 g=2 g=3 g=4 g=9.5");
    assert_eq!(samples(r#"{"xy":[1,2]}"#), "xy.0=1 xy.1=2 xy=1 xy=2");
}

#[test]
fn a_wrong_time_in_a_batch_affects_only_its_own_reading() {
    for (payload, expected) in [
        (r#"[{"ts":1799999990,"g":1},{"ts":0,"g":2},{"g":3}]"#, "g=1@10 g=2 g=3"),
        ("[[1799999990,1],[0,2]]", "=1@10 =2"),
        (r#"{"log":[[1800003600,1]]}"#, "log=1"),
    ] {
        assert_eq!(samples(payload), expected);
        assert!(reading(payload).rejected_ms().is_some(), "{payload}");
    }
}

#[test]
fn different_quantities_in_an_array_have_different_fields() {
    assert_eq!(
        samples(r#"{"m":[{"name":"t","value":"21"},{"value":1013,"unit":"hPa","name":"p"}]}"#),
        "m.t=21 m.p=1013hPa"
    );
    assert_eq!(samples("[[5,1],[6,2],[7,3],[8,4],[9,5]]"), "0=5 1=1 0=6 1=2 0=7 1=3 0=8 1=4 0=9 1=5");
    assert_eq!(samples("[[1799999990,1,50]]"), "0=1@10 1=50@10 =1@10 =50@10");
    let uplink = r#"{"time":1800000000,"c":1,"rxInfo":[{"time":1799999999,"rssi":-90}]}"#;
    assert_eq!(reading(uplink).times(), ReadingTimes { time_ms: ARRIVED_MS, batch_from_ms: None });
}

#[test]
fn text_is_read_only_if_it_has_one_meaning() {
    for (payload, expected) in [
        ("-3.50", "=-3.5"),
        (r#"{"c":"34.9","code":"007"}"#, "c=34.9 code=unreadable"),
        ("619 ppm", "=619ppm"),
        ("-21.5°C", "=-21.5°C"),
        ("950W", "=950W"),
        ("2.1E-02 mbar", "=0.021mbar"),
        ("12 ug/m3", "=12ug/m3"),
        (r#"{"value":1.2,"unit":"kW"}"#, "value=1.2kW unit=<kW>"),
        ("ON", "=<ON>"),
        (r#"{"a":null,"b":NaN,"c":"unavailable"}"#, "a=missing b=missing c=missing"),
    ] {
        assert_eq!(samples(payload), expected);
    }
    for payload in
        ["0xFF", "21,5", "12:30", "2027-01-31", "1.2.3", "12AB", "3 doors are open", "1e999", "\u{1}"]
    {
        assert_eq!(samples(payload), "=unreadable", "{payload}");
    }
    let pairs = ["ON", "Closed", "true", "idle"].map(|state| pair(state).unwrap_or_default().join(" "));
    assert_eq!(pairs, ["OFF ON", "Closed Open", "false true", " "]);
}

#[test]
fn units_share_a_scale_only_if_they_differ_in_their_prefixes() {
    assert_eq!(unit::convert(1.1, "kW", "W"), Some(1_100.0));
    assert_eq!(unit::convert(950.0, "mV", "V"), Some(0.95));
    assert_eq!(unit::convert(2.0, "mg/m3", "ug/m3"), Some(2_000.0));
    for (from, to) in [("°F", "°C"), ("kWh", "W"), ("min", "m"), ("mm2", "m2"), ("", "W")] {
        assert_eq!(unit::convert(1.0, from, to), None);
    }
}

#[test]
fn nested_arrays_cost_no_more_than_twice_their_values() {
    let payload = format!("{}1{}", "[".repeat(32), "]".repeat(32));
    assert_eq!(samples(&payload).split(' ').count(), 2);
}

#[test]
fn a_name_suggests_the_role_of_its_field() {
    let roles = |names: &[&str]| Vec::from_iter(names.iter().map(|name| FieldRole::of(name)));
    assert_eq!(roles(&["", "measured_celsius", "ENERGY.Power", "t"]), [FieldRole::Measurement; 4]);
    assert_eq!(roles(&["battery", "Wifi.Signal", "battery_low"]), [FieldRole::Health; 3]);
    assert_eq!(
        roles(&["meta.bootId", "measured_ms", "seq", "last_seen", "esp8266id"]),
        [FieldRole::Metadata; 5]
    );
}

fn json_values() -> impl Strategy<Value = Json> {
    let scalar = prop_oneof![
        Just(Json::Null),
        any::<bool>().prop_map(Json::from),
        any::<i16>().prop_map(Json::from),
        any::<f32>().prop_map(Json::from),
        "[a1,:'\"\\\\\n{é]{0,4}".prop_map(Json::from),
    ];
    scalar.prop_recursive(3, 16, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Json::from),
            prop::collection::vec(("[a1,]{0,2}", inner), 0..4).prop_map(Json::from_iter),
        ]
    })
}

proptest! {
    #[test]
    fn the_lenient_parser_agrees_on_valid_json_and_refuses_its_prefixes(value in json_values()) {
        let json = Json::from_iter([("key", value)]).to_string();
        assert_eq!(lenient_json::parse(&json).as_ref(), Some(&json));
        for (end, _) in json.char_indices() {
            assert_eq!(lenient_json::parse(&json[..end]), None);
        }
    }
}
