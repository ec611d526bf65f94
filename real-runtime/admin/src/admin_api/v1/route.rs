//! An entry of the route table.

use super::body::{RequestBody, ResponseBody};
use super::call::ApiCall;
use super::error::ApiError;
use crate::admin_api::response::ApiBody;
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use hyper::{Method, Response};
use quorate_common::admin_types::v1::Role;
use quorate_common::config::Config;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The common prefix of all routes.
pub(super) const PREFIX: &str = "/api/v1";
/// Default maximum size of a request body, in bytes.
const BODY_BYTES_MAX: usize = 1 << 20;

type RouteHandler =
    Box<dyn Fn(ApiCall, String, Bytes) -> LocalBoxFuture<'static, Result<Response<ApiBody>, ApiError>>>;

/// A method and path, the role that they require, and their handler.
pub(super) struct Route {
    pub(super) method: Method,
    /// The path below [`PREFIX`], such as `/clients`.
    pub(super) path: &'static str,
    pub(super) role: Role,
    pub(super) summary: &'static str,
    pub(super) body_bytes_max: fn(&Config) -> usize,
    /// Whether a successful request is logged only if its handler calls [`ApiCall::audit`].
    pub(super) is_bulk: bool,
    /// Whether the route reads history, for the admin role or with the rights of an MQTT user.
    pub(super) is_for_readers: bool,
    /// See [`ResponseBody::NEEDS_CHUNKS`].
    pub(super) needs_chunks: bool,
    /// The route's handler, which takes the query string and the request body.
    pub(super) handler: RouteHandler,
    pub(super) query_schema: fn(&mut SchemaGenerator) -> Schema,
    pub(super) request_content: fn(&mut SchemaGenerator) -> Option<Value>,
    pub(super) response_content: fn(&mut SchemaGenerator) -> Value,
}

impl Route {
    /// Creates a route. GET requires [`Role::Monitor`], and every other method [`Role::Admin`].
    pub(super) fn new<Q, B, R>(
        method: Method,
        path: &'static str,
        summary: &'static str,
        handler: impl AsyncFn(ApiCall, Q, B) -> Result<R, ApiError> + Copy + 'static,
    ) -> Self
    where
        Q: DeserializeOwned + JsonSchema,
        B: RequestBody,
        R: ResponseBody,
    {
        Route {
            role: if method == Method::GET { Role::Monitor } else { Role::Admin },
            method,
            path,
            summary,
            body_bytes_max: |_| BODY_BYTES_MAX,
            is_bulk: false,
            is_for_readers: false,
            needs_chunks: R::NEEDS_CHUNKS,
            handler: Box::new(move |call, query, body| {
                Box::pin(
                    async move { Ok(handler(call, parse_query(&query)?, B::decode(body)?).await?.encode()) },
                )
            }),
            query_schema: Q::json_schema,
            request_content: B::content,
            response_content: R::content,
        }
    }

    /// Requires [`Role::Admin`] for a GET route that reveals secrets. Its requests are then logged.
    pub(super) fn admin_only(self) -> Self {
        Route { role: Role::Admin, ..self }
    }

    /// Admits MQTT users instead of [`Role::Monitor`]. The handler must apply [`ApiCall::permissions`].
    pub(super) fn for_readers(self) -> Self {
        Route { is_for_readers: true, ..self }
    }

    /// Sets the maximum size of the request body, in bytes.
    pub(super) fn with_body_limit(self, body_bytes_max: fn(&Config) -> usize) -> Self {
        Route { body_bytes_max, ..self }
    }

    /// Marks a route that one operation, such as a backup, calls many times. A request is then logged only if
    /// it fails, or if the handler calls [`ApiCall::audit`].
    pub(super) fn bulk(self) -> Self {
        Route { is_bulk: true, ..self }
    }
}

fn parse_query<Q: DeserializeOwned>(query: &str) -> Result<Q, ApiError> {
    let deserializer = serde_urlencoded::Deserializer::new(form_urlencoded::parse(query.as_bytes()));
    serde_path_to_error::deserialize(deserializer)
        .map_err(|error| ApiError::bad_request(format!("invalid query: {error}; see {PREFIX}/openapi.json")))
}
