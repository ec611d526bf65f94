//! Reads the retained messages and topic filters of one member.

use super::page::{Pager, PartialPage};
use super::payload::PayloadVisibility;
use super::search::SearchTerm;
use crate::node::member_calls::ShardRead;
use broker_core::TopicFilter;
use broker_core::internal::admin::Message;
use broker_core::internal::admin::browse::NodeBrowser;
use broker_core::view::ListPage;
use quorate_common::admin_types::v1::messages::MessageDetails;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The maximum number of topic filters that a member reports.
const FILTERS_MAX: usize = 5_000;

/// Sorts by topic, with the topics that start with `$` last.
pub fn topic_key(topic: &str) -> (bool, &str) {
    (topic.starts_with('$'), topic)
}

/// Parses a filter for retained messages. The error is a sentence for the operator.
pub fn parse_filter(text: &str) -> Result<TopicFilter, String> {
    match TopicFilter::parse(&text.into()) {
        Ok(filter) if filter.share().is_some() => {
            Err("a shared subscription matches no retained messages; omit `$share/NAME/`".to_owned())
        }
        parsed => parsed.map_err(|error| format!("the topic filter is invalid: {error}")),
    }
}

/// Lists this member's candidates for one page of the cluster-wide list of retained messages.
#[derive(Serialize, Deserialize)]
pub struct ListRetained {
    pub filter: Option<String>,
    pub search: SearchTerm,
    pub reveal: PayloadVisibility,
    pub pager: Pager<(bool, String)>,
}

impl ShardRead for ListRetained {
    const NAME: &'static str = "retained.list";
    type Output = PartialPage<MessageDetails>;
}

impl ListRetained {
    pub fn run(self, browser: &NodeBrowser<'_>) -> Result<PartialPage<MessageDetails>, String> {
        let filter = self.filter.as_deref().map(parse_filter).transpose()?;
        let search = self.search.into_matcher();
        let hides_system = filter.is_none() && search.search.is_empty();
        let is_wanted = |message: &&Message| {
            !(hides_system && message.topic.is_system())
                && filter.as_ref().is_none_or(|filter| filter.matches(&message.topic))
                && search.includes([message.topic.as_str(), &*message.publisher])
        };
        let total = match self.pager.total {
            Some(_) => None,
            None if hides_system => Some(browser.retained_count()),
            None => Some(browser.retained(filter.as_ref()).filter(is_wanted).count() as u64),
        };
        // `a/#` also matches `a`.
        let literal = self.filter.as_deref().and_then(|filter| filter.split(['+', '#']).next());
        let prefix = literal.unwrap_or_default().trim_end_matches('/');
        let pager = self.pager.borrowed(|(_, topic)| topic_key(topic));
        let wanted = total.map_or(usize::MAX, |total| total as usize).min(pager.limit + 1);
        let shards = browser.retained_after(prefix, pager.after.map(|(_, topic)| topic));
        let found = shards.flat_map(|messages| messages.filter(is_wanted).take(wanted));
        let items = pager.partial::<&Message>(found, |&message| topic_key(message.topic.as_str())).items;
        Ok(PartialPage { total: total.unwrap_or(0), items }.map(|message| self.reveal.apply(message)))
    }
}

/// Counts the subscribers of the member's most used topic filters.
#[derive(Serialize, Deserialize)]
pub struct CountFilters(pub SearchTerm);

impl ShardRead for CountFilters {
    const NAME: &'static str = "subscriptions.count";
    type Output = PartialPage<(String, u64)>;
}

impl CountFilters {
    pub fn run(self, browser: &NodeBrowser<'_>) -> PartialPage<(String, u64)> {
        let search = self.0.into_matcher();
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for filter in browser.filters().map(TopicFilter::as_str).filter(|filter| search.includes([*filter])) {
            *counts.entry(filter).or_default() += 1;
        }
        let most = ListPage::first_of(counts, FILTERS_MAX, |a, b| (b.1, a.0).cmp(&(a.1, b.0)));
        PartialPage { total: most.total, items: most.first }.map(|(filter, count)| (filter.to_owned(), count))
    }
}
