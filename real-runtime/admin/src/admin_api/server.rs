//! The HTTP server of a node: startup, the accept loop and connection limits.

use super::access::password_tags::PasswordTagSync;
use super::access_control::{Peer, SharedTokenChecker};
use super::activity::anti_entropy::AntiEntropy;
use super::activity::file::ActivityFile;
use super::archive::ArchiveFile;
use super::cluster::ClusterApi;
use super::response::ApiBody;
use super::socket::{self, SocketFile};
use super::state::ApiServer;
use super::trace_stream;
use super::v1::{self, ApiRouter};
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_common::config::Config;
use quorate_common::secret::Secret;
use quorate_node::production::{ProductionNet, ProductionNode};
use quorate_node::simulation;
use quorate_node::transport::connection_slots::{ConnectionSlots, EvictionGuard};
use quorate_node::transport::{Listener, Stream};
use std::cell::Cell;
use std::convert::Infallible;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

/// A monitoring listener has this many connection slots even under a very low open file limit.
const CONNECTIONS_MIN: usize = 16;
/// Maximum number of concurrent connections on the admin socket.
const SOCKET_CONNECTIONS_MAX: usize = 128;
/// Maximum size of a connection's read buffer, and thus of a request's headers.
const BUFFER_BYTES_MAX: usize = 128 << 10;
/// Timeout for reading the request headers.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(10);
/// After this time a connection is shut down gracefully, and the client has to reconnect.
const CONNECTION_LIFETIME_MAX: Duration = Duration::from_secs(60);
/// The response in progress at shutdown must make progress in each such period. Otherwise a client that stops
/// reading would hold its connection slot forever.
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(trace_stream::TRACE_DURATION_MAX.as_secs() + 60);
/// The delay after `accept` fails with an operating system error.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Spawns a server task for each listener and for the admin socket. The tasks run until the runtime
/// shuts down. The caller must hold the lock on the data directory.
///
/// Returns the admin socket's file, if it could be created, the handle that copies the other members'
/// password caches, and the files of the activity records and of the archive.
pub fn start<L: Listener<Stream: Stream> + 'static>(
    node: &ProductionNode,
    net: &ProductionNet,
    config: &Config,
    secret: Secret,
    guard: SharedTokenChecker,
    listeners: Vec<L>,
) -> (Option<SocketFile>, Rc<PasswordTagSync>, Rc<ActivityFile>, ArchiveFile) {
    let activity_file = ActivityFile::start(node, &config.data);
    node.borrow_mut().set_data_dir(config.data.clone());
    let cluster = ClusterApi::new(node.clone(), net, config.cluster.as_ref(), secret.clone());
    v1::start_member(node, cluster.own_id().0);
    let (keys, config) = (net.keys().clone(), config.clone());
    let server = Rc::new(ApiServer {
        cluster,
        activity: AntiEntropy::default(),
        activity_file: activity_file.clone(),
        admission: net.admission().clone(),
        device_summary: None.into(),
        guard,
        keys,
        config,
    });
    super::access::start(&server);
    let password_tags = PasswordTagSync::start(&server, secret);
    super::balancing::start(&server);
    let archive_file = super::archive::start(&server);
    let replicating = server.clone();
    spawn_local(async move { replicating.activity.run(&replicating.cluster).await });
    let router = Rc::new(ApiRouter::new(server.clone()));
    for mut listener in listeners {
        let accept =
            async move || listener.accept().await.map(|(stream, from)| (stream, Peer::Network(from)));
        spawn_local(serve(
            accept,
            net.slots_per_listener().max(CONNECTIONS_MIN),
            server.clone(),
            router.clone(),
        ));
    }
    (serve_socket(server, router), password_tags, activity_file, archive_file)
}

fn serve_socket(server: Rc<ApiServer>, router: Rc<ApiRouter>) -> Option<SocketFile> {
    if simulation::is_active() {
        return None;
    }
    let (listener, file) = socket::bind(&server.config.data)
        .inspect_err(|error| {
            tracing::warn!(
                name: "admin_socket_failed", target: "monitoring",
                path = %socket::path(&server.config.data).display(), %error,
                "cannot create the admin socket, so admin commands need `[monitoring]` and `admin.token_file`"
            );
        })
        .ok()?;
    let accept = async move || {
        let (stream, _) = listener.accept().await?;
        let uid = stream.peer_cred().ok().map(|credentials| credentials.uid());
        Ok((stream, Peer::Socket { uid }))
    };
    spawn_local(serve(accept, SOCKET_CONNECTIONS_MAX, server, router));
    Some(file)
}

/// Serves the connections that `accept` returns. Never returns.
async fn serve<S: Stream>(
    mut accept: impl AsyncFnMut() -> io::Result<(S, Peer)>,
    connections_max: usize,
    server: Rc<ApiServer>,
    router: Rc<ApiRouter>,
) {
    let mut slots = ConnectionSlots::new(connections_max);
    loop {
        slots.evict_excess().await;
        let (stream, peer) = match accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                if server.cluster.node().borrow_mut().on_accept_error("the dashboard", error) {
                    sleep(ACCEPT_BACKOFF).await;
                }
                continue;
            }
        };
        let address = match peer {
            Peer::Network(from) => Some(from.ip()),
            Peer::Socket { .. } => None,
        };
        let protection = EvictionGuard::default();
        let task =
            spawn_local(serve_connection(stream, peer, protection.clone(), server.clone(), router.clone()));
        slots.insert(task.abort_handle(), address, protection);
    }
}

async fn serve_connection<S: Stream>(
    stream: S,
    peer: Peer,
    protection: EvictionGuard,
    server: Rc<ApiServer>,
    router: Rc<ApiRouter>,
) {
    let has_progressed = Rc::new(Cell::new(true));
    let service =
        service_fn(|request| respond(request, peer, (&protection, &has_progressed), &server, &router));
    let mut connection = pin!(
        http1::Builder::new()
            .timer(TokioTimer::new())
            // This timer needs tokio's own runtime.
            .header_read_timeout(cfg!(not(madsim)).then_some(HEADER_READ_TIMEOUT))
            .max_buf_size(BUFFER_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service)
    );
    let result = match timeout(CONNECTION_LIFETIME_MAX, connection.as_mut()).await {
        Ok(result) => result,
        Err(_) => {
            connection.as_mut().graceful_shutdown();
            loop {
                has_progressed.set(false);
                match timeout(LAST_RESPONSE_TIMEOUT, connection.as_mut()).await {
                    Err(_) if has_progressed.get() => {}
                    result => break result.unwrap_or(Ok(())),
                }
            }
        }
    };
    if let Err(error) = result {
        tracing::debug!(
            name: "monitoring_connection_lost", target: "monitoring",
            "a monitoring connection failed: {error}"
        );
    }
}

/// Answers a request. While an authorized request is being answered, its connection cannot be evicted to make
/// room for a new connection.
async fn respond(
    request: Request<Incoming>,
    peer: Peer,
    (protection, has_progressed): (&EvictionGuard, &Rc<Cell<bool>>),
    server: &Rc<ApiServer>,
    router: &Rc<ApiRouter>,
) -> Result<Response<ApiBody>, Infallible> {
    let guard = server.guard.borrow().role(request.headers(), peer).is_ok().then(|| protection.guard());
    let response = match ApiRouter::serves(request.uri().path()) {
        true => router.clone().dispatch(request, peer).await,
        false => server.route(&request, peer).await,
    };
    // An MQTT user has no role, but has logged in if the archive answers.
    let guard = guard.or_else(|| response.extensions().get::<v1::AuthMarker>().map(|_| protection.guard()));
    let has_progressed = has_progressed.clone();
    Ok(response
        .map(|body| -> ApiBody { Box::pin(ProgressTrackingBody { body, has_progressed, _guard: guard }) }))
}

/// A response body that records its progress, and keeps `G` alive.
struct ProgressTrackingBody<G> {
    body: ApiBody,
    has_progressed: Rc<Cell<bool>>,
    _guard: G,
}

impl<G: Unpin> HttpBody for ProgressTrackingBody<G> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let frame = ready!(self.body.as_mut().poll_frame(context));
        self.has_progressed.set(true);
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
