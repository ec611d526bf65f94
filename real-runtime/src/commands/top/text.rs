//! Renders the contents of the screen as plain text, for scripts and files.

use super::screen::list_title;
use super::state::State;
use super::summary;
use super::table::{self, Column};
use super::value::Value;
use ratatui::text::Span;

/// Renders the whole state with all rows. Each column is as wide as its contents.
pub(super) fn text(state: &State) -> String {
    let nodes = state.history.newest().into_iter().flat_map(|cluster| &cluster.nodes);
    let nodes: Vec<_> = nodes.map(|node| table::node(&state.history, node)).collect();
    let lines =
        [summary::status(state), summary::load(state), summary::tolerance(state)].into_iter().flatten();
    let mut parts: Vec<String> = lines.collect();
    parts.push(String::new());
    parts.push(render_table(&table::NODES, &nodes));
    parts.extend(summary::alerts(state));
    parts.push(String::new());
    parts.push(list_title(state));
    parts.push(render_table(state.view.columns(), &state.rows));
    parts.join("\n")
}

fn render_table(columns: &[Column], rows: &[Vec<Value>]) -> String {
    let titles = columns.iter().map(|column| column.title.to_owned()).collect::<Vec<_>>();
    let cells = rows.iter().map(|row| row.iter().map(Value::to_string).collect());
    let lines: Vec<Vec<String>> = std::iter::once(titles).chain(cells).collect();
    let width = |index: usize| lines.iter().map(|line| width(&line[index])).max().unwrap_or(0);
    let widths: Vec<usize> = (0..columns.len()).map(width).collect();
    let padded = |line: &Vec<String>| {
        let cells = line.iter().zip(&widths).zip(columns).map(|((cell, &width), column)| {
            let padding = " ".repeat(width - self::width(cell));
            if column.is_text { format!("{cell}{padding}") } else { format!("{padding}{cell}") }
        });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    lines.iter().map(padded).collect::<Vec<_>>().join("\n")
}

/// The display width of `text`, in terminal columns.
fn width(text: &str) -> usize {
    Span::raw(text).width()
}
