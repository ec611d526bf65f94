//! The HTTP routes. `docs/reference/http-api.md` describes their parameters.

use super::cluster::ApiError;
use super::state::{Body, Server};
use super::trace_stream;
use crate::admin_types::to_json;
use crate::dashboard;
use crate::node::inspect::request::Query;
use crate::observability::alerts::AlertHost as _;
use crate::observability::metrics::{self, AlertMetrics};
use crate::transport::Net;
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY};
use hyper::header::{WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS};
use hyper::http::{HeaderValue, Method, Response, StatusCode};
use hyper::{Request, http};
use std::rc::Rc;
use std::time::SystemTime;

/// The dashboard's Content Security Policy: no external resources, inline scripts or `eval`.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; \
                      frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

impl<N: Net + Clone + 'static> Server<N> {
    /// Dispatches a request to its route.
    pub(super) async fn route(self: &Rc<Self>, request: &Request<Incoming>) -> Response<Body> {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return text(StatusCode::METHOD_NOT_ALLOWED, "this API is read-only; use GET");
        }
        let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
        // Health checks and static files reveal nothing sensitive, so they need no token.
        match path {
            "/health" => return text(StatusCode::OK, "ok"),
            "/ready" => return self.ready(),
            _ => {}
        }
        if let Some((media_type, content)) = dashboard::asset(path) {
            return respond(StatusCode::OK, media_type, Bytes::from_static(content.as_bytes()));
        }
        if let Err(error) = self.guard.authorize(request.headers()) {
            let mut refusal = text(StatusCode::UNAUTHORIZED, &error.to_string());
            refusal.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            return refusal;
        }
        let response = match path {
            "/metrics" => Ok(self.metrics()),
            "/api/trace" => trace_stream::start(self.clone(), &Query::parse(query))
                .map(|body| with_headers(StatusCode::OK, "application/x-ndjson", body)),
            _ if path.starts_with("/api") => self.route_json(path, query).await,
            _ => Ok(text(StatusCode::NOT_FOUND, "not found; the dashboard is at /")),
        };
        response.unwrap_or_else(|error| text(StatusCode::BAD_REQUEST, &error.to_string()))
    }

    /// The routes that query the cluster and respond with one JSON object.
    async fn route_json(&self, path: &str, query: &str) -> Result<Response<Body>, ApiError> {
        let parameters = Query::parse(query);
        let limit = parameters.list_query()?.limit;
        let parameter = |name| parameters.get(name).unwrap_or_default();
        let json = match path {
            "/api/cluster" => to_json(&self.cluster.overview().await?),
            "/api/clients" => to_json(&self.cluster.clients(query, parameter("sort"), limit).await?),
            "/api/sessions" => to_json(&self.cluster.sessions(query, limit).await?),
            "/api/topics" => to_json(&self.cluster.topics(query, limit).await?),
            "/api/events" => to_json(&self.cluster.events(parameter("after")).await?),
            _ => return Err(ApiError::UnknownRoute(path.to_owned())),
        };
        Ok(respond(StatusCode::OK, "application/json", json.to_string().into()))
    }

    fn ready(&self) -> Response<Body> {
        match self.cluster.node().borrow().health().why_unready() {
            None => text(StatusCode::OK, "ready"),
            Some(reason) => text(StatusCode::SERVICE_UNAVAILABLE, &reason),
        }
    }

    fn metrics(&self) -> Response<Body> {
        let mut node = self.cluster.node().borrow_mut();
        let alerts = node.alert_tracker().active().map(|alert| alert.alert).collect();
        let alert_metrics = AlertMetrics { alerts, certificate: self.certificate() };
        let text = metrics::text(node.metrics(), node.health(), alert_metrics);
        respond(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text.into())
    }

    /// The certificate's path and its expiry time, in seconds since the Unix epoch.
    fn certificate(&self) -> Option<(String, u64)> {
        let until = self.keys.valid_until()?.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Some((self.certificate.as_ref()?.display().to_string(), until.as_secs()))
    }
}

fn text(status: StatusCode, line: &str) -> Response<Body> {
    respond(status, "text/plain; charset=utf-8", format!("{line}\n").into())
}

fn respond(status: StatusCode, media_type: &'static str, content: Bytes) -> Response<Body> {
    with_headers(status, media_type, Box::pin(Full::new(content)))
}

fn with_headers(status: StatusCode, media_type: &'static str, body: Body) -> Response<Body> {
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
