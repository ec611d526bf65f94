//! The route that tests the delivery of alerts.

use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::Call;
use crate::admin_api::v1::error::ApiError;
use crate::alerts::{AlertTestReport, send_test_alert};

pub(in crate::admin_api::v1) async fn test(
    call: Call,
    (): (),
    (): (),
) -> Result<Json<AlertTestReport>, ApiError> {
    let report = send_test_alert(call.config(), call.extra_options()).await;
    report.map(Json).map_err(|error| ApiError::unavailable(error.to_string()))
}
