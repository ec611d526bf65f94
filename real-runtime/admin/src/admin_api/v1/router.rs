//! Dispatches a request to its route: authorizes it, reads its body, and records the outcome.

use super::body::{Json, ResponseBody as _};
use super::call::ApiCall;
use super::error::ApiError;
use super::refusal_limiter::RefusalLimiter;
use super::route::{PREFIX, Route};
use super::table;
use crate::admin_api::access_control::{CROSS_ORIGIN, Peer, basic_login, is_cross_origin};
use crate::admin_api::response::ApiBody;
use crate::admin_api::state::ApiServer;
use broker_core::auth::Permissions;
use bytes::{BufMut as _, Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use hyper::header::{ALLOW, HeaderMap, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Method, Request, Response, StatusCode, Version};
use quorate_common::admin_types::v1::{ErrorBody, Role};
use quorate_common::escape::{escape_json, plain};
use quorate_node::node::Node;
use quorate_node::node::readers::ArchiveLoginError;
use serde_json::{Map, Value, json};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::spawn_local;
use tokio::time::timeout;

/// A request fails if its body makes no progress for this long.
const BODY_READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum length of a client's method and path in a log line, in characters.
const LOGGED_CHARS_MAX: usize = 100;

/// In HTTP/1.0, a closed connection is the normal end of a body (RFC 9112, section 6.3).
const NEEDS_HTTP_1_1: &str = "a download needs HTTP/1.1, because in HTTP/1.0 an interrupted one looks complete; \
                              if nginx forwards this request, add `proxy_http_version 1.1;` beside its `proxy_pass`";

/// Marks the response to a request whose credentials were accepted.
#[derive(Clone, Copy)]
pub(in crate::admin_api) struct AuthMarker;

/// Serves the routes below `/api/v1`.
pub(in crate::admin_api) struct ApiRouter {
    server: Rc<ApiServer>,
    routes: Vec<Route>,
    refusals: RefCell<RefusalLimiter>,
}

impl ApiRouter {
    pub(in crate::admin_api) fn new(server: Rc<ApiServer>) -> Self {
        ApiRouter { server, routes: table::routes(), refusals: RefCell::default() }
    }

    /// Whether `path` belongs to this version of the API.
    pub(in crate::admin_api) fn serves(path: &str) -> bool {
        path.strip_prefix(PREFIX).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Answers a request whose path this router [serves](Self::serves).
    pub(in crate::admin_api) async fn dispatch(
        self: Rc<Self>,
        request: Request<Incoming>,
        peer: Peer,
    ) -> Response<ApiBody> {
        // hyper drops this future if the client disconnects. A change must still run to its end and
        // be recorded, so it gets its own task.
        spawn_local(async move { self.respond(request, peer).await }).await.unwrap_or_else(|error| {
            let message = format!("the handler failed: {error}; this is a bug in Quorate, please report it");
            error_response(ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, message))
        })
    }

    async fn respond(&self, request: Request<Incoming>, peer: Peer) -> Response<ApiBody> {
        let (head, body) = request.into_parts();
        let path = &head.uri.path()[PREFIX.len()..];
        let method = if head.method == Method::HEAD { &Method::GET } else { &head.method };
        let same_path = || self.routes.iter().filter(|route| route.path == path);
        let route = same_path().find(|route| route.method == method);
        let allowed = same_path().map(|route| route.method.as_str()).collect::<Vec<_>>().join(", ");
        let (mut details, mut is_admin) = (Map::new(), false);
        let result = async {
            let (role, permissions) = match route {
                Some(route) if route.is_for_readers => {
                    (Role::Monitor, Some(self.authorize_reader(&head.headers, peer).await?))
                }
                _ => (
                    self.authorize(&head.headers, peer, route.map_or(Role::Monitor, |route| route.role))?,
                    None,
                ),
            };
            is_admin = role == Role::Admin;
            let route = route.ok_or_else(|| no_route(&allowed))?;
            if route.needs_chunks && head.version < Version::HTTP_11 {
                return Err(ApiError::new(StatusCode::HTTP_VERSION_NOT_SUPPORTED, NEEDS_HTTP_1_1));
            }
            let body = read_body(body, (route.body_bytes_max)(&self.server.config)).await?;
            let call = ApiCall::new(self.server.clone(), role, peer, permissions);
            let query = head.uri.query().unwrap_or_default().to_owned();
            let result = (route.handler)(call.clone(), query, body).await;
            details = call.take_audit_details();
            result
        }
        .await;
        let is_recorded = match route {
            Some(route) if route.is_bulk => result.is_err() || !details.is_empty(),
            Some(route) => route.role == Role::Admin,
            None => !method.is_safe(),
        };
        let admit_refusal = || match peer {
            Peer::Network(from) => self.refusals.borrow_mut().admit(Instant::now(), from.ip()),
            Peer::Socket { .. } => true,
        };
        if is_recorded && (is_admin || admit_refusal()) {
            let name = format!("{method} {}", head.uri.path()).chars().take(LOGGED_CHARS_MAX).collect();
            self.record(name, peer, details, result.as_ref().err());
        }
        let mut response = result.unwrap_or_else(error_response);
        if response.status().is_success() {
            response.extensions_mut().insert(AuthMarker);
        }
        if response.status() == StatusCode::METHOD_NOT_ALLOWED {
            response.headers_mut().extend(HeaderValue::from_str(&allowed).map(|value| (ALLOW, value)));
        }
        response
    }

    /// Returns the role of a request, if it is at least `required`.
    fn authorize(&self, headers: &HeaderMap, peer: Peer, required: Role) -> Result<Role, ApiError> {
        let forbidden = |message| Err(ApiError::new(StatusCode::FORBIDDEN, message));
        if is_cross_origin(headers) {
            return forbidden(CROSS_ORIGIN);
        }
        let guard = self.server.guard.borrow();
        match (guard.role(headers, peer), required) {
            (Ok(role), _) if role >= required => Ok(role),
            (Err(error), Role::Monitor) => Err(ApiError::new(StatusCode::UNAUTHORIZED, error.to_string())),
            _ if !guard.has_admin_token() => forbidden(
                "this node has no admin token, so it refuses changes over the network; set `token_file` in \
                 the [admin] section and restart the node, or run the command on its machine with --config",
            ),
            _ if guard.has_monitoring_token(headers) => {
                forbidden("the monitoring token is read-only; use the token in `admin.token_file`")
            }
            _ => Err(ApiError::new(
                StatusCode::UNAUTHORIZED,
                "the admin token is missing or wrong; send the token in `admin.token_file` as \
                 `Authorization: Bearer TOKEN`",
            )),
        }
    }

    /// Returns the topics whose history a request may read.
    async fn authorize_reader(&self, headers: &HeaderMap, peer: Peer) -> Result<Permissions, ApiError> {
        if is_cross_origin(headers) {
            return Err(ApiError::new(StatusCode::FORBIDDEN, CROSS_ORIGIN));
        }
        let (login, role) = (basic_login(headers), self.server.guard.borrow().role(headers, peer));
        if login.is_none() && matches!(role, Ok(Role::Admin)) {
            return Ok(Permissions::all());
        }
        let address = peer.address();
        let (node, client_ids) = (self.server.cluster.node(), self.server.config.client_ids());
        // Without a verified password, the request is anonymous, and needs the right to use the dashboard too.
        let is_anonymous = login.is_none() || node.borrow().password_cache().is_none();
        let _permit = match (is_anonymous, role) {
            (true, Err(_)) => {
                return Err(ApiError::new(StatusCode::UNAUTHORIZED, ArchiveLoginError::NoLogin.to_string()));
            }
            (true, Ok(_)) => None,
            (false, _) => Some(self.server.admission.try_acquire(address).map_err(|error| {
                ApiError::new(StatusCode::TOO_MANY_REQUESTS, format!("{error}; try again later"))
            })?),
        };
        let login = login.as_ref().map(|(user, password)| (user.as_str(), &password[..]));
        Node::authenticate_reader(node, login, address, &client_ids).await.map_err(|refusal| {
            let status = match refusal {
                ArchiveLoginError::NoLogin | ArchiveLoginError::WrongPassword => StatusCode::UNAUTHORIZED,
                ArchiveLoginError::Busy => StatusCode::TOO_MANY_REQUESTS,
                ArchiveLoginError::NoPasswordListener
                | ArchiveLoginError::Banned
                | ArchiveLoginError::UnsafeName => StatusCode::FORBIDDEN,
            };
            ApiError::new(status, refusal.to_string())
        })
    }

    /// Writes a request's outcome to the audit log and the node's log.
    fn record(&self, request: String, peer: Peer, details: Map<String, Value>, error: Option<&ApiError>) {
        let status = error.map_or(StatusCode::OK, |error| error.status).as_u16();
        let why = error.map(|error| if error.quotes_body { "invalid JSON body" } else { &error.message });
        let details = (!details.is_empty()).then_some(Value::Object(details));
        let details_text = details.as_ref().map(|details| escape_json(&details.to_string()).into_owned());
        let suppressed = self.refusals.borrow_mut().take_suppressed();
        match why {
            None => tracing::info!(
                name: "admin_request", target: "monitoring",
                request = %plain(&request), from = %peer, suppressed,
                details = details_text.map(tracing::field::display),
                "an admin request succeeded"
            ),
            Some(why) => tracing::warn!(
                name: "admin_request_failed", target: "monitoring",
                request = %plain(&request), from = %peer, status, suppressed,
                details = details_text.map(tracing::field::display),
                "an admin request failed: {}", plain(why)
            ),
        }
        let mut record =
            json!({ "address": peer.to_string(), "status": status, "why": why, "details": details });
        record["request"] = request.into();
        if let Some(count) = suppressed {
            record["suppressed"] = count.into();
        }
        self.server.cluster.node().borrow_mut().record_audit("admin_request", record);
    }
}

/// The error for a request without a route. `allowed` lists the methods of its path.
fn no_route(allowed: &str) -> ApiError {
    match allowed {
        "" => ApiError::not_found(format!("unknown route; {PREFIX}/openapi.json lists all routes")),
        _ => ApiError::new(StatusCode::METHOD_NOT_ALLOWED, format!("this route allows only {allowed}")),
    }
}

fn error_response(error: ApiError) -> Response<ApiBody> {
    let mut response = Json(ErrorBody { error: error.message }).encode();
    *response.status_mut() = error.status;
    if error.status == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

async fn read_body(mut body: Incoming, bytes_max: usize) -> Result<Bytes, ApiError> {
    let mut content = BytesMut::new();
    loop {
        // `size_hint` is the unread part of `Content-Length`, so an oversized body is refused up front.
        if (content.len() as u64).saturating_add(body.size_hint().lower()) > bytes_max as u64 {
            let message = format!("the request body is too large; send at most {bytes_max} bytes");
            return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, message));
        }
        let frame = timeout(BODY_READ_TIMEOUT, body.frame()).await.map_err(|_| {
            let message = format!("the request body stalled for {} s", BODY_READ_TIMEOUT.as_secs());
            ApiError::new(StatusCode::REQUEST_TIMEOUT, message)
        })?;
        match frame {
            None => return Ok(content.freeze()),
            Some(Ok(frame)) => content.put(frame.into_data().unwrap_or_default()),
            Some(Err(error)) => {
                return Err(ApiError::bad_request(format!("cannot read the request body: {error}")));
            }
        }
    }
}
