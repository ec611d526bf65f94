//! Fills the pages of the report from its data.
//!
//! Text between `<!-- NAME: begin -->` and `<!-- NAME: end -->` is a figure or a set of tables. A number in
//! running text is followed by a query, and by a metric or a field:
//!
//! ```text
//! loses 8.8<!-- node-lost flooding: lost_percent --> %
//! ```

use super::data::{REPORT, StudyData, format_number, read};
use super::figure::ReportFigure;
use super::validation;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const PAGES: [&str; 4] = ["README.md", "method.md", "architectures.md", "slides.html"];
/// The figures that show no data. Their files are the source, which the slides embed.
const DIAGRAMS: [&str; 2] = ["unreplicated", "replicated"];

/// Returns the contents of each generated or filled file, and the claims that the data does not support.
///
/// # Errors
/// If a file is missing or malformed, or a query has no result.
pub fn render(root: &Path) -> Result<(BTreeMap<PathBuf, String>, Vec<String>), String> {
    let (dir, mut data) = (root.join(REPORT), StudyData::read(root)?);
    data.0.insert("errors", validation::errors(&data)?);
    let figures: BTreeMap<String, ReportFigure> = toml::from_str(&read(&dir.join("figures.toml"))?)
        .map_err(|error| format!("figures.toml: {error}"))?;
    let (mut files, mut refuted, mut sections) =
        (BTreeMap::new(), Vec::new(), vec![("held-out".to_owned(), validation::table(&data)?)]);
    for (name, figure) in figures {
        let svg = figure.render(&data, &mut refuted).map_err(|error| format!("figure {name}: {error}"))?;
        files.insert(dir.join(format!("figures/{name}.svg")), svg.clone());
        sections.push((format!("figure-{name}"), svg));
    }
    for name in DIAGRAMS {
        sections.push((format!("figure-{name}"), read(&dir.join(format!("figures/{name}.svg")))?));
    }
    for page in PAGES {
        let path = dir.join(page);
        let mut text = fill_numbers(&read(&path)?, &data).map_err(|error| format!("{page}: {error}"))?;
        for (name, contents) in &sections {
            let (begin, end) = (format!("<!-- {name}: begin -->\n"), format!("<!-- {name}: end -->"));
            let Some(from) = text.find(&begin).map(|index| index + begin.len()) else { continue };
            let length = text[from..].find(&end).ok_or_else(|| format!("{page} lacks {end}"))?;
            text.replace_range(from..from + length, contents);
        }
        files.insert(path, text);
    }
    Ok((files, refuted))
}

fn fill_numbers(text: &str, data: &StudyData) -> Result<String, String> {
    let mut pieces = text.split("<!-- ");
    let mut filled = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (comment, _) = piece.split_once(" -->").ok_or("a comment does not end")?;
        if let Some((query, field)) = comment.split_once(": ").filter(|(query, _)| data.is_query(query)) {
            filled.truncate(
                filled.trim_end_matches(|last: char| last.is_ascii_digit() || ".,-".contains(last)).len(),
            );
            filled += &format_number(data.number(query, field)?);
        }
        filled += &format!("<!-- {piece}");
    }
    Ok(filled)
}
