//! The HTTP server of a node: startup, the accept loop and connection limits.

use super::access_control::{Peer, SharedGuard};
use super::cluster::Cluster;
use super::socket::{self, SocketFile};
use super::state::Server;
use super::trace_stream;
use super::v1::{self, Router};
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_common::config::{Config, ExtraOptions};
use quorate_common::secret::Secret;
use quorate_node::production::{ProductionNet, ProductionNode};
use quorate_node::transport::{Listener, Stream};
use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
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
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Spawns a server task for each listener and for the admin socket. The tasks run until the runtime
/// shuts down. The caller must hold the lock on the data directory.
///
/// Returns the socket's file, or `None` if the socket cannot be created.
pub fn start<L: Listener<Stream: Stream> + 'static>(
    node: &ProductionNode,
    net: &ProductionNet,
    config: &Config,
    extra: &ExtraOptions,
    secret: Secret,
    guard: SharedGuard,
    listeners: Vec<L>,
) -> Option<SocketFile> {
    node.borrow_mut().set_data_dir(config.data.clone());
    let cluster = Cluster::new(node.clone(), net, config.cluster.as_ref(), secret);
    v1::start_member(node, cluster.own_id().0);
    let (keys, config, extra) = (net.keys().clone(), config.clone(), extra.clone());
    let server = Rc::new(Server { cluster, guard, keys, config, extra });
    super::access::start(&server);
    super::balancing::start(&server);
    let router = Rc::new(Router::new(server.clone()));
    for mut listener in listeners {
        let accept =
            async move || listener.accept().await.map(|(stream, from)| (stream, Peer::Network(from)));
        spawn_local(serve(accept, server.clone(), router.clone()));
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
    spawn_local(serve(accept, server, router));
    Some(file)
}

/// Serves the connections that `accept` returns. Never returns.
async fn serve<S: Stream>(
    mut accept: impl AsyncFnMut() -> io::Result<(S, Peer)>,
    server: Rc<Server>,
    router: Rc<Router>,
) {
    // Each connection holds a clone, so the reference count is the number of connections plus one.
    let slots = Rc::new(());
    loop {
        let (stream, peer) = match accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                if server.cluster.node().borrow_mut().on_accept_error("the dashboard", error) {
                    sleep(ACCEPT_BACKOFF).await;
                }
                continue;
            }
        };
        if Rc::strong_count(&slots) > CONNECTIONS_MAX {
            tracing::debug!(
                name: "monitoring_full", target: "monitoring",
                "closed a monitoring connection: the limit of {CONNECTIONS_MAX} connections is reached; close unused dashboards"
            );
            continue;
        }
        let (slot, server, router) = (slots.clone(), server.clone(), router.clone());
        spawn_local(async move {
            let _slot = slot;
            let service = service_fn(|request: Request<Incoming>| {
                let (server, router) = (server.clone(), router.clone());
                async move {
                    Ok::<_, Infallible>(match Router::serves(request.uri().path()) {
                        true => router.dispatch(request, peer).await,
                        false => server.route(&request, peer).await,
                    })
                }
            });
            let mut connection = pin!(
                http1::Builder::new()
                    .timer(TokioTimer::new())
                    .header_read_timeout(HEADER_READ_TIMEOUT)
                    .serve_connection(TokioIo::new(stream), service)
            );
            let result = match timeout(CONNECTION_LIFETIME_MAX, connection.as_mut()).await {
                Ok(result) => result,
                Err(_) => {
                    connection.as_mut().graceful_shutdown();
                    timeout(LAST_RESPONSE_TIMEOUT, connection).await.unwrap_or(Ok(()))
                }
            };
            if let Err(error) = result {
                tracing::debug!(
                    name: "monitoring_connection_lost", target: "monitoring",
                    "a monitoring connection failed: {error}"
                );
            }
        });
    }
}
