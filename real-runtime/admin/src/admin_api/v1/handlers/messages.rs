//! The routes for retained messages, subscriptions and publishing.

use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_core::TopicName;
use broker_core::codec::packet::{PublishProperties, QoS};
use broker_core::internal::admin::{AdminCommand, Message};
use bytes::Bytes;
use bytestring::ByteString;
use futures_util::future::join_all;
use quorate_common::admin_types::node::Subscription;
use quorate_common::admin_types::v1::messages::{
    FilterQuery, MessageDetails, PublishRequest, PublishResult, RetainedDeleted, RetainedQuery,
    SubscriptionsQuery, TopicQuery,
};
use quorate_common::admin_types::v1::{List, Role};
use quorate_common::config::Config;
use quorate_node::node::Node;
use quorate_node::queries::page::Pager;
use quorate_node::queries::payload::PayloadVisibility;
use quorate_node::queries::search::SearchTerm;
use quorate_node::queries::topics::{CountFilters, ListRetained, parse_filter, topic_key};
use serde_json::json;
use std::collections::BTreeMap;

/// The maximum number of bytes of a retained payload that a response shows to the admin role.
const RETAINED_PAYLOAD_BYTES_MAX: usize = 1 << 20;
/// The maximum number of retained messages that one request deletes.
const DELETED_MAX: usize = 10_000;
/// The maximum number of concurrent deletions of retained messages.
const DELETE_WINDOW: usize = 250;

pub(in crate::admin_api::v1) async fn list_retained(
    call: ApiCall,
    query: RetainedQuery,
    (): (),
) -> Result<Json<List<MessageDetails>>, ApiError> {
    let request = ListRetained {
        filter: query.filter.filter(|filter| !filter.is_empty()),
        search: SearchTerm::parse(query.search)?,
        reveal: PayloadVisibility::Preview,
        pager: Pager::new(query.limit, query.cursor.as_deref())?,
    };
    read_retained(&call, &request).await.map(Json)
}

pub(in crate::admin_api::v1) async fn show_retained(
    call: ApiCall,
    TopicQuery { topic }: TopicQuery,
    (): (),
) -> Result<Json<MessageDetails>, ApiError> {
    let reveal = match call.role {
        Role::Admin => PayloadVisibility::Bytes(RETAINED_PAYLOAD_BYTES_MAX),
        Role::Monitor => PayloadVisibility::Preview,
    };
    let list = read_retained(&call, &first_matches(parse_topic(&topic)?.to_string(), reveal, 1)).await?;
    let message = list.items.into_iter().next();
    message.map(Json).ok_or_else(|| ApiError::missing("message is retained on this topic", list.is_complete))
}

/// Deletes retained messages as a client does, by publishing an empty retained message to each topic.
pub(in crate::admin_api::v1) async fn delete_retained(
    call: ApiCall,
    FilterQuery { filter }: FilterQuery,
    (): (),
) -> Result<Json<RetainedDeleted>, ApiError> {
    call.audit(json!({ "filter": filter }));
    let list = read_retained(&call, &first_matches(filter, PayloadVisibility::Nothing, DELETED_MAX)).await?;
    if !list.is_complete {
        return Err(ApiError::unavailable(
            "a shard could not be read, so nothing was deleted; check `quorate members`, and try again",
        ));
    }
    if list.total == 0 {
        return Err(ApiError::not_found("no retained message matches this filter"));
    }
    let mut deleted = 0;
    for window in list.items.chunks(DELETE_WINDOW) {
        let deletions = window.iter().map(async |retained| {
            send(&call, parse_topic(&retained.topic)?, Bytes::new(), QoS::AtMostOnce, true).await
        });
        let results = join_all(deletions).await;
        deleted += results.iter().filter(|result| result.is_ok()).count() as u64;
        call.audit(json!({ "deleted": deleted }));
        if let Some(error) = results.into_iter().find_map(Result::err) {
            let message = format!("deleted {deleted} of {} messages: {}", list.total, error.message);
            return Err(ApiError { message, ..error });
        }
    }
    Ok(Json(RetainedDeleted { deleted, remaining: list.total.saturating_sub(deleted) }))
}

pub(in crate::admin_api::v1) async fn list_subscriptions(
    call: ApiCall,
    query: SubscriptionsQuery,
    (): (),
) -> Result<Json<List<Subscription>>, ApiError> {
    let pager = Pager::new(query.limit, query.cursor.as_deref())?;
    let members = call.cluster().read_shards(&CountFilters(SearchTerm::parse(query.search)?)).await;
    let mut is_complete = members.has_all_members && members.has_all_shards;
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for part in members.responses.into_values() {
        is_complete &= part.total == part.items.len() as u64;
        for (filter, subscribers) in part.items {
            *counts.entry(filter).or_default() += subscribers;
        }
    }
    let items = counts.into_iter().map(|(filter, subscribers)| Subscription { filter, subscribers });
    let list = pager.page(items.collect(), |item| (!item.subscribers, item.filter.clone()));
    Ok(Json(List { is_complete, ..list }))
}

/// The maximum size of the body of [`publish`]: the largest packet in Base64, with room for the topic.
pub(in crate::admin_api::v1) fn publish_bytes_max(config: &Config) -> usize {
    config.limits.packet_bytes_max as usize / 3 * 4 + (1 << 20)
}

pub(in crate::admin_api::v1) async fn publish(
    call: ApiCall,
    (): (),
    Json(request): Json<PublishRequest>,
) -> Result<Json<PublishResult>, ApiError> {
    let topic = parse_topic(&request.topic)?;
    let qos = QoS::try_from(request.qos).map_err(|_| ApiError::bad_request("`qos` must be 0, 1 or 2"))?;
    let payload = match (request.payload, request.payload_base64) {
        (Some(text), None) => text.into_bytes(),
        (None, Some(encoded)) => STANDARD.decode(encoded).map_err(|_| {
            ApiError::bad_request("`payload_base64` is invalid; use the standard alphabet, with padding")
        })?,
        _ => return Err(ApiError::bad_request("give either `payload` or `payload_base64`")),
    };
    let bytes = payload.len() as u64;
    call.audit(
        json!({ "topic": request.topic, "bytes": bytes, "qos": request.qos, "retain": request.retain }),
    );
    send(&call, topic, payload.into(), qos, request.retain).await?;
    Ok(Json(PublishResult { topic: request.topic, bytes }))
}

async fn send(
    call: &ApiCall,
    topic: TopicName,
    payload: Bytes,
    qos: QoS,
    retain: bool,
) -> Result<(), ApiError> {
    let (properties, publisher) = (PublishProperties::default(), ByteString::new());
    let message = Message { topic, payload, qos, retain, properties, publisher, expires_at: None };
    Node::execute_command(call.node(), AdminCommand::Publish(message)).await?;
    Ok(())
}

fn parse_topic(text: &str) -> Result<TopicName, ApiError> {
    TopicName::parse(text.into())
        .map_err(|error| ApiError::bad_request(format!("the topic is invalid: {error}")))
}

fn first_matches(filter: String, reveal: PayloadVisibility, limit: usize) -> ListRetained {
    ListRetained { filter: Some(filter), search: SearchTerm::default(), reveal, pager: Pager::first(limit) }
}

async fn read_retained(call: &ApiCall, request: &ListRetained) -> Result<List<MessageDetails>, ApiError> {
    request.filter.as_deref().map(parse_filter).transpose().map_err(ApiError::bad_request)?;
    let members = call.cluster().read_shards(request).await;
    let mut parts = Vec::from_iter(members.responses.into_values());
    if call.cluster().is_federated() {
        // Every federated node has a copy of every retained message, so only the largest total counts.
        let mut largest = parts.iter().map(|part| part.total).max();
        parts.iter_mut().for_each(|part| part.total = largest.take().unwrap_or(0));
    }
    let mut list = request.pager.merge(parts.into_iter(), |message| {
        let (is_system, topic) = topic_key(&message.topic);
        (is_system, topic.to_owned())
    });
    let access = call.payload_access();
    list.items.iter_mut().for_each(|message| access.redact_message(message));
    Ok(List { total: list.total.max(list.items.len() as u64), is_complete: members.has_all_shards, ..list })
}
