//! Reads and updates the generated parts of the manual's pages.

use crate::error::{Error, Result};
use crate::files;
use std::ops::Range;
use std::path::Path;

/// The generated text of a page between the lines `<!-- NAME: begin -->` and `<!-- NAME: end -->`.
pub(crate) fn section(page: impl AsRef<Path>, name: &str) -> Result<String> {
    let text = files::read(&page)?;
    Ok(text[range(page.as_ref(), &text, name)?].to_owned())
}

/// Replaces a [`section`] by `generated`, which ends with a line feed.
pub(crate) fn replace_section(page: impl AsRef<Path>, name: &str, generated: &str) -> Result<()> {
    let mut text = files::read(&page)?;
    text.replace_range(range(page.as_ref(), &text, name)?, generated);
    files::write(page, text)
}

fn range(page: &Path, text: &str, name: &str) -> Result<Range<usize>> {
    let (begin, end) = (format!("<!-- {name}: begin -->"), format!("<!-- {name}: end -->"));
    let start = text.find(&format!("{begin}\n")).map(|at| at + begin.len() + 1);
    let range = start.and_then(|start| Some(start..start + text[start..].find(&end)?));
    range.ok_or_else(|| Error::Usage(format!("{} needs the lines {begin} and {end}", page.display())))
}

/// Formats a table row, and escapes `|` in the cells.
pub(crate) fn row(cells: &[&str]) -> String {
    let cells: Vec<String> = cells.iter().map(|cell| cell.replace('|', "\\|")).collect();
    format!("| {} |", cells.join(" | "))
}

/// The inverse of [`row`]. A line that is not a table row has no cells.
pub(crate) fn cells(line: &str) -> Vec<String> {
    let Some(inner) = line.strip_prefix('|').and_then(|rest| rest.trim_end().strip_suffix('|')) else {
        return Vec::new();
    };
    inner.replace("\\|", "\0").split('|').map(|cell| cell.trim().replace('\0', "|")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_section_is_replaced() {
        let page = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let text = |a| {
            format!("intro\n<!-- a: begin -->\n{a}<!-- a: end -->\n<!-- b: begin -->\nx\n<!-- b: end -->\n")
        };
        files::write(&page, text("x\n")).unwrap();
        replace_section(&page, "a", "y\nz\n").unwrap();
        assert_eq!(files::read(&page).unwrap(), text("y\nz\n"));
    }

    #[test]
    fn a_missing_marker_is_a_usage_error() {
        let error = range(Path::new("page.md"), "<!-- a: begin -->\n<!-- a: end -->", "c").unwrap_err();
        assert_eq!(error.exit_code(), 2);
        assert!(error.to_string().contains("page.md needs the lines <!-- c: begin -->"), "{error}");
    }

    #[test]
    fn cells_round_trip() {
        let line = row(&["a || b", "", "c"]);
        assert_eq!(line, r"| a \|\| b |  | c |");
        assert_eq!(cells(&line), ["a || b", "", "c"]);
        assert!(cells("a | b").is_empty());
    }
}
