//! The routes for connected clients.

use crate::admin_api::activity::anti_entropy::FlushScope;
use crate::admin_api::balancing::{MovableClients, run_round};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use hyper::StatusCode;
use quorate_common::admin_types::to_json;
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::balancing::{BalanceReport, BalanceRequest};
use quorate_common::admin_types::v1::clients::{
    ClientSelector, ClientsQuery, Connection, ConnectionDetails, IdQuery, KickResult,
};
use quorate_node::queries::clients::{KickClients, ListClients, network, sort_key};
use quorate_node::queries::page::Pager;
use quorate_node::queries::search::SearchTerm;
use quorate_node::queries::sessions::LookupClient;
use serde_json::json;

pub(in crate::admin_api::v1) async fn list(
    call: ApiCall,
    query: ClientsQuery,
    (): (),
) -> Result<Json<List<Connection>>, ApiError> {
    let given = |parameter: Option<String>| parameter.filter(|text| !text.is_empty());
    let request = ListClients {
        search: SearchTerm::parse(query.search)?,
        selector: ClientSelector { client: None, user: given(query.user), address: given(query.address) },
        sort: query.sort.unwrap_or_default(),
        pager: Pager::new(query.limit, query.cursor.as_deref())?,
    };
    network(&request.selector).map_err(ApiError::bad_request)?;
    let members = call.cluster().read_all(&request).await;
    let list = request.pager.merge(members.responses.into_values(), |client| sort_key(request.sort, client));
    Ok(Json(List { is_complete: members.has_all_members, ..list }))
}

pub(in crate::admin_api::v1) async fn show(
    call: ApiCall,
    IdQuery { id }: IdQuery,
    (): (),
) -> Result<Json<ConnectionDetails>, ApiError> {
    let members = call.cluster().read_shards(&LookupClient { client: id, queued: None }).await;
    let (mut connections, mut filters) = (Vec::new(), Vec::new());
    for found in members.responses.into_values() {
        connections.extend(found.connection);
        filters.extend(found.filters);
    }
    // During a takeover, the old connection may not be closed yet.
    let newest = connections.into_iter().min_by_key(|details| details.connection.client.connected_s);
    let mut details = newest
        .ok_or_else(|| ApiError::missing("connected client has this identifier", members.has_all_members))?;
    details.filters.extend(filters);
    details.connection.client.subscriptions = details.filters.len() as u64;
    call.server
        .activity
        .refresh(call.cluster(), FlushScope::Device(details.connection.client.client.clone()))
        .await;
    details.device = super::devices::with_view(&call, |view| view.get(&details.connection.client.client));
    (details.connection.published, details.connection.denied) =
        details.device.as_ref().map(|device| (device.published, device.denied)).unzip();
    Ok(Json(ConnectionDetails { is_complete: members.has_all_shards, ..details }))
}

pub(in crate::admin_api::v1) async fn kick(
    call: ApiCall,
    (): (),
    Json(selector): Json<ClientSelector>,
) -> Result<Json<KickResult>, ApiError> {
    call.audit(to_json(&selector));
    if selector.client.is_none() && selector.user.is_none() && selector.address.is_none() {
        return Err(ApiError::bad_request("select the clients by `client`, `user` or `address`"));
    }
    network(&selector).map_err(ApiError::bad_request)?;
    let mut kicked = KickResult { disconnected: 0, unreachable: Vec::new() };
    for (node, response) in call.cluster().call_all(&KickClients(selector)).await {
        match response {
            Ok(count) => kicked.disconnected += count,
            Err(_) => kicked.unreachable.push(node.0),
        }
    }
    call.audit(json!({ "disconnected": kicked.disconnected }));
    Ok(Json(kicked))
}

pub(in crate::admin_api::v1) async fn balance(
    call: ApiCall,
    (): (),
    Json(request): Json<BalanceRequest>,
) -> Result<Json<BalanceReport>, ApiError> {
    if call.cluster().is_federated() {
        let message = "clients can be balanced only in the default architecture, which replicates sessions";
        return Err(ApiError::new(StatusCode::CONFLICT, message));
    }
    let addresses = request.addresses.iter().map(|text| text.parse()).collect::<Result<_, _>>();
    let addresses = addresses.map_err(|error| ApiError::bad_request(format!("an address is {error}")))?;
    let declaration = MovableClients { prefixes: request.prefixes.clone(), addresses };
    let report = run_round(&call.server, declaration, request.dry_run).await;
    if report.moved > 0 {
        call.audit(
            json!({ "prefixes": request.prefixes, "addresses": request.addresses, "moved": report.moved }),
        );
    }
    Ok(Json(report))
}
