//! List queries of the admin API (search, sort order, limit) and their results.

use serde::Serialize;
use std::cmp::Ordering;

/// The sort key of a client list. Numeric keys sort in descending order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientOrder {
    /// By client identifier.
    #[default]
    Name,
    /// By connection duration.
    Connected,
    /// By number of subscriptions.
    Subscriptions,
    /// By messages received from the client.
    MessagesReceived,
    /// By messages sent to the client.
    MessagesSent,
    /// By bytes received from the client.
    BytesReceived,
    /// By bytes sent to the client.
    BytesSent,
    /// By bytes buffered for the client.
    BytesWaiting,
}

/// A list query: a search term and a result limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListQuery {
    /// A substring to search for in names, ignoring case. An empty string matches everything.
    pub search: String,
    /// The maximum number of results.
    pub limit: usize,
}

impl ListQuery {
    /// Whether any of `names` matches the search term.
    pub fn includes<'n>(&self, names: impl IntoIterator<Item = &'n str>) -> bool {
        self.search.is_empty() || names.into_iter().any(|name| contains(name, &self.search))
    }
}

/// The result of a list query: the first matches and the total count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ListPage<T> {
    /// The total number of matches.
    pub total: u64,
    /// The first matches in sort order, up to the limit.
    pub first: Vec<T>,
}

impl<T> Default for ListPage<T> {
    fn default() -> Self {
        ListPage { total: 0, first: Vec::new() }
    }
}

impl<T> ListPage<T> {
    /// Selects the first `limit` items (at least one) of `all`, sorted by `order`. Buffers at most
    /// twice that many items.
    pub fn first_of(
        all: impl IntoIterator<Item = T>,
        limit: usize,
        order: impl Fn(&T, &T) -> Ordering,
    ) -> Self {
        let limit = limit.max(1);
        let (mut total, mut first) = (0, Vec::new());
        for one in all {
            total += 1;
            first.push(one);
            if first.len() == 2 * limit {
                first.select_nth_unstable_by(limit - 1, &order);
                first.truncate(limit);
            }
        }
        first.sort_by(order);
        first.truncate(limit);
        ListPage { total, first }
    }

    /// Maps each item, keeping the total.
    pub fn map<U>(self, convert: impl FnMut(T) -> U) -> ListPage<U> {
        ListPage { total: self.total, first: self.first.into_iter().map(convert).collect() }
    }
}

fn contains(name: &str, search: &str) -> bool {
    if name.is_ascii() && search.is_ascii() {
        let (name, search) = (name.as_bytes(), search.as_bytes());
        return name.windows(search.len()).any(|part| part.eq_ignore_ascii_case(search));
    }
    name.to_lowercase().contains(&search.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::{ListPage, ListQuery};

    #[test]
    fn search_is_case_insensitive_substring_match() {
        let query = |search: &str| ListQuery { search: search.to_owned(), limit: 1 };
        assert!(query("ENS").includes(["sensor-1"]) && query("").includes(["x"]));
        assert!(query("ß").includes(["Maß"]) && query("ÜBER").includes(["x", "über"]));
        assert!(!query("sensor-11").includes(["sensor-1"]) && !query("x").includes([""]));
    }

    #[test]
    fn partial_selection_matches_full_sort() {
        let all = (0..1_000_u64).map(|n| n * 7919 % 1_000);
        let found = ListPage::first_of(all, 5, |a, b| b.cmp(a));
        assert_eq!(found, ListPage { total: 1_000, first: vec![999, 998, 997, 996, 995] });
        assert_eq!(ListPage::first_of([3, 1], 5, Ord::cmp), ListPage { total: 2, first: vec![1, 3] });
    }
}
