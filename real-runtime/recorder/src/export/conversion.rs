//! Decides whether a value that was sent as text becomes a number or a date, and whether it needs a warning.
//!
//! For a spreadsheet:
//!
//! | value | with `--excel` |
//! |---|---|
//! | the column `time` | `2027-01-31 08:00:00.120`, in the zone of `--time-zone` |
//! | a field in ISO 8601, such as `"2027-01-31T08:00:00Z"` | the same form. A time without an offset is not shifted |
//! | a number that was sent as text, such as `"34.9"`, `" 09.5"` or `+5` | the number, as in every layout except `--raw` |
//! | a likely identifier, such as `"007"`, `"12E3"`, `"+4930123"`, or more than 15 digits | text; leading zeros cause a warning |
//! | `"21.5 °C"`, `"01/02/2027"` | text, with a warning |

use super::findings::ExportWarning;
use super::table::{TableFormat, TableLayout};
use super::{spreadsheet, time};
use quorate_samples::cell::{Cell, is_non_finite};
use quorate_samples::numeric_text::{NumericText, is_long_integer};

/// The treatment of one value.
pub(super) struct ValueConversion {
    pub(super) replacement: Option<Cell<'static>>,
    pub(super) finding: Option<ExportWarning>,
    /// Whether the export's reader gets a number. `None` if the value stands for a missing reading, or if the
    /// finding covers it.
    pub(super) is_number: Option<bool>,
}

impl ValueConversion {
    /// `column` is the name of a field if `is_field`, and otherwise `payload`.
    #[inline]
    pub(super) fn of(cell: &Cell<'_>, column: &str, is_field: bool, layout: &TableLayout) -> Self {
        match cell {
            Cell::Number(number) if layout.is_for_spreadsheet() && is_long_integer(number) => {
                ValueConversion {
                    finding: Some(ExportWarning::LongInteger),
                    ..ValueConversion::unchanged(Some(true))
                }
            }
            Cell::Number(_) => ValueConversion::unchanged(Some(true)),
            Cell::Text(text)
                if is_non_finite(text) || layout.text_columns.iter().any(|name| name == column) =>
            {
                ValueConversion::unchanged(None)
            }
            Cell::Text(text) => ValueConversion::of_text(text, is_field, layout),
            _ => ValueConversion::unchanged(Some(false)),
        }
    }

    fn of_text(text: &str, is_field: bool, layout: &TableLayout) -> Self {
        let is_csv = matches!(layout.format, TableFormat::Csv { .. });
        // Raw CSV has no types, so its reader takes any digits for a number.
        if layout.is_raw && is_csv && text.trim().parse::<f64>().is_ok() {
            return ValueConversion::unchanged(Some(true));
        }
        if layout.is_raw && !is_field {
            return ValueConversion::unchanged(Some(false));
        }
        let number = |number: String, finding| ValueConversion {
            replacement: Some(Cell::Number(number.into())),
            finding,
            is_number: Some(true),
        };
        match NumericText::parse(text) {
            Some(NumericText::Number(value)) if !layout.is_raw => {
                number(value, Some(ExportWarning::ConvertedNumber))
            }
            Some(NumericText::Comma(value)) if layout.reads_decimal_commas => number(value, None),
            Some(NumericText::Comma(_)) => ValueConversion::noted(ExportWarning::Comma),
            Some(NumericText::WithUnit(..)) if layout.is_for_excel() => {
                ValueConversion::noted(ExportWarning::NumberWithUnit)
            }
            Some(NumericText::Padded) if layout.is_for_excel() => {
                ValueConversion::noted(ExportWarning::PaddedInteger)
            }
            _ if layout.is_for_excel() && is_field => ValueConversion::of_date(text, layout),
            _ => ValueConversion::unchanged(Some(false)),
        }
    }

    fn of_date(text: &str, layout: &TableLayout) -> Self {
        let date = time::parse_local(text, &layout.zone).map(|local| {
            let mut date = String::new();
            time::write_local(local, &mut date);
            date.into()
        });
        let is_year = |digits: &str| digits.len() == 4 && digits.starts_with("20");
        // A year alone is no evidence, because versions such as 2027.1.0 have one too.
        let resembles_date = text.contains([':', '/'])
            && text.split(|character: char| !character.is_ascii_digit()).any(is_year)
            && spreadsheet::resembles_number_or_date(text);
        if date.is_none() && resembles_date {
            return ValueConversion::noted(ExportWarning::DateAsText);
        }
        ValueConversion { replacement: date.map(Cell::Date), ..ValueConversion::unchanged(Some(false)) }
    }

    fn unchanged(is_number: Option<bool>) -> Self {
        ValueConversion { replacement: None, finding: None, is_number }
    }

    fn noted(finding: ExportWarning) -> Self {
        ValueConversion { finding: Some(finding), ..ValueConversion::unchanged(None) }
    }
}
