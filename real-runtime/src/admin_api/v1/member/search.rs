//! The query parameter `search`.

use crate::admin_api::v1::error::ApiError;
use crate::node::inspect::request::{RequestError, SEARCH_BYTES_MAX};
use broker_core::view::ListQuery;
use serde::{Deserialize, Serialize};

/// A substring to find in names, ignoring case. An empty one matches everything.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::admin_api::v1) struct Search(String);

impl Search {
    pub(in crate::admin_api::v1) fn parse(search: Option<String>) -> Result<Self, ApiError> {
        match search.unwrap_or_default() {
            search if search.len() > SEARCH_BYTES_MAX => {
                Err(ApiError::bad_request(RequestError::SearchTooLong.to_string()))
            }
            search => Ok(Search(search)),
        }
    }

    pub(super) fn into_matcher(self) -> ListQuery {
        ListQuery { search: self.0, limit: 0 }
    }
}
