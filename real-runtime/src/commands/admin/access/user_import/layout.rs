//! Finds the separator, the header row, and the columns of names and passwords.

use super::csv::{self, CsvRow};
use super::headings::{PASSWORD_HEADINGS, USER_HEADINGS, is_among};

const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];
/// The header must be among this many rows at the start.
const SEARCHED_ROWS_MAX: usize = 20;

/// The command-line options that describe the file.
#[derive(Default)]
pub(super) struct ColumnOptions<'a> {
    pub(super) user_column: Option<&'a str>,
    pub(super) password_column: Option<&'a str>,
    pub(super) has_no_header: bool,
}

/// The position of the users in a file.
pub(super) struct ColumnLayout {
    pub(super) separator: char,
    pub(super) header: Option<CsvRow>,
    pub(super) user: usize,
    pub(super) password: Option<usize>,
}

impl ColumnLayout {
    pub(super) fn detect(text: &str, hints: &ColumnOptions<'_>) -> Result<Self, String> {
        if hints.has_no_header {
            // Names rarely contain a separator, but passwords do.
            let first = text.chars().find(|character| SEPARATORS.contains(character));
            return Ok(ColumnLayout {
                separator: first.unwrap_or(','),
                header: None,
                user: 0,
                password: Some(1),
            });
        }
        let mut candidates = Vec::new();
        for separator in SEPARATORS {
            let mut widest_above = 0;
            for row in csv::rows(text, separator).take(SEARCHED_ROWS_MAX) {
                let users = USER_HEADINGS.map(|headings| columns(&row, hints.user_column, headings));
                let passwords = columns(&row, hints.password_column, PASSWORD_HEADINGS);
                // A row of data can contain a word such as "device". Titles are narrower than the table.
                let is_plausible =
                    !passwords.is_empty() || hints.user_column.is_some() || row.width() > widest_above;
                widest_above = widest_above.max(row.width());
                if let Some(users) = users.into_iter().find(|found| is_plausible && !found.is_empty()) {
                    candidates.push((separator, row, users, passwords));
                }
            }
        }
        let best = candidates.into_iter().min_by_key(|(_, row, _, passwords)| {
            (passwords.is_empty(), row.cells.len() == 1, row.width() == 1, row.line)
        });
        let Some((separator, header, users, passwords)) = best else {
            return Err(format!(
                "found no header row with the column {:?}; name the column with --user-column, or pass \
                 --no-header if each row is USER or USER,PASSWORD",
                hints.user_column.unwrap_or("user")
            ));
        };
        for (found, kind) in [(&users, "user"), (&passwords, "password")] {
            if let [first, second, ..] = found[..] {
                return Err(format!(
                    "both {:?} and {:?} could be the {kind} column; rename one, or choose with \
                     --{kind}-column",
                    header.text(first),
                    header.text(second)
                ));
            }
        }
        match (hints.password_column, passwords.first().copied()) {
            (Some(heading), None) => {
                Err(format!("line {} has no column {heading:?}; correct --password-column", header.line))
            }
            (_, password) if password == Some(users[0]) => {
                Err("users and passwords need different columns".to_owned())
            }
            (_, password) => Ok(ColumnLayout { separator, header: Some(header), user: users[0], password }),
        }
    }

    /// The headings of the columns that the import ignores.
    pub(super) fn other_headings(&self) -> Vec<&str> {
        let cells = self.header.iter().flat_map(|header| header.cells.iter().enumerate());
        let others = cells.filter(|(column, _)| *column != self.user && Some(*column) != self.password);
        others.map(|(_, cell)| cell.text.as_str()).filter(|heading| !heading.is_empty()).collect()
    }
}

/// The columns of `row` with the `chosen` heading, or else with one of the `known` headings.
fn columns(row: &CsvRow, chosen: Option<&str>, known: &str) -> Vec<usize> {
    let is_match = |column: &usize| match chosen {
        Some(chosen) => row.text(*column).trim().to_lowercase() == chosen.trim().to_lowercase(),
        None => is_among(row.text(*column), known),
    };
    (0..row.cells.len()).filter(is_match).collect()
}
