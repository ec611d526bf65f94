//! The routes that define bridges and alert destinations for the whole cluster.

use super::commit::{ChangeReply, commit};
use crate::admin_api::access::bridge_polls::AwaitBridgeSubscriptions;
use crate::admin_api::access::drift::node_list;
use crate::admin_api::access::file_tables::{ConfigFileTables, ListFileTables};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use crate::admin_api::v1::member::bridges::{self, ListBridges};
use crate::alerts::check_destinations;
use broker_core::ids::NodeId;
use broker_core::internal::admin::AdminCommand;
use hyper::StatusCode;
use quorate_common::admin_types::v1::definitions::{
    AlertDestination, BridgeDetails, BridgeRemoval, NameQuery,
};
use quorate_common::admin_types::v1::{List, PageQuery};
use quorate_common::config::definitions::{
    BridgeDefinition, DestinationDefinition, DestinationOptions, option_map,
};
use quorate_common::config::{bridge_configs, is_valid_name};
use quorate_node::access::definitions::{self, BRIDGE_PREFIX, DESTINATION_PREFIX, is_replicated};
use quorate_node::node::Node;
use quorate_node::observability::alert_source::AlertMetricsSource as _;
use quorate_node::queries::page::Pager;
use quorate_node::queries::search::SearchTerm;
use quorate_node::queries::sessions::deleted_sessions;
use quorate_node::transport::bridge_dialer::BridgeCredentials;
use quorate_node::util::tasks::spawn_blocking;
use serde_json::json;

pub(in crate::admin_api::v1) async fn show_bridge(
    call: ApiCall,
    NameQuery { name }: NameQuery,
    (): (),
) -> Result<Json<BridgeDetails>, ApiError> {
    check_name(&call, "bridge", &name)?;
    let node = call.node().borrow();
    let all = definitions::bridges(node.file_bridges(), &node.settings());
    let bridge = all.into_iter().find(|bridge| bridge.name == name).ok_or_else(|| {
        ApiError::not_found(format!("neither the cluster nor this node's file defines the bridge {name}"))
    })?;
    let options = bridge.options.and_then(|table| option_map(&table));
    let options = options.map_err(|why| ApiError::unavailable(format!("cannot show the bridge: {why}")))?;
    Ok(Json(BridgeDetails { source: bridge.source, overrides_file: bridge.overrides_file, options }))
}

pub(in crate::admin_api::v1) async fn set_bridge(
    call: ApiCall,
    NameQuery { name }: NameQuery,
    Json(definition): Json<BridgeDefinition>,
) -> ChangeReply {
    check_name(&call, "bridge", &name)?;
    if call.cluster().is_federated() {
        let message = "this architecture runs no bridges; use a single node or the default architecture";
        return Err(ApiError::new(StatusCode::CONFLICT, message));
    }
    let table = definition.to_options(&name).map_err(invalid_definition)?;
    let limits = &call.config().limits;
    bridge_configs(std::slice::from_ref(&table), limits)
        .map_err(|error| invalid_definition(error.sentence))?;
    let checked = table.clone();
    check_blocking(move || BridgeCredentials::read(&checked).map(drop)).await?;
    let file = call.node().borrow().file_bridges().to_vec();
    let mut changed = commit(&call, |_, settings, _| {
        let others = definitions::bridges(&file, settings).into_iter().filter(|other| other.name != name);
        let all: Vec<_> = others.filter_map(|other| other.options.ok()).chain([table.clone()]).collect();
        bridge_configs(&all, limits).map_err(|error| ApiError::bad_request(error.sentence))?;
        Ok(vec![definitions::set_bridge(&name, Some(&definition))])
    })
    .await?;
    // Wait for the bridge's subscriptions, so that it queues every message published after this response. If
    // the wait times out, the bridge reports the problem itself.
    call.cluster().call_all(&AwaitBridgeSubscriptions).await;
    let nodes = nodes_with(&call, &|tables| tables.bridges.contains_key(&name)).await;
    changed.warnings.extend(set_warnings(&call, &nodes, definition.credentials.has_secret()));
    Ok(Json(changed))
}

pub(in crate::admin_api::v1) async fn remove_bridge(
    call: ApiCall,
    BridgeRemoval { name, discard_queue }: BridgeRemoval,
    (): (),
) -> ChangeReply {
    check_name(&call, "bridge", &name)?;
    call.audit(json!({ "discard_queue": discard_queue }));
    let nodes = nodes_with(&call, &|tables| tables.bridges.contains_key(&name)).await;
    let members = call.cluster().read_shards(&ListBridges).await;
    let status = bridges::merge(&members.responses).into_iter().find(|bridge| bridge.name == name);
    let queued = status.as_ref().map_or(0, |bridge| bridge.queued_messages);
    if nodes.is_empty() && !discard_queue && (queued > 0 || !members.has_all_shards) {
        let count =
            if members.has_all_shards { queued.to_string() } else { "an unknown number of".to_owned() };
        return Err(ApiError::new(
            StatusCode::PRECONDITION_FAILED,
            format!(
                "the bridge {name} has {count} queued messages; wait until they are sent, or set `discard_queue`"
            ),
        ));
    }
    let mut changed = commit(&call, |_, settings, _| match is_replicated(settings, BRIDGE_PREFIX, &name) {
        true => Ok(vec![definitions::set_bridge(&name, None)]),
        // The bridge is no longer defined, but a reload or an interrupted removal left its session behind.
        // Only that session must be deleted, so commit no change of the settings.
        false if nodes.is_empty() && status.is_some() => Ok(Vec::new()),
        false => Err(not_replicated("bridge", &name, &nodes)),
    })
    .await?;
    if nodes.is_empty() {
        let command = AdminCommand::DeleteSession { client_id: format!("$bridge/{name}").into() };
        changed.deleted_sessions =
            Some(deleted_sessions(&Node::execute_command(call.node(), command).await?));
        changed.deleted_messages = members.has_all_shards.then_some(queued);
    } else {
        changed.warnings.push(format!(
            "the table in the file of {} applies again, and keeps the queue",
            node_list(&nodes)
        ));
    }
    Ok(Json(changed))
}

pub(in crate::admin_api::v1) async fn list_destinations(
    call: ApiCall,
    query: PageQuery,
    (): (),
) -> Result<Json<List<AlertDestination>>, ApiError> {
    let pager = Pager::new(query.limit, query.cursor.as_deref())?;
    let search = SearchTerm::parse(query.search)?.into_matcher();
    let all = call.node().borrow().alert_destinations().into_iter().map(|destination| AlertDestination {
        name: destination.name,
        kind: destination.options.as_ref().ok().map(DestinationOptions::kind),
        target: destination.options.as_ref().map(DestinationOptions::target).unwrap_or_default(),
        source: destination.source,
        overrides_file: destination.overrides_file,
    });
    let found = all.filter(|destination| search.includes([&*destination.name, &destination.target]));
    Ok(Json(pager.page(found.collect(), |destination| destination.name.clone())))
}

pub(in crate::admin_api::v1) async fn set_destination(
    call: ApiCall,
    NameQuery { name }: NameQuery,
    Json(definition): Json<DestinationDefinition>,
) -> ChangeReply {
    check_name(&call, "destination", &name)?;
    call.audit(json!({ "kind": definition.kind }));
    let options = definition.to_options().map_err(invalid_definition)?;
    let config = call.config().clone();
    check_blocking(move || check_destinations(&config, &[options]).map_err(|error| error.to_string()))
        .await?;
    let entry = definitions::set_destination(&name, Some(&definition));
    let mut changed = commit(&call, |_, _, _| Ok(vec![entry.clone()])).await?;
    let nodes = nodes_with(&call, &|tables| tables.destinations.contains_key(&name)).await;
    let has_secret = definition.url.is_some() || definition.credentials.has_secret();
    changed.warnings.extend(set_warnings(&call, &nodes, has_secret));
    Ok(Json(changed))
}

pub(in crate::admin_api::v1) async fn remove_destination(
    call: ApiCall,
    NameQuery { name }: NameQuery,
    (): (),
) -> ChangeReply {
    check_name(&call, "destination", &name)?;
    let nodes = nodes_with(&call, &|tables| tables.destinations.contains_key(&name)).await;
    let mut changed =
        commit(&call, |_, settings, _| match is_replicated(settings, DESTINATION_PREFIX, &name) {
            true => Ok(vec![definitions::set_destination(&name, None)]),
            false => Err(not_replicated("alert destination", &name, &nodes)),
        })
        .await?;
    if !nodes.is_empty() {
        changed.warnings.push(format!("the destination in the file of {} applies again", node_list(&nodes)));
    }
    Ok(Json(changed))
}

/// Validates `name`, and records it in the audit log as `field`.
fn check_name(call: &ApiCall, field: &str, name: &str) -> Result<(), ApiError> {
    if !is_valid_name(name) {
        return Err(ApiError::bad_request(
            "the name is invalid; use 1 to 64 letters, digits, '-', '_' and '.'",
        ));
    }
    call.audit(json!({ field: name }));
    Ok(())
}

/// The 400 error for an invalid definition of a bridge or alert destination. `message` is kept out of the
/// logs, because it may quote a secret that was put into the wrong option.
fn invalid_definition(message: String) -> ApiError {
    ApiError { quotes_body: true, ..ApiError::bad_request(message) }
}

/// Runs `check`, which validates a bridge or alert destination, on the blocking pool, because it may load the
/// system's root certificates.
async fn check_blocking(check: impl FnOnce() -> Result<(), String> + Send + 'static) -> Result<(), ApiError> {
    let checked = spawn_blocking(check).await;
    checked
        .map_err(|error| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?
        .map_err(invalid_definition)
}

/// The responding members whose configuration file defines the bridge or alert destination that `has_table`
/// looks for. A node of a federated architecture checks only its own file.
async fn nodes_with(call: &ApiCall, has_table: &dyn Fn(&ConfigFileTables) -> bool) -> Vec<NodeId> {
    let members = call.cluster().read_all(&ListFileTables).await;
    let counts = |node: NodeId| node == call.cluster().own_id() || !call.cluster().is_federated();
    members
        .responses
        .iter()
        .filter(|(node, tables)| counts(**node) && has_table(tables))
        .map(|(node, _)| *node)
        .collect()
}

fn set_warnings(call: &ApiCall, nodes_with_table: &[NodeId], has_secret: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    if !nodes_with_table.is_empty() {
        let nodes = node_list(nodes_with_table);
        warnings.push(format!("this overrides the file of {nodes}, from which you can now remove it"));
    }
    let has_plaintext_links = call.config().cluster.as_ref().is_some_and(|cluster| cluster.ca.is_none());
    if has_secret && has_plaintext_links && !call.cluster().is_federated() {
        warnings.push("the credentials travel unencrypted between the members; set `cluster.ca`".to_owned());
    }
    warnings
}

fn not_replicated(kind: &str, name: &str, nodes_with_table: &[NodeId]) -> ApiError {
    if nodes_with_table.is_empty() {
        return ApiError::not_found(format!("no {kind} is named {name}"));
    }
    let nodes = node_list(nodes_with_table);
    let message = format!(
        "the {kind} {name} is in the file of {nodes}; remove it there, and run `quorate config reload`"
    );
    ApiError::new(StatusCode::CONFLICT, message)
}
