//! Tells the measured values of a payload from the device's health, and from identifiers, counters and times.

/// Words that make a field metadata if they come first, or if they come last.
const FIRST_WORDS: [&str; 7] = ["boot", "dropped", "seq", "sequence", "timestamp", "uptime", "version"];
const LAST_WORDS: [&str; 22] = [
    "addr",
    "adr",
    "at",
    "cnt",
    "confirmed",
    "dr",
    "epoch",
    "eui",
    "gwts",
    "id",
    "mac",
    "millis",
    "port",
    "seen",
    "seq",
    "serial",
    "time",
    "timestamp",
    "ts",
    "tst",
    "uid",
    "uuid",
];
/// Words that make a field metadata, or one of the device's health, wherever they are in its path.
const METADATA_WORDS: [&str; 8] =
    ["config", "gateway", "gateways", "ids", "metadata", "rx", "settings", "tx"];
const HEALTH_WORDS: [&str; 10] =
    ["batt", "battery", "heap", "linkquality", "lqi", "rssi", "snr", "update", "vbat", "wifi"];

/// The purpose of a field. The most interesting one is the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FieldRole {
    /// A quantity or a state that the sensor exists for.
    Measurement,
    /// Its battery or its radio link.
    Health,
    /// An identifier, a counter or a time.
    Metadata,
}

impl FieldRole {
    /// The role that the name of `field` suggests, such as `meta.bootId`.
    pub fn of(field: &str) -> Self {
        let (path, name) = (words(field), words(field.rsplit('.').next().unwrap_or(field)));
        let is_in =
            |word: Option<&String>, list: &[&str]| word.is_some_and(|word| list.contains(&word.as_str()));
        // `measured_ms` is a time, but `measured_celsius` is a value.
        if is_in(name.first(), &FIRST_WORDS)
            || is_in(name.last(), &LAST_WORDS)
            || name == ["measured", "ms"]
            || path.iter().any(|word| is_in(Some(word), &METADATA_WORDS))
        {
            FieldRole::Metadata
        } else if path.iter().any(|word| is_in(Some(word), &HEALTH_WORDS)) {
            FieldRole::Health
        } else {
            FieldRole::Measurement
        }
    }
}

/// The words of a name in snake case or camel case, in lower case.
fn words(name: &str) -> Vec<String> {
    let (mut spaced, mut previous) = (String::new(), ' ');
    for character in name.chars() {
        let is_start = previous.is_lowercase() && character.is_uppercase()
            || previous.is_numeric() && character.is_alphabetic();
        spaced.extend(is_start.then_some(' '));
        spaced.push(if character.is_alphanumeric() { character.to_ascii_lowercase() } else { ' ' });
        previous = character;
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}
