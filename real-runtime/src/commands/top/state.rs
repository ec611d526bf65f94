//! The UI state of `quorate top`: the polled data and the user's view settings. Responses and key
//! presses update it, and the screen renders it.

use super::history::{History, Messages};
use super::report::{Clients, Cluster, Sessions};
use super::table::{self, Column};
use super::value::Value;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use std::collections::BTreeMap;

/// Maximum length of the search string, in characters.
const SEARCH_MAX: usize = 60;
/// The number of rows that Page Up and Page Down scroll by.
const PAGE: usize = 10;

/// All data that the screen displays.
#[derive(Debug)]
pub(super) struct State {
    /// The address of the polled node.
    pub(super) address: String,
    pub(super) history: History<Cluster>,
    clients: History<BTreeMap<(u32, String, String), Messages>>,
    /// The error of the last poll, if it failed.
    pub(super) trouble: Option<String>,
    /// When the latest response arrived. Like `now_ms`, in milliseconds since the program started.
    pub(super) answered_ms: u64,
    pub(super) now_ms: u64,
    pub(super) view: View,
    sortings: [Sorting; 2],
    pub(super) search: String,
    pub(super) is_typing: bool,
    /// The scroll offset, in rows.
    pub(super) skipped: usize,
    /// The number of matching rows, including those beyond the row limit.
    pub(super) total: u64,
    /// False if some shards did not respond. `total` is then a lower bound.
    pub(super) is_complete: bool,
    /// The sorted rows of the client or session list.
    pub(super) rows: Vec<Vec<Value>>,
}

/// The list that is shown below the node table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum View {
    #[default]
    Clients,
    Sessions,
}

/// The sort order of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sorting {
    pub(super) column: usize,
    pub(super) is_reversed: bool,
}

/// The parameters of the list request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Question {
    pub(super) view: View,
    pub(super) search: String,
    /// The field that the node sorts by before it truncates the list. `None` for the default order.
    pub(super) field: Option<&'static str>,
}

/// The result of a poll, and its time in milliseconds since the program started.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) at_ms: u64,
    /// The responses, or an error message.
    pub(super) said: Result<(Cluster, List), String>,
}

/// The list returned for a [`Question`].
#[derive(Debug)]
pub(super) enum List {
    Clients(Clients),
    Sessions(Sessions),
}

/// The action to take after a key press.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Show,
    /// The query has changed, so poll again.
    Ask,
    Quit,
}

impl View {
    pub(super) fn name(self) -> &'static str {
        match self {
            View::Clients => "clients",
            View::Sessions => "sessions",
        }
    }

    pub(super) fn columns(self) -> &'static [Column] {
        match self {
            View::Clients => &table::CLIENTS,
            View::Sessions => &table::SESSIONS,
        }
    }
}

impl State {
    pub(super) fn new(address: String) -> Self {
        let by_messages = Sorting { column: 4, is_reversed: false };
        let by_queue = Sorting { column: 3, is_reversed: false };
        State {
            address,
            history: History::default(),
            clients: History::default(),
            trouble: None,
            answered_ms: 0,
            now_ms: 0,
            view: View::default(),
            sortings: [by_messages, by_queue],
            search: String::new(),
            is_typing: false,
            skipped: 0,
            total: 0,
            is_complete: true,
            rows: Vec::new(),
        }
    }

    pub(super) fn sorting(&self) -> Sorting {
        self.sortings[self.view as usize]
    }

    pub(super) fn question(&self) -> Question {
        let field = self.view.columns()[self.sorting().column].field;
        Question { view: self.view, search: self.search.clone(), field }
    }

    /// Applies the result of a poll. After an error, the previous data stays on the screen.
    pub(super) fn take(&mut self, answer: Answer) {
        let (cluster, list) = match answer.said {
            Ok(said) => said,
            Err(why) => {
                self.trouble = Some(why);
                return;
            }
        };
        self.trouble = None;
        self.answered_ms = answer.at_ms;
        self.history.add(answer.at_ms, cluster);
        match (self.view, list) {
            (View::Clients, List::Clients(list)) => {
                self.clients.add_clients(answer.at_ms, &list);
                (self.total, self.is_complete) = (list.total, true);
                let row = |client| table::client(client, self.clients.rates(client));
                self.rows = list.clients.iter().map(row).collect();
            }
            (View::Sessions, List::Sessions(list)) => {
                (self.total, self.is_complete) = (list.total, list.is_complete.unwrap_or(true));
                self.rows = list.sessions.iter().map(table::session).collect();
            }
            // The user switched views while the request was in flight.
            (View::Clients | View::Sessions, _) => return,
        }
        self.sort();
    }

    /// Handles a key press.
    pub(super) fn press(&mut self, key: KeyEvent) -> Next {
        let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
        match key.code {
            KeyCode::Char('c') if is_control => return Next::Quit,
            KeyCode::Char(_) if is_control => return Next::Show,
            _ => {}
        }
        let before = self.question();
        if self.is_typing {
            self.type_key(key.code);
        } else if self.command(key.code) == Next::Quit {
            return Next::Quit;
        }
        match self.question() == before {
            true => Next::Show,
            false => Next::Ask,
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
        self.skipped = 0;
    }

    fn command(&mut self, key: KeyCode) -> Next {
        let last = self.rows.len().saturating_sub(1);
        match key {
            KeyCode::Char('q') => return Next::Quit,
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
                self.view = if self.view == View::Clients { View::Sessions } else { View::Clients };
                (self.rows, self.total, self.skipped) = (Vec::new(), 0, 0);
            }
            KeyCode::Down => self.skipped = (self.skipped + 1).min(last),
            KeyCode::Up => self.skipped = self.skipped.saturating_sub(1),
            KeyCode::PageDown => self.skipped = (self.skipped + PAGE).min(last),
            KeyCode::PageUp => self.skipped = self.skipped.saturating_sub(PAGE),
            KeyCode::Home => self.skipped = 0,
            KeyCode::End => self.skipped = last,
            _ => {}
        }
        Next::Show
    }

    /// Moves the sort column `further` columns to the right, wrapping around.
    fn sort_by(&mut self, further: usize) {
        let column = (self.sorting().column + further) % self.view.columns().len();
        self.sortings[self.view as usize] = Sorting { column, is_reversed: false };
        self.skipped = 0;
        self.sort();
    }

    fn sort(&mut self) {
        let Sorting { column, is_reversed } = self.sorting();
        self.rows.sort_by(|one, other| {
            let order = one[column].order(&other[column]);
            let order = if is_reversed { order.reverse() } else { order };
            order.then_with(|| one[0].order(&other[0]))
        });
        self.skipped = self.skipped.min(self.rows.len().saturating_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use super::{KeyCode, Next, Question, State, View};
    use ratatui::crossterm::event::{KeyEvent, KeyModifiers};

    #[test]
    fn key_presses_update_the_query() {
        let mut state = State::new("h:1".to_owned());
        let mut press = |code| (state.press(KeyEvent::new(code, KeyModifiers::NONE)), state.question());
        let clients =
            |search: &str, field| Question { view: View::Clients, search: search.to_owned(), field };
        let received = Some("messages_received");
        assert_eq!(press(KeyCode::Char('/')), (Next::Show, clients("", received)));
        assert_eq!(press(KeyCode::Char('q')), (Next::Ask, clients("q", received)), "it is typed");
        assert_eq!(press(KeyCode::Enter), (Next::Show, clients("q", received)));
        assert_eq!(press(KeyCode::Esc), (Next::Ask, clients("", received)));
        assert_eq!(press(KeyCode::Left), (Next::Ask, clients("", None)));
        assert_eq!(press(KeyCode::Char('s')), (Next::Ask, clients("", received)));
        assert_eq!(press(KeyCode::Tab).1.view, View::Sessions);
        assert_eq!(press(KeyCode::Char('q')).0, Next::Quit);
    }
}
