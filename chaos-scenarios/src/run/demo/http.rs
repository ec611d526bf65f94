//! Serves the page, `GET /api/state`, and a POST route for each action. A connection carries one request.

use super::controls::DemoAction;
use super::state::DemoState;
use hyper::body::Incoming;
use hyper::header::{
    ALLOW, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS,
};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use quorate_admin::dashboard;
use quorate_node::transport::connection_slots::{ConnectionSlots, EvictionGuard};
use quorate_node::transport::host_header::literal_host;
use std::cell::RefCell;
use std::future::ready;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{copy, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

const CONNECTIONS_MAX: usize = 64;
/// The limit on a request's head. Browsers add the cookies of all other servers on `localhost`.
const HEAD_BYTES_MAX: usize = 64 << 10;
const CONNECTION_LIFETIME_MAX: Duration = Duration::from_secs(30);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Allows no external resources, inline code or framing.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      img-src data:; frame-ancestors 'none'; base-uri 'none'; form-action 'none'; \
                      require-trusted-types-for 'script'";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The path, media type and content of each file of the page. The page also uses the dashboard's uPlot.
const FILES: [(&str, &str, &str); 6] = [
    ("/", "text/html; charset=utf-8", include_str!("page/index.html")),
    ("/style.css", "text/css; charset=utf-8", include_str!("page/style.css")),
    ("/app.js", SCRIPT, include_str!("page/app.js")),
    ("/chart.js", SCRIPT, include_str!("page/chart.js")),
    ("/diagram.js", SCRIPT, include_str!("page/diagram.js")),
    ("/dom.js", SCRIPT, include_str!("page/dom.js")),
];

/// Serves the connections of `listener` until its task is aborted.
pub(super) async fn serve(listener: TcpListener, demo: Rc<RefCell<DemoState>>) {
    let mut slots = ConnectionSlots::new(CONNECTIONS_MAX);
    loop {
        slots.evict_excess().await;
        match listener.accept().await {
            // An error concerns only its own connection, and the page reports a failed request.
            Ok((stream, _)) => {
                let task = spawn_local(timeout(CONNECTION_LIFETIME_MAX, answer(stream, demo.clone())));
                slots.insert(task.abort_handle(), None, EvictionGuard::default());
            }
            Err(_) => sleep(ACCEPT_BACKOFF).await,
        }
    }
}

async fn answer(mut stream: TcpStream, demo: Rc<RefCell<DemoState>>) -> io::Result<()> {
    let service = service_fn(|request| ready(route(&request, &mut demo.borrow_mut())));
    let served = http1::Builder::new()
        .keep_alive(false)
        .half_close(true)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(&mut stream), service)
        .await;
    // Closing with unread input would reset the connection, which could discard the response.
    copy(&mut stream, &mut sink()).await?;
    served.map_err(io::Error::other)
}

fn route(request: &Request<Incoming>, demo: &mut DemoState) -> hyper::http::Result<Response<String>> {
    let path = request.uri().path();
    if let Err(reason) = check_origin(request.headers(), path) {
        return text(StatusCode::FORBIDDEN, reason);
    }
    let own_file = FILES.iter().find(|(name, ..)| *name == path).map(|file| (file.1, file.2));
    let file = own_file.or_else(|| dashboard::asset(path).filter(|_| path.starts_with("/page/vendor/")));
    let action = DemoAction::all().find(|action| path.strip_prefix("/api/") == Some(&action.path()));
    match (request.method(), file, action) {
        (&Method::GET, Some((media_type, content)), _) => {
            respond(StatusCode::OK, media_type, content.to_owned())
        }
        (&Method::GET, ..) if path == "/api/state" => {
            respond(StatusCode::OK, "application/json", demo.to_json().to_string())
        }
        (&Method::POST, _, Some(action)) => match demo.act(action) {
            Ok(()) => text(StatusCode::OK, "done"),
            Err(reason) => text(StatusCode::CONFLICT, reason),
        },
        (_, _, Some(_)) => {
            let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "an action needs POST")?;
            response.headers_mut().insert(ALLOW, HeaderValue::from_static("POST"));
            Ok(response)
        }
        _ => text(StatusCode::NOT_FOUND, "not found; the page is at /"),
    }
}

/// Refuses the requests that a page of another site can make a browser send.
fn check_origin(headers: &HeaderMap, path: &str) -> Result<(), &'static str> {
    let values =
        |name: &'static str| headers.get_all(name).iter().map(|value| value.to_str().unwrap_or_default());
    // Any other name may be a foreign site that resolves to this host (DNS rebinding).
    let is_local = |host: &str| matches!(literal_host(host), Some("127.0.0.1" | "localhost"));
    let host = values("host").next().filter(|_| values("host").all(is_local));
    let host = host.ok_or("open this page at 127.0.0.1 or localhost")?;
    let is_own_origin = values("origin").all(|origin| origin.strip_prefix("http://") == Some(host));
    // A link on another site may lead to the page.
    let is_own_site =
        path == "/" || values("sec-fetch-site").all(|site| matches!(site, "same-origin" | "none"));
    if is_own_origin && is_own_site { Ok(()) } else { Err("requests from another origin are refused") }
}

fn text(status: StatusCode, line: &str) -> hyper::http::Result<Response<String>> {
    respond(status, "text/plain; charset=utf-8", format!("{line}\n"))
}

fn respond(status: StatusCode, media_type: &str, body: String) -> hyper::http::Result<Response<String>> {
    Response::builder()
        .status(status)
        .header(CONTENT_TYPE, media_type)
        .header(CONTENT_SECURITY_POLICY, POLICY)
        .header(X_CONTENT_TYPE_OPTIONS, "nosniff")
        .header(CACHE_CONTROL, "no-store")
        .body(body)
}
