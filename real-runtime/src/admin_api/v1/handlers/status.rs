//! Routes that report the caller's role and the state of the cluster.

use crate::admin_api::v1::body::Json;
use crate::admin_api::v1::call::Call;
use crate::admin_api::v1::error::ApiError;
use crate::admin_types::v1::WhoAmI;

pub(in crate::admin_api::v1) async fn whoami(call: Call, (): (), (): ()) -> Result<Json<WhoAmI>, ApiError> {
    Ok(Json(WhoAmI { role: call.role }))
}
