//! Reads and validates the users of a file. No message quotes a password.

use super::csv::{self, CsvRow};
use super::formula_error::is_formula_error;
use super::headings;
use super::layout::{ColumnLayout, ColumnOptions};
use super::password_list::{ORIGIN_HEADING, TEXT_MARK};
use quorate_common::admin_types::v1::access::IMPORTED_USERS_MAX;
use quorate_node::auth::{PasswordFileError, check_name};
use std::collections::BTreeMap;

/// Maximum number of items that a message lists.
const SHOWN_MAX: usize = 10;

/// The valid contents of a file.
pub(super) struct UserSheet {
    pub(super) users: Vec<SheetUser>,
    /// The assumptions under which the file was read.
    pub(super) notes: Vec<String>,
    /// Whether a name or password depends on a guessed encoding.
    pub(super) is_encoding_guessed: bool,
}

pub(super) struct SheetUser {
    pub(super) line: usize,
    pub(super) name: String,
    pub(super) password: Option<String>,
}

/// Parses the file. The error lists the wrong rows.
pub(super) fn parse(bytes: &[u8], hints: &ColumnOptions<'_>) -> Result<UserSheet, String> {
    let text = csv::decode(bytes)?;
    if text.content.trim().is_empty() {
        return Err("the file is empty; export the sheet again".to_owned());
    }
    let layout = ColumnLayout::detect(&text.content, hints)?;
    let mut notes = column_notes(&layout)?;
    let is_marked = layout.other_headings().contains(&ORIGIN_HEADING);
    let (mut users, mut problems, mut first_lines) = (Vec::new(), Vec::new(), BTreeMap::new());
    let (mut skipped, mut trimmed, mut decomposed) = (Vec::new(), Vec::new(), Vec::new());
    for row in csv::rows(&text.content, layout.separator) {
        let line = row.line;
        if layout.header.as_ref().is_some_and(|header| header.line == line) {
            continue;
        }
        if is_decoration(&row, &layout) {
            skipped.push(line.to_string());
            continue;
        }
        if users.len() + problems.len() == IMPORTED_USERS_MAX {
            return Err(format!("the file has more than {IMPORTED_USERS_MAX} users; split it"));
        }
        match read_user(&row, &layout, is_marked) {
            Ok(user) => {
                if let Some(first) = first_lines.insert(user.name.clone(), line) {
                    problems.push(format!("line {line}: {:?} is also on line {first}", user.name));
                    continue;
                }
                if user.password.is_some()
                    && layout.password.is_some_and(|column| row.cells[column].is_trimmed)
                {
                    trimmed.push(line.to_string());
                }
                if user.chars().any(|character| matches!(character, '\u{300}'..='\u{36F}')) {
                    decomposed.push(line.to_string());
                }
                users.push(user);
            }
            Err(problem) => problems.push(format!("line {line}: {problem}")),
        }
    }
    if !problems.is_empty() {
        return Err(first_few(&problems, "; "));
    }
    if users.is_empty() {
        return Err("the file has a header, but no users".to_owned());
    }
    let guessed = users.iter().filter(|user| text.is_guessed && !user.chars().all(|one| one.is_ascii()));
    let guessed: Vec<String> = guessed.map(|user| format!("{} ({})", user.line, user.name)).collect();
    for (lines, note) in [
        (&skipped, "skipped as titles or repeated headers"),
        (&trimmed, "removed spaces around the password; quote it to keep them"),
        (&decomposed, "accents are separate characters (NFD), and the device must send the same bytes"),
        (&guessed, "read as Windows-1252; if that is wrong, save the file as \"CSV UTF-8\""),
    ] {
        if !lines.is_empty() {
            notes.push(format!("line {}: {note}", first_few(lines, ", ")));
        }
    }
    Ok(UserSheet { users, notes, is_encoding_guessed: !guessed.is_empty() })
}

/// Joins the first `items`, and counts the others.
pub(super) fn first_few(items: &[String], separator: &str) -> String {
    match items.split_at_checked(SHOWN_MAX) {
        Some((shown, rest @ [_, ..])) => {
            format!("{}{separator}and {} more", shown.join(separator), rest.len())
        }
        _ => items.join(separator),
    }
}

impl SheetUser {
    fn chars(&self) -> impl Iterator<Item = char> {
        self.name.chars().chain(self.password.iter().flat_map(|password| password.chars()))
    }
}

/// Guards against generating passwords for devices whose passwords are under an unknown heading.
fn column_notes(layout: &ColumnLayout) -> Result<Vec<String>, String> {
    let others: Vec<String> = layout.other_headings().iter().map(|heading| format!("{heading:?}")).collect();
    if layout.password.is_some() || others.is_empty() {
        return Ok(Vec::new());
    }
    match others
        .iter()
        .find(|heading| ["pass", "secret"].iter().any(|word| heading.to_lowercase().contains(word)))
    {
        Some(heading) => Err(format!(
            "the column {heading} may hold passwords; select it with --password-column, or rename it"
        )),
        None => Ok(vec![format!("found no password column; ignored {}", first_few(&others, ", "))]),
    }
}

/// Whether `row` is a title, a repeated header or a Markdown code fence.
fn is_decoration(row: &CsvRow, layout: &ColumnLayout) -> bool {
    row.width() == 1 && row.text(0).starts_with("```")
        || layout
            .header
            .as_ref()
            .is_some_and(|header| row.line < header.line || headings::repeats(row, header))
}

/// Reads a row of data. With `is_marked`, the file is a list that an earlier import has written.
fn read_user(row: &CsvRow, layout: &ColumnLayout, is_marked: bool) -> Result<SheetUser, String> {
    if row.has_unbalanced_quote {
        return Err("a quotation mark is unbalanced".to_owned());
    }
    let width = layout.header.as_ref().map_or(2, |header| header.cells.len());
    // Surplus cells are harmless only if no text follows the name and the password.
    if row.cells.len() > width && row.width() > 1 + layout.user.max(layout.password.unwrap_or(0)) {
        return Err(format!(
            "the row has {} cells instead of {width} (quote a value that contains {:?})",
            row.cells.len(),
            layout.separator
        ));
    }
    let value = |column| {
        let text = row.text(column);
        // Some exports write `="007"` to keep a cell from becoming a number.
        let formula = || text.strip_prefix("=\"")?.strip_suffix('"').filter(|inner| !inner.contains('"'));
        text.strip_prefix(TEXT_MARK).filter(|_| is_marked).or_else(formula).unwrap_or(text)
    };
    let (name, password) = (value(layout.user).trim(), layout.password.map_or("", value));
    if headings::is_header(row, name, password, layout.header.as_ref()) {
        return Err(
            "the row looks like a header (import each table from its own file, without --no-header; add \
                    such a user with `quorate users add`)"
                .to_owned(),
        );
    }
    if row.cells.len() == 1 && name.contains([',', ';']) {
        return Err("the row has another separator than the first row".to_owned());
    }
    for (label, text) in [("user name", name), ("password", password)] {
        check_value(text).map_err(|problem| format!("the {label} {problem}"))?;
    }
    check_name(name).map_err(|error| PasswordFileError::BadName(error).to_string().replace("; ", ", so "))?;
    let password = (!password.trim().is_empty()).then(|| password.to_owned());
    Ok(SheetUser { line: row.line, name: name.to_owned(), password })
}

/// Rejects a value that MQTT cannot carry, or that copying or the spreadsheet has probably damaged.
fn check_value(text: &str) -> Result<(), String> {
    let is_invisible = |one: &char| {
        one.is_control()
            || one.is_whitespace() && *one != ' '
            || matches!(
                one,
                '\u{AD}' | '\u{200B}' | '\u{200E}' | '\u{200F}' | '\u{202A}'..='\u{202E}' | '\u{FEFF}'
            )
    };
    let is_rounded = text.contains("E+") && text.replace(',', ".").parse::<f64>().is_ok();
    if let Some(character) = text.chars().find(is_invisible) {
        Err(format!("contains the invisible character U+{:04X} (retype the cell)", u32::from(character)))
    } else if is_rounded || is_formula_error(text) {
        Err("is a rounded number or a formula error (format the column as text, and retype the cell)"
            .to_owned())
    } else if text.len() > usize::from(u16::MAX) {
        Err("is longer than 65535 bytes".to_owned())
    } else {
        Ok(())
    }
}
