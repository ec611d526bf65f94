//! The route that makes every member reload its own configuration, password and certificate files.

use crate::admin_api::access::calls::ReloadFiles;
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use quorate_common::admin_types::v1::access::{NodeReload, ReloadReport};

pub(in crate::admin_api::v1) async fn reload(
    call: ApiCall,
    (): (),
    (): (),
) -> Result<Json<ReloadReport>, ApiError> {
    let responses = call.cluster().call_all(&ReloadFiles).await;
    let nodes = responses.into_iter().map(|(node, response)| {
        let failed = |error| NodeReload { errors: vec![error], ..NodeReload::default() };
        NodeReload { node: node.0, ..response.unwrap_or_else(failed) }
    });
    Ok(Json(ReloadReport { nodes: nodes.collect() }))
}
