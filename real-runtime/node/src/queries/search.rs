//! The query parameter `search`.

use super::InvalidQuery;
use crate::node::inspect::request::{RequestError, SEARCH_BYTES_MAX};
use broker_core::view::ListQuery;
use serde::{Deserialize, Serialize};

/// A substring to find in names, ignoring case. An empty one matches everything.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SearchTerm(String);

impl SearchTerm {
    pub fn parse(search: Option<String>) -> Result<Self, InvalidQuery> {
        match search.unwrap_or_default() {
            search if search.len() > SEARCH_BYTES_MAX => {
                Err(InvalidQuery(RequestError::SearchTooLong.to_string()))
            }
            search => Ok(SearchTerm(search)),
        }
    }

    pub fn into_matcher(self) -> ListQuery {
        ListQuery { search: self.0, limit: 0 }
    }
}
