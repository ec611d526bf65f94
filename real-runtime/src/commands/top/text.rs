//! Renders the contents of the screen as plain text, for scripts and files.

use super::screen::list_title;
use super::state::ScreenState;
use super::summary;
use super::table;
use super::value::Value;
use quorate_common::table::{Column, Table};

/// Renders the whole state with all rows. Each column is as wide as its contents.
pub(super) fn text(state: &ScreenState) -> String {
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

fn render_table(columns: &[table::TableColumn], rows: &[Vec<Value>]) -> String {
    let titles = columns.iter().map(|column| column.title.to_owned()).collect::<Vec<_>>();
    let cells = rows.iter().map(|row| row.iter().map(Value::to_string).collect());
    let layout: Vec<Column> =
        columns.iter().map(|column| if column.is_text { Column::LEFT } else { Column::RIGHT }).collect();
    Table::new(&layout, std::iter::once(titles).chain(cells)).text().trim_end().to_owned()
}
