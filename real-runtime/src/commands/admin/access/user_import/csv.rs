//! Decodes and splits the text files that spreadsheets save.
//!
//! Unlike the `csv` crate, the parser reports unbalanced quotes, which would silently swallow rows.

use encoding_rs::{UTF_8, WINDOWS_1252};
use quorate_common::text_file::utf16_encoding;

/// A decoded file, with LF line endings.
pub(super) struct DecodedText {
    pub(super) content: String,
    /// Whether the file is not Unicode, so that Windows-1252 was assumed.
    pub(super) is_guessed: bool,
}

/// A record with at least one non-empty cell.
pub(super) struct CsvRow {
    /// The record's first line, from 1.
    pub(super) line: usize,
    pub(super) cells: Vec<CsvCell>,
    pub(super) has_unbalanced_quote: bool,
}

/// A field, without its quotes and the whitespace outside them.
pub(super) struct CsvCell {
    pub(super) text: String,
    /// Whether the field has no quotes, and whitespace was removed.
    pub(super) is_trimmed: bool,
}

impl CsvRow {
    /// The text in `column`, which is empty if the row is shorter.
    pub(super) fn text(&self, column: usize) -> &str {
        self.cells.get(column).map_or("", |cell| &cell.text)
    }

    /// The number of cells, up to the last that is not empty.
    pub(super) fn width(&self) -> usize {
        self.cells.iter().rposition(|cell| !cell.text.is_empty()).map_or(0, |last| last + 1)
    }
}

/// Decodes UTF-8, UTF-16 or Windows-1252.
pub(super) fn decode(bytes: &[u8]) -> Result<DecodedText, &'static str> {
    if let [b'P', b'K', 3, 4, ..] | [0xD0, 0xCF, 0x11, 0xE0, ..] = bytes {
        return Err("the file is a workbook; save its sheet as \"CSV UTF-8\"");
    }
    // A shell's `>>` appends 8-bit text, which would be read as other characters.
    if utf16_encoding(bytes).is_some() && matches!(bytes, [.., 1..=u8::MAX, b'\n']) {
        return Err("the file is UTF-16, but its last line is not; save all of it as \"CSV UTF-8\"");
    }
    let eight_bit = if str::from_utf8(bytes).is_ok() { UTF_8 } else { WINDOWS_1252 };
    // A byte-order mark overrides the encoding.
    match utf16_encoding(bytes).unwrap_or(eight_bit).decode(bytes) {
        (text, encoding, false) => Ok(DecodedText {
            content: text.replace("\r\n", "\n").replace('\r', "\n"),
            is_guessed: encoding == WINDOWS_1252,
        }),
        (_, encoding, true) if encoding == UTF_8 => {
            Err("the file is not valid UTF-8; save it as \"CSV UTF-8\"")
        }
        (_, _, true) => Err("the file is not valid UTF-16; save it as \"CSV UTF-8\""),
    }
}

/// Splits `text` into records as in RFC 4180. Omits empty records, and Excel's `sep=` line.
pub(super) fn rows(mut text: &str, separator: char) -> impl Iterator<Item = CsvRow> {
    let mut line = 1;
    let all = std::iter::from_fn(move || {
        let start = Some(text).filter(|text| !text.is_empty())?;
        let mut row = CsvRow { line, cells: Vec::new(), has_unbalanced_quote: false };
        loop {
            text = take_cell(text, separator, &mut row);
            let Some(rest) = text.strip_prefix(separator) else { break };
            text = rest;
        }
        text = text.strip_prefix('\n').unwrap_or(text);
        line += start[..start.len() - text.len()].matches('\n').count();
        Some(row)
    });
    all.filter(|row| row.width() > 0 && !(row.line == 1 && row.text(0).starts_with("sep=")))
}

/// Appends the first cell of `text` to `row`, and returns the text after that cell.
fn take_cell<'t>(text: &'t str, separator: char, row: &mut CsvRow) -> &'t str {
    let up_to_end = |text: &'t str| text.split_at(text.find([separator, '\n']).unwrap_or(text.len()));
    if let Some(quoted) = text.trim_start_matches(' ').strip_prefix('"') {
        if let Some(end) = closing_quote(quoted)
            && let (padding, rest) = up_to_end(&quoted[end + 1..])
            && padding.trim().is_empty()
        {
            row.cells.push(CsvCell { text: quoted[..end].replace("\"\"", "\""), is_trimmed: false });
            return rest;
        }
        row.has_unbalanced_quote = true;
    }
    let (raw, rest) = up_to_end(text);
    row.cells.push(CsvCell { text: raw.trim().to_owned(), is_trimmed: raw.trim() != raw });
    rest
}

/// The offset of the first quote that is not doubled.
fn closing_quote(text: &str) -> Option<usize> {
    let mut offset = text.find('"')?;
    while let Some(rest) = text[offset..].strip_prefix("\"\"") {
        offset += 2 + rest.find('"')?;
    }
    Some(offset)
}
