//! The routes for device records and the topic tree.

use crate::admin_api::activity::anti_entropy::FlushScope;
use crate::admin_api::activity::{cluster_time_ms, records};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use quorate_common::admin_types::to_json;
use quorate_common::admin_types::v1::clients::IdQuery;
use quorate_common::admin_types::v1::devices::{
    Device, DeviceSummary, DevicesQuery, ForgetQuery, ForgetResult, TopicNode, TopicTreeQuery, TopicValue,
};
use quorate_common::admin_types::v1::messages::TopicQuery;
use quorate_common::admin_types::v1::{List, PageQuery, Role};
use quorate_node::queries::devices::DeviceView;
use quorate_node::queries::page::Pager;
use quorate_node::queries::search::SearchTerm;
use quorate_node::queries::topic_tree::{ListTopicLevel, ReadTopicValue};
use std::time::Duration;
use tokio::time::Instant;

/// The time for which a summary is reused. Each record adds a millisecond, which bounds the cost of polling.
const SUMMARY_LIFETIME: Duration = Duration::from_secs(3);

pub(in crate::admin_api::v1) async fn list(
    call: ApiCall,
    query: DevicesQuery,
    (): (),
) -> Result<Json<List<Device>>, ApiError> {
    let (search, pager) =
        (SearchTerm::parse(query.search)?, Pager::new(query.limit, query.cursor.as_deref())?);
    let flush = if pager.after.is_none() { FlushScope::All } else { FlushScope::Nothing };
    let is_complete = call.server.activity.refresh(call.cluster(), flush).await;
    Ok(Json(List { is_complete, ..with_view(&call, |view| view.list(search, query.state, &pager)) }))
}

pub(in crate::admin_api::v1) async fn problems(
    call: ApiCall,
    query: PageQuery,
    (): (),
) -> Result<Json<List<Device>>, ApiError> {
    let (search, pager) =
        (SearchTerm::parse(query.search)?, Pager::new(query.limit, query.cursor.as_deref())?);
    let flush = if pager.after.is_none() { FlushScope::All } else { FlushScope::Nothing };
    let is_complete = call.server.activity.refresh(call.cluster(), flush).await;
    Ok(Json(List { is_complete, ..with_view(&call, |view| view.problems(search, &pager)) }))
}

pub(in crate::admin_api::v1) async fn summary(
    call: ApiCall,
    (): (),
    (): (),
) -> Result<Json<DeviceSummary>, ApiError> {
    let cache = &call.server.device_summary;
    if let Some((summary, _)) = cache.get().filter(|(_, expiry)| Instant::now() < *expiry) {
        return Ok(Json(summary));
    }
    // Without their latest traffic, the devices of other members would seem silent.
    call.server.activity.refresh(call.cluster(), FlushScope::All).await;
    let (users, pager) = (call.node().borrow().password_users(), Pager::first(1));
    Ok(Json(with_view(&call, |view| {
        let unused_users = view.unused_users(&users, SearchTerm::default(), &pager).total;
        let summary = DeviceSummary { problems: view.problem_count() as u64, unused_users };
        let lifetime = SUMMARY_LIFETIME + Duration::from_millis(view.devices.iter().count() as u64);
        cache.set(Some((summary, Instant::now() + lifetime)));
        summary
    })))
}

pub(in crate::admin_api::v1) async fn unused_users(
    call: ApiCall,
    query: PageQuery,
    (): (),
) -> Result<Json<List<String>>, ApiError> {
    let (search, pager) =
        (SearchTerm::parse(query.search)?, Pager::new(query.limit, query.cursor.as_deref())?);
    let is_complete = call.server.activity.refresh(call.cluster(), FlushScope::Nothing).await;
    let users = call.node().borrow().password_users();
    Ok(Json(List { is_complete, ..with_view(&call, |view| view.unused_users(&users, search, &pager)) }))
}

pub(in crate::admin_api::v1) async fn forget(
    call: ApiCall,
    query: ForgetQuery,
    (): (),
) -> Result<Json<ForgetResult>, ApiError> {
    call.audit(to_json(&query));
    if query.id.is_some() == query.search.as_ref().is_some_and(|text| !text.is_empty()) {
        return Err(ApiError::bad_request("select the devices by either `id` or a non-empty `search`"));
    }
    let search = SearchTerm::parse(query.search)?;
    let is_complete = call.server.activity.refresh(call.cluster(), FlushScope::All).await;
    let names =
        with_view(&call, |view| query.id.map_or_else(|| view.matching(search), |id| view.group_of(&id)));
    if names.is_empty() {
        return Err(ApiError::missing("device matches", is_complete));
    }
    let now_ms = cluster_time_ms(call.node());
    for name in &names {
        records(call.node()).devices.forget(name, now_ms);
    }
    call.server.device_summary.set(None);
    call.server.activity_file.save_now().await;
    Ok(Json(ForgetResult { forgotten: names.len() as u64 }))
}

pub(in crate::admin_api::v1) async fn show(
    call: ApiCall,
    IdQuery { id }: IdQuery,
    (): (),
) -> Result<Json<Device>, ApiError> {
    let is_complete = call.server.activity.refresh(call.cluster(), FlushScope::Device(id.clone())).await;
    let device = with_view(&call, |view| view.get(&id));
    device.map(Json).ok_or_else(|| ApiError::missing("device has used this client identifier", is_complete))
}

pub(in crate::admin_api::v1) async fn list_topics(
    call: ApiCall,
    query: TopicTreeQuery,
    (): (),
) -> Result<Json<List<TopicNode>>, ApiError> {
    let (search, pager) =
        (SearchTerm::parse(query.search)?, Pager::new(query.limit, query.cursor.as_deref())?);
    let request = ListTopicLevel { parent: query.parent, search, pager };
    let members = call.cluster().read_all(&request).await;
    let mut list = request.merge(members.responses.into_values().flatten().collect());
    let access = call.payload_access();
    for node in &mut list.items {
        node.value.iter_mut().for_each(|value| access.redact_value(&node.topic, value));
    }
    Ok(Json(List { is_complete: members.has_all_members, ..list }))
}

pub(in crate::admin_api::v1) async fn show_topic(
    call: ApiCall,
    TopicQuery { topic }: TopicQuery,
    (): (),
) -> Result<Json<TopicValue>, ApiError> {
    let request = ReadTopicValue { topic, is_preview: call.role < Role::Admin };
    let members = call.cluster().read_all(&request).await;
    let newest = members.responses.into_values().flatten().max_by_key(|value| value.time_ms);
    let mut value = newest
        .ok_or_else(|| ApiError::missing("message was recorded on this topic", members.has_all_members))?;
    call.payload_access().redact_value(&request.topic, &mut value);
    Ok(Json(value))
}

pub(super) fn with_view<T>(call: &ApiCall, read: impl FnOnce(&DeviceView<'_>) -> T) -> T {
    let mut reachable = call.cluster().connected_peers();
    reachable.push(call.cluster().own_id());
    let now_ms = cluster_time_ms(call.node());
    let stale = call.server.activity.stale_members();
    read(&DeviceView { devices: &records(call.node()).devices, reachable: &reachable, stale: &stale, now_ms })
}
