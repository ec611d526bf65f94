//! Parses a decimal number with a unit, such as `1.5h` or `4 KiB`, without rounding.

/// The reason why a quantity was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParseError {
    /// The number is malformed or too long, or the unit is unknown.
    Invalid,
    /// The value is not a multiple of the resolution.
    TooPrecise,
}

/// Parses a signed quantity, and returns it as a multiple of `resolution`. `units` has the suffix and the
/// size of each unit. A number without a unit needs an entry with an empty suffix.
pub fn parse(text: &str, units: &[(&str, i128)], resolution: i128) -> Result<i128, ParseError> {
    let (sign, text) = split_sign(text);
    let (digits, suffix) = split_number(text);
    divide(sign * multiply(digits, unit_size(suffix, units)?)?, resolution)
}

pub(crate) fn split_sign(text: &str) -> (i128, &str) {
    let text = text.trim();
    match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    }
}

pub(crate) fn split_number(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()))
}

pub(crate) fn unit_size(suffix: &str, units: &[(&str, i128)]) -> Result<i128, ParseError> {
    units.iter().find(|(name, _)| *name == suffix.trim()).map(|(_, size)| *size).ok_or(ParseError::Invalid)
}

/// Multiplies the decimal number `digits` by `unit`. The product must be a whole number.
pub(crate) fn multiply(digits: &str, unit: i128) -> Result<i128, ParseError> {
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let mantissa: u64 = format!("{whole}{fraction}").parse().map_err(|_| ParseError::Invalid)?;
    if fraction.len() > 18 {
        return Err(ParseError::Invalid);
    }
    // 20 digits and the largest unit, the nanoseconds of a day, cannot overflow an `i128`.
    divide(i128::from(mantissa) * unit, 10_i128.pow(fraction.len() as u32))
}

pub(crate) fn divide(value: i128, divisor: i128) -> Result<i128, ParseError> {
    if value % divisor == 0 { Ok(value / divisor) } else { Err(ParseError::TooPrecise) }
}

/// Formats a size for people, such as `1.5 GiB`.
pub fn format_bytes(bytes: u64) -> String {
    match bytes.checked_ilog2().unwrap_or(0) {
        0..20 => format!("{} KiB", bytes.div_ceil(1 << 10)),
        20..30 => format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20)),
        _ => format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30)),
    }
}
