//! The HTTP server of a node.

use super::server::{Body, Server};
use super::trace_stream;
use crate::dashboard;
use crate::node::inspect::request::Query;
use crate::observability::alerts::AlertHost as _;
use crate::observability::metrics;
use crate::observability::metrics::Concerns;
use crate::transport::{Listener, Net, Stream};
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY};
use hyper::header::{WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS};
use hyper::http::{HeaderValue, Method, Response, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, http};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, SystemTime};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

/// Maximum number of concurrent connections per listener.
const CONNECTIONS_MAX: usize = 64;
/// Timeout for reading the request headers.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(10);
/// After this time a connection is shut down gracefully, and the client has to reconnect.
const CONNECTION_LIFETIME_MAX: Duration = Duration::from_secs(60);
/// Timeout for the response in progress at shutdown. Without it, a client that stops reading would
/// hold its connection slot forever.
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(trace_stream::TRACE_DURATION_MAX.as_secs() + 60);
/// The delay after `accept` fails with an operating system error.
const BACK_OFF: Duration = Duration::from_millis(100);

/// The dashboard's Content Security Policy: no external resources, inline scripts or `eval`.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; \
                      frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

/// Accepts connections from `listener` and serves them. Never returns.
pub(super) async fn serve<N, L>(mut listener: L, server: Rc<Server<N>>)
where
    N: Net + Clone + 'static,
    L: Listener,
    L::Stream: Stream,
{
    let places = Rc::new(());
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                if server.cluster.node().borrow_mut().on_accept_error("the dashboard", error) {
                    sleep(BACK_OFF).await;
                }
                continue;
            }
        };
        if Rc::strong_count(&places) > CONNECTIONS_MAX {
            tracing::debug!(
                name: "monitoring_full", target: "monitoring",
                "too many connections ask what is going on; one was closed"
            );
            continue;
        }
        let (place, server) = (places.clone(), server.clone());
        spawn_local(async move {
            let _place = place;
            let answer = service_fn(|request| {
                let server = server.clone();
                async move { Ok::<_, Infallible>(server.answer(&request).await) }
            });
            let mut serving = pin!(
                http1::Builder::new()
                    .timer(TokioTimer::new())
                    .header_read_timeout(HEADER_READ_TIMEOUT)
                    .serve_connection(TokioIo::new(stream), answer)
            );
            let served = match timeout(CONNECTION_LIFETIME_MAX, serving.as_mut()).await {
                Ok(served) => served,
                Err(_) => {
                    serving.as_mut().graceful_shutdown();
                    timeout(LAST_RESPONSE_TIMEOUT, serving).await.unwrap_or(Ok(()))
                }
            };
            if let Err(error) = served {
                tracing::debug!(
                    name: "monitoring_connection_lost", target: "monitoring",
                    "a connection that asked what is going on ended: {error}"
                );
            }
        });
    }
}

impl<N: Net + Clone + 'static> Server<N> {
    async fn answer(self: &Rc<Self>, request: &Request<Incoming>) -> Response<Body> {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return text(StatusCode::METHOD_NOT_ALLOWED, "this interface is read only; use GET");
        }
        let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
        // Health checks and static files reveal nothing sensitive, so they need no token.
        match path {
            "/health" => return text(StatusCode::OK, "ok"),
            "/ready" => return self.ready(),
            _ => {}
        }
        if let Some((kind, content)) = dashboard::at(path) {
            return respond(StatusCode::OK, kind, Bytes::from_static(content.as_bytes()));
        }
        if let Err(why) = self.guard.admit(request.headers()) {
            let mut refusal = text(StatusCode::UNAUTHORIZED, why);
            refusal.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            return refusal;
        }
        match path.strip_prefix("/api") {
            _ if path == "/metrics" => self.metrics(),
            Some("/trace") => match trace_stream::begin(self.clone(), &Query::parse(query)) {
                Ok(body) => with_headers(StatusCode::OK, "application/x-ndjson", body),
                Err(why) => text(StatusCode::BAD_REQUEST, &why),
            },
            Some(path) => match self.cluster.answer(path, query).await {
                Ok(answer) => respond(StatusCode::OK, "application/json", answer.to_string().into()),
                Err(why) => text(StatusCode::BAD_REQUEST, &why),
            },
            None => text(StatusCode::NOT_FOUND, "there is nothing here; the dashboard is at /"),
        }
    }

    fn ready(&self) -> Response<Body> {
        match self.cluster.node().borrow().health().why_unready() {
            None => text(StatusCode::OK, "ready"),
            Some(why) => text(StatusCode::SERVICE_UNAVAILABLE, &why),
        }
    }

    fn metrics(&self) -> Response<Body> {
        let mut node = self.cluster.node().borrow_mut();
        let alerts = node.alert_tracker().active().map(|notice| notice.alert).collect();
        let concerns = Concerns { alerts, certificate: self.certificate() };
        let text = metrics::text(node.metrics(), node.health(), concerns);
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

fn respond(status: StatusCode, kind: &'static str, content: Bytes) -> Response<Body> {
    with_headers(status, kind, Box::pin(Full::new(content)))
}

fn with_headers(status: StatusCode, kind: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers: [(http::HeaderName, &'static str); 5] = [
        (CONTENT_TYPE, kind),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        (CACHE_CONTROL, "no-store"),
    ];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}
