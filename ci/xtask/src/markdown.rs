//! Reads and updates the generated parts of the manual's pages.

use crate::error::{Error, Result};
use crate::files;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// A Markdown page. A generated section lies between the lines `<!-- NAME: begin -->` and `<!-- NAME: end -->`.
pub(crate) struct Page {
    path: PathBuf,
    text: String,
}

impl Page {
    pub(crate) fn open(path: impl AsRef<Path>) -> Result<Self> {
        Ok(Page { text: files::read(&path)?, path: path.as_ref().to_owned() })
    }

    pub(crate) fn save(&self) -> Result<()> {
        files::write(&self.path, &self.text)
    }

    pub(crate) fn section(&self, name: &str) -> Result<&str> {
        Ok(&self.text[self.range(name)?])
    }

    /// Replaces a section by `text`, which ends with a line feed.
    pub(crate) fn replace_section(&mut self, name: &str, text: &str) -> Result<()> {
        self.text.replace_range(self.range(name)?, text);
        Ok(())
    }

    /// Replaces the row with the same first cell in the table of a section, or appends `row` to the table.
    pub(crate) fn put_row(&mut self, name: &str, row: &str) -> Result<()> {
        let mut lines: Vec<&str> = self.section(name)?.lines().collect();
        match lines.iter_mut().find(|line| cells(line).first() == cells(row).first()) {
            Some(line) => *line = row,
            None => lines.push(row),
        }
        let table = lines.join("\n") + "\n";
        self.replace_section(name, &table)
    }

    fn range(&self, name: &str) -> Result<Range<usize>> {
        let (begin, end) = (format!("<!-- {name}: begin -->\n"), format!("<!-- {name}: end -->"));
        let range = self
            .text
            .find(&begin)
            .map(|at| at + begin.len())
            .and_then(|start| Some(start..start + self.text[start..].find(&end)?));
        range.ok_or_else(|| {
            Error::Usage(format!(
                "{} needs the lines {} and {end} around its table",
                self.path.display(),
                begin.trim_end()
            ))
        })
    }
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

    fn page(first: &str, second: &str) -> Page {
        let text = format!(
            "intro\n<!-- a: begin -->\n{first}<!-- a: end -->\n<!-- b: begin -->\n{second}<!-- b: end -->\n"
        );
        Page { path: "page.md".into(), text }
    }

    #[test]
    fn rows_are_replaced_or_appended_in_their_own_section() {
        let mut changed = page("| x | 1 |\n| y | 2 |\n", "| x | 3 |\n");
        changed.put_row("a", "| x | 4 |").unwrap();
        changed.put_row("b", "| y | 5 |").unwrap();
        assert_eq!(changed.text, page("| x | 4 |\n| y | 2 |\n", "| x | 3 |\n| y | 5 |\n").text);
    }

    #[test]
    fn a_missing_marker_is_a_usage_error() {
        let error = page("", "").section("c").unwrap_err();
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
