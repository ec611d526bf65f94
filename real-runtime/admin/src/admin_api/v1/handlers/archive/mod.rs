//! The routes of the archive.

pub(in crate::admin_api::v1) mod deletions;
pub(in crate::admin_api::v1) mod filters;
pub(in crate::admin_api::v1) mod policy;
pub(in crate::admin_api::v1) mod readings;
pub(in crate::admin_api::v1) mod transfer;

use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use broker_core::FeatureLevel;
use hyper::StatusCode;
use quorate_common::admin_types::archive::ArchivePolicy;
use std::rc::Rc;

/// Fails if the cluster cannot keep an archive.
fn check_supported(call: &ApiCall) -> Result<(), ApiError> {
    call.server
        .archive_obstacle()
        .map_or(Ok(()), |obstacle| Err(ApiError::new(StatusCode::CONFLICT, obstacle)))
}

fn current_policy(call: &ApiCall) -> Result<Rc<ArchivePolicy>, ApiError> {
    check_supported(call)?;
    call.server.archive_policy().ok_or_else(no_archive)
}

/// Whether all members know the parts of the policy that are new in `level`. An older member would drop them.
fn has_level(call: &ApiCall, level: FeatureLevel) -> bool {
    call.node().borrow().metadata().is_none_or(|metadata| metadata.level() >= level)
}

fn no_archive() -> ApiError {
    ApiError::not_found("the cluster has no archive; start one with `quorate archive add FILTER`")
}
