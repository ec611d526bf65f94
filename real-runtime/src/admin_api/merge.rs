//! Merges the JSON responses of several nodes. A node may run another version, so unknown fields
//! pass through and missing fields count as empty or zero.

use broker_core::ids::NodeId;
use serde_json::{Map, Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The JSON response of each node.
pub(super) type Answers = BTreeMap<NodeId, Value>;

/// Merges the active alerts of all nodes. Of duplicate alerts, the one that started first is kept.
pub(super) fn alerts(answers: &Answers) -> Vec<Value> {
    let mut alerts: BTreeMap<(&str, &str), Value> = BTreeMap::new();
    for (node, answer) in answers {
        for alert in answer["alerts"].as_array().into_iter().flatten() {
            let text = |name: &str| alert[name].as_str().unwrap_or_default();
            // The subject is part of the key, so alerts about different nodes stay separate.
            let key = (text("alert"), text("about"));
            let mut own = alert.clone();
            own["node"] = json!(node.0);
            let known = alerts.entry(key).or_insert_with(|| own.clone());
            if own["since_ms"].as_u64() < known["since_ms"].as_u64() {
                *known = own;
            }
        }
    }
    alerts.into_values().collect()
}

/// Merges the connected clients of all nodes, sorted by the numeric field `sort` (descending), then
/// by client identifier.
pub(super) fn clients(answers: &Answers, sort: &str, limit: usize) -> Value {
    let mut clients = Vec::new();
    for (node, answer) in answers {
        for client in rows(answer) {
            let mut client = client.clone();
            client["node"] = json!(node.0);
            clients.push(client);
        }
    }
    let name = |client: &Value| client["client"].as_str().unwrap_or_default().to_owned();
    clients.sort_by_cached_key(|client| (Reverse(client[sort].as_u64()), name(client)));
    clients.truncate(limit);
    json!({ "total": total(answers), "clients": clients })
}

/// Merges sessions, summing each session's queues over all shard leaders. Longest queues first.
pub(super) fn sessions(answers: &Answers, limit: usize) -> Value {
    let mut sessions: BTreeMap<&str, (Option<&Value>, u64, u64)> = BTreeMap::new();
    let mut twice = 0;
    for session in answers.values().flat_map(rows) {
        let name = session["client"].as_str().unwrap_or_default();
        let number = |name: &str| session[name].as_u64().unwrap_or_default();
        twice += u64::from(sessions.contains_key(name));
        let (home, messages, bytes) = sessions.entry(name).or_default();
        *home = home.or(Some(&session["home"]).filter(|home| home.is_object()));
        (*messages, *bytes) = (*messages + number("messages"), *bytes + number("bytes"));
    }
    let mut sessions: Vec<_> = sessions.into_iter().collect();
    sessions.sort_by_key(|(name, (_, messages, _))| (Reverse(*messages), *name));
    let row = |(client, (home, messages, bytes)): &(&str, (Option<&Value>, u64, u64))| {
        let of_home = |name: &str| home.map(|home| &home[name]);
        json!({
            "client": client,
            "messages": messages,
            "bytes": bytes,
            "user": of_home("user"),
            "shard": of_home("shard"),
            "connected_to": of_home("connected_to"),
            "subscriptions": of_home("subscriptions"),
            "expires_in_s": of_home("expires_in_s"),
        })
    };
    let rows: Vec<Value> = sessions.iter().take(limit).map(row).collect();
    json!({ "total": total(answers).saturating_sub(twice), "sessions": rows })
}

/// Merges retained messages, sorted by topic, and topic filters, sorted by subscriber count
/// (descending).
pub(super) fn topics(answers: &Answers, limit: usize) -> Value {
    let part = |name: &str| -> Answers {
        answers.iter().map(|(node, answer)| (*node, answer[name].clone())).collect()
    };
    let (kept, subscribed) = (part("retained"), part("subscriptions"));
    let mut retained: Vec<&Value> = kept.values().flat_map(rows).collect();
    retained.sort_by_key(|message| {
        let topic = message["topic"].as_str().unwrap_or_default();
        (topic.starts_with('$'), topic)
    });
    retained.truncate(limit);
    let mut filters: BTreeMap<&str, u64> = BTreeMap::new();
    let mut twice = 0;
    for row in subscribed.values().flat_map(rows) {
        let filter = row["filter"].as_str().unwrap_or_default();
        twice += u64::from(filters.contains_key(filter));
        *filters.entry(filter).or_default() += row["subscribers"].as_u64().unwrap_or_default();
    }
    let mut filters: Vec<_> = filters.into_iter().collect();
    filters.sort_by_key(|(filter, subscribers)| (Reverse(*subscribers), *filter));
    let filters = filters.iter().take(limit);
    let filters =
        filters.map(|(filter, subscribers)| json!({ "filter": filter, "subscribers": subscribers }));
    json!({
        "retained_total": total(&kept),
        "retained": retained,
        "subscriptions_total": total(&subscribed).saturating_sub(twice),
        "subscriptions": filters.collect::<Vec<_>>(),
    })
}

/// Merges the events of all nodes in time order, and includes each node's last sequence number.
pub(super) fn events(answers: &Answers) -> Value {
    let (mut events, mut last) = (Vec::new(), Map::new());
    for (node, answer) in answers {
        last.insert(node.0.to_string(), answer["last"].clone());
        for event in answer["events"].as_array().into_iter().flatten() {
            let mut event = event.clone();
            event["node"] = json!(node.0);
            events.push(event);
        }
    }
    events.sort_by_key(|event| event["time_ms"].as_u64());
    json!({ "events": events, "last": last })
}

fn rows(answer: &Value) -> impl Iterator<Item = &Value> {
    answer["first"].as_array().into_iter().flatten()
}

fn total(answers: &Answers) -> u64 {
    answers.values().filter_map(|answer| answer["total"].as_u64()).sum()
}

#[cfg(test)]
mod tests {
    use super::{Answers, NodeId, clients, sessions, topics};
    use serde_json::{Value, json};

    fn answers(answers: [Value; 2]) -> Answers {
        [NodeId(1), NodeId(2)].into_iter().zip(answers).collect()
    }

    #[test]
    fn session_queues_are_summed_across_leaders() {
        let session = |home: Value, messages: u64| json!({ "client": "a", "home": home, "messages": messages, "bytes": 1 });
        let home = json!({ "shard": 3, "connected_to": null, "subscriptions": 2, "expires_in_s": 9 });
        let merged = sessions(
            &answers([
                json!({ "total": 1, "first": [session(Value::Null, 5)] }),
                json!({ "total": 2, "first": [session(home, 2), { "client": "b", "home": null, "messages": 6, "bytes": 1 }] }),
            ]),
            10,
        );
        assert_eq!((&merged["total"], &merged["sessions"][0]["messages"]), (&json!(2), &json!(7)));
        assert_eq!(
            (&merged["sessions"][0]["shard"], &merged["sessions"][1]["client"]),
            (&json!(3), &json!("b"))
        );
    }

    #[test]
    fn clients_and_subscriptions_are_merged_across_nodes() {
        let client = |name: &str, sent: u64| json!({ "client": name, "bytes_sent": sent });
        let both = answers([
            json!({ "total": 7, "first": [client("b", 1), client("c", 9)] }),
            json!({ "total": 1, "first": [client("a", 5)] }),
        ]);
        let names = |sort| {
            let found = clients(&both, sort, 2);
            let names =
                found["clients"].as_array().expect("a list").iter().map(|client| client["client"].clone());
            (found["total"].clone(), names.collect::<Vec<_>>())
        };
        assert_eq!(names("client"), (json!(8), vec![json!("a"), json!("b")]));
        assert_eq!(names("bytes_sent"), (json!(8), vec![json!("c"), json!("a")]));
        let filters = json!({ "retained": { "total": 0, "first": [] }, "subscriptions": { "total": 1, "first": [{ "filter": "x", "subscribers": 2 }] } });
        let found = topics(&answers([filters.clone(), filters]), 10);
        assert_eq!(
            (&found["subscriptions_total"], &found["subscriptions"][0]["subscribers"]),
            (&json!(1), &json!(4))
        );
    }
}
