//! The validation of rules, and their verdicts on payloads.

use super::{Holder, door, freezer};
use crate::membership::settings::{Settings, SettingsChange};
use crate::values::{ActiveRule, RuleError, RuleSet, ValueRule, Verdict};

fn limits(field: &str, above: Option<&str>, below: Option<&str>) -> Result<ValueRule, RuleError> {
    let mut rule = ValueRule { field: field.into(), ..freezer(0) };
    rule.above = None;
    rule.set_limits(above, below)?;
    ActiveRule::new(rule, 0).map(|active| active.rule)
}

/// The first letter of the verdict on each payload.
fn verdicts(rule: &ValueRule, payloads: &[&str]) -> String {
    let mut holder = Holder::new(rule.clone());
    payloads.iter().for_each(|payload| holder.publish(0, payload));
    let active = &holder.monitor.rules()[0];
    let letter = |verdict| match verdict {
        Verdict::Clear => 'C',
        Verdict::Near => 'N',
        Verdict::Unreadable => 'U',
        Verdict::Beyond(_) => 'B',
    };
    holder.rows.iter().map(|row| letter(rule.judge(&active.latest_value(row).1))).collect()
}

#[test]
fn a_limit_has_a_margin_and_is_itself_in_range() {
    let rule = limits("", Some("-70"), Some("-90")).unwrap();
    assert_eq!(
        verdicts(&rule, &["-69.9", "-70", "-73.5", "-73.6", "-86", "-90", "-91", "\"-60\""]),
        "BNNCNNBB"
    );
    assert_eq!(rule.subject("a"), "a: below -90 or above -70");
}

#[test]
fn the_margin_leaves_room_for_clearly_good_values_in_any_unit() {
    for (above, below, payloads) in [
        ("1.5kW", Some("100W"), ["1600 W", "1400 W", "800 W"]),
        ("0.001", None, ["0.5", "0.0009", "0.000001"]),
        ("38", Some("36"), ["39", "37.6", "37"]),
        ("2bar", None, ["2500 mbar", "1.6 bar", "1.2 bar"]),
        ("0", None, ["0.1", "-0.9", "-1.1"]),
    ] {
        assert_eq!(verdicts(&limits("", Some(above), below).unwrap(), &payloads), "BNC", "{above}");
    }
}

#[test]
fn no_missing_or_unreadable_value_is_healthy() {
    let payloads = [
        "",
        "null",
        "{}",
        r#"{"c":null}"#,
        r#"{"c":NaN}"#,
        r#"{"c":"off"}"#,
        r#"{"c":"-80,5"}"#,
        "-80",
        "\u{1}",
    ];
    assert_eq!(verdicts(&freezer(0), &payloads), "UUUUUUUUU");
}

#[test]
fn arrays_and_senml_give_their_worst_sample() {
    let payloads =
        [r#"{"c":[-80,-60,-80,-80,-80]}"#, r#"[{"n":"c","v":-60}]"#, r#"[{"name":"c","value":-80}]"#];
    assert_eq!(verdicts(&freezer(0), &payloads), "BBC");
    assert_eq!(verdicts(&limits("c.5", Some("1"), None).unwrap(), &[r#"{"c":[0,0,0,0,0,9]}"#]), "B");
}

#[test]
fn units_are_converted_or_else_unreadable() {
    let payloads = ["800 W", "1.2 kW", "0.5", "3 V", "20 °C"];
    assert_eq!(verdicts(&limits("", Some("1kW"), None).unwrap(), &payloads), "NBCUU");
    assert_eq!(verdicts(&limits("", Some("1000"), None).unwrap(), &payloads), "CUCCC");
    let both = limits("", Some("1.2 kW"), Some("100W")).unwrap();
    assert_eq!(both.describe_limit(), "below 0.1 or above 1.2 kW");
    assert_eq!(
        both.limits_on_axis("W", &[]),
        [("above 1.2 kW".into(), 1200.0), ("below 0.1 kW".into(), 100.0)]
    );
    assert_eq!(limits("", Some("1e-6 mbar"), None).unwrap().describe_limit(), "above 1e-6 mbar");
}

#[test]
fn a_state_is_compared_only_with_its_own_kind() {
    let with = |state: &str| ValueRule { is: Some(state.into()), ..door(0) };
    let payloads = ["OPEN", "\"open\"", "Closed", "true", "1", "0", "unavailable"];
    assert_eq!(verdicts(&with("Open"), &payloads), "BBCUUUU");
    assert_eq!(verdicts(&with("1"), &payloads), "UUUUBCU");
    assert_eq!(verdicts(&with("jammed"), &["JAMMED", "idle", "7"]), "BCU");
}

#[test]
fn invalid_rules_are_refused() {
    let error = |rule| ActiveRule::new(rule, 0).unwrap_err();
    for (above, below, expected) in [
        (None, None, RuleError::NoCondition),
        (Some("warm"), None, RuleError::NotANumber),
        (Some("inf"), None, RuleError::NotANumber),
        (Some("1,5"), None, RuleError::NotANumber),
        (Some("2"), Some("8"), RuleError::EmptyRange),
        (Some("2 V"), Some("1 A"), RuleError::DifferentUnits),
    ] {
        assert_eq!(limits("", above, below), Err(expected));
    }
    for state in ["", "null", " open", "{\"a\":\"on\"}", "3 V"] {
        assert_eq!(error(ValueRule { is: Some(state.into()), ..door(0) }), RuleError::State, "{state}");
    }
    assert_eq!(error(ValueRule { above: Some(1.0), ..door(0) }), RuleError::NoCondition);
    assert_eq!(error(ValueRule { unit: "k W".into(), ..freezer(0) }), RuleError::Unit);
    assert_eq!(error(ValueRule { except: vec!["#".into()], ..door(0) }), RuleError::ExcludesAll);
    assert_eq!(error(ValueRule { filter: "$SYS/#".into(), ..door(0) }), RuleError::NotRecordable);
}

#[test]
fn a_rule_is_stored_as_json_and_an_unknown_form_is_counted() {
    let (rule, mut settings) = (ActiveRule::new(freezer(300), 7).unwrap(), Settings::default());
    let stored = r#"{"rule":{"filter":"lab/+","field":"c","except":[],"above":-70.0,"below":null,"unit":"","is":null,"for_s":300},"created_ms":7}"#;
    assert_eq!(rule.entry(), (r#"value-rule/["lab/+","c"]"#.into(), Some(format!("\x01{stored}").into())));
    let entries = vec![rule.entry(), (ValueRule::key("a", ""), Some("\x02".into()))];
    settings.apply(&SettingsChange { expected_revision: None, entries }).unwrap();
    assert_eq!(RuleSet::of(&settings), RuleSet { rules: vec![rule.into()], unreadable: 1 });
}
