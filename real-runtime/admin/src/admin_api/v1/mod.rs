//! Version 1 of the HTTP API, below `/api/v1`.
//!
//! To add a route, write its handler in [`handlers`] and list it in [`table`]. Authorization, the
//! audit record and the OpenAPI document follow from that entry. A handler has this form:
//!
//! ```text
//! async fn add(call: Call, query: Query, body: Json<Request>) -> Result<Json<Response>, ApiError>
//! ```
//!
//! The query is `()` or a flat struct. The body is `()`, `Json<T>` or `Bytes`, and the response is
//! `Json<T>` or `Bytes`. Afterwards, regenerate `docs/reference/openapi.json` with
//! `UPDATE_DOCS=1 cargo test --lib openapi`.

mod body;
mod call;
mod error;
mod handlers;
mod member;
mod openapi;
mod refusal_limiter;
mod repeated;
mod route;
mod router;
mod table;

pub(super) use member::start as start_member;
pub(super) use router::{ApiRouter, AuthMarker};
