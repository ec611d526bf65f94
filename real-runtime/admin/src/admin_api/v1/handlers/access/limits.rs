//! The routes for the limits that can change at run time.

use super::commit::{ChangeReply, commit};
use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use quorate_common::admin_types::v1::access::{Limit, LimitChange, SettingSource};
use quorate_common::admin_types::v1::{List, PageQuery};
use quorate_node::access::limits;
use quorate_node::queries::page::Pager;
use quorate_node::queries::search::SearchTerm;
use serde_json::json;

pub(in crate::admin_api::v1) async fn list(
    call: ApiCall,
    query: PageQuery,
    (): (),
) -> Result<Json<List<Limit>>, ApiError> {
    let pager = Pager::new(query.limit, query.cursor.as_deref())?;
    let search = SearchTerm::parse(query.search)?.into_matcher();
    let node = call.node().borrow();
    let (file, settings) = (node.file_protection(), node.settings());
    let all = limits::ALL.map(|limit| {
        let (file_value, replicated) = (limit.value_in(&file), limit.replicated(&settings));
        let source = if replicated.is_some() { SettingSource::Cluster } else { SettingSource::File };
        Limit { name: limit.name.to_owned(), value: replicated.unwrap_or(file_value), source, file_value }
    });
    let found = all.into_iter().filter(|limit| search.includes([&*limit.name]));
    Ok(Json(pager.page(found.collect(), |limit| limit.name.clone())))
}

pub(in crate::admin_api::v1) async fn set(
    call: ApiCall,
    (): (),
    Json(LimitChange { name, value }): Json<LimitChange>,
) -> ChangeReply {
    let limit = limits::Limit::named(&name).ok_or_else(|| {
        let names = limits::ALL.map(|limit| limit.name).join(", ");
        ApiError::bad_request(format!("only these limits can change at run time: {names}"))
    })?;
    call.audit(json!({ "limit": limit.name, "value": value }));
    commit(&call, |_, _, _| Ok(vec![limit.set(value)])).await.map(Json)
}
