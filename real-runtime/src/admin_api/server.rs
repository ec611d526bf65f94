//! The HTTP server of a node: startup, the accept loop and connection limits.

use super::access_control::{Guard, TokenError};
use super::cluster::Cluster;
use super::state::Server;
use super::trace_stream;
use crate::config::{Config, MonitoringOptions};
use crate::node::SharedNode;
use crate::peer::Secret;
use crate::transport::tls::Keys;
use crate::transport::{Listener, Net, Stream};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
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

/// The access control of the monitoring server, which decides whether an HTTP request is
/// authorized.
pub(crate) struct Access(Guard);

impl Access {
    /// Reads the token, if one is configured. Returns `None` if there is no `[monitoring]` section.
    ///
    /// # Errors
    /// If the token file is unreadable or the token is invalid.
    pub(crate) fn read(config: &Config) -> Result<Option<Self>, TokenError> {
        let Some(MonitoringOptions { token_file, .. }) = &config.monitoring else { return Ok(None) };
        Guard::new(token_file.as_deref()).map(|guard| Some(Access(guard)))
    }
}

/// Spawns a server task for each listener. The tasks run until the runtime shuts down.
pub(crate) fn start<N, L>(
    node: &SharedNode<N::Stream>,
    net: &N,
    config: &Config,
    secret: Secret,
    keys: &Keys,
    Access(guard): Access,
    listeners: Vec<L>,
) where
    N: Net + Clone + 'static,
    L: Listener + 'static,
    L::Stream: Stream,
{
    node.borrow_mut().set_data_dir(config.data.clone());
    let cluster = Cluster::new(node.clone(), net, config.cluster.as_ref(), secret);
    let certificate = config.tls.as_ref().map(|tls| tls.certificate.clone());
    let server = Rc::new(Server { cluster, guard, keys: keys.clone(), certificate });
    for listener in listeners {
        spawn_local(serve(listener, server.clone()));
    }
}

/// Accepts connections from `listener` and serves them. Never returns.
async fn serve<N, L>(mut listener: L, server: Rc<Server<N>>)
where
    N: Net + Clone + 'static,
    L: Listener,
    L::Stream: Stream,
{
    // Each connection holds a clone, so the reference count is the number of connections plus one.
    let slots = Rc::new(());
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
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
        let (slot, server) = (slots.clone(), server.clone());
        spawn_local(async move {
            let _slot = slot;
            let service = service_fn(|request| {
                let server = server.clone();
                async move { Ok::<_, Infallible>(server.route(&request).await) }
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
