//! The routes for the rules that check the values of archived readings.

use super::readings::{collect, start};
use crate::admin_api::archive::queries::QueryKind;
use crate::admin_api::archive::{now_ms, policy};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use crate::admin_api::v1::handlers::access::commit::{commit, parse_filter};
use broker_core::auth::Permissions;
use broker_core::internal::archive::ArchivePolicy;
use broker_core::internal::values::{ActiveRule, RuleSet, VALUE_RULES_MAX, ValueAlert};
use hyper::StatusCode;
use quorate_common::admin_types::to_json;
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::access::SettingsChanged;
use quorate_common::admin_types::v1::values::{ValuePreview, ValueRule, ValueRuleQuery, ValueRuleStatus};
use quorate_common::escape::shell_word;
use quorate_common::filter_sets;
use quorate_node::observability::alert_source::AlertMetricsSource as _;
use serde_json::json;
use std::rc::Rc;

const NO_DESTINATION: &str =
    "there is no alert destination, so nobody is notified; add one with `quorate alerts destinations set`";

pub(in crate::admin_api::v1) async fn list(
    call: ApiCall,
    (): (),
    (): (),
) -> Result<Json<List<ValueRuleStatus>>, ApiError> {
    let (RuleSet { rules, unreadable }, policy) = (rules(&call), policy(call.node()).unwrap_or_default());
    let mut node = call.node().borrow_mut();
    let alerter = node.alerter().as_ref();
    let items = Vec::from_iter(rules.iter().map(|active| {
        let suffix = active.rule.subject("");
        let topics = |alert: ValueAlert| {
            let subjects = alerter.into_iter().flat_map(|alerter| alerter.firing_subjects(alert.name()));
            let topics = subjects.filter_map(|subject| subject.strip_suffix(&suffix));
            topics.filter(|topic| active.matches(topic)).map(str::to_owned).collect()
        };
        ValueRuleStatus {
            rule: active.rule.clone(),
            limit: active.rule.describe_limit(),
            is_archived: active.is_archived(&policy),
            out_of_range: topics(ValueAlert::OutOfRange),
            unreadable: topics(ValueAlert::Unreadable),
        }
    }));
    Ok(Json(List { total: items.len() as u64, items, next_cursor: None, is_complete: unreadable == 0 }))
}

pub(in crate::admin_api::v1) async fn set(
    call: ApiCall,
    (): (),
    Json(rule): Json<ValueRule>,
) -> Result<Json<SettingsChanged>, ApiError> {
    let new = validate(rule)?;
    call.audit(to_json(&new.rule));
    let mut changed = commit(&call, |_, settings, changed| {
        check_archived(&new, ArchivePolicy::of(settings))?;
        let rules = RuleSet::of(settings).rules;
        match rules
            .iter()
            .map(|it| &it.rule)
            .find(|it| it.filter == new.rule.filter && it.field == new.rule.field)
        {
            Some(old) if *old == new.rule => return Ok(Vec::new()),
            Some(old) => {
                let limit = old.describe_limit();
                let note = format!("this replaces the rule with the same filter and field ({limit})");
                changed.warnings.push(note);
                let is_kept = |old: &&String| new.rule.except.iter().any(|new| filter_sets::covers(new, old));
                let removed = old.except.iter().filter(|old| !is_kept(old));
                changed.warnings.extend(removed.map(|old| format!("the rule no longer excludes {old}")));
            }
            None if rules.len() < VALUE_RULES_MAX => {}
            None => {
                let why =
                    format!("there are {VALUE_RULES_MAX} value rules already; combine some with wildcards");
                return Err(ApiError::bad_request(why));
            }
        }
        Ok(vec![new.entry()])
    })
    .await?;
    changed.warnings.extend(warn_without_destination(&call));
    Ok(Json(changed))
}

pub(in crate::admin_api::v1) async fn remove(
    call: ApiCall,
    ValueRuleQuery { filter, field }: ValueRuleQuery,
    (): (),
) -> Result<Json<SettingsChanged>, ApiError> {
    parse_filter(&call, &filter)?;
    call.audit(json!({ "field": field }));
    let changed = commit(&call, |_, settings, _| {
        let rules = RuleSet::of(settings).rules;
        let is_selected =
            |it: &&ValueRule| it.filter == filter && field.iter().all(|field| it.field == *field);
        let selected = rules.iter().map(|it| &it.rule).filter(is_selected);
        let entries = Vec::from_iter(selected.map(|it| (ValueRule::key(&it.filter, &it.field), None)));
        let selection = if field.is_some() { "filter and field" } else { "filter" };
        match entries.is_empty() {
            true => Err(ApiError::not_found(format!(
                "no value rule has this {selection}; see `quorate topics watched`"
            ))),
            false => Ok(entries),
        }
    });
    changed.await.map(Json)
}

pub(in crate::admin_api::v1) async fn preview(
    mut call: ApiCall,
    (): (),
    Json(rule): Json<ValueRule>,
) -> Result<Json<ValuePreview>, ApiError> {
    let rule = validate(rule)?;
    check_archived(&rule, policy(call.node()))?;
    // The route needs the admin role.
    call.permissions = Rc::new(Permissions::all());
    let (stream, lack) = start(&call, QueryKind::Values(rule.rule), true).await?;
    let mut preview: ValuePreview = collect(stream).await?;
    preview.warnings.extend(lack.into_iter().chain(warn_without_destination(&call)));
    Ok(Json(preview))
}

/// A warning for each rule whose topics are not archived.
pub(super) fn warn_of_unarchived(call: &ApiCall) -> Vec<String> {
    let (rules, policy) = (rules(call).rules, policy(call.node()).unwrap_or_default());
    let unarchived = rules.iter().filter(|it| !it.is_archived(&policy));
    let warn = |it: &ValueRule| {
        format!(
            "the value rule for {} now checks nothing; remove it with `quorate topics unwatch`",
            it.subject(&it.filter)
        )
    };
    unarchived.map(|it| warn(&it.rule)).collect()
}

fn rules(call: &ApiCall) -> RuleSet {
    RuleSet::of(&call.node().borrow().settings())
}

fn validate(rule: ValueRule) -> Result<ActiveRule, ApiError> {
    ActiveRule::new(rule, now_ms()).map_err(|error| ApiError::bad_request(error.to_string()))
}

fn check_archived(rule: &ActiveRule, policy: Option<ArchivePolicy>) -> Result<(), ApiError> {
    if policy.is_some_and(|policy| rule.is_archived(&policy)) {
        return Ok(());
    }
    let why = format!(
        "values are checked in the archive, and none of its filters covers these topics; first run \
         `quorate archive add {}`",
        shell_word(&rule.rule.filter)
    );
    Err(ApiError::new(StatusCode::CONFLICT, why))
}

fn warn_without_destination(call: &ApiCall) -> Option<String> {
    call.node().borrow().alert_destinations().is_empty().then(|| NO_DESTINATION.to_owned())
}
