//! The HTTP server of a node.

use super::cluster::Cluster;
use super::guard::Guard;
use super::inquiry::Query;
use super::metrics::Concerns;
use super::{metrics, page, trace};
use crate::net::{Listener, Net, Stream};
use crate::tls::Keys;
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::{Body as HttpBody, Incoming};
use hyper::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY};
use hyper::header::{WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS};
use hyper::http::{HeaderValue, Method, Response, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, http};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::{Duration, SystemTime};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

/// Connections at the same time, for each listener.
const CONNECTIONS_MAX: usize = 64;
/// How long a request may take to arrive.
const HEAD_MAX: Duration = Duration::from_secs(10);
/// A connection ends after the first answer behind this time, and programs open a new one.
const CONNECTION_MAX: Duration = Duration::from_secs(60);
/// How long the last answer may take. A reader that takes nothing would keep its place for ever.
const LAST_ANSWER_MAX: Duration = Duration::from_secs(trace::LAST_MAX.as_secs() + 60);
/// How long to wait when the system cannot accept another connection.
const BACK_OFF: Duration = Duration::from_millis(100);

/// What the page may load: nothing from elsewhere, and no text as code.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; \
                      frame-ancestors 'none'; base-uri 'none'; form-action 'none'";

/// The body of an answer. It stays on the thread of the node.
pub(super) type Body = Pin<Box<dyn HttpBody<Data = Bytes, Error = Infallible>>>;

/// Answers for one node.
pub(super) struct Server<N: Net> {
    pub(super) cluster: Cluster<N>,
    pub(super) guard: Guard,
    /// The certificates that are in use, and the file of the node's own.
    pub(super) keys: Keys,
    pub(super) certificate: Option<PathBuf>,
}

/// Accepts connections from `listener` and answers them, for ever.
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
                if server.cluster.node().borrow_mut().not_accepted("the dashboard", error) {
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
                    .header_read_timeout(HEAD_MAX)
                    .serve_connection(TokioIo::new(stream), answer)
            );
            let served = match timeout(CONNECTION_MAX, serving.as_mut()).await {
                Ok(served) => served,
                Err(_) => {
                    serving.as_mut().graceful_shutdown();
                    timeout(LAST_ANSWER_MAX, serving).await.unwrap_or(Ok(()))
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
        // These say nothing that a stranger could use.
        match path {
            "/health" => return text(StatusCode::OK, "ok"),
            "/ready" => return self.ready(),
            _ => {}
        }
        if let Some((kind, content)) = page::at(path) {
            return respond(StatusCode::OK, kind, Bytes::from_static(content.as_bytes()));
        }
        if let Err(why) = self.guard.admit(request.headers()) {
            let mut refusal = text(StatusCode::UNAUTHORIZED, why);
            refusal.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            return refusal;
        }
        match path.strip_prefix("/api") {
            _ if path == "/metrics" => self.metrics(),
            Some("/trace") => match trace::begin(self.clone(), &Query::parse(query)) {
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
        let alerts = node.ledger().active().map(|notice| notice.alert).collect();
        let concerns = Concerns { alerts, certificate: self.certificate() };
        let text = metrics::text(node.numbers(), node.health(), concerns);
        respond(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text.into())
    }

    /// The file of the certificate, and until when it is valid.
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
