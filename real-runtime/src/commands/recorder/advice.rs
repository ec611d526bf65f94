//! Warns of probable mistakes in a setup: a filter that matches nothing, a queue that is left behind, and an
//! upgrade of QoS 0 that is no longer needed.

use super::login::is_generated;
use super::report::warn;
use crate::commands::admin::api::{ApiClient, with_query};
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::devices::TopicNode;
use quorate_common::admin_types::v1::messages::Qos0Upgrade;
use quorate_common::admin_types::v1::sessions::{SessionDetails, SessionSummary};
use quorate_common::error::Failure;
use quorate_common::escape::shell_word;
use quorate_common::filter_sets::{covers, intersect};
use quorate_common::noun::counted;
use serde::de::IgnoredAny;
use std::collections::BTreeSet;

/// The search for a matching topic ends without a verdict after this many requests.
const REQUESTS_MAX: usize = 200;
/// The most topics of one level, and the most sessions, that are examined.
const ITEMS_MAX: usize = 1_000;

/// Warns of each filter that matches neither a recent topic nor a retained message.
pub(super) fn check_filters(api: &mut ApiClient, filters: &BTreeSet<String>) -> Result<(), Failure> {
    let roots = api.list::<TopicNode>("/topics", Some(ITEMS_MAX))?.items;
    let roots: Vec<_> =
        roots.iter().map(|node| node.topic.as_str()).filter(|it| !it.starts_with('$')).collect();
    let has_retained = |api: &mut ApiClient, filter: &str| {
        let list = api.list::<IgnoredAny>(&with_query("/retained", &[("filter", filter)]), Some(1));
        list.map(|list| !list.items.is_empty())
    };
    // Before the first message, a right filter matches nothing either.
    if roots.is_empty() && !has_retained(api, "#")? {
        return Ok(());
    }
    for filter in filters.iter().filter(|filter| !filter.starts_with('$')) {
        if !may_match(api, filter)? && !has_retained(api, filter)? {
            warn(&format!(
                "{filter} matches no topic that the broker has seen; compare it with `quorate topics list`, \
                 and note that case matters, and that only `#` includes the levels below"
            ));
        }
    }
    Ok(())
}

/// Searches the topic tree. False only if it is certain that no topic matches.
fn may_match(api: &mut ApiClient, filter: &str) -> Result<bool, Failure> {
    let mut parents: Vec<Option<String>> = vec![None];
    for _ in 0..REQUESTS_MAX {
        let Some(parent) = parents.pop() else { return Ok(false) };
        let level: List<TopicNode> =
            api.list(&with_query("/topics", &[("parent", parent)]), Some(ITEMS_MAX))?;
        if !level.is_complete || level.next_cursor.is_some() {
            return Ok(true);
        }
        for node in level.items {
            let below = format!("{}/#", node.topic);
            let is_topic = node.value.is_some() || !node.has_children;
            if covers(filter, &below) || is_topic && covers(filter, &node.topic) {
                return Ok(true);
            }
            if node.has_children && intersect(filter, &below).is_some() {
                parents.push(Some(node.topic));
            }
        }
    }
    Ok(true)
}

/// Warns of each replicated upgrade of QoS 0 that overlaps `filters`. The setup of version 0.1.1 added those.
pub(super) fn check_qos0_upgrades(api: &mut ApiClient, filters: &BTreeSet<String>) -> Result<(), Failure> {
    let upgrades: List<Qos0Upgrade> = api.get("/qos0-upgrades")?;
    for Qos0Upgrade { filter } in upgrades.items {
        if filters.iter().any(|own| intersect(&filter, own).is_some()) {
            let word = shell_word(&filter);
            warn(&format!(
                "QoS 0 is upgraded on {filter} for all subscribers, so a device that was offline gets old QoS 0 \
                 commands. Once all members and recorders run this version, recorders do not need that. To remove \
                 it, run `quorate topics upgrade-qos0 {word} --remove`"
            ));
        }
    }
    Ok(())
}

/// The sessions with the longest queues.
pub(super) fn sessions(api: &mut ApiClient, search: Option<&str>) -> Result<Vec<SessionSummary>, Failure> {
    Ok(api.list(&with_query("/sessions", &[("search", search)]), Some(ITEMS_MAX))?.items)
}

/// Offers the queue of each absent recorder whose filters overlap `filters`.
pub(super) fn offer_queues(
    api: &mut ApiClient,
    client_id: &str,
    filters: &BTreeSet<String>,
) -> Result<(), Failure> {
    for session in sessions(api, None)? {
        let is_recorder = is_generated(&session.client) || session.user.as_deref().is_some_and(is_generated);
        if !is_recorder || session.connected_to.is_some() || session.client == client_id {
            continue;
        }
        let details: SessionDetails = api.get(&with_query("/session", &[("id", &session.client)]))?;
        let queued: Vec<_> = details.filters.iter().map(|it| it.filter.as_str()).collect();
        if queued.iter().any(|old| filters.iter().any(|new| intersect(old, new).is_some())) {
            // Any other identifier is a client's text, which must not become part of a command.
            let id = if is_generated(&session.client) { &session.client } else { "ID" };
            warn(&format!(
                "the recorder {:?} is absent, and the broker has queued {} of {} for it. If its database is \
                 lost, adopt that queue: repeat this command with a new file and `--client-id {id}`. To \
                 discard the queue, run `quorate sessions delete {id}`",
                session.client,
                counted(session.messages, "reading"),
                queued.join(", ")
            ));
        }
    }
    Ok(())
}
