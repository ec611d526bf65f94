//! Fills the pages of the report from its data.
//!
//! Text between `<!-- NAME: begin -->` and `<!-- NAME: end -->` is a figure or a set of tables. A number in
//! running text is followed by a query, and by a metric or a field:
//!
//! ```text
//! loses 8.8<!-- node-lost flooding: lost_percent --> %
//! ```

use super::data::{self, REPORT, StudyData, format_number, read, read_json};
use super::figure::ReportFigure;
use super::validation;
use crate::study::compare;
use crate::study::deployment::ComparisonResults;
use crate::study::experiment::Table;
use quorate_common::table::{self, Column};
use std::collections::BTreeMap;
use std::iter::once;
use std::path::{Path, PathBuf};

const PAGES: [&str; 5] =
    ["README.md", "method.md", "architectures.md", "slides.html", "../reference/verdicts.md"];
/// The figures that show no data. Their files are the source, which the slides embed.
const DIAGRAMS: [&str; 2] = ["unreplicated", "replicated"];
/// The indices of the tables of lost messages and unaccepted readings. `chaos compare` prints all tables.
const FAULT_TABLES: [usize; 2] = [6, 11];

/// Returns the contents of each generated or filled file, and the claims that the data does not support.
///
/// # Errors
/// If a file is missing or malformed, or a query has no result.
pub fn render(root: &Path) -> Result<(BTreeMap<PathBuf, String>, Vec<String>), String> {
    let (dir, mut data) = (root.join(REPORT), StudyData::read(root)?);
    data.0.insert("errors", validation::errors(&data)?);
    let figures: BTreeMap<String, ReportFigure> = toml::from_str(&read(&dir.join("figures.toml"))?)
        .map_err(|error| format!("figures.toml: {error}"))?;
    let (mut files, mut refuted, mut sections) = (BTreeMap::new(), Vec::new(), tables(root)?);
    sections.push(("held-out".to_owned(), validation::table(&data)?));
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

fn tables(root: &Path) -> Result<Vec<(String, String)>, String> {
    let comparison = compare::tables(&read_json::<Vec<_>>(&data::path(root, "comparison"))?);
    let examples: ComparisonResults = read_json(&data::path(root, "deployments"))?;
    let verdicts =
        examples.verdicts().into_iter().map(|(heading, text)| format!("**{heading}.**\n{text}\n\n"));
    let sections = [("comparison", fault_table(&comparison)?), ("verdicts", verdicts.collect())];
    Ok(sections.map(|(name, text)| (name.to_owned(), text)).into())
}

/// One Markdown table, whose cells have the mean percentages of lost messages and unaccepted readings.
fn fault_table(tables: &[Table]) -> Result<String, String> {
    let [Some(lost), Some(unaccepted)] =
        FAULT_TABLES.map(|index| tables.get(index).cloned().map(Table::into_chart))
    else {
        return Err("comparison.json lacks the faults; run `chaos study --only comparison`".to_owned());
    };
    let mut rows: Vec<Vec<String>> = vec![once(String::new()).chain(lost.cases).collect()];
    for ((name, lost), (_, unaccepted)) in lost.figures.iter().zip(&unaccepted.figures) {
        let cells = lost.iter().zip(unaccepted).map(|cell| match cell {
            (Some(lost), Some(unaccepted)) => {
                format!("{}/{}", format_number(*lost), format_number(*unaccepted))
            }
            _ => "-".to_owned(),
        });
        rows.push(once(format!("`{name}`")).chain(cells).collect());
    }
    Ok(table::Table::new(&[Column::LEFT, Column::RIGHT], rows).markdown())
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
