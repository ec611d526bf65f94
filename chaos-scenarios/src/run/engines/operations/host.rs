//! The simulated host under `quorate serve`, on any simulator's network.

use super::cases::InvariantCase;
use super::files;
use super::topology::client_address;
use super::webhook::{self, WebhookPost};
use super::world::{OperationsRun, SimulatorCommand};
use quorate_node::node::run::ShutdownSignal;
use quorate_node::simulation::{DISK_BYTES, NetFuture, SimListener, SimSocket, VirtualHost};
use quorate_node::transport::{Listener, Net, Stream};
use quorate_server::serve::{ServeArgs, run_simulated};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

/// The wall clock at the start of a run, in Unix milliseconds.
pub(super) const EPOCH_MS: u64 = 1_800_000_000_000;
/// The size of a step of a wall clock.
pub(super) const CLOCK_STEP_MS: i64 = 600_000;

pub(super) struct SimulatedHost<N> {
    pub(super) world: Rc<OperationsRun>,
    pub(super) net: N,
    /// Returns the number of the host whose task is running.
    pub(super) current: Box<dyn Fn() -> usize>,
}

impl<N: Net> VirtualHost for SimulatedHost<N> {
    fn wall(&self) -> Duration {
        let offset_ms = self.world.topology.borrow().hosts[(self.current)()].clock_offset_ms;
        Duration::from_millis((EPOCH_MS + self.world.now()).saturating_add_signed(offset_ms))
    }

    fn random_u64(&self) -> u64 {
        self.world.between(1, u64::MAX)
    }

    fn sync_latency(&self) -> Duration {
        Duration::from_millis(self.world.between(0, 4))
    }

    fn blocking_latency(&self) -> Duration {
        Duration::from_millis(self.world.between(0, self.world.pick(&[10, 50, 300])))
    }

    fn disk_free_bytes(&self) -> u64 {
        DISK_BYTES / if self.world.topology.borrow().hosts[(self.current)()].has_low_disk { 12 } else { 2 }
    }

    fn bind(&self, address: SocketAddr) -> NetFuture<'_, Box<dyn SimListener>> {
        Box::pin(async move {
            Ok(Box::new(SimulatedListener(self.net.bind(address).await?, address.port())) as _)
        })
    }

    fn connect(&self, address: SocketAddr) -> NetFuture<'_, Box<dyn SimSocket>> {
        Box::pin(async move { Ok(Box::new(self.net.connect(address).await?) as _) })
    }

    fn post(&self, url: &str, body: &str) -> (u16, u64) {
        if url == webhook::url(webhook::CHAT) {
            return (200, 0);
        }
        let (world, node) = (&self.world, (self.current)());
        let body: serde_json::Value = serde_json::from_slice(body.as_bytes()).expect("the body is JSON");
        let (alert, is_active, occurrence) = webhook::parse(&body);
        let since_ms = body["since_ms"].as_u64().expect("an alert has a start");
        let destination = url.rsplit('/').next().unwrap_or(url).to_owned();
        let text = format!(
            "node {node} posts to {destination}: {alert} is {}",
            if is_active { "active" } else { "over" }
        );
        let started_at = world.topology.borrow().hosts[node].started_at;
        let post = WebhookPost {
            at: world.now(),
            node,
            started_at,
            destination,
            alert,
            is_active,
            occurrence,
            since_ms,
            retry_at: None,
        };
        let response = world.webhook.borrow_mut().receive(post);
        world.note(&format!("{text}: {}", response.0));
        world.busy_node.set(Some(node));
        response
    }
}

struct SimulatedListener<L>(L, u16);

impl<L: Listener<Stream: Stream>> SimListener for SimulatedListener<L> {
    /// A node would look for a specific address among those of the real host.
    fn address(&self) -> io::Result<SocketAddr> {
        Ok((Ipv4Addr::UNSPECIFIED, self.1).into())
    }

    fn next(&mut self) -> NetFuture<'_, (Box<dyn SimSocket>, SocketAddr)> {
        Box::pin(async {
            let (stream, peer) = self.0.accept().await?;
            Ok((Box::new(stream) as _, client_address(self.1, peer)))
        })
    }
}

/// Runs the process of `node`, if it has been started, and then waits for the simulator to drop its tasks.
pub(super) async fn process(world: Rc<OperationsRun>, node: usize) {
    if world.topology.borrow().hosts[node].is_up {
        let args =
            ServeArgs { config: Some(files::path(&world, node, "quorate.toml")), ..ServeArgs::default() };
        let result = run_simulated(args, Box::new(StopRequest(world.clone(), node))).await;
        world.check(InvariantCase::Lifecycle, result.is_ok(), &format!("node {node} exits with {result:?}"));
        world.topology.borrow_mut().hosts[node].is_up = false;
        world.commands.borrow_mut().push(SimulatorCommand::Kill(node));
    }
    std::future::pending::<()>().await;
}

struct StopRequest(Rc<OperationsRun>, usize);

impl ShutdownSignal for StopRequest {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<&'static str> {
        let host = &mut self.0.topology.borrow_mut().hosts[self.1];
        host.stop_waker = Some(context.waker().clone());
        if std::mem::take(&mut host.must_stop) { Poll::Ready("the nemesis") } else { Poll::Pending }
    }
}
