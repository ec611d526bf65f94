//! Renders the state to a terminal. The output depends only on the state and the theme.
//!
//! ```text
//! lab: 2 of 3 nodes up, 16 shards, all with a quorum       cluster status
//! 3,012 clients, messages in 1,204/s out ...               load
//!                                                          polling error, or fault tolerance
//! node  state  clients ...                                 the nodes
//! ! for 42 s: node 2 cannot be reached                     alerts, if there are any
//!
//! clients: 3,012, sorted by in/s                           clients or sessions
//! client  user ...
//! q quit  / search ...                                     key help, or search input
//! ```

use super::state::{ListKind, ScreenState};
use super::summary;
use super::table::{self, TableColumn};
use super::value::Value;
use quorate_common::admin_types::cluster::Node;
use quorate_common::escape::plain;
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Text};
use ratatui::widgets::{Cell, Row, Table};

/// The spacing between columns, in characters.
const COLUMN_SPACING: u16 = 2;
/// Maximum number of alert lines.
const ALERTS_MAX: usize = 4;

/// The colour scheme.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ColourTheme {
    Colored,
    /// No colours, as requested by `NO_COLOR`.
    Plain,
}

/// Renders `state` to the whole `frame`.
pub(super) fn draw(frame: &mut Frame<'_>, state: &ScreenState, theme: ColourTheme) {
    let [status, load, poll_error, rest, keys] = Layout::vertical([
        Constraint::Length(1),
        Constraint::Length(1),
        Constraint::Length(1),
        Constraint::Min(0),
        Constraint::Length(1),
    ])
    .areas(frame.area());
    let style = if summary::is_degraded(state) { theme.error() } else { theme.strong() };
    let connecting = || format!("connecting to {}", plain(&state.address));
    frame.render_widget(Line::styled(summary::status(state).unwrap_or_else(connecting), style), status);
    frame.render_widget(Line::raw(summary::load(state).unwrap_or_default()), load);
    // After a failed poll, show the error in place of the fault tolerance line, whose value may be
    // out of date.
    let tolerance = || Line::raw(summary::tolerance(state).unwrap_or_default());
    frame.render_widget(
        summary::poll_error(state).map_or_else(tolerance, |error| Line::styled(error, theme.error())),
        poll_error,
    );
    if state.history.newest().is_some() {
        draw_tables(frame, rest, state, theme);
    }
    frame.render_widget(Line::styled(keys_line(state), theme.title()), keys);
}

fn draw_tables(frame: &mut Frame<'_>, area: Rect, state: &ScreenState, theme: ColourTheme) {
    let alerts = alert_lines(state).into_iter().map(|alert| truncate(&alert, usize::from(area.width)));
    let alerts: Vec<String> = alerts.collect();
    let alerts_height = u16::try_from(alerts.len()).unwrap_or(u16::MAX);
    // The node table gets at most half of the height, and the list gets the rest.
    let rows_max = (area.height.saturating_sub(alerts_height) / 2).max(3);
    let nodes = node_rows(state, theme, usize::from(rows_max) - 1);
    let nodes_height = u16::try_from(nodes.len() + 1).unwrap_or(u16::MAX);
    let [for_nodes, for_alerts, _, for_title, for_list] = Layout::vertical([
        Constraint::Length(nodes_height),
        Constraint::Length(alerts_height),
        Constraint::Length(1),
        Constraint::Length(1),
        Constraint::Min(0),
    ])
    .areas(area);
    draw_table(frame, for_nodes, &table::NODES, nodes, None, theme);
    frame.render_widget(Text::from_iter(alerts).style(theme.error()), for_alerts);
    frame.render_widget(Line::styled(list_title(state), theme.strong()), for_title);
    draw_list(frame, for_list, state, theme);
}

/// One row per node, at most `rows_max` rows. If not all fit, nodes that are down or broken come
/// first.
fn node_rows(state: &ScreenState, theme: ColourTheme, rows_max: usize) -> Vec<(Style, Vec<Value>)> {
    let mut nodes: Vec<_> = state.history.newest().into_iter().flat_map(|cluster| &cluster.nodes).collect();
    let mut more = None;
    if nodes.len() > rows_max {
        nodes.sort_by_key(|node| node.is_healthy());
        let hidden = nodes.len() - (rows_max - 1);
        nodes.truncate(rows_max - 1);
        more = Some((Style::new(), vec![Value::text("..."), Value::text(&format!("{hidden} more"))]));
    }
    let row = |node: &Node| {
        let style = if node.is_healthy() { Style::new() } else { theme.error() };
        (style, table::node(&state.history, node))
    };
    nodes.into_iter().map(row).chain(more).collect()
}

fn alert_lines(state: &ScreenState) -> Vec<String> {
    let mut alerts = summary::alerts(state);
    if alerts.len() > ALERTS_MAX {
        let hidden = alerts.len() - (ALERTS_MAX - 1);
        alerts.truncate(ALERTS_MAX - 1);
        alerts.push(format!("! {hidden} more alerts"));
    }
    alerts
}

/// The title of the list: its kind, row count, search string and sort order.
pub(super) fn list_title(state: &ScreenState) -> String {
    let (name, sorting) = (state.view.name(), state.sorting());
    let total = Value::Count(state.total);
    let listed = state.rows.len() as u64;
    let total = match (state.is_complete, state.total) {
        (true, _) => total.to_string(),
        (false, 0) => "unknown".to_owned(),
        (false, _) => format!("at least {total}"),
    };
    let count = if listed < state.total { format!("{} of {total}", Value::Count(listed)) } else { total };
    let by = state.view.columns()[sorting.column].title;
    let reversed = if sorting.is_reversed { ", reversed" } else { "" };
    let search = match &*state.search {
        "" => String::new(),
        search => format!(", matching \"{}\"", plain(search)),
    };
    format!("{name}: {count}{search}, sorted by {by}{reversed}")
}

fn draw_list(frame: &mut Frame<'_>, area: Rect, state: &ScreenState, theme: ColourTheme) {
    let visible = state.rows.iter().skip(state.scroll_offset).take(usize::from(area.height));
    let rows = visible.map(|values| (Style::new(), values.clone())).collect();
    draw_table(frame, area, state.view.columns(), rows, Some(state.sorting().column), theme);
}

/// Renders a table with a header row. Each row has its own style.
fn draw_table(
    frame: &mut Frame<'_>,
    area: Rect,
    columns: &'static [TableColumn],
    rows: Vec<(Style, Vec<Value>)>,
    sorted_by: Option<usize>,
    theme: ColourTheme,
) {
    let columns = fitting_columns(columns, area.width);
    let constraints = columns.iter().map(|column| match column.grows {
        true => Constraint::Min(column.width),
        false => Constraint::Length(column.width),
    });
    let areas = Layout::horizontal(constraints).spacing(COLUMN_SPACING).split(area);
    let widths: Vec<u16> = areas.iter().map(|index| index.width).collect();
    let cell = |index: usize, text: &str| {
        let line = Line::raw(truncate(text, usize::from(widths[index])));
        Cell::new(if columns[index].is_text { line } else { line.right_aligned() })
    };
    let titles = columns.iter().enumerate().map(|(index, column)| {
        let style = if sorted_by == Some(index) { theme.strong() } else { Style::new() };
        cell(index, column.title).style(style)
    });
    let head = Row::new(titles.collect::<Vec<_>>()).style(theme.title());
    let rows = rows.into_iter().map(|(style, values)| {
        let cells = values
            .iter()
            .take(columns.len())
            .enumerate()
            .map(|(index, value)| cell(index, &value.to_string()));
        Row::new(cells.collect::<Vec<_>>()).style(style)
    });
    frame.render_widget(
        Table::new(rows, widths.iter().copied()).header(head).column_spacing(COLUMN_SPACING),
        area,
    );
}

/// The leading columns that fit in `width`, and at least one.
fn fitting_columns(columns: &'static [TableColumn], width: u16) -> &'static [TableColumn] {
    let ends = columns.iter().scan(0, |end, column| {
        *end += column.width + COLUMN_SPACING;
        Some(*end)
    });
    &columns[..ends.take_while(|end| *end <= width + COLUMN_SPACING).count().max(1)]
}

/// Truncates `text` to `width` terminal columns, marking the cut with an ellipsis.
fn truncate(text: &str, width: usize) -> String {
    if Line::raw(text).width() <= width {
        return text.to_owned();
    }
    let mut kept = String::new();
    for character in text.chars() {
        kept.push(character);
        if Line::raw(&*kept).width() >= width {
            kept.pop();
            break;
        }
    }
    kept + "…"
}

fn keys_line(state: &ScreenState) -> String {
    if state.is_typing {
        return format!("search: {}_   enter: apply  esc: clear", plain(&state.search));
    }
    let other = match state.view {
        ListKind::Clients => ListKind::Sessions.name(),
        ListKind::Sessions => ListKind::Clients.name(),
    };
    format!("q quit  / search  s or arrows sort  r reverse  up/down scroll  tab {other}")
}

impl ColourTheme {
    /// The style for errors and alerts.
    fn error(self) -> Style {
        match self {
            ColourTheme::Colored => Style::new().fg(Color::Red).add_modifier(Modifier::BOLD),
            ColourTheme::Plain => Style::new().add_modifier(Modifier::BOLD),
        }
    }

    fn strong(self) -> Style {
        Style::new().add_modifier(Modifier::BOLD)
    }

    /// The style for table headers and the key help.
    fn title(self) -> Style {
        Style::new().add_modifier(Modifier::REVERSED)
    }
}
