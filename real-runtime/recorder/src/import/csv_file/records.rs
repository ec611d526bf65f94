//! Decodes a CSV file and splits it into records, one at a time.

use csv::{ReaderBuilder, StringRecord, Terminator};
use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use encoding_rs_io::DecodeReaderBytesBuilder;
use quorate_common::text_file::utf16_encoding;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

/// Bounds the memory if a quotation mark is never closed.
const RECORD_BYTES_MAX: u64 = 64 << 20;
/// The length of the prefix that decides the line ending.
const HEAD_BYTES: u64 = 64 << 10;

/// A text file with a known encoding and line ending.
pub(super) struct TextFile<'a> {
    path: &'a Path,
    pub(super) encoding: &'static Encoding,
    terminator: u8,
}

/// A record with at least one non-empty cell.
pub(super) struct Record {
    /// The record's first line, from 1.
    pub(super) line: u64,
    pub(super) cells: StringRecord,
}

impl<'a> TextFile<'a> {
    pub(super) fn open(path: &'a Path) -> io::Result<Self> {
        if !fs::metadata(path)?.is_file() {
            return Err(io::Error::other("it is not a regular file; save the CSV in one"));
        }
        let mut head = Vec::new();
        File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
        if let [b'P', b'K', 3, 4, ..] | [0xD0, 0xCF, 0x11, 0xE0, ..] | [0x1F, 0x8B, ..] = *head {
            return Err(io::Error::other("it is a workbook or compressed; save or unpack it as CSV"));
        }
        let terminator = if head.contains(&b'\r') && !head.contains(&b'\n') { b'\r' } else { b'\n' };
        let encoding = match Encoding::for_bom(&head).map(|(marked, _)| marked).or(utf16_encoding(&head)) {
            Some(encoding) => encoding,
            None if is_utf8(path, terminator)? => UTF_8,
            None => WINDOWS_1252,
        };
        Ok(TextFile { path, encoding, terminator })
    }

    /// Reads the file from its start.
    pub(super) fn records(
        &self,
        separator: u8,
    ) -> Result<impl Iterator<Item = Result<Record, String>> + use<>, String> {
        let file = File::open(self.path).map_err(|error| error.to_string())?;
        // UTF-8 passes through, so that invalid bytes are an error instead of being replaced.
        let text = DecodeReaderBytesBuilder::new()
            .encoding(Some(self.encoding).filter(|encoding| *encoding != UTF_8))
            .utf8_passthru(true)
            .strip_bom(true)
            .build(file);
        let mut reader = ReaderBuilder::new()
            .has_headers(false)
            .flexible(true)
            .delimiter(separator)
            .terminator(Terminator::Any(self.terminator))
            .from_reader(text.chain(io::Cursor::new([self.terminator])).take(RECORD_BYTES_MAX));
        let records = std::iter::from_fn(move || {
            // The reader counts only line feeds.
            let start = reader.position().line().max(reader.position().record() + 1);
            let mut cells = StringRecord::new();
            reader.get_mut().set_limit(RECORD_BYTES_MAX);
            Some(match reader.read_record(&mut cells) {
                _ if reader.get_ref().limit() == 0 => {
                    Err(format!("line {start} exceeds 64 MiB; look for an unclosed quotation mark"))
                }
                Ok(false) => return None,
                Ok(true) => {
                    // Counting from the end accounts for the blank lines that the reader has skipped.
                    let lines = cells.as_slice().matches('\n').count() as u64 + 1;
                    Ok(Record { line: start.max(reader.position().line().saturating_sub(lines)), cells })
                }
                Err(error) if error.is_io_error() => Err(error.to_string()),
                Err(_) => Err(format!("line {start} is not valid UTF-8; save the file as \"CSV UTF-8\"")),
            })
        });
        Ok(records.filter(|record| !record.as_ref().is_ok_and(|it| it.cells.as_slice().trim().is_empty())))
    }
}

impl Record {
    /// The text in `column` without surrounding whitespace. It is empty if the record is shorter.
    pub(super) fn text(&self, column: usize) -> &str {
        let cell = self.cells.get(column).unwrap_or_default().trim_end();
        // The reader keeps the quotation marks of a cell that begins with a space.
        cell.strip_prefix(" \"").and_then(|rest| rest.strip_suffix('"')).unwrap_or(cell).trim()
    }

    pub(super) fn texts(&self) -> impl Iterator<Item = &str> {
        (0..self.cells.len()).map(|column| self.text(column))
    }
}

fn is_utf8(path: &Path, terminator: u8) -> io::Result<bool> {
    let (mut file, mut line) = (BufReader::new(File::open(path)?), Vec::new());
    while file.by_ref().take(RECORD_BYTES_MAX).read_until(terminator, &mut line)? > 0 {
        if str::from_utf8(&line).is_err() {
            return Ok(false);
        }
        line.clear();
    }
    Ok(true)
}
