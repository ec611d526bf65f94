//! The HTTP routes outside `/api/v1`. `docs/reference/http-api.md` describes their parameters.

use super::access_control::{CROSS_ORIGIN, Peer, is_cross_origin};
use super::cluster::QueryError;
use super::payload_access::PayloadAccess;
use super::response::{ApiBody, respond, text, with_headers};
use super::state::ApiServer;
use super::trace_stream;
use crate::dashboard;
use crate::metrics::{self, AlertMetrics, PasswordCacheMetrics};
use broker_core::internal::base::collect::CollectBTree as _;
use bytes::Bytes;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::WWW_AUTHENTICATE;
use hyper::http::{HeaderValue, Method, Response, StatusCode};
use quorate_common::admin_types::to_json;
use quorate_common::admin_types::v1::Role;
use quorate_node::node::inspect::request::QueryParams;
use quorate_node::transport::tls::{Expiry, ExpiryKind};
use std::rc::Rc;
use std::time::SystemTime;

impl ApiServer {
    /// Dispatches a request to its route.
    pub(super) async fn route(self: &Rc<Self>, request: &Request<Incoming>, peer: Peer) -> Response<ApiBody> {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return text(StatusCode::METHOD_NOT_ALLOWED, "this route is read-only; use GET");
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
        if is_cross_origin(request.headers()) {
            return text(StatusCode::FORBIDDEN, CROSS_ORIGIN);
        }
        let role = match self.guard.borrow().role(request.headers(), peer) {
            Ok(role) => role,
            Err(error) => {
                let mut refusal = text(StatusCode::UNAUTHORIZED, &error.to_string());
                refusal.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
                return refusal;
            }
        };
        let response = match path {
            "/metrics" => Ok(self.metrics()),
            "/api/trace" => trace_stream::start(self.clone(), role, peer, &QueryParams::parse(query))
                .map(|body| with_headers(StatusCode::OK, "application/x-ndjson", body)),
            _ if path.starts_with("/api") => self.route_json(path, query, role, peer).await,
            _ => Ok(text(StatusCode::NOT_FOUND, "not found; the dashboard is at /")),
        };
        response.unwrap_or_else(|error| text(StatusCode::BAD_REQUEST, &error.to_string()))
    }

    /// The routes that query the cluster and respond with one JSON object.
    async fn route_json(
        &self,
        path: &str,
        query: &str,
        role: Role,
        peer: Peer,
    ) -> Result<Response<ApiBody>, QueryError> {
        let parameters = QueryParams::parse(query);
        let limit = parameters.list_query()?.limit;
        let parameter = |name| parameters.get(name).unwrap_or_default();
        let json = match path {
            "/api/cluster" => to_json(&self.cluster.overview().await?),
            "/api/clients" => to_json(&self.cluster.clients(query, parameter("sort"), limit).await?),
            "/api/sessions" => to_json(&self.cluster.sessions(query, limit).await?),
            "/api/topics" => {
                let mut topics = self.cluster.topics(query, limit).await?;
                let access = PayloadAccess::of(self, role, peer);
                topics.retained.iter_mut().for_each(|message| access.redact_relayed(message));
                to_json(&topics)
            }
            "/api/events" => to_json(&self.cluster.events(parameter("after")).await?),
            _ => return Err(QueryError::UnknownRoute(path.to_owned())),
        };
        Ok(respond(StatusCode::OK, "application/json", json.to_string().into()))
    }

    fn ready(&self) -> Response<ApiBody> {
        match self.cluster.node().borrow().health().why_unready() {
            None => text(StatusCode::OK, "ready"),
            Some(reason) => text(StatusCode::SERVICE_UNAVAILABLE, &reason),
        }
    }

    fn metrics(&self) -> Response<ApiBody> {
        let node = self.cluster.node().borrow();
        let alerts = node.active_alerts().map(|alert| alert.alert).collect_btree();
        let alert_metrics = AlertMetrics { alerts, certificates: self.certificates() };
        let password_cache = PasswordCacheMetrics {
            users: node.password_cache().map_or(0, |cache| cache.users() as u64),
            misses: node.password_cache_misses(),
        };
        let text = metrics::text(
            node.metrics(),
            node.health(),
            node.bridge_statuses(),
            alert_metrics,
            password_cache,
        );
        respond(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text.into())
    }

    /// The path of each server certificate and its expiry time, in seconds since the Unix epoch.
    fn certificates(&self) -> Vec<(String, u64)> {
        let seconds =
            |time: SystemTime| time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        let expiries = self.keys.expiries();
        let servers = expiries.iter().filter(|expiry| expiry.kind == ExpiryKind::Server);
        // A certificate that is not valid yet fails like an expired one.
        let now = SystemTime::now();
        let until = |expiry: &Expiry| if now < expiry.not_before { now } else { expiry.not_after };
        servers.map(|expiry| (expiry.file.display().to_string(), seconds(until(expiry)))).collect()
    }
}
