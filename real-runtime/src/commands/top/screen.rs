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

use super::report::Node;
use super::state::{State, View};
use super::summary;
use super::table::{self, Column};
use super::value::Value;
use crate::util::escape::plain;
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
pub(super) enum Theme {
    Colored,
    /// No colours, as requested by `NO_COLOR`.
    Plain,
}

/// Renders `state` to the whole `frame`.
pub(super) fn draw(frame: &mut Frame<'_>, state: &State, theme: Theme) {
    let [standing, load, trouble, rest, keys] = Layout::vertical([
        Constraint::Length(1),
        Constraint::Length(1),
        Constraint::Length(1),
        Constraint::Min(0),
        Constraint::Length(1),
    ])
    .areas(frame.area());
    let style = if summary::is_degraded(state) { theme.bad() } else { theme.strong() };
    let asking = || format!("asking {}", plain(&state.address));
    frame.render_widget(Line::styled(summary::standing(state).unwrap_or_else(asking), style), standing);
    frame.render_widget(Line::raw(summary::load(state).unwrap_or_default()), load);
    // A stale fault tolerance would mislead, so a polling error replaces that line.
    let tolerance = || Line::raw(summary::tolerance(state).unwrap_or_default());
    frame.render_widget(
        summary::trouble(state).map_or_else(tolerance, |why| Line::styled(why, theme.bad())),
        trouble,
    );
    if state.history.newest().is_some() {
        draw_tables(frame, rest, state, theme);
    }
    frame.render_widget(Line::styled(keys_line(state), theme.title()), keys);
}

fn draw_tables(frame: &mut Frame<'_>, area: Rect, state: &State, theme: Theme) {
    let alerts = alert_lines(state).into_iter().map(|alert| cut(&alert, usize::from(area.width)));
    let alerts: Vec<String> = alerts.collect();
    let alerts_height = u16::try_from(alerts.len()).unwrap_or(u16::MAX);
    // The node table gets at most half of the height, and the list gets the rest.
    let room = (area.height.saturating_sub(alerts_height) / 2).max(3);
    let nodes = node_rows(state, theme, usize::from(room) - 1);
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
    frame.render_widget(Text::from_iter(alerts).style(theme.bad()), for_alerts);
    frame.render_widget(Line::styled(list_title(state), theme.strong()), for_title);
    draw_list(frame, for_list, state, theme);
}

/// One row per node, at most `room` rows. If not all fit, nodes that are down or broken come first.
fn node_rows(state: &State, theme: Theme, room: usize) -> Vec<(Style, Vec<Value>)> {
    let mut nodes: Vec<_> = state.history.newest().into_iter().flat_map(|cluster| &cluster.nodes).collect();
    let mut more = None;
    if nodes.len() > room {
        nodes.sort_by_key(|node| node.is_working());
        let hidden = nodes.len() - (room - 1);
        nodes.truncate(room - 1);
        more = Some((Style::new(), vec![Value::text("..."), Value::text(&format!("{hidden} more"))]));
    }
    let row = |node: &Node| {
        let style = if node.is_working() { Style::new() } else { theme.bad() };
        (style, table::node(&state.history, node))
    };
    nodes.into_iter().map(row).chain(more).collect()
}

fn alert_lines(state: &State) -> Vec<String> {
    let mut alerts = summary::alerts(state);
    if alerts.len() > ALERTS_MAX {
        let hidden = alerts.len() - (ALERTS_MAX - 1);
        alerts.truncate(ALERTS_MAX - 1);
        alerts.push(format!("! {hidden} more alerts"));
    }
    alerts
}

/// The title of the list: its kind, row count, search string and sort order.
pub(super) fn list_title(state: &State) -> String {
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
        search => format!(", with \"{}\"", plain(search)),
    };
    format!("{name}: {count}{search}, sorted by {by}{reversed}")
}

fn draw_list(frame: &mut Frame<'_>, area: Rect, state: &State, theme: Theme) {
    let shown = state.rows.iter().skip(state.skipped).take(usize::from(area.height));
    let rows = shown.map(|values| (Style::new(), values.clone())).collect();
    draw_table(frame, area, state.view.columns(), rows, Some(state.sorting().column), theme);
}

/// Renders a table with a header row. Each row has its own style.
fn draw_table(
    frame: &mut Frame<'_>,
    area: Rect,
    columns: &'static [Column],
    rows: Vec<(Style, Vec<Value>)>,
    sorted_by: Option<usize>,
    theme: Theme,
) {
    let columns = fitting(columns, area.width);
    let wanted = columns.iter().map(|column| match column.grows {
        true => Constraint::Min(column.width),
        false => Constraint::Length(column.width),
    });
    let places = Layout::horizontal(wanted).spacing(COLUMN_SPACING).split(area);
    let widths: Vec<u16> = places.iter().map(|place| place.width).collect();
    let cell = |place: usize, text: &str| {
        let line = Line::raw(cut(text, usize::from(widths[place])));
        Cell::new(if columns[place].is_text { line } else { line.right_aligned() })
    };
    let titles = columns.iter().enumerate().map(|(place, column)| {
        let style = if sorted_by == Some(place) { theme.strong() } else { Style::new() };
        cell(place, column.title).style(style)
    });
    let head = Row::new(titles.collect::<Vec<_>>()).style(theme.title());
    let rows = rows.into_iter().map(|(style, values)| {
        let cells = values
            .iter()
            .take(columns.len())
            .enumerate()
            .map(|(place, value)| cell(place, &value.to_string()));
        Row::new(cells.collect::<Vec<_>>()).style(style)
    });
    frame.render_widget(
        Table::new(rows, widths.iter().copied()).header(head).column_spacing(COLUMN_SPACING),
        area,
    );
}

/// The leading columns that fit in `width`, and at least one.
fn fitting(columns: &'static [Column], width: u16) -> &'static [Column] {
    let ends = columns.iter().scan(0, |end, column| {
        *end += column.width + COLUMN_SPACING;
        Some(*end)
    });
    &columns[..ends.take_while(|end| *end <= width + COLUMN_SPACING).count().max(1)]
}

/// Truncates `text` to `width` terminal columns, marking the cut with an ellipsis.
fn cut(text: &str, width: usize) -> String {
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

fn keys_line(state: &State) -> String {
    if state.is_typing {
        return format!("search: {}_   enter: keep  esc: clear", plain(&state.search));
    }
    let other = match state.view {
        View::Clients => View::Sessions.name(),
        View::Sessions => View::Clients.name(),
    };
    format!("q quit  / search  s or arrows sort  r reverse  up/down scroll  tab {other}")
}

impl Theme {
    /// The style for errors and alerts.
    fn bad(self) -> Style {
        match self {
            Theme::Colored => Style::new().fg(Color::Red).add_modifier(Modifier::BOLD),
            Theme::Plain => Style::new().add_modifier(Modifier::BOLD),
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
