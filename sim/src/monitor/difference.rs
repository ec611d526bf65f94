//! Locates the field in which two values differ, from their `Debug` output.

use std::fmt::Debug;

/// The maximum length, in characters, of the excerpt of a value that a mismatch message shows.
const EXCERPT_CHARS_MAX: usize = 160;
/// The number of lines before the first difference that an excerpt may show.
const CONTEXT_LINES: usize = 5;

/// The first difference between two values.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FirstDifference {
    /// The names of the enclosing fields, separated by dots.
    pub(super) field: String,
    /// Excerpts of the expected and the found value.
    pub(super) values: String,
}

impl FirstDifference {
    /// Compares two unequal values of the field `name`.
    pub(super) fn between(name: &str, expected: &dyn Debug, found: &dyn Debug) -> Self {
        let (expected, found) = (format!("{expected:#?}"), format!("{found:#?}"));
        let (expected, found): (Vec<&str>, Vec<&str>) = (expected.lines().collect(), found.lines().collect());
        let Some(line) = expected.iter().zip(&found).position(|(expected, found)| expected != found) else {
            let values = "the difference is in a part that the `Debug` output omits".to_owned();
            return FirstDifference { field: name.to_owned(), values };
        };
        let fields = enclosing_fields(&expected[..=line]);
        let names: Vec<&str> = [name].into_iter().chain(fields.iter().map(|(_, name)| *name)).collect();
        let start = fields.last().map_or(0, |(start, _)| *start);
        let [expected, found] = [expected, found].map(|lines| excerpt(&lines, start, line));
        FirstDifference { field: names.join("."), values: format!("expected `{expected}`, found `{found}`") }
    }
}

/// The line numbers and names of the fields that contain the last of `lines`, outermost first.
fn enclosing_fields<'a>(lines: &[&'a str]) -> Vec<(usize, &'a str)> {
    let mut fields = Vec::new();
    let mut depth = usize::MAX;
    for (number, line) in lines.iter().enumerate().rev() {
        // A closing bracket belongs to the line that opened it, which has the same indentation.
        if indentation(line) >= depth || is_closing(line) {
            depth = depth.min(indentation(line) + 1);
            continue;
        }
        depth = indentation(line);
        let name = line.trim_start().split_once(": ").map(|(name, _)| name);
        let is_field = |name: &&str| name.chars().all(|letter| letter.is_ascii_lowercase() || letter == '_');
        fields.extend(name.filter(is_field).map(|name| (number, name)));
    }
    fields.reverse();
    fields
}

/// Joins the lines around `line` into a one-line excerpt, within the field that begins at line `start`.
fn excerpt(lines: &[&str], start: usize, line: usize) -> String {
    let depth = indentation(lines[start]);
    let is_inside =
        |line: &&&str| indentation(line) > depth || (indentation(line) == depth && is_closing(line));
    let end = start + 1 + lines[start + 1..].iter().take_while(is_inside).count();
    let first = start.max(line.saturating_sub(CONTEXT_LINES)).min(end);
    let parts: Vec<&str> = lines[first..end].iter().take(EXCERPT_CHARS_MAX).map(|line| line.trim()).collect();
    let text = parts.join(" ").replace("( ", "(").replace(", )", ")").replace("[ ", "[").replace(", ]", "]");
    let text = text.replace(", }", " }");
    let text = text.trim_end_matches(',');
    let shown: String = text.chars().take(EXCERPT_CHARS_MAX).collect();
    let dots = |is_cut| if is_cut { "..." } else { "" };
    format!("{}{shown}{}", dots(first > start), dots(shown.len() < text.len()))
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

fn is_closing(line: &str) -> bool {
    line.trim_start().starts_with([')', ']', '}'])
}
