//! Reads the samples of a topic's last value, of which only the beginning may be known.

use super::payload::as_text;
use quorate_common::admin_types::v1::devices::LiveSample;
use quorate_samples::value::{self, Value, ValueOptions};
use quorate_samples::{FieldRole, RawReading, unit};

pub(super) fn read(arrived_ms: i64, visible: &[u8], is_truncated: bool) -> Vec<LiveSample> {
    let completed = is_truncated.then(|| as_text(visible, true).map(complete_prefix).unwrap_or_default());
    let payload = completed.as_ref().map_or(visible, String::as_bytes);
    let mut samples = Vec::new();
    RawReading { arrived_ms, properties: None, payload }.samples(
        ValueOptions::default(),
        &mut |time_ms, field, value| {
            let (number, unit, state) = match value {
                Value::Number(number, unit) => (Some(number), unit, None),
                Value::State(state) => (None, "", Some(state)),
                Value::Missing | Value::Unreadable(_) => return,
            };
            let (role, (base_unit, exponent)) =
                (FieldRole::of(field), unit::scale(unit).unwrap_or((unit, 0)));
            let pair = state.and_then(value::pair).map_or_else(Vec::new, Vec::from);
            // A single word is more likely a name than a measurement.
            let rank = (role == FieldRole::Metadata, state.is_some() && pair.is_empty(), role);
            let [field, unit, base_unit] = [field, unit, base_unit].map(str::to_owned);
            let (state, is_metadata) = (state.map(str::to_owned), rank.0);
            samples.push((
                rank,
                LiveSample { time_ms, field, is_metadata, number, unit, base_unit, exponent, state, pair },
            ));
        },
    );
    samples.sort_by_key(|(rank, _)| *rank);
    samples.into_iter().map(|(_, sample)| sample).collect()
}

/// Closes truncated JSON after its last complete member, because a later number may have lost digits.
fn complete_prefix(text: &str) -> String {
    let (mut closers, mut complete) = (Vec::new(), (0, Vec::new()));
    let (mut is_in_string, mut is_escaped) = (false, false);
    for (index, character) in text.char_indices() {
        match character {
            _ if std::mem::take(&mut is_escaped) => {}
            '\\' => is_escaped = true,
            '"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            '{' => closers.push('}'),
            '[' => closers.push(']'),
            '}' | ']' => drop(closers.pop()),
            ',' if !closers.is_empty() => complete = (index, closers.clone()),
            _ => {}
        }
    }
    text[..complete.0].chars().chain(complete.1.into_iter().rev()).collect()
}

#[cfg(test)]
mod tests {
    use super::read;

    #[test]
    fn a_truncated_value_has_only_its_complete_members() {
        let fields =
            |text: &str| Vec::from_iter(read(0, text.as_bytes(), true).into_iter().map(|it| it.field));
        assert_eq!(fields(r#"{"seq":1,"note":"a,\"}","air":{"c":"1.2 kW","h":4"#), ["air.c", "note", "seq"]);
        assert!(fields("12345").is_empty());
    }
}
