//! The routes for device records and the topic tree.

use crate::admin_api::activity::anti_entropy::Flush;
use crate::admin_api::activity::{cluster_time_ms, records};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::Call;
use crate::admin_api::v1::error::ApiError;
use quorate_common::admin_types::v1::clients::IdQuery;
use quorate_common::admin_types::v1::devices::{Device, DevicesQuery, TopicNode, TopicTreeQuery, TopicValue};
use quorate_common::admin_types::v1::messages::TopicQuery;
use quorate_common::admin_types::v1::{List, Role};
use quorate_node::queries::devices::DeviceView;
use quorate_node::queries::page::Pager;
use quorate_node::queries::search::Search;
use quorate_node::queries::topic_tree::{ListTopicLevel, ReadTopicValue};

pub(in crate::admin_api::v1) async fn list(
    call: Call,
    query: DevicesQuery,
    (): (),
) -> Result<Json<List<Device>>, ApiError> {
    let (search, pager) = (Search::parse(query.search)?, Pager::new(query.limit, query.cursor.as_deref())?);
    let flush = if pager.after.is_none() { Flush::All } else { Flush::Nothing };
    let is_complete = call.server.activity.refresh(call.cluster(), flush).await;
    Ok(Json(List { is_complete, ..with_view(&call, |view| view.list(search, query.state, &pager)) }))
}

pub(in crate::admin_api::v1) async fn show(
    call: Call,
    IdQuery { id }: IdQuery,
    (): (),
) -> Result<Json<Device>, ApiError> {
    let is_complete = call.server.activity.refresh(call.cluster(), Flush::Device(id.clone())).await;
    let device = with_view(&call, |view| view.get(&id));
    device.map(Json).ok_or_else(|| ApiError::missing("device has used this client identifier", is_complete))
}

pub(in crate::admin_api::v1) async fn list_topics(
    call: Call,
    query: TopicTreeQuery,
    (): (),
) -> Result<Json<List<TopicNode>>, ApiError> {
    let (search, pager) = (Search::parse(query.search)?, Pager::new(query.limit, query.cursor.as_deref())?);
    let request = ListTopicLevel { parent: query.parent, search, pager };
    let members = call.cluster().read_all(&request).await;
    let list = request.merge(members.responses.into_values().flatten().collect());
    Ok(Json(List { is_complete: members.has_all_members, ..list }))
}

pub(in crate::admin_api::v1) async fn show_topic(
    call: Call,
    TopicQuery { topic }: TopicQuery,
    (): (),
) -> Result<Json<TopicValue>, ApiError> {
    let members =
        call.cluster().read_all(&ReadTopicValue { topic, is_preview: call.role < Role::Admin }).await;
    let newest = members.responses.into_values().flatten().max_by_key(|value| value.time_ms);
    newest
        .map(Json)
        .ok_or_else(|| ApiError::missing("message was recorded on this topic", members.has_all_members))
}

pub(super) fn with_view<T>(call: &Call, read: impl FnOnce(&DeviceView<'_>) -> T) -> T {
    let mut reachable = call.cluster().connected_peers();
    reachable.push(call.cluster().own_id());
    let now_ms = cluster_time_ms(call.node());
    read(&DeviceView { devices: &records(call.node()).devices, reachable: &reachable, now_ms })
}
