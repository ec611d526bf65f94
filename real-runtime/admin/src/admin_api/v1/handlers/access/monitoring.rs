//! The routes for silence rules and the presence topics.

use super::commit::{ChangeReply, commit, parse_filter, parse_filter_in};
use crate::admin_api::activity::anti_entropy::FlushScope;
use crate::admin_api::activity::{cluster_time_ms, records};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use crate::alerts::silent_topics;
use broker_core::TopicName;
use broker_core::internal::activity::{RULES_MAX, SilenceRule};
use quorate_common::admin_types::to_json;
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::devices::{
    ForgetResult, NewSilenceRule, PresenceTopics, SilenceQuery, SilenceRuleStatus,
};
use quorate_node::access::monitoring;
use serde_json::json;

/// Each new topic is compared with every exclusion.
const EXCLUSIONS_MAX: usize = 32;

pub(in crate::admin_api::v1) async fn list_rules(
    call: ApiCall,
    (): (),
    (): (),
) -> Result<Json<List<SilenceRuleStatus>>, ApiError> {
    let is_complete = call.server.activity.refresh(call.cluster(), FlushScope::Nothing).await;
    let now_ms = cluster_time_ms(call.node());
    let active = silent_topics(&mut *call.node().borrow_mut(), now_ms);
    let silence = &records(call.node()).silence;
    let rules = silence.rules().map(|(rule, topics)| {
        let filter = rule.filter.as_str().to_owned();
        let matches = |name: &&String| {
            **name == filter || (TopicName::parse(name.as_str().into()).is_ok() && rule.matches(name))
        };
        let silent = active.iter().filter(matches).cloned().collect();
        let except = rule.except.iter().map(|filter| filter.as_str().to_owned()).collect();
        SilenceRuleStatus { filter, except, after_s: rule.after_ms / 1_000, topics: topics as u64, silent }
    });
    let items: Vec<_> = rules.collect();
    Ok(Json(List { total: items.len() as u64, items, next_cursor: None, is_complete }))
}

pub(in crate::admin_api::v1) async fn set_rule(
    call: ApiCall,
    (): (),
    Json(NewSilenceRule { filter, except, after_s }): Json<NewSilenceRule>,
) -> ChangeReply {
    let filter = parse_filter(&call, &filter)?;
    if after_s == 0 {
        return Err(ApiError::bad_request("`after_s` must be at least 1"));
    }
    if except.len() > EXCLUSIONS_MAX {
        let why = format!("`except` has more than {EXCLUSIONS_MAX} filters; combine some with wildcards");
        return Err(ApiError::bad_request(why));
    }
    let rule = SilenceRule {
        filter,
        except: except.iter().map(|text| parse_filter_in("except", text)).collect::<Result<_, _>>()?,
        after_ms: u64::from(after_s) * 1_000,
        since_ms: cluster_time_ms(call.node()),
    };
    call.audit(json!({ "after_s": after_s, "except": (!except.is_empty()).then_some(&except) }));
    if rule.excludes_all(&rule.filter) {
        return Err(ApiError::bad_request("`except` excludes every topic of `filter`"));
    }
    let changed = commit(&call, |_, settings, changed| {
        let rules = monitoring::silence_rules(settings);
        let since_ms = match rules.iter().find(|old| old.filter == rule.filter) {
            Some(old) if old.except.iter().all(|filter| rule.excludes_all(filter)) => old.since_ms,
            // The members have not exchanged the messages of the excluded topics, so their pauses begin now.
            Some(old) => {
                let removed = old.except.iter().filter(|filter| !rule.excludes_all(filter));
                let notes = removed.map(|filter| format!("the rule no longer excludes {}", filter.as_str()));
                changed.warnings.extend(notes);
                rule.since_ms
            }
            None if rules.len() < RULES_MAX => rule.since_ms,
            None => {
                let why = format!("there are {RULES_MAX} silence rules already; combine some with wildcards");
                return Err(ApiError::bad_request(why));
            }
        };
        Ok(vec![monitoring::silence_entry(&rule.filter, Some(&SilenceRule { since_ms, ..rule.clone() }))])
    });
    changed.await.map(Json)
}

pub(in crate::admin_api::v1) async fn remove_rule(call: ApiCall, query: SilenceQuery, (): ()) -> ChangeReply {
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
    call: ApiCall,
    query: SilenceQuery,
    (): (),
) -> Result<Json<ForgetResult>, ApiError> {
    let filter = parse_filter(&call, &query.filter)?;
    let is_complete = call.server.activity.refresh(call.cluster(), FlushScope::Nothing).await;
    let count = records(call.node()).silence.forget(&filter);
    if count == 0 {
        return Err(ApiError::missing("watched topic matches this filter", is_complete));
    }
    call.server.activity_file.save_now().await;
    Ok(Json(ForgetResult { forgotten: count as u64 }))
}

pub(in crate::admin_api::v1) async fn show_presence(
    call: ApiCall,
    (): (),
    (): (),
) -> Result<Json<PresenceTopics>, ApiError> {
    Ok(Json(PresenceTopics { enabled: monitoring::has_presence_topics(&call.node().borrow().settings()) }))
}

pub(in crate::admin_api::v1) async fn set_presence(
    call: ApiCall,
    (): (),
    Json(presence): Json<PresenceTopics>,
) -> ChangeReply {
    call.audit(to_json(&presence));
    commit(&call, |_, _, _| Ok(vec![monitoring::presence_entry(presence.enabled)])).await.map(Json)
}
