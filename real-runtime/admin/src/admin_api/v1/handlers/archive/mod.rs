//! The routes of the archive. Each validates its input, sends the core a request, and presents the outcome.

pub(in crate::admin_api::v1) mod deletions;
pub(in crate::admin_api::v1) mod filters;
pub(in crate::admin_api::v1) mod policy;
pub(in crate::admin_api::v1) mod readings;
pub(in crate::admin_api::v1) mod transfer;
pub(in crate::admin_api::v1) mod value_rules;

use crate::admin_api::v1::call::ApiCall;
use crate::admin_api::v1::error::ApiError;
use broker_core::internal::archive::{
    ArchiveError, ArchiveRequest, ArchiveResult, CopyError, Incompleteness,
};
use hyper::StatusCode;
use quorate_node::node::Node;
use quorate_recorder::export::describe_utc;

/// Runs a request that changes the policy. Its effect can depend on the cluster's feature level.
async fn change(call: &ApiCall, request: ArchiveRequest) -> ArchiveResult {
    Node::await_level_raise(call.node()).await;
    Node::request_archive(call.node(), request).await
}

fn unexpected_response() -> ! {
    unreachable!("the core has responded with another variant than the request documents")
}

/// Describes the readings that an answer may lack.
fn describe_lack(lack: &Incompleteness) -> String {
    match lack {
        Incompleteness::Fetching(reason) => format!("the copy is still fetching history, because {reason}"),
        Incompleteness::Unconfirmed { synced_ms: 0, cause } => {
            format!("any reading may be missing, because {cause}")
        }
        Incompleteness::Unconfirmed { synced_ms, cause } => {
            format!("readings after {} may be missing, because {cause}", describe_utc(*synced_ms))
        }
    }
}

impl From<ArchiveError> for ApiError {
    fn from(error: ArchiveError) -> Self {
        let message = error.to_string();
        match error {
            ArchiveError::Admin(error) => error.into(),
            ArchiveError::Incomplete(lack) => {
                Self::unavailable(format!("{message}: {}", describe_lack(&lack)))
            }
            ArchiveError::TooManyFilters(_)
            | ArchiveError::TooManyRemovedFilters(_)
            | ArchiveError::TooManyDeletions(_)
            | ArchiveError::EmptyPeriod
            | ArchiveError::InvalidTime => Self::bad_request(message),
            ArchiveError::NoArchive
            | ArchiveError::UnknownFilter
            | ArchiveError::UnknownDeletion
            | ArchiveError::NothingMatches => Self::not_found(message),
            ArchiveError::Federated
            | ArchiveError::NotServing
            | ArchiveError::UnreadablePolicy
            | ArchiveError::NeedsUpgrade(_)
            | ArchiveError::AmbiguousDeletion => Self::new(StatusCode::CONFLICT, message),
            ArchiveError::AtNode(_, CopyError::Busy(_)) => Self::new(StatusCode::TOO_MANY_REQUESTS, message),
            ArchiveError::NotRecording
            | ArchiveError::NoCopyAnswers(_)
            | ArchiveError::NoCopyStores(_)
            | ArchiveError::ImportIncomplete
            | ArchiveError::AtNode(..) => Self::unavailable(message),
        }
    }
}
