//! The route that tests the delivery of alerts.

use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::Call;
use crate::admin_api::v1::error::ApiError;
use crate::alerts::{AlertTestReport, test_destinations};
use quorate_node::observability::alert_tracker::AlertHost as _;

pub(in crate::admin_api::v1) async fn test(
    call: Call,
    (): (),
    (): (),
) -> Result<Json<AlertTestReport>, ApiError> {
    let destinations = call.node().borrow().alert_destinations();
    Ok(Json(test_destinations(call.config(), destinations).await))
}
