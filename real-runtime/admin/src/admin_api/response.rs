//! Builds HTTP responses with the security headers that all routes share.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Body as HttpBody;
use hyper::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use hyper::http::{self, HeaderValue, Response, StatusCode};
use std::io;
use std::pin::Pin;

/// A response body. It is not `Send`, because it stays on the node's thread. An error aborts the
/// connection, so that the client cannot take the response for complete.
pub(super) type ApiBody = Pin<Box<dyn HttpBody<Data = Bytes, Error = io::Error>>>;

/// The dashboard's Content Security Policy: no external resources, inline scripts or `eval`, and no
/// markup from strings.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; \
                      frame-ancestors 'none'; base-uri 'none'; form-action 'none'; \
                      require-trusted-types-for 'script'";

pub(super) fn text(status: StatusCode, line: &str) -> Response<ApiBody> {
    respond(status, "text/plain; charset=utf-8", format!("{line}\n").into())
}

pub(super) fn respond(status: StatusCode, media_type: &'static str, content: Bytes) -> Response<ApiBody> {
    with_headers(status, media_type, Box::pin(Full::new(content).map_err(|never| match never {})))
}

pub(super) fn with_headers(status: StatusCode, media_type: &'static str, body: ApiBody) -> Response<ApiBody> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers: [(http::HeaderName, &'static str); 5] = [
        (CONTENT_TYPE, media_type),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        (CACHE_CONTROL, "no-store"),
    ];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}
