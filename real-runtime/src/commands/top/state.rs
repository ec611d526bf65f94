//! The UI state of `quorate top`: the polled data and the user's view settings. Responses and key
//! presses update it, and the screen renders it.

use super::history::{MessageCounters, SampleHistory};
use super::table::{self, TableColumn};
use super::value::Value;
use quorate_admin::admin_api::client::ClientError;
use quorate_common::admin_types::cluster::{Clients, Cluster, Sessions};
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use std::collections::BTreeMap;

/// Maximum length of the search string, in characters.
const SEARCH_MAX: usize = 60;
/// The number of rows that Page Up and Page Down scroll by.
const PAGE: usize = 10;

/// All data that the screen displays.
#[derive(Debug)]
pub(super) struct ScreenState {
    /// The address of the polled node.
    pub(super) address: String,
    pub(super) history: SampleHistory<Cluster>,
    clients: SampleHistory<BTreeMap<(u32, String, String), MessageCounters>>,
    /// The error of the last poll, if it failed.
    pub(super) poll_error: Option<PollError>,
    /// When the latest response arrived. Like `now_ms`, in milliseconds since the program started.
    pub(super) updated_ms: u64,
    pub(super) now_ms: u64,
    pub(super) view: ListKind,
    sortings: [SortOrder; 2],
    pub(super) search: String,
    pub(super) is_typing: bool,
    /// The scroll offset, in rows.
    pub(super) scroll_offset: usize,
    /// The number of matching rows, including those beyond the row limit.
    pub(super) total: u64,
    /// False if some shards did not respond. `total` is then a lower bound.
    pub(super) is_complete: bool,
    /// The sorted rows of the client or session list.
    pub(super) rows: Vec<Vec<Value>>,
}

/// The list that is shown below the node table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ListKind {
    #[default]
    Clients,
    Sessions,
}

/// The sort order of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SortOrder {
    pub(super) column: usize,
    pub(super) is_reversed: bool,
}

/// The parameters of the list request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ListRequest {
    pub(super) view: ListKind,
    pub(super) search: String,
    /// The field that the node sorts by before it truncates the list. `None` for the default order.
    pub(super) field: Option<&'static str>,
}

/// The result of a poll, and its time in milliseconds since the program started.
#[derive(Debug)]
pub(super) struct PollResult {
    pub(super) at_ms: u64,
    pub(super) result: Result<(Cluster, ListData), PollError>,
}

/// The reason why a poll failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum PollError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("{address} did not return a Quorate API response ({cause}); check --url")]
    InvalidResponse { address: String, cause: serde_json::Error },
    #[error("{address} requires the token in its `monitoring.token_file`; pass that file with --token-file")]
    Unauthorized { address: String },
    #[error("{address} returned {status} for {route}; check --url")]
    UnexpectedStatus { address: String, route: String, status: u16 },
}

/// The list returned for a [`ListRequest`].
#[derive(Debug)]
pub(super) enum ListData {
    Clients(Clients),
    Sessions(Sessions),
}

/// The action to take after a key press.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyAction {
    Redraw,
    /// The list request (view, search or sort order) has changed, so poll the node again.
    Poll,
    Quit,
}

impl ListKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            ListKind::Clients => "clients",
            ListKind::Sessions => "sessions",
        }
    }

    pub(super) fn columns(self) -> &'static [TableColumn] {
        match self {
            ListKind::Clients => &table::CLIENTS,
            ListKind::Sessions => &table::SESSIONS,
        }
    }
}

impl ScreenState {
    pub(super) fn new(address: String) -> Self {
        let by_messages = SortOrder { column: 4, is_reversed: false };
        let by_queue = SortOrder { column: 3, is_reversed: false };
        ScreenState {
            address,
            history: SampleHistory::default(),
            clients: SampleHistory::default(),
            poll_error: None,
            updated_ms: 0,
            now_ms: 0,
            view: ListKind::default(),
            sortings: [by_messages, by_queue],
            search: String::new(),
            is_typing: false,
            scroll_offset: 0,
            total: 0,
            is_complete: true,
            rows: Vec::new(),
        }
    }

    pub(super) fn sorting(&self) -> SortOrder {
        self.sortings[self.view as usize]
    }

    pub(super) fn request(&self) -> ListRequest {
        let field = self.view.columns()[self.sorting().column].field;
        ListRequest { view: self.view, search: self.search.clone(), field }
    }

    /// Applies the result of a poll. After an error, the previous data stays on the screen.
    pub(super) fn apply(&mut self, poll: PollResult) {
        let (cluster, list) = match poll.result {
            Ok(responses) => responses,
            Err(error) => {
                self.poll_error = Some(error);
                return;
            }
        };
        self.poll_error = None;
        self.updated_ms = poll.at_ms;
        self.history.add(poll.at_ms, cluster);
        match (self.view, list) {
            (ListKind::Clients, ListData::Clients(list)) => {
                self.clients.add_clients(poll.at_ms, &list);
                (self.total, self.is_complete) = (list.total, true);
                let row = |client| table::client(client, self.clients.rates(client));
                self.rows = list.clients.iter().map(row).collect();
            }
            (ListKind::Sessions, ListData::Sessions(list)) => {
                (self.total, self.is_complete) = (list.total, list.is_complete.unwrap_or(true));
                self.rows = list.sessions.iter().map(table::session).collect();
            }
            // The user switched views while the request was in flight.
            (ListKind::Clients | ListKind::Sessions, _) => return,
        }
        self.sort();
    }

    /// Handles a key press.
    pub(super) fn on_key(&mut self, key: KeyEvent) -> KeyAction {
        let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
        match key.code {
            KeyCode::Char('c') if is_control => return KeyAction::Quit,
            KeyCode::Char(_) if is_control => return KeyAction::Redraw,
            _ => {}
        }
        let before = self.request();
        if self.is_typing {
            self.type_key(key.code);
        } else if self.command(key.code) == KeyAction::Quit {
            return KeyAction::Quit;
        }
        match self.request() == before {
            true => KeyAction::Redraw,
            false => KeyAction::Poll,
        }
    }

    fn type_key(&mut self, key: KeyCode) {
        match key {
            KeyCode::Char(character) if self.search.chars().count() < SEARCH_MAX => {
                self.search.push(character);
            }
            KeyCode::Backspace => drop(self.search.pop()),
            KeyCode::Enter => self.is_typing = false,
            KeyCode::Esc => (self.is_typing, self.search) = (false, String::new()),
            _ => return,
        }
        self.scroll_offset = 0;
    }

    fn command(&mut self, key: KeyCode) -> KeyAction {
        let last = self.rows.len().saturating_sub(1);
        match key {
            KeyCode::Char('q') => return KeyAction::Quit,
            KeyCode::Char('/') => self.is_typing = true,
            KeyCode::Esc => self.search.clear(),
            KeyCode::Char('s') | KeyCode::Right => self.sort_by(1),
            KeyCode::Char('S') | KeyCode::Left => self.sort_by(self.view.columns().len() - 1),
            KeyCode::Char('r') => {
                let sorting = &mut self.sortings[self.view as usize];
                sorting.is_reversed = !sorting.is_reversed;
                self.sort();
            }
            KeyCode::Tab | KeyCode::BackTab => {
                self.view =
                    if self.view == ListKind::Clients { ListKind::Sessions } else { ListKind::Clients };
                (self.rows, self.total, self.scroll_offset) = (Vec::new(), 0, 0);
            }
            KeyCode::Down => self.scroll_offset = (self.scroll_offset + 1).min(last),
            KeyCode::Up => self.scroll_offset = self.scroll_offset.saturating_sub(1),
            KeyCode::PageDown => self.scroll_offset = (self.scroll_offset + PAGE).min(last),
            KeyCode::PageUp => self.scroll_offset = self.scroll_offset.saturating_sub(PAGE),
            KeyCode::Home => self.scroll_offset = 0,
            KeyCode::End => self.scroll_offset = last,
            _ => {}
        }
        KeyAction::Redraw
    }

    /// Sorts the list by the column that is `columns` positions to the right of the current sort
    /// column, wrapping around.
    fn sort_by(&mut self, columns: usize) {
        let column = (self.sorting().column + columns) % self.view.columns().len();
        self.sortings[self.view as usize] = SortOrder { column, is_reversed: false };
        self.scroll_offset = 0;
        self.sort();
    }

    fn sort(&mut self) {
        let SortOrder { column, is_reversed } = self.sorting();
        self.rows.sort_by(|one, other| {
            let order = one[column].order(&other[column]);
            let order = if is_reversed { order.reverse() } else { order };
            order.then_with(|| one[0].order(&other[0]))
        });
        self.scroll_offset = self.scroll_offset.min(self.rows.len().saturating_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use super::{KeyAction, KeyCode, ListKind, ListRequest, ScreenState};
    use ratatui::crossterm::event::{KeyEvent, KeyModifiers};

    #[test]
    fn key_presses_update_the_query() {
        let mut state = ScreenState::new("h:1".to_owned());
        let mut on_key = |code| (state.on_key(KeyEvent::new(code, KeyModifiers::NONE)), state.request());
        let clients =
            |search: &str, field| ListRequest { view: ListKind::Clients, search: search.to_owned(), field };
        let received = Some("messages_received");
        assert_eq!(on_key(KeyCode::Char('/')), (KeyAction::Redraw, clients("", received)));
        assert_eq!(
            on_key(KeyCode::Char('q')),
            (KeyAction::Poll, clients("q", received)),
            "`q` does not quit during a search"
        );
        assert_eq!(on_key(KeyCode::Enter), (KeyAction::Redraw, clients("q", received)));
        assert_eq!(on_key(KeyCode::Esc), (KeyAction::Poll, clients("", received)));
        assert_eq!(on_key(KeyCode::Left), (KeyAction::Poll, clients("", None)));
        assert_eq!(on_key(KeyCode::Char('s')), (KeyAction::Poll, clients("", received)));
        assert_eq!(on_key(KeyCode::Tab).1.view, ListKind::Sessions);
        assert_eq!(on_key(KeyCode::Char('q')).0, KeyAction::Quit);
    }
}
