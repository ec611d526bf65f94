//! The error of a handler: an HTTP status and a sentence for the operator.

use crate::admin_api::cluster::QueryError;
use broker_core::internal::admin::AdminError;
use hyper::StatusCode;
use quorate_node::queries::InvalidQuery;

/// A failed request. The message is sent to the client and written to the logs, so it must not
/// contain passwords or tokens.
#[derive(Debug)]
pub(super) struct ApiError {
    pub(super) status: StatusCode,
    pub(super) message: String,
    /// Whether the message may quote the request body. It is then left out of the logs.
    pub(super) quotes_body: bool,
}

impl ApiError {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        ApiError { status, message: message.into(), quotes_body: false }
    }

    /// 400: a parameter is invalid.
    pub(super) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// 404: the named object does not exist.
    pub(super) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    /// The error for an object that no member has reported: 404 if all responsible members have responded
    /// (`is_certain`), and otherwise 503. The message starts with "no {object}".
    pub(super) fn missing(object: &str, is_certain: bool) -> Self {
        match is_certain {
            true => Self::not_found(format!("no {object}")),
            false => Self::unavailable(format!(
                "no {object} on the nodes that responded, but some did not; check `quorate members`"
            )),
        }
    }

    /// 503: the request may succeed later.
    pub(super) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }
}

impl From<AdminError> for ApiError {
    fn from(error: AdminError) -> Self {
        let status = match error {
            AdminError::Unavailable | AdminError::Undecided => StatusCode::SERVICE_UNAVAILABLE,
            AdminError::DiskFull
            | AdminError::RetainedFull
            | AdminError::QueueFull
            | AdminError::SettingsFull => StatusCode::INSUFFICIENT_STORAGE,
            AdminError::Invalid(_) => StatusCode::BAD_REQUEST,
            _ => StatusCode::CONFLICT,
        };
        Self::new(status, error.to_string())
    }
}

impl From<QueryError> for ApiError {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Decode(_) => Self::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
            QueryError::UnknownRoute(_) | QueryError::Request(_) => Self::bad_request(error.to_string()),
        }
    }
}

impl From<InvalidQuery> for ApiError {
    fn from(InvalidQuery(message): InvalidQuery) -> Self {
        ApiError::bad_request(message)
    }
}
