//! Formats numbers and estimates for tables and axes.

use super::estimate::{Estimate, round, significant};

/// Formats a tick label, such as `10 k` for 10,000.
pub(crate) fn short(value: f64) -> String {
    match significant(value, 3) {
        value if value >= 1e6 => format!("{} M", value / 1e6),
        value if value >= 1e3 => format!("{} k", value / 1e3),
        value => value.to_string(),
    }
}

/// Formats a mean as `5±2`, or as `5 (0–12)` if its interval must be truncated at 0 or at `ceiling`.
pub(crate) fn format_value(estimate: Option<Estimate>, ceiling: f64) -> String {
    let Some(estimate @ Estimate { mean, margin }) = estimate else { return "-".to_owned() };
    let rounded = |value: f64| match mean {
        100.0.. => value.round(),
        0.01.. => round(value),
        _ => significant(value, 1),
    };
    match margin.map(rounded).filter(|margin| *margin > 0.0) {
        Some(margin) if margin > rounded(mean) || rounded(mean) + margin > ceiling => {
            let (low, high) = (estimate.low(), estimate.high().min(ceiling.max(mean)));
            format!("{} ({}–{})", rounded(mean), rounded(low), rounded(high))
        }
        Some(margin) => format!("{}±{margin}", rounded(mean)),
        None => rounded(mean).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::{Estimate, format_value};

    #[test]
    fn intervals_contain_only_possible_values() {
        let percent = |mean, margin| format_value(Some(Estimate { mean, margin: Some(margin) }), 100.0);
        assert_eq!(percent(3.64, 6.2), "3.64 (0–9.84)");
        assert_eq!(percent(98.0, 5.0), "98 (93–100)");
        assert_eq!(percent(50.0, 5.0), "50±5");
    }

    #[test]
    fn a_small_value_is_not_printed_as_zero() {
        assert_eq!(format_value(Some(Estimate { mean: 0.000_42, margin: None }), 100.0), "0.0004");
    }
}
