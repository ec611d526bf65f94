//! The routes that test the delivery of alerts, and list their history.

use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use crate::admin_api::v1::member::alert_history::{ListAlertRecords, newest_first};
use crate::alerts::{AlertTestReport, test_destinations};
use quorate_common::admin_types::v1::monitoring::AlertRecord;
use quorate_common::admin_types::v1::{List, PageQuery};
use quorate_node::observability::alert_source::AlertMetricsSource as _;
use quorate_node::queries::page::Pager;
use quorate_node::queries::search::SearchTerm;

pub(in crate::admin_api::v1) async fn test(
    call: ApiCall,
    (): (),
    (): (),
) -> Result<Json<AlertTestReport>, ApiError> {
    let destinations = call.node().borrow().alert_destinations();
    Ok(Json(test_destinations(call.config(), destinations).await))
}

pub(in crate::admin_api::v1) async fn history(
    call: ApiCall,
    query: PageQuery,
    (): (),
) -> Result<Json<List<AlertRecord>>, ApiError> {
    let pager = Pager::new(query.limit, query.cursor.as_deref())?;
    let request = ListAlertRecords { pager, search: SearchTerm::parse(query.search)? };
    let members = call.cluster().read_all(&request).await;
    let page = request.pager.merge(members.responses.into_values(), newest_first);
    Ok(Json(List { is_complete: members.has_all_members, ..page }))
}
