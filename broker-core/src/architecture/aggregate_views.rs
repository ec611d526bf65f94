//! Aggregates the monitoring views of several shards.

use crate::shard::ShardState;
use crate::topic::TopicFilter;
use crate::view::{ListPage, ListQuery, SessionView, SubscriptionView, TopicsView};
use std::collections::BTreeMap;

/// Lists sessions with their backlogs summed over the shards, longest queue first.
pub(crate) fn sessions(states: &[&ShardState], wanted: &ListQuery) -> ListPage<SessionView> {
    let mut sessions: BTreeMap<_, SessionView> = BTreeMap::new();
    for session in states.iter().flat_map(|state| state.sessions_view(wanted)) {
        match sessions.get_mut(&session.client) {
            Some(known) => {
                known.messages += session.messages;
                known.bytes += session.bytes;
                known.home = known.home.take().or(session.home);
            }
            None => drop(sessions.insert(session.client.clone(), session)),
        }
    }
    let order = |one: &SessionView, other: &SessionView| {
        other.messages.cmp(&one.messages).then_with(|| one.client.cmp(&other.client))
    };
    ListPage::first_of(sessions.into_values(), wanted.limit, order)
}

/// Lists the retained messages and subscriptions of the shards, together with `clean`, the filters
/// of the connected clean sessions.
pub(crate) fn topics<'f>(
    states: &[&'f ShardState],
    clean: impl Iterator<Item = &'f TopicFilter>,
    wanted: &ListQuery,
) -> TopicsView {
    let retained = states.iter().flat_map(|state| state.retained_view(wanted));
    let retained = ListPage::first_of(retained, wanted.limit, |one, other| {
        // System topics (starting with `$`) sort last.
        let is_system = |topic: &str| topic.starts_with('$');
        (is_system(&one.topic), &one.topic).cmp(&(is_system(&other.topic), &other.topic))
    });
    let mut subscribers: BTreeMap<&TopicFilter, u64> = BTreeMap::new();
    for filter in states.iter().flat_map(|state| state.filters()).chain(clean) {
        if wanted.includes([filter.as_str()]) {
            *subscribers.entry(filter).or_default() += 1;
        }
    }
    let first = ListPage::first_of(subscribers, wanted.limit, |one, other| {
        other.1.cmp(&one.1).then_with(|| one.0.cmp(other.0))
    });
    let subscriptions =
        first.map(|(filter, subscribers)| SubscriptionView { filter: filter.as_str().into(), subscribers });
    TopicsView { retained, subscriptions }
}
