//! Reads the sessions and queues in the shards that one member leads.

use super::page::{Pager, PartialPage};
use super::payload::PayloadVisibility;
use super::search::SearchTerm;
use super::stuck::{self, StuckMessageInfo};
use crate::node::Node;
use crate::node::inspect::gateway_node;
use crate::node::member_calls::MemberCall;
use crate::node::member_calls::ShardRead;
use crate::production::ProductionNode;
use crate::util::clock;
use broker_core::TopicFilter;
use broker_core::codec::packet::SubscriptionOptions;
use broker_core::internal::admin::browse::{NodeBrowser, SessionEntry, SharedGroupEntry};
use broker_core::internal::admin::{AdminCommand, AdminOutcome};
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::view::ListPage;
use quorate_common::admin_types::v1::clients::{Connection, ConnectionDetails};
use quorate_common::admin_types::v1::messages::MessageDetails;
use quorate_common::admin_types::v1::sessions::{Group, SessionSummary, SubscriptionDetails};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of queued messages in a session's details.
pub const QUEUED_MAX: usize = 20;
/// Maximum number of queues that a member reports, longest first, for sorting sessions by queue length.
const RANKED_MAX: usize = 5_000;
/// The maximum number of members that the summary of a shared subscription names.
const MEMBERS_MAX: usize = 20;

/// A session's sort key: queue length (inverted, for descending order), client identifier and node ID.
pub type SessionKey = (u64, String, u32);

/// Sums the member's queues by client identifier, as messages and bytes.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueueSizes {
    /// The longest queues of the sessions that match.
    Longest(SearchTerm),
    /// The queues of these sessions.
    Of(BTreeSet<String>),
}

impl ShardRead for QueueSizes {
    const NAME: &'static str = "sessions.queues";
    type Output = BTreeMap<String, (u64, u64)>;
}

impl QueueSizes {
    pub fn run(self, browser: &NodeBrowser<'_>) -> BTreeMap<String, (u64, u64)> {
        let (search, clients) = match self {
            QueueSizes::Longest(search) => (search.into_matcher(), None),
            QueueSizes::Of(clients) => (SearchTerm::default().into_matcher(), Some(clients)),
        };
        let mut sizes: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        for queue in browser.queues().filter(|queue| search.includes([queue.client])) {
            if clients.as_ref().is_none_or(|clients| clients.contains(queue.client)) {
                let (messages, bytes) = sizes.entry(queue.client).or_default();
                *messages += queue.messages;
                *bytes += queue.bytes;
            }
        }
        let longest = ListPage::first_of(sizes, RANKED_MAX, |a, b| (b.1.0, a.0).cmp(&(a.1.0, b.0)));
        longest.first.into_iter().map(|(client, size)| (client.to_owned(), size)).collect_btree()
    }
}

/// Lists this member's candidates for one page of the cluster-wide session list, without queue sizes.
#[derive(Serialize, Deserialize)]
pub struct ListSessions {
    pub search: SearchTerm,
    pub user: Option<String>,
    /// The cluster-wide queue lengths to sort by, keyed by client identifier. Absent sessions count as empty.
    pub lengths: BTreeMap<String, u64>,
    pub pager: Pager<SessionKey>,
}

impl ShardRead for ListSessions {
    const NAME: &'static str = "sessions.list";
    type Output = PartialPage<(SessionKey, SessionSummary)>;
}

impl ListSessions {
    pub fn run(self, browser: &NodeBrowser<'_>, node: u32) -> PartialPage<(SessionKey, SessionSummary)> {
        let search = self.search.into_matcher();
        let is_wanted = |session: &SessionEntry<'_>| {
            search.includes([session.client])
                && self.user.as_deref().is_none_or(|user| session.user == Some(user))
        };
        let groups = browser.groups().filter(|group| self.user.is_none() && search.includes([&*group.name]));
        let groups = Vec::from_iter(groups.map(SessionRow::Group));
        let total = groups.len() as u64
            + match self.pager.total {
                Some(_) => 0,
                None if search.search.is_empty() && self.user.is_none() => browser.session_count(),
                None => browser.sessions().filter(is_wanted).count() as u64,
            };
        let key = |row: &SessionRow<'_>| {
            let name = match row {
                SessionRow::Session(session) => session.client,
                SessionRow::Group(group) => &*group.name,
            };
            (!self.lengths.get(name).copied().unwrap_or(0), name.to_owned(), node)
        };
        let ranked =
            self.lengths.keys().filter_map(|client| Some(browser.session(client)?.0)).filter(is_wanted);
        // The other sessions follow by name. The first of them may be the last item of the previous page.
        let first =
            self.pager.after.as_ref().filter(|after| after.0 == u64::MAX).map_or("", |after| &after.1);
        let others = browser.sessions_from(first).flat_map(|sessions| {
            let unranked = sessions.filter(|session| !self.lengths.contains_key(session.client));
            unranked.filter(is_wanted).take(self.pager.limit + 2)
        });
        let rows = ranked.chain(others).map(SessionRow::Session).chain(groups);
        PartialPage { total, ..self.pager.partial(rows, key) }.map(|row| match &row {
            SessionRow::Session(session) => (key(&row), summary(*session, node)),
            SessionRow::Group(group) => (key(&row), group_summary(group)),
        })
    }
}

/// An item of the session list.
enum SessionRow<'n> {
    Session(SessionEntry<'n>),
    Group(SharedGroupEntry<'n>),
}

/// Finds the shared subscriptions with these filters, without queue sizes.
#[derive(Serialize, Deserialize)]
pub struct FindGroups(pub BTreeSet<String>);

impl ShardRead for FindGroups {
    const NAME: &'static str = "sessions.groups";
    type Output = Vec<SessionSummary>;
}

impl FindGroups {
    pub fn run(self, browser: &NodeBrowser<'_>) -> Vec<SessionSummary> {
        browser
            .groups()
            .filter(|group| self.0.contains(&group.name))
            .map(|group| group_summary(&group))
            .collect()
    }
}

/// Counts the subscriptions that no shard stores, for those of these clients that are connected to the
/// member.
#[derive(Serialize, Deserialize)]
pub struct CountLocalSubscriptions(pub Vec<String>);

impl MemberCall for CountLocalSubscriptions {
    const NAME: &'static str = "sessions.local_subscriptions";
    type Response = BTreeMap<String, u64>;
}

impl CountLocalSubscriptions {
    pub fn run(self, browser: &NodeBrowser<'_>) -> BTreeMap<String, u64> {
        let counts = self.0.into_iter().filter_map(|client| {
            let count = browser.client(&client)?.subscriptions.len() as u64;
            Some((client, count))
        });
        counts.collect_btree()
    }
}

/// Finds everything that the member knows about one client identifier.
#[derive(Serialize, Deserialize)]
pub struct LookupClient {
    pub client: String,
    /// How to report queued messages. `None` skips the scan for them.
    pub queued: Option<PayloadVisibility>,
}

/// The response to [`LookupClient`]. Connection, session and queues can be on different members.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientLookupResult {
    /// The connection, with the subscriptions that no shard stores.
    pub connection: Option<ConnectionDetails>,
    pub session: Option<SessionSummary>,
    /// The subscriptions that the session's shard stores.
    pub filters: Vec<SubscriptionDetails>,
    /// The oldest queued messages of all shards that the member leads.
    pub queued: Vec<MessageDetails>,
    /// Whether `queued` lacks messages that are being read from disk.
    pub is_loading: bool,
    pub stuck: Option<StuckMessageInfo>,
    pub messages: u64,
    pub bytes: u64,
}

impl ShardRead for LookupClient {
    const NAME: &'static str = "sessions.lookup";
    type Output = ClientLookupResult;
}

impl LookupClient {
    pub fn run(self, browser: &NodeBrowser<'_>, node: u32) -> ClientLookupResult {
        let connection = browser.client(&self.client).map(|entry| ConnectionDetails {
            device: None,
            connection: Connection { node, client: entry.view.into(), published: None, denied: None },
            keep_alive_s: entry.keep_alive_s,
            will_topic: entry.will_topic.map(ToString::to_string),
            filters: subscriptions(&entry.subscriptions),
            is_complete: true,
        });
        let mut found = ClientLookupResult { connection, ..ClientLookupResult::default() };
        if let Some((session, filters)) = browser.session(&self.client) {
            (found.session, found.filters) = (Some(summary(session, node)), subscriptions(&filters));
        } else if self.client.starts_with("$share/") {
            found.session =
                browser.groups().find(|group| group.name == self.client).as_ref().map(group_summary);
        }
        if let Some(reveal) = self.queued {
            found.stuck = stuck::find(browser, &self.client, reveal);
            let mut expected = 0;
            for queue in browser.queues().filter(|queue| queue.client == self.client) {
                expected += queue.messages.min(QUEUED_MAX as u64);
                found.messages += queue.messages;
                found.bytes += queue.bytes;
            }
            let mut heads = Vec::from_iter(browser.queued(&self.client, QUEUED_MAX));
            found.is_loading = (heads.len() as u64) < expected;
            heads.sort_by_key(|(message, _)| message.arrived_at());
            found.queued = heads
                .into_iter()
                .take(QUEUED_MAX)
                .map(|(message, qos)| MessageDetails { qos: qos as u8, ..reveal.apply(message) })
                .collect();
        }
        found
    }
}

/// Deletes a session on a federated node, which knows only its own sessions.
#[derive(Serialize, Deserialize)]
pub struct DeleteSession(pub String);

impl MemberCall for DeleteSession {
    const NAME: &'static str = "sessions.delete";
    type Response = u64;
}

impl DeleteSession {
    pub async fn run(self, node: ProductionNode) -> Result<u64, String> {
        let outcome =
            Node::execute_command(&node, AdminCommand::DeleteSession { client_id: self.0.into() }).await;
        outcome.map(|outcome| deleted_sessions(&outcome)).map_err(|error| error.to_string())
    }
}

pub fn deleted_sessions(outcome: &AdminOutcome) -> u64 {
    match outcome {
        AdminOutcome::Deleted { sessions } => *sessions,
        _ => unreachable!("deleting a session results in `AdminOutcome::Deleted`"),
    }
}

fn summary(session: SessionEntry<'_>, own: u32) -> SessionSummary {
    let remaining_s =
        |(expiry_s, offline_ms): (u32, u64)| u64::from(expiry_s).saturating_sub(offline_ms / 1_000);
    SessionSummary {
        client: session.client.to_owned(),
        user: session.user.map(str::to_owned),
        shard: session.shard.0,
        connected_to: session.connected_to.map(|node| gateway_node(node, own)),
        clean: !session.is_durable,
        offline_since_ms: session.offline_ms.map(|ms| clock::wall().as_millis().saturating_sub(ms)),
        expiry_s: session.expiry_s,
        expires_in_s: session.expiry_s.zip(session.offline_ms).map(remaining_s),
        subscriptions: session.subscriptions,
        messages: 0,
        bytes: 0,
        group: None,
    }
}

fn group_summary(group: &SharedGroupEntry<'_>) -> SessionSummary {
    let members = &group.members;
    SessionSummary {
        client: group.name.clone(),
        user: None,
        shard: group.shard.0,
        connected_to: None,
        clean: false,
        offline_since_ms: None,
        expiry_s: None,
        expires_in_s: None,
        subscriptions: 1,
        messages: 0,
        bytes: 0,
        group: Some(Group {
            members: members.len() as u64,
            connected: members.iter().filter(|(_, is_connected)| *is_connected).count() as u64,
            clients: members.iter().take(MEMBERS_MAX).map(|(client, _)| (*client).to_owned()).collect(),
        }),
    }
}

fn subscriptions(filters: &[(&TopicFilter, SubscriptionOptions)]) -> Vec<SubscriptionDetails> {
    let details = filters.iter().map(|(filter, options)| SubscriptionDetails {
        filter: filter.to_string(),
        qos: options.qos as u8,
        no_local: options.no_local,
        retain_as_published: options.retain_as_published,
    });
    details.collect()
}
