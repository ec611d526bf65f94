//! Tracks the non-shared topic filters of local clients, which are advertised to peers.

use crate::base::ids::SessionId;
use crate::topic::TopicFilter;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};

/// The reference-counted topic filters of all local sessions.
#[derive(Debug, Default)]
pub(super) struct LocalSubscriptions {
    sessions: BTreeMap<SessionId, BTreeSet<TopicFilter>>,
    /// The sessions of each client. A new session may start before the end of the old one is
    /// reported.
    clients: BTreeMap<ByteString, BTreeSet<SessionId>>,
    /// The number of subscriptions for each filter.
    counts: BTreeMap<ByteString, usize>,
    /// The filters advertised to peers. `touched` holds the filters whose count has changed since
    /// the last advertisement.
    advertised: BTreeSet<ByteString>,
    touched: BTreeSet<ByteString>,
}

/// The filters added and removed since the last advertisement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FilterChanges {
    pub(super) begun: Vec<ByteString>,
    pub(super) ended: Vec<ByteString>,
}

impl LocalSubscriptions {
    /// Records a subscription, which may not be committed yet.
    pub(super) fn begin(&mut self, client_id: &ByteString, session: SessionId, filter: &TopicFilter) {
        if filter.share().is_some() {
            return;
        }
        self.clients.entry(client_id.clone()).or_default().insert(session);
        if self.sessions.entry(session).or_default().insert(filter.clone()) {
            let filter = ByteString::from(filter.as_str());
            *self.counts.entry(filter.clone()).or_default() += 1;
            self.touched.insert(filter);
        }
    }

    /// Removes a subscription; the UNSUBSCRIBE may not be committed yet.
    pub(super) fn end(&mut self, session: SessionId, filter: &TopicFilter) {
        if self.sessions.get_mut(&session).is_some_and(|filters| filters.remove(filter)) {
            self.discount(filter);
        }
    }

    /// Removes the subscriptions of a client's ended sessions, for which `exists` returns false.
    pub(super) fn end_sessions(&mut self, client_id: &str, exists: impl Fn(SessionId) -> bool) {
        let Some(sessions) = self.clients.get_mut(client_id) else { return };
        let ended: Vec<SessionId> = sessions.iter().copied().filter(|session| !exists(*session)).collect();
        sessions.retain(|session| exists(*session));
        if sessions.is_empty() {
            self.clients.remove(client_id);
        }
        for session in ended {
            let filters = self.sessions.remove(&session).unwrap_or_default();
            filters.iter().for_each(|filter| self.discount(filter));
        }
    }

    fn discount(&mut self, filter: &TopicFilter) {
        let filter = ByteString::from(filter.as_str());
        if let Some(count) = self.counts.get_mut(&filter) {
            *count -= 1;
            if *count == 0 {
                self.counts.remove(&filter);
            }
        }
        self.touched.insert(filter);
    }

    /// Returns the filters added and removed since the last call, and marks them as advertised to
    /// peers. `None` if nothing has changed.
    pub(super) fn changes(&mut self) -> Option<FilterChanges> {
        let mut changes = FilterChanges { begun: Vec::new(), ended: Vec::new() };
        for filter in std::mem::take(&mut self.touched) {
            match self.counts.contains_key(&filter) {
                true if self.advertised.insert(filter.clone()) => changes.begun.push(filter),
                false if self.advertised.remove(&filter) => changes.ended.push(filter),
                _ => {}
            }
        }
        (!changes.begun.is_empty() || !changes.ended.is_empty()).then_some(changes)
    }

    pub(super) fn is_advertised(&self, filter: &ByteString) -> bool {
        self.advertised.contains(filter)
    }

    /// Returns all filters that are currently advertised to peers.
    pub(super) fn advertised(&self) -> Vec<ByteString> {
        self.advertised.iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{ByteString, FilterChanges, LocalSubscriptions, SessionId, TopicFilter};

    fn filter(text: &str) -> TopicFilter {
        TopicFilter::parse(&ByteString::from(text)).expect("valid")
    }

    fn changes(begun: &[&str], ended: &[&str]) -> Option<FilterChanges> {
        let texts = |texts: &[&str]| texts.iter().map(|text| ByteString::from(*text)).collect();
        Some(FilterChanges { begun: texts(begun), ended: texts(ended) })
    }

    #[test]
    fn filter_is_advertised_with_its_first_subscriber_and_withdrawn_with_its_last() {
        let (mut local_filters, [one, two]) = (LocalSubscriptions::default(), [1, 2].map(SessionId));
        local_filters.begin(&"a".into(), one, &filter("t/#"));
        local_filters.begin(&"b".into(), two, &filter("t/#"));
        local_filters.begin(&"b".into(), two, &filter("$share/g/u"));
        assert_eq!(local_filters.changes(), changes(&["t/#"], &[]));
        local_filters.end(one, &filter("t/#"));
        assert_eq!(local_filters.changes(), None);
        local_filters.end_sessions("b", |_| false);
        assert_eq!(local_filters.changes(), changes(&[], &["t/#"]));
        assert_eq!(local_filters.advertised(), Vec::<ByteString>::new());
    }

    #[test]
    fn the_end_of_a_session_leaves_the_next_one_of_its_client_alone() {
        let (mut local_filters, [old, new]) = (LocalSubscriptions::default(), [1, 2].map(SessionId));
        local_filters.begin(&"a".into(), old, &filter("x"));
        local_filters.begin(&"a".into(), new, &filter("y"));
        local_filters.end_sessions("a", |session| session == new);
        assert_eq!(local_filters.changes(), changes(&["y"], &[]));
        assert_eq!(local_filters.advertised(), ["y"]);
    }
}
