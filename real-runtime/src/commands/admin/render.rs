//! Prints the results of admin commands, as JSON or as text. Text that clients control is escaped.

use crate::commands::output::print_line;
use clap::Args;
use quorate_common::admin_types::to_json;
use quorate_common::error::Failure;
use quorate_common::escape::{escape_json, plain};
use quorate_common::table::{Column, Table};
use serde::Serialize;

/// The `--json` switch. It is global, so a command with subcommands declares it once.
#[derive(Args, Clone, Copy)]
pub(crate) struct OutputFormat {
    /// Print the result as one line of JSON
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

/// Prints `result` as JSON if `--json` is given, and otherwise the lines that `text` returns.
pub(crate) fn print_result<T: Serialize>(
    format: OutputFormat,
    result: &T,
    text: impl FnOnce(&T) -> String,
) -> Result<(), Failure> {
    print_line(&render_result(format, result, text))
}

/// Prints `text` if a check has passed, and returns the check's failure otherwise. With `--json`, prints
/// the outcome under `key` in both cases, and the `reason` of a failure.
pub(crate) fn print_verdict(
    format: OutputFormat,
    key: &str,
    text: &str,
    check: Result<(), Failure>,
) -> Result<(), Failure> {
    if check.is_ok() || format.json {
        let verdict = serde_json::json!({ key: check.is_ok(), "reason": check.as_ref().err().map(ToString::to_string) });
        print_result(format, &verdict, |_| text.to_owned())?;
    }
    check
}

/// The output of [`print_result`].
pub(crate) fn render_result<T: Serialize>(
    format: OutputFormat,
    result: &T,
    text: impl FnOnce(&T) -> String,
) -> String {
    match format.json {
        true => escape_json(&to_json(result).to_string()).into_owned(),
        false => text(result).trim_end_matches('\n').to_owned(),
    }
}

/// Formats a table with a header line. Cells are escaped and left-aligned.
pub(crate) fn table<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    align([header.map(str::to_owned)].into_iter().chain(rows))
}

/// Formats one line for each label and value. Values are escaped.
pub(crate) fn fields<'a>(fields: impl IntoIterator<Item = (&'a str, String)>) -> String {
    align(fields.into_iter().map(|(label, value)| [label.to_owned(), value]))
}

fn align<const N: usize>(rows: impl Iterator<Item = [String; N]>) -> String {
    Table::new(&[Column::LEFT], rows.map(|row| row.map(|cell| plain(&cell).into_owned()))).text()
}

#[cfg(test)]
mod tests {
    use super::table;

    #[test]
    fn cells_are_escaped_and_aligned() {
        let rows = [["\u{1b}[2J", "1"], ["温度", "22"]].map(|row| row.map(str::to_owned));
        assert_eq!(table(["client", "n"], rows), "client     n\n\\u{1b}[2J  1\n温度       22\n");
    }
}
