//! The routes for silence rules and the presence topics.

use super::commit::{commit, parse_filter};
use crate::admin_api::activity::anti_entropy::Flush;
use crate::admin_api::activity::{cluster_time_ms, records};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::Call;
use crate::admin_api::v1::error::ApiError;
use broker_core::TopicName;
use broker_core::internal::activity::RULES_MAX;
use quorate_common::admin_types::to_json;
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::access::SettingsChanged;
use quorate_common::admin_types::v1::devices::{
    Forgotten, NewSilenceRule, PresenceTopics, SilenceQuery, SilenceRuleStatus,
};
use quorate_node::access::monitoring::{self, StoredSilenceRule};
use serde_json::json;

type Changed = Result<Json<SettingsChanged>, ApiError>;

pub(in crate::admin_api::v1) async fn list_rules(
    call: Call,
    (): (),
    (): (),
) -> Result<Json<List<SilenceRuleStatus>>, ApiError> {
    let is_complete = call.server.activity.refresh(call.cluster(), Flush::Nothing).await;
    let silence = &records(call.node()).silence;
    let active: Vec<String> = silence.silent_topics().map(str::to_owned).collect();
    let rules = silence.rules().map(|(rule, topics)| {
        let filter = rule.filter.as_str().to_owned();
        let matches = |name: &&String| {
            **name == filter
                || TopicName::parse(name.as_str().into()).is_ok_and(|topic| rule.filter.matches(&topic))
        };
        let silent = active.iter().filter(matches).cloned().collect();
        SilenceRuleStatus { filter, after_s: rule.after_ms / 1_000, topics: topics as u64, silent }
    });
    let items: Vec<_> = rules.collect();
    Ok(Json(List { total: items.len() as u64, items, next_cursor: None, is_complete }))
}

pub(in crate::admin_api::v1) async fn set_rule(
    call: Call,
    (): (),
    Json(rule): Json<NewSilenceRule>,
) -> Changed {
    let (filter, after_s) = (parse_filter(&call, &rule.filter)?, rule.after_s);
    if after_s == 0 {
        return Err(ApiError::bad_request("`after_s` must be at least 1"));
    }
    call.audit(json!({ "after_s": after_s }));
    let now_ms = cluster_time_ms(call.node());
    let changed = commit(&call, |_, settings, _| {
        let rules = monitoring::silence_rules(settings);
        let since_ms = match rules.iter().find(|rule| rule.filter == filter) {
            Some(rule) => rule.since_ms,
            None if rules.len() < RULES_MAX => now_ms,
            None => {
                let why = format!("there are {RULES_MAX} silence rules already; combine some with wildcards");
                return Err(ApiError::bad_request(why));
            }
        };
        Ok(vec![monitoring::silence_entry(&filter, Some(StoredSilenceRule { after_s, since_ms }))])
    });
    changed.await.map(Json)
}

pub(in crate::admin_api::v1) async fn remove_rule(call: Call, query: SilenceQuery, (): ()) -> Changed {
    let filter = parse_filter(&call, &query.filter)?;
    let changed = commit(&call, |_, settings, _| {
        match monitoring::silence_rules(settings).iter().any(|rule| rule.filter == filter) {
            true => Ok(vec![monitoring::silence_entry(&filter, None)]),
            false => {
                Err(ApiError::not_found("no silence rule has this filter; see `quorate topics watched`"))
            }
        }
    });
    changed.await.map(Json)
}

pub(in crate::admin_api::v1) async fn forget(
    call: Call,
    query: SilenceQuery,
    (): (),
) -> Result<Json<Forgotten>, ApiError> {
    let filter = parse_filter(&call, &query.filter)?;
    let is_complete = call.server.activity.refresh(call.cluster(), Flush::Nothing).await;
    let count = records(call.node()).silence.forget(&filter);
    if count == 0 {
        return Err(ApiError::missing("watched topic matches this filter", is_complete));
    }
    call.server.activity_file.save_now().await;
    Ok(Json(Forgotten { forgotten: count as u64 }))
}

pub(in crate::admin_api::v1) async fn show_presence(
    call: Call,
    (): (),
    (): (),
) -> Result<Json<PresenceTopics>, ApiError> {
    Ok(Json(PresenceTopics { enabled: monitoring::has_presence_topics(&call.node().borrow().settings()) }))
}

pub(in crate::admin_api::v1) async fn set_presence(
    call: Call,
    (): (),
    Json(presence): Json<PresenceTopics>,
) -> Changed {
    call.audit(to_json(&presence));
    commit(&call, |_, _, _| Ok(vec![monitoring::presence_entry(presence.enabled)])).await.map(Json)
}
