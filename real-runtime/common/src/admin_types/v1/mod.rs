//! The requests and responses of `/api/v1`, shared by the handlers and the commands. Their doc
//! comments become the descriptions in the OpenAPI document.

pub mod access;
pub mod balancing;
pub mod bridges;
pub mod clients;
pub mod definitions;
pub mod devices;
pub mod members;
pub mod messages;
pub mod monitoring;
pub mod sessions;
pub mod values;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The permissions of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// May read.
    Monitor,
    /// May also make changes and read secrets.
    Admin,
}

/// The caller's permissions.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct WhoAmI {
    pub role: Role,
}

/// The body of every error response.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ErrorBody {
    /// The problem and its remedy.
    pub error: String,
}

/// One page of a list.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}List")]
pub struct List<T> {
    pub items: Vec<T>,
    /// The number of matching items on all pages. A later page may repeat the count of the first page.
    pub total: u64,
    /// The `cursor` of the next page, or null on the last page.
    pub next_cursor: Option<String>,
    /// False if a node or shard did not respond, so that items may be missing.
    pub is_complete: bool,
}

/// Selects a page of a list.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PageQuery {
    /// Lists only the items whose name or other text contains this text, ignoring case.
    pub search: Option<String>,
    /// The maximum number of items: 1 to 1000, by default 100.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}
