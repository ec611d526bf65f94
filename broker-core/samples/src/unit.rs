//! Separates a number from its unit, and converts between the prefixes of one unit.

/// The most characters in a unit, such as `km/h` or `µg/m³`.
const UNIT_LEN_MAX: usize = 12;
/// The units that can have a prefix.
const BASE_UNITS: [&str; 29] = [
    "A", "Ah", "B", "Bq", "F", "Gy", "H", "Hz", "J", "K", "L", "N", "Ohm", "Pa", "S", "Sv", "T", "Torr", "V",
    "VA", "W", "Wh", "bar", "g", "l", "lx", "m", "s", "Ω",
];
/// Each prefix with its power of ten. The two Greek letters are different characters.
const PREFIXES: [(&str, i32); 12] = [
    ("", 0),
    ("p", -12),
    ("n", -9),
    ("u", -6),
    ("\u{b5}", -6),
    ("\u{3bc}", -6),
    ("m", -3),
    ("c", -2),
    ("h", 2),
    ("k", 3),
    ("M", 6),
    ("G", 9),
];

/// Splits text such as `2.1E-07 mbar` or `950W`. The number is not validated.
pub(crate) fn split(text: &str) -> Option<(&str, &str)> {
    let (number, unit, is_separate) = match text.split_once([' ', '\u{a0}']) {
        Some((number, unit)) => (number, unit.trim_start(), true),
        None => {
            let (number, unit) =
                text.split_at(text.find(|it: char| !it.is_ascii_digit() && !"+-.".contains(it))?);
            (number, unit, false)
        }
    };
    let is_symbol = unit.starts_with(['°', '%']);
    let is_word = (is_symbol || unit.starts_with(char::is_alphabetic))
        && !unit.contains(char::is_whitespace)
        && unit.chars().count() <= UNIT_LEN_MAX;
    // Without a space or a point, text such as `12AB` or `0xFF` is more likely an identifier.
    let is_evident = is_separate || is_symbol || scale(unit).is_some();
    let follows_fraction = number.contains('.') && !unit.contains(|it: char| it.is_ascii_digit());
    (is_word && (is_evident || follows_fraction)).then_some((number, unit))
}

/// Converts `value` from one unit to another, if they differ only in their prefixes.
pub fn convert(value: f64, from: &str, to: &str) -> Option<f64> {
    if from == to {
        return Some(value);
    }
    let ((from_base, from_power), (to_base, to_power)) = (scale(from)?, scale(to)?);
    // Shifting the decimal point adds no rounding error, unlike a multiplication.
    let shifted = format!("{value}e{}", from_power - to_power).parse().ok();
    shifted.filter(|shifted: &f64| from_base == to_base && shifted.is_finite())
}

/// The unit without its prefix, and the prefix's power of ten.
pub fn scale(unit: &str) -> Option<(&str, i32)> {
    match unit {
        "ppm" => Some(("ppm", 0)),
        "ppb" => Some(("ppm", -3)),
        _ => PREFIXES.iter().find_map(|(prefix, power)| {
            let base = unit.strip_prefix(prefix)?;
            BASE_UNITS.contains(&base.split('/').next()?).then_some((base, *power))
        }),
    }
}
