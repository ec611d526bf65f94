//! Builds Markdown tables, and stores them in a marked section of a file.

use super::table::median;
use quorate_common::error::Failure;
use quorate_common::table::markdown_row;
use quorate_common::text_file;
use std::path::Path;
use std::{fs, io};

const BEGIN: &str = "<!-- bench: begin -->";
const END: &str = "<!-- bench: end -->";
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Formats the header of a table whose value columns are right-aligned.
pub fn header(title: &str, columns: impl IntoIterator<Item: Into<String>>) -> String {
    let columns: Vec<String> = columns.into_iter().map(Into::into).collect();
    let separator = row("---", vec!["---:"; columns.len()]);
    row(title, columns) + &separator
}

pub fn row(title: &str, cells: impl IntoIterator<Item: Into<String>>) -> String {
    let cells = std::iter::once(title.to_owned()).chain(cells.into_iter().map(Into::into));
    markdown_row(&cells.collect::<Vec<_>>())
}

/// Formats the median, minimum and maximum of `samples`, each divided by `unit`.
pub fn median_and_range(samples: &[f64], unit: f64) -> String {
    let mut values: Vec<f64> = samples.iter().map(|sample| sample / unit).collect();
    values.sort_by(f64::total_cmp);
    match (values.first(), values.last()) {
        (Some(min), Some(max)) => format!("{:.1} ({min:.1}–{max:.1})", median(&values)),
        _ => "–".to_owned(),
    }
}

/// Replaces the marked section of the file at `path` with `text`. Appends the section if the file
/// has none.
pub fn write_section(path: &Path, text: &str) -> Result<(), Failure> {
    let old = match text_file::read(path, FILE_BYTES_MAX) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => "# Performance\n".to_owned(),
        other => other.map_err(|error| Failure::run(format!("cannot read {}: {error}", path.display())))?,
    };
    let section = format!("{BEGIN}\n{text}{END}");
    let new = match (old.find(BEGIN), old.find(END)) {
        (Some(begin), Some(end)) if begin < end => {
            format!("{}{section}{}", &old[..begin], &old[end + END.len()..])
        }
        _ => format!("{}\n\n## Beside other brokers\n\n{section}\n", old.trim_end()),
    };
    fs::write(path, new).map_err(|error| Failure::run(format!("cannot write {}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::{header, median_and_range};

    #[test]
    fn headers_and_cells_are_formatted() {
        assert_eq!(header("", ["a", "b"]), "|  | a | b |\n| --- | ---: | ---: |\n");
        assert_eq!(median_and_range(&[9.0, 1.0, 4.0], 2.0), "2.0 (0.5–4.5)");
        assert_eq!(median_and_range(&[], 1.0), "–");
    }
}
