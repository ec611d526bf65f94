//! Merges the responses of several nodes into one cluster-wide response.

use super::member_responses::MemberResponses;
use broker_core::ids::NodeId;
use quorate_common::admin_types::VerbatimJson;
use quorate_common::admin_types::cluster::{Clients, Events, Session, Sessions, Topics, WithNodeId};
use quorate_common::admin_types::node::{
    self, Alert, Client, NodeSessionReport, NodeStatus, Page, Subscription,
};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Merges the active alerts of all nodes. Of duplicate alerts, the one that started first is kept.
pub(super) fn alerts(responses: &MemberResponses<NodeStatus>) -> Vec<WithNodeId<Alert>> {
    let mut alerts: BTreeMap<(&str, &str), WithNodeId<Alert>> = BTreeMap::new();
    for (node, status) in responses.iter() {
        for alert in &status.alerts {
            // The affected node is part of the key, so alerts about different nodes stay separate.
            let key = (alert.alert.as_str(), alert.about.as_str());
            if alerts.get(&key).is_none_or(|earliest| alert.since_ms < earliest.since_ms) {
                alerts.insert(key, WithNodeId { item: alert.clone(), node: node.0 });
            }
        }
    }
    alerts.into_values().collect()
}

/// Merges the connected clients of all nodes, sorted by the numeric field `sort` (descending), then
/// by client identifier.
pub(super) fn clients(
    responses: MemberResponses<Page<VerbatimJson<Client>>>,
    sort: &str,
    limit: usize,
) -> Clients {
    let total = responses.values().map(|page| page.total).sum();
    let mut clients: Vec<_> =
        responses.into_iter().flat_map(|(node, page)| from_node(node, page.rows)).collect();
    clients.sort_by_cached_key(|row| (Reverse(row.item.number(sort)), row.client.clone()));
    clients.truncate(limit);
    Clients { total, clients }
}

/// Merges sessions, summing each session's queues over all shard leaders. Longest queues first.
pub(super) fn sessions(
    responses: MemberResponses<Page<NodeSessionReport>>,
    limit: usize,
    is_complete: bool,
) -> Sessions {
    let mut total: u64 = responses.values().map(|page| page.total).sum();
    let mut merged: BTreeMap<String, NodeSessionReport> = BTreeMap::new();
    for part in responses.into_values().flat_map(|page| page.rows) {
        total = total.saturating_sub(merged.contains_key(&part.client).into());
        let session = merged.entry(part.client).or_default();
        session.home = session.home.take().or(part.home);
        session.messages += part.messages;
        session.bytes += part.bytes;
    }
    let to_row = |(client, NodeSessionReport { home, messages, bytes, .. })| Session {
        client,
        messages,
        bytes,
        home: home.unwrap_or_default(),
    };
    let mut sessions: Vec<Session> = merged.into_iter().map(to_row).collect();
    // The sort is stable, so sessions with equal queues stay ordered by client identifier.
    sessions.sort_by_key(|session| Reverse(session.messages));
    sessions.truncate(limit);
    Sessions { total, sessions, is_complete: Some(is_complete) }
}

/// Merges retained messages, sorted by topic, and topic filters, sorted by subscriber count
/// (descending).
pub(super) fn topics(responses: MemberResponses<node::Topics>, limit: usize, is_complete: bool) -> Topics {
    let retained_total = responses.values().map(|topics| topics.retained.total).sum();
    let mut subscriptions_total: u64 = responses.values().map(|topics| topics.subscriptions.total).sum();
    let mut retained = Vec::new();
    let mut filters: BTreeMap<String, u64> = BTreeMap::new();
    for topics in responses.into_values() {
        retained.extend(topics.retained.rows);
        for row in topics.subscriptions.rows {
            subscriptions_total =
                subscriptions_total.saturating_sub(filters.contains_key(&row.filter).into());
            *filters.entry(row.filter).or_default() += row.subscribers;
        }
    }
    retained.sort_by_cached_key(|message| (message.topic.starts_with('$'), message.topic.clone()));
    retained.truncate(limit);
    let mut subscriptions: Vec<_> =
        filters.into_iter().map(|(filter, subscribers)| Subscription { filter, subscribers }).collect();
    subscriptions.sort_by_key(|row| Reverse(row.subscribers));
    subscriptions.truncate(limit);
    Topics { retained_total, retained, subscriptions_total, subscriptions, is_complete }
}

/// Merges the events of all nodes in time order, and includes each node's last sequence number.
pub(super) fn events(responses: MemberResponses<node::Events>) -> Events {
    let mut merged = Events::default();
    for (node, response) in responses {
        merged.last.insert(node.0, response.last);
        merged.events.extend(from_node(node, response.events));
    }
    merged.events.sort_by_key(|event| event.time_ms);
    merged
}

/// Marks each of `items` as coming from `node`.
pub(super) fn from_node<T>(node: NodeId, items: Vec<VerbatimJson<T>>) -> impl Iterator<Item = WithNodeId<T>> {
    items.into_iter().map(move |item| WithNodeId { item, node: node.0 })
}

#[cfg(test)]
mod tests {
    use super::{MemberResponses, NodeId, alerts, clients, events, sessions, topics};
    use quorate_common::admin_types::to_json;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    fn responses<T: DeserializeOwned>(bodies: [Value; 2]) -> MemberResponses<T> {
        let bodies = bodies.map(|body| serde_json::from_value(body).expect("a valid response"));
        [NodeId(1), NodeId(2)].into_iter().zip(bodies).collect()
    }

    #[test]
    fn session_queues_are_summed_across_leaders() {
        let session = |client: &str, home: Value, messages: u64| json!({ "client": client, "home": home, "messages": messages, "bytes": 1 });
        let home = json!({ "shard": 3, "connected_to": null, "subscriptions": 2, "expires_in_s": 9 });
        let bodies = [
            json!({ "total": 1, "first": [session("a", Value::Null, 5)] }),
            json!({ "total": 2, "first": [session("a", home, 2), session("b", Value::Null, 6)] }),
        ];
        let expected = json!({ "total": 2, "is_complete": true, "sessions": [
            { "client": "a", "messages": 7, "bytes": 2, "user": null, "shard": 3,
              "connected_to": null, "subscriptions": 2, "expires_in_s": 9 },
            { "client": "b", "messages": 6, "bytes": 1, "user": null, "shard": null,
              "connected_to": null, "subscriptions": null, "expires_in_s": null },
        ] });
        assert_eq!(to_json(&sessions(responses(bodies), 10, true)), expected);
    }

    #[test]
    fn clients_and_subscriptions_are_merged_across_nodes() {
        let client = |name: &str, sent: u64| json!({ "client": name, "bytes_sent": sent });
        let bodies = [
            json!({ "total": 7, "first": [client("b", 1), client("c", 9)] }),
            json!({ "total": 1, "first": [client("a", 5)] }),
        ];
        for (sort, expected) in [("client", ["a", "b"]), ("bytes_sent", ["c", "a"])] {
            let merged = clients(responses(bodies.clone()), sort, 2);
            assert_eq!(merged.total, 8);
            assert_eq!(merged.clients.iter().map(|row| row.client.as_str()).collect::<Vec<_>>(), expected);
        }
        let body = json!({ "subscriptions": { "total": 1, "first": [{ "filter": "x", "subscribers": 2 }] } });
        let merged = topics(responses([body.clone(), body]), 10, true);
        assert_eq!((merged.subscriptions_total, merged.subscriptions[0].subscribers), (1, 4));
    }

    #[test]
    fn unknown_fields_pass_through_and_missing_fields_stay_absent() {
        let row = json!({ "future": [1], "user": null, "time_ms": "another type" });
        let relayed = json!([{ "future": [1], "user": null, "time_ms": "another type", "node": 2 }]);
        let empty = || json!({});
        let merged = clients(responses([empty(), json!({ "first": [row] })]), "", 10);
        assert_eq!(to_json(&merged), json!({ "total": 0, "clients": relayed }));
        let merged = alerts(&responses([empty(), json!({ "alerts": [row], "health": 7 })]));
        assert_eq!(to_json(&merged), relayed);
        let merged = events(responses([empty(), json!({ "events": [row], "last": 4 })]));
        assert_eq!(to_json(&merged), json!({ "events": relayed, "last": { "1": null, "2": 4 } }));
        let merged = topics(responses([empty(), json!({ "retained": { "first": [row] } })]), 10, true);
        assert_eq!(to_json(&merged.retained), json!([row]));
    }
}
