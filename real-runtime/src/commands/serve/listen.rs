//! Binds the configured addresses, waiting for any that the host does not have yet.

use crate::config::{Config, MonitoringOptions, WebSocketOptions};
use crate::error::Failure;
use crate::node::run::ShutdownSignal;
use crate::os::systemd;
use crate::transport::{Listener, Net, Stream};
use crate::transport::{SecureListener, SecureNet, WebSocketLimits};
use crate::util::address::Address;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::time::sleep;

/// Interval between attempts to bind an unavailable address.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// All listeners of a node.
pub(super) struct BoundListeners<L: Listener<Stream: Stream> + 'static> {
    /// MQTT listeners, each with its protocol name.
    pub(super) clients: Vec<(&'static str, SecureListener<L>)>,
    /// Monitoring listeners (HTTP and HTTPS), each with its protocol name.
    pub(super) watchers: Vec<(&'static str, SecureListener<L>)>,
    /// The listener for other members, if the node is in a cluster.
    pub(super) members: Option<SecureListener<L>>,
}

/// Why an address cannot be listened on.
#[derive(Debug)]
enum Trouble {
    /// The address is not assigned or not resolvable yet, so a retry may succeed.
    NotYet(String),
    Failed(Failure),
}

/// Binds all addresses. Waits for those that the host does not have yet, as happens during boot
/// while the network is being configured. Returns `None` if `stop` fires first.
///
/// # Errors
/// If binding fails for another reason, such as the address being in use.
pub(super) async fn bind_all<N: Net + Clone>(
    net: &SecureNet<N>,
    config: &Config,
    stop: &mut impl ShutdownSignal,
) -> Result<Option<BoundListeners<N::Listener>>, Failure> {
    let mut binding = pin!(bind_with_retry(net, config));
    // Poll `stop` throughout, so that a slow DNS lookup can be interrupted too.
    let bound = poll_fn(|context| match binding.as_mut().poll(context) {
        Poll::Ready(bound) => Poll::Ready(bound.map(Some)),
        Poll::Pending => stop.poll_next(context).map(|signal| {
            tracing::info!(name: "stopping", target: "node", signal, "stopping");
            Ok(None)
        }),
    });
    bound.await
}

/// Like [`bind_all`], but returns `None` instead of waiting for an unavailable address.
pub(super) async fn bind_once<N: Net + Clone>(
    net: &SecureNet<N>,
    config: &Config,
) -> Result<Option<BoundListeners<N::Listener>>, Failure> {
    match try_all(net, config).await {
        Ok(doors) => Ok(Some(doors)),
        Err(Trouble::Failed(failure)) => Err(failure),
        Err(Trouble::NotYet(what)) => {
            tracing::warn!(name: "address_awaited", target: "node", "{what}");
            Ok(None)
        }
    }
}

async fn bind_with_retry<N: Net + Clone>(
    net: &SecureNet<N>,
    config: &Config,
) -> Result<BoundListeners<N::Listener>, Failure> {
    let mut told = Vec::new();
    loop {
        // Bind all addresses or none, so that clients are refused rather than left in the backlog.
        match try_all(net, config).await {
            Ok(doors) => return Ok(doors),
            Err(Trouble::Failed(failure)) => return Err(failure),
            Err(Trouble::NotYet(what)) if told.contains(&what) => {}
            Err(Trouble::NotYet(what)) => {
                tracing::warn!(name: "address_awaited", target: "node", "{what}");
                systemd::status(&what);
                told.push(what);
            }
        }
        sleep(LOOK_EVERY).await;
    }
}

async fn try_all<N: Net + Clone>(
    net: &SecureNet<N>,
    config: &Config,
) -> Result<BoundListeners<N::Listener>, Trouble> {
    // The handshake timeout equals the time that a client has to send CONNECT.
    let patience = Duration::from_millis(u64::from(config.limits.connect_timeout_ms));
    let mut clients = Vec::new();
    let (listen, place) = (config.listens_on(), "--listen or `listen`");
    let door = async |number| net.bind(number).await;
    let plain = match listen == Config::default().listens_on() {
        true => bind_default(&listen, place, door).await?,
        false => bind(net, &listen, place, door).await?,
    };
    clients.extend(plain.into_iter().map(|listener| ("mqtt", listener)));
    if let Some(tls) = &config.tls {
        let door = async |number| net.bind_for_clients(number, patience).await;
        let encrypted = match tls.listens_by_default() {
            true => bind_default(&tls.listen, "`tls.listen`", door).await?,
            false => bind(net, &tls.listen, "`tls.listen`", door).await?,
        };
        clients.extend(encrypted.into_iter().map(|listener| ("mqtts", listener)));
    }
    let WebSocketOptions { listen, listen_tls, origins } = &config.websocket;
    let web = WebSocketLimits { origins: origins.clone(), packet_bytes_max: config.limits.packet_bytes_max };
    let for_browsers =
        [("ws", listen, "`websocket.listen`", false), ("wss", listen_tls, "`websocket.listen_tls`", true)];
    for (protocol, addresses, place, is_encrypted) in for_browsers {
        let door = async |number| net.bind_for_browsers(number, is_encrypted, &web, patience).await;
        let listeners = bind(net, addresses, place, door).await?;
        clients.extend(listeners.into_iter().map(|listener| (protocol, listener)));
    }
    let mut watchers = Vec::new();
    if let Some(MonitoringOptions { listen, listen_tls, .. }) = &config.monitoring {
        // Load balancers query these ports directly, without a PROXY header.
        let net = &net.clone().behind(&[]);
        let plain = bind(net, listen, "`monitoring.listen`", async |number| net.bind(number).await).await?;
        watchers.extend(plain.into_iter().map(|listener| ("http", listener)));
        let door = async |number| net.bind_for_clients(number, patience).await;
        let encrypted = bind(net, listen_tls, "`monitoring.listen_tls`", door).await?;
        watchers.extend(encrypted.into_iter().map(|listener| ("https", listener)));
    }
    let mut members = None;
    if let Some(cluster) = &config.cluster {
        let door = async |number| net.bind_for_members(number, patience).await;
        members = bind(net, &[cluster.listens_on()], "`cluster.listen`", door).await?.pop();
    }
    Ok(BoundListeners { clients, watchers, members })
}

/// Binds the default IPv4 and IPv6 loopback `addresses`. A missing one is skipped rather than
/// awaited, because not every host has both.
async fn bind_default<L>(
    addresses: &[Address],
    place: &str,
    door: impl AsyncFn(SocketAddr) -> io::Result<L>,
) -> Result<Vec<L>, Trouble> {
    let numbers: Vec<SocketAddr> = addresses.iter().filter_map(Address::number).collect();
    let bound = bind_available(&numbers, place, door).await?;
    match bound.is_empty() {
        true => Err(Trouble::Failed(Failure::run(format!(
            "this machine has no loopback address; give another one with {place}"
        )))),
        false => Ok(bound),
    }
}

/// Binds `addresses` by calling `door`. `place` names the configuration option, for error messages.
async fn bind<N: Net, L>(
    net: &N,
    addresses: &[Address],
    place: &str,
    door: impl AsyncFn(SocketAddr) -> io::Result<L>,
) -> Result<Vec<L>, Trouble> {
    let mut listeners = Vec::with_capacity(addresses.len());
    for address in addresses {
        let not_yet = |why: &str| {
            Trouble::NotYet(format!(
                "cannot listen on {address} yet: {why}; waiting for that (if it is a mistake, correct {place})"
            ))
        };
        match address {
            Address::Number(number) => match door(*number).await {
                Ok(listener) => listeners.push(listener),
                Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
                    return Err(not_yet("this machine does not have the address"));
                }
                Err(error) => return Err(Trouble::Failed(bind_failure(*number, &error, place))),
            },
            Address::Name(..) => {
                let numbers = net.look_up(address).await.map_err(|error| not_yet(&error.to_string()))?;
                let bound = bind_available(&numbers, place, &door).await?;
                if bound.is_empty() {
                    let numbers: Vec<String> = numbers.iter().map(|number| number.ip().to_string()).collect();
                    let why = format!("this machine does not have the address {}", numbers.join(" or "));
                    return Err(not_yet(&why));
                }
                if !address.is_loopback() && numbers.iter().all(|number| number.ip().is_loopback()) {
                    tracing::warn!(
                        name: "address_is_local", target: "node",
                        %address,
                        "here the name stands for a loopback address, so no other machine can connect; see /etc/hosts, or give \
                         the address as a number in {place}"
                    );
                }
                listeners.extend(bound);
            }
        }
    }
    Ok(listeners)
}

/// Binds the socket addresses in `numbers`, skipping those that the host does not have.
async fn bind_available<L>(
    numbers: &[SocketAddr],
    place: &str,
    door: impl AsyncFn(SocketAddr) -> io::Result<L>,
) -> Result<Vec<L>, Trouble> {
    let mut listeners = Vec::with_capacity(numbers.len());
    for number in numbers {
        match door(*number).await {
            Ok(listener) => listeners.push(listener),
            Err(error)
                if matches!(error.kind(), io::ErrorKind::AddrNotAvailable | io::ErrorKind::Unsupported) =>
            {
                tracing::info!(
                    name: "address_missing", target: "node",
                    address = %number, %error, "this machine does not have the address; left out"
                );
            }
            Err(error) => return Err(Trouble::Failed(bind_failure(*number, &error, place))),
        }
    }
    Ok(listeners)
}

/// Describes a bind error. `place` names the option that sets the address.
fn bind_failure(address: SocketAddr, error: &io::Error, place: &str) -> Failure {
    let (what, remedy) = match error.kind() {
        io::ErrorKind::AddrInUse => {
            ("another program uses it", format!("stop that program, or choose another port with {place}"))
        }
        io::ErrorKind::PermissionDenied => (
            "permission denied",
            "choose a port above 1023, or give this program the right to use it".to_owned(),
        ),
        _ => return Failure::run(format!("cannot listen on {address}: {error}; correct {place}")),
    };
    Failure::run(format!("cannot listen on {address}: {what}; {remedy}"))
}

pub(super) fn local_address(listener: &impl Listener) -> Result<SocketAddr, Failure> {
    listener.local_addr().map_err(|error| Failure::run(format!("cannot tell the port in use: {error}")))
}

#[cfg(test)]
mod tests {
    use super::{Address, Config, Net, SecureNet, ShutdownSignal, bind_all};
    use crate::transport::TokioNet;
    use crate::transport::tls::Keys;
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

    struct Asked;

    impl ShutdownSignal for Asked {
        fn poll_next(&mut self, _: &mut Context<'_>) -> Poll<&'static str> {
            Poll::Ready("SIGTERM")
        }
    }

    #[test]
    fn shutdown_interrupts_a_pending_dns_lookup() {
        let name = "broker.lab:1883".parse().expect("a name");
        let config = Config { listen: Vec::new(), listen_names: vec![name], ..Config::default() };
        let net = SecureNet::new(HangingResolver, Keys::of(&config).expect("none are needed"));
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let bound = runtime.block_on(bind_all(&net, &config, &mut Asked));
        assert!(matches!(bound, Ok(None)));
    }
}
