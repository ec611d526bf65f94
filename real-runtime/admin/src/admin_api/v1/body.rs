//! The types of request and response bodies, with their encodings and schemas.

use super::error::ApiError;
use crate::admin_api::response::{ApiBody, respond, with_headers};
use bytes::Bytes;
use hyper::header::{HeaderValue, TRAILER};
use hyper::{Response, StatusCode};
use quorate_common::admin_types::archive::WARNINGS_TRAILER;
use schemars::{JsonSchema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

const JSON: &str = "application/json";
const BINARY: &str = "application/octet-stream";
const JSON_LINES: &str = "application/x-ndjson";

/// A JSON request or response body.
#[derive(Debug)]
pub(super) struct Json<T>(pub(super) T);

/// A streamed response body with one JSON object on each line.
pub(super) struct JsonLines(pub(super) ApiBody);

/// A streamed file, with its media type.
pub(super) struct FileDownload(pub(super) &'static str, pub(super) ApiBody);

/// A type that a handler accepts as the request body.
pub(super) trait RequestBody: Sized + 'static {
    fn decode(bytes: Bytes) -> Result<Self, ApiError>;
    /// The OpenAPI `content` object, or `None` if the request has no body.
    fn content(schemas: &mut SchemaGenerator) -> Option<Value>;
}

/// A type that a handler returns as the response body.
pub(super) trait ResponseBody: 'static {
    /// Whether only the last chunk of HTTP/1.1 shows that the body is complete.
    const NEEDS_CHUNKS: bool = false;

    fn encode(self) -> Response<ApiBody>;
    /// The OpenAPI `content` object.
    fn content(schemas: &mut SchemaGenerator) -> Value;
}

impl RequestBody for () {
    fn decode(bytes: Bytes) -> Result<Self, ApiError> {
        match bytes.trim_ascii() {
            b"" | b"{}" | b"null" => Ok(()),
            _ => Err(ApiError::bad_request("this route takes no request body; pass parameters in the query")),
        }
    }

    fn content(_: &mut SchemaGenerator) -> Option<Value> {
        None
    }
}

impl<T: DeserializeOwned + JsonSchema + 'static> RequestBody for Json<T> {
    fn decode(bytes: Bytes) -> Result<Self, ApiError> {
        let invalid = |error: &dyn std::error::Error| ApiError {
            quotes_body: true,
            ..ApiError::bad_request(format!("invalid JSON body: {error}; see /api/v1/openapi.json"))
        };
        let mut deserializer = serde_json::Deserializer::from_slice(&bytes);
        let value = serde_path_to_error::deserialize(&mut deserializer).map_err(|error| invalid(&error))?;
        deserializer.end().map_err(|error| invalid(&error))?;
        Ok(Json(value))
    }

    fn content(schemas: &mut SchemaGenerator) -> Option<Value> {
        Some(json!({ JSON: { "schema": schemas.subschema_for::<T>() } }))
    }
}

impl RequestBody for Bytes {
    fn decode(bytes: Bytes) -> Result<Self, ApiError> {
        Ok(bytes)
    }

    fn content(_: &mut SchemaGenerator) -> Option<Value> {
        Some(json!({ BINARY: {} }))
    }
}

impl<T: Serialize + JsonSchema + 'static> ResponseBody for Json<T> {
    fn encode(self) -> Response<ApiBody> {
        let json = serde_json::to_vec(&self.0).expect("API types are representable as JSON");
        respond(StatusCode::OK, JSON, json.into())
    }

    fn content(schemas: &mut SchemaGenerator) -> Value {
        json!({ JSON: { "schema": schemas.subschema_for::<T>() } })
    }
}

impl ResponseBody for Bytes {
    fn encode(self) -> Response<ApiBody> {
        respond(StatusCode::OK, BINARY, self)
    }

    fn content(_: &mut SchemaGenerator) -> Value {
        json!({ BINARY: {} })
    }
}

impl ResponseBody for JsonLines {
    fn encode(self) -> Response<ApiBody> {
        with_headers(StatusCode::OK, JSON_LINES, self.0)
    }

    fn content(_: &mut SchemaGenerator) -> Value {
        json!({ JSON_LINES: {} })
    }
}

impl ResponseBody for FileDownload {
    const NEEDS_CHUNKS: bool = true;

    fn encode(self) -> Response<ApiBody> {
        let mut response = with_headers(StatusCode::OK, self.0, self.1);
        response.headers_mut().insert(TRAILER, HeaderValue::from_static(WARNINGS_TRAILER));
        response
    }

    fn content(_: &mut SchemaGenerator) -> Value {
        json!({ "*/*": {} })
    }
}
