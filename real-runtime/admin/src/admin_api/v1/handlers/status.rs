//! Routes that report the caller's role and the state of the cluster.

use crate::admin_api::trace_stream;
use crate::admin_api::v1::body::{Json, JsonLines};
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use crate::admin_api::v1::member::bridges::{self, ListBridges};
use crate::admin_api::v1::member::history::{self, INTERVAL_MS, ReadHistory};
use quorate_common::admin_types::cluster::{Cluster, Events};
use quorate_common::admin_types::v1::bridges::Bridge;
use quorate_common::admin_types::v1::monitoring::{EventsQuery, History, HistoryQuery, TraceQuery};
use quorate_common::admin_types::v1::{List, PageQuery, WhoAmI};
use quorate_node::node::inspect::request::QueryParams;
use quorate_node::queries::page::Pager;
use quorate_node::queries::search::SearchTerm;
use quorate_node::util::clock;

/// The statistics history omits samples younger than this, because some members may not have recorded them
/// yet.
const SAMPLE_DELAY_MS: u64 = 1_000;

pub(in crate::admin_api::v1) async fn whoami(
    call: ApiCall,
    (): (),
    (): (),
) -> Result<Json<WhoAmI>, ApiError> {
    Ok(Json(WhoAmI { role: call.role }))
}

pub(in crate::admin_api::v1) async fn cluster(
    call: ApiCall,
    (): (),
    (): (),
) -> Result<Json<Cluster>, ApiError> {
    Ok(Json(call.cluster().overview().await?))
}

pub(in crate::admin_api::v1) async fn bridges(
    call: ApiCall,
    query: PageQuery,
    (): (),
) -> Result<Json<List<Bridge>>, ApiError> {
    let pager = Pager::new(query.limit, query.cursor.as_deref())?;
    let search = SearchTerm::parse(query.search)?.into_matcher();
    let members = call.cluster().read_shards(&ListBridges).await;
    let mut found = bridges::merge(&members.responses);
    found.retain(|bridge| {
        search.includes([&*bridge.name, &bridge.state, bridge.address.as_deref().unwrap_or_default()])
    });
    let page = pager.page(found, |bridge| bridge.name.clone());
    Ok(Json(List { is_complete: members.has_all_shards, ..page }))
}

pub(in crate::admin_api::v1) async fn events(
    call: ApiCall,
    query: EventsQuery,
    (): (),
) -> Result<Json<Events>, ApiError> {
    Ok(Json(call.cluster().events(&query.after.unwrap_or_default()).await?))
}

pub(in crate::admin_api::v1) async fn trace(
    call: ApiCall,
    query: TraceQuery,
    (): (),
) -> Result<JsonLines, ApiError> {
    let query = serde_urlencoded::to_string(query).expect("the query consists of strings");
    Ok(JsonLines(trace_stream::start(call.server, call.role, call.peer, &QueryParams::parse(&query))?))
}

pub(in crate::admin_api::v1) async fn history(
    call: ApiCall,
    query: HistoryQuery,
    (): (),
) -> Result<Json<History>, ApiError> {
    let until_ms = clock::wall().as_millis().saturating_sub(SAMPLE_DELAY_MS);
    let members = call.cluster().read_all(&ReadHistory { after_ms: query.after_ms.unwrap_or(0) }).await;
    let samples = history::merge(members.responses, until_ms);
    Ok(Json(History { interval_ms: INTERVAL_MS, samples, is_complete: members.has_all_members }))
}
