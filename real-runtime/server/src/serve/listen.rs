//! Binds the configured addresses, waiting for any that the host does not have yet. A listener for a host
//! name follows that name to a new address.

use quorate_common::address::Address;
use quorate_common::config::{
    Config, ListenerConfig, ListenerProtocol, ListenerSource, Listeners, LoginPolicy, MonitoringOptions,
};
use quorate_common::error::Failure;
use quorate_node::node::run::ShutdownSignal;
use quorate_node::os::systemd;
use quorate_node::transport::rebinding::{RebindFn, RebindingListener};
use quorate_node::transport::{Listener, Net, Stream};
use quorate_node::transport::{SecureListener, SecureNet, WebSocketLimits};
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;
use tokio::time::sleep;

/// Interval between attempts to bind an unavailable address.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// All listeners of a node.
pub(super) struct BoundListeners<L: Listener<Stream: Stream> + 'static> {
    /// MQTT listeners, each with its protocol name and its policy.
    pub(super) clients: Vec<(&'static str, LoginPolicy, SecureListener<L>)>,
    /// Monitoring listeners (HTTP and HTTPS), each with its protocol name.
    pub(super) monitoring: Vec<(&'static str, SecureListener<L>)>,
    /// The listener for other members, if the node is in a cluster.
    pub(super) members: Option<SecureListener<L>>,
}

/// Why an address cannot be listened on.
#[derive(Debug)]
enum BindError {
    /// The address is not assigned or not resolvable yet, so a retry may succeed.
    Unavailable(String),
    Failed(Failure),
}

/// Binds all addresses. Waits for those that the host does not have yet, as happens during boot
/// while the network is being configured. Returns `None` if `stop` fires first.
///
/// # Errors
/// If binding fails for another reason, such as the address being in use.
pub(super) async fn bind_all<N: Net + Clone + 'static>(
    net: &SecureNet<N>,
    config: &Config,
    listeners: &Listeners,
    stop: &mut dyn ShutdownSignal,
) -> Result<Option<BoundListeners<N::Listener>>, Failure> {
    unless_stopped(bind_with_retry(async || try_bind_all(net, config, listeners).await), stop).await
}

/// Binds only `cluster.listen`, and waits for that address as [`bind_all`] does.
pub(super) async fn bind_cluster_port<N: Net + Clone + 'static>(
    net: &SecureNet<N>,
    config: &Config,
) -> Result<Option<SecureListener<N::Listener>>, Failure> {
    bind_with_retry(async || try_bind_cluster_port(net, config).await).await
}

/// Runs a `step` of the startup. Returns `None` if `stop` fires first.
pub(super) async fn unless_stopped<T>(
    step: impl Future<Output = Result<T, Failure>>,
    stop: &mut dyn ShutdownSignal,
) -> Result<Option<T>, Failure> {
    let mut step = pin!(step);
    // Poll `stop` throughout, so that a slow DNS lookup can be interrupted too.
    let outcome = poll_fn(|context| match step.as_mut().poll(context) {
        Poll::Ready(result) => Poll::Ready(result.map(Some)),
        Poll::Pending => stop.poll_next(context).map(|signal| {
            tracing::info!(name: "stopping", target: "node", signal, "stopping");
            Ok(None)
        }),
    });
    outcome.await
}

/// Like [`bind_all`], but returns `None` instead of waiting for an unavailable address.
pub(super) async fn bind_once<N: Net + Clone + 'static>(
    net: &SecureNet<N>,
    config: &Config,
    listeners: &Listeners,
) -> Result<Option<BoundListeners<N::Listener>>, Failure> {
    match try_bind_all(net, config, listeners).await {
        Ok(bound) => Ok(Some(bound)),
        Err(BindError::Failed(failure)) => Err(failure),
        Err(BindError::Unavailable(message)) => {
            tracing::warn!(name: "address_awaited", target: "node", "{message}");
            Ok(None)
        }
    }
}

async fn bind_with_retry<T>(try_bind: impl AsyncFn() -> Result<T, BindError>) -> Result<T, Failure> {
    let mut reported = Vec::new();
    loop {
        // Bind all addresses or none. A listener kept open during the wait would leave clients
        // hanging in its listen backlog instead of refusing them.
        match try_bind().await {
            Ok(bound) => return Ok(bound),
            Err(BindError::Failed(failure)) => return Err(failure),
            Err(BindError::Unavailable(message)) if reported.contains(&message) => {}
            Err(BindError::Unavailable(message)) => {
                tracing::warn!(name: "address_awaited", target: "node", "{message}");
                systemd::status(&message);
                reported.push(message);
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
}

async fn try_bind_all<N: Net + Clone + 'static>(
    net: &SecureNet<N>,
    config: &Config,
    listeners: &Listeners,
) -> Result<BoundListeners<N::Listener>, BindError> {
    // The handshake timeout equals the time that a client has to send CONNECT.
    let handshake_timeout = Duration::from_millis(u64::from(config.limits.connect_timeout_ms));
    let mut clients = Vec::new();
    for listener in listeners.iter() {
        let bound = bind_clients(net, config, listener, handshake_timeout).await?;
        clients.extend(bound.into_iter().map(|bound| (listener.protocol.scheme(), listener.login, bound)));
    }
    let mut monitoring = Vec::new();
    if let Some(MonitoringOptions { listen, listen_tls, .. }) = &config.monitoring {
        let net = &net.clone().for_monitoring();
        let plain =
            bind(net, listen, "`monitoring.listen`", async |net: &SecureNet<N>, addr| net.bind(addr).await)
                .await?;
        monitoring.extend(plain.into_iter().map(|listener| ("http", listener)));
        let bind_one =
            async move |net: &SecureNet<N>, addr| net.bind_for_clients(addr, handshake_timeout).await;
        let encrypted = bind(net, listen_tls, "`monitoring.listen_tls`", bind_one).await?;
        monitoring.extend(encrypted.into_iter().map(|listener| ("https", listener)));
    }
    Ok(BoundListeners { clients, monitoring, members: try_bind_cluster_port(net, config).await? })
}

async fn try_bind_cluster_port<N: Net + Clone + 'static>(
    net: &SecureNet<N>,
    config: &Config,
) -> Result<Option<SecureListener<N::Listener>>, BindError> {
    let Some(cluster) = &config.cluster else { return Ok(None) };
    let handshake_timeout = Duration::from_millis(u64::from(config.limits.connect_timeout_ms));
    let bind_one = async move |net: &SecureNet<N>, addr| net.bind_for_members(addr, handshake_timeout).await;
    Ok(bind(net, std::slice::from_ref(&cluster.listen), "`cluster.listen`", bind_one).await?.pop())
}

/// The URL of the monitoring listener at `bound`. An HTTPS listener keeps its configured host name, because
/// the certificate may not name the IP address.
pub(super) fn dashboard_url(config: &Config, protocol: &str, bound: SocketAddr) -> String {
    let mut encrypted = config.monitoring.iter().flat_map(|monitoring| &monitoring.listen_tls);
    let named = encrypted.find(|address| {
        address.socket_addr().is_none()
            && address.port() == bound.port()
            && (bound.ip().is_loopback() || !address.is_loopback())
    });
    match named {
        Some(address) if protocol == "https" => format!("https://{address}/"),
        _ => format!("{protocol}://{bound}/"),
    }
}

/// Binds the addresses of one client listener.
async fn bind_clients<N: Net + Clone + 'static>(
    net: &SecureNet<N>,
    config: &Config,
    listener: &ListenerConfig,
    handshake_timeout: Duration,
) -> Result<Vec<SecureListener<N::Listener>>, BindError> {
    let (net, protocol) = (&net.clone().with_listener(listener), listener.protocol);
    let websocket_limits = WebSocketLimits {
        origins: config.websocket.origins.clone(),
        packet_bytes_max: config.limits.packet_bytes_max,
    };
    // A WebSocket listener that requires a login can allow more origins. A client certificate that names no
    // user is no login, because a browser presents it for any page.
    let requires_login = !listener.login.admits_anonymous(config.password_file.is_some());
    let bind_one = async move |net: &SecureNet<N>, addr| match protocol {
        ListenerProtocol::Mqtt => net.bind(addr).await,
        ListenerProtocol::Mqtts => net.bind_for_clients(addr, handshake_timeout).await,
        ListenerProtocol::Ws | ListenerProtocol::Wss => {
            let binding =
                net.bind_for_websockets(addr, protocol.is_encrypted(), &websocket_limits, handshake_timeout);
            Ok(binding.await?.with_authentication_required(requires_login))
        }
    };
    let option = match (listener.source, protocol) {
        (ListenerSource::Shorthand, ListenerProtocol::Mqtt) => "--listen or `listen`".to_owned(),
        _ => listener.option_name(),
    };
    match listener.has_default_addresses {
        true => bind_default(&listener.addresses, &option, async |addr| bind_one(net, addr).await).await,
        false => bind(net, &listener.addresses, &option, bind_one).await,
    }
}

/// Binds the default IPv4 and IPv6 loopback `addresses`. A missing one is skipped rather than
/// awaited, because not every host has both.
async fn bind_default<L>(
    addresses: &[Address],
    option: &str,
    bind_one: impl AsyncFn(SocketAddr) -> io::Result<L>,
) -> Result<Vec<L>, BindError> {
    let addrs: Vec<SocketAddr> = addresses.iter().filter_map(Address::socket_addr).collect();
    let bound = bind_available(&addrs, option, bind_one).await?;
    match bound.is_empty() {
        true => Err(BindError::Failed(Failure::run(format!(
            "this host has no loopback address; set another address with {option}"
        )))),
        false => Ok(bound),
    }
}

/// Binds `addresses` by calling `bind_one`. `option` names the configuration option, for error
/// messages.
async fn bind<N: Net + Clone + 'static>(
    net: &SecureNet<N>,
    addresses: &[Address],
    option: &str,
    bind_one: impl AsyncFn(&SecureNet<N>, SocketAddr) -> io::Result<SecureListener<N::Listener>> + 'static,
) -> Result<Vec<SecureListener<N::Listener>>, BindError> {
    let bind_one = Rc::new(bind_one);
    let mut listeners = Vec::with_capacity(addresses.len());
    for address in addresses {
        let unavailable = |reason: &str| {
            BindError::Unavailable(format!(
                "cannot listen on {address} yet: {reason}; retrying (if the address is wrong, correct \
                 {option})"
            ))
        };
        match address {
            Address::Number(addr) => match bind_one(net, *addr).await {
                Ok(listener) => listeners.push(listener),
                Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
                    return Err(unavailable("this host does not have the address"));
                }
                Err(error) => return Err(BindError::Failed(bind_failure(*addr, &error, option))),
            },
            Address::Name(..) => {
                let addrs = net.look_up(address).await.map_err(|error| unavailable(&error.to_string()))?;
                let bound = bind_available(&addrs, option, async |addr| bind_one(net, addr).await).await?;
                if bound.is_empty() {
                    let addrs: Vec<String> = addrs.iter().map(|addr| addr.ip().to_string()).collect();
                    let reason = format!("this host does not have the address {}", addrs.join(" or "));
                    return Err(unavailable(&reason));
                }
                if !address.is_loopback() && addrs.iter().all(|addr| addr.ip().is_loopback()) {
                    tracing::warn!(
                        name: "address_is_local", target: "node",
                        %address,
                        "the host name resolves to a loopback address, so other hosts cannot connect; \
                         check /etc/hosts, or use an IP address in {option}"
                    );
                }
                let rebind = rebind(net, address, &bind_one);
                listeners.extend(bound.into_iter().map(|listener| match address.is_loopback() {
                    true => listener,
                    false => {
                        SecureListener::Named(Box::new(RebindingListener::new(listener, rebind.clone())))
                    }
                }));
            }
        }
    }
    Ok(listeners)
}

/// Replaces a lost listener with one at the same port of a current address of `name`. A failure is retried,
/// and the alert `address_lost` reports it meanwhile.
fn rebind<N: Net + Clone + 'static>(
    net: &N,
    name: &Address,
    bind_one: &Rc<impl AsyncFn(&N, SocketAddr) -> io::Result<N::Listener> + 'static>,
) -> RebindFn<N::Listener> {
    let captured = (net.clone(), name.clone(), bind_one.clone());
    Rc::new(move |lost| {
        let (net, name, bind_one) = captured.clone();
        Box::pin(async move {
            // A host without a lease may resolve its own name to loopback, where no device could connect.
            let is_usable = |addr: &SocketAddr| !addr.ip().is_loopback() && addr.is_ipv4() == lost.is_ipv4();
            for mut addr in net.look_up(&name).await.ok()?.into_iter().filter(is_usable) {
                addr.set_port(lost.port());
                if let Ok(listener) = bind_one(&net, addr).await {
                    return Some(listener);
                }
            }
            None
        })
    })
}

/// Binds the socket addresses in `addrs`, skipping those that the host does not have.
async fn bind_available<L>(
    addrs: &[SocketAddr],
    option: &str,
    bind_one: impl AsyncFn(SocketAddr) -> io::Result<L>,
) -> Result<Vec<L>, BindError> {
    let mut listeners = Vec::with_capacity(addrs.len());
    for addr in addrs {
        match bind_one(*addr).await {
            Ok(listener) => listeners.push(listener),
            Err(error)
                if matches!(error.kind(), io::ErrorKind::AddrNotAvailable | io::ErrorKind::Unsupported) =>
            {
                tracing::info!(
                    name: "address_missing", target: "node",
                    address = %addr, %error, "this host does not have the address; skipping it"
                );
            }
            Err(error) => return Err(BindError::Failed(bind_failure(*addr, &error, option))),
        }
    }
    Ok(listeners)
}

/// Describes a bind error. `option` names the option that sets the address.
fn bind_failure(address: SocketAddr, error: &io::Error, option: &str) -> Failure {
    let (message, remedy) = match error.kind() {
        io::ErrorKind::AddrInUse => (
            "the address is in use",
            format!("stop the program that uses it, or choose another port with {option}"),
        ),
        io::ErrorKind::PermissionDenied => (
            "permission denied",
            "choose a port above 1023, or grant this program CAP_NET_BIND_SERVICE".to_owned(),
        ),
        _ => return Failure::run(format!("cannot listen on {address}: {error}; correct {option}")),
    };
    Failure::run(format!("cannot listen on {address}: {message}; {remedy}"))
}

pub(super) fn local_address(listener: &impl Listener) -> Result<SocketAddr, Failure> {
    listener
        .local_addr()
        .map_err(|error| Failure::run(format!("cannot determine a listener's local address: {error}")))
}

#[cfg(test)]
mod tests {
    use super::{Address, Config, Listeners, Net, SecureNet, ShutdownSignal, bind_all};
    use quorate_node::transport::TokioNet;
    use quorate_node::transport::tls::TlsKeys;
    use std::future::pending;
    use std::io;
    use std::net::SocketAddr;
    use std::task::{Context, Poll};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::runtime::Builder;

    /// A network whose DNS lookups never complete.
    #[derive(Clone)]
    struct HangingResolver;

    impl Net for HangingResolver {
        type Stream = TcpStream;
        type Listener = TcpListener;

        async fn bind(&self, address: SocketAddr) -> io::Result<TcpListener> {
            TokioNet.bind(address).await
        }

        async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
            TokioNet.connect(address).await
        }

        async fn look_up(&self, _: &Address) -> io::Result<Vec<SocketAddr>> {
            pending().await
        }
    }

    struct ImmediateShutdown;

    impl ShutdownSignal for ImmediateShutdown {
        fn poll_next(&mut self, _: &mut Context<'_>) -> Poll<&'static str> {
            Poll::Ready("SIGTERM")
        }
    }

    #[test]
    fn shutdown_interrupts_a_pending_dns_lookup() {
        let name = "broker.lab:1883".parse().expect("a name");
        let config = Config { listen: vec![name], ..Config::default() };
        let net = SecureNet::new(HangingResolver, TlsKeys::load(&config).expect("no TLS is configured"));
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let bound =
            runtime.block_on(bind_all(&net, &config, &Listeners::new(&config), &mut ImmediateShutdown));
        assert!(matches!(bound, Ok(None)));
    }
}
