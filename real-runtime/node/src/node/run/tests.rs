//! Tests a complete node over the real network, or over madsim's in simulation builds.

use super::{NodeHandles, ShutdownSignal, run_node};
use crate::auth::AnonymousAuth;
use crate::node::{Authenticator, EventLoopLimits, Node, NodeParts, SharedNode};
use crate::storage::memory::MockDisk;
use crate::storage::{DiskQueueLimits, SimulatedLatencyStorage};
#[cfg(not(madsim))]
use crate::transport::TokioNet;
#[cfg(madsim)]
use crate::transport::madsim::MadsimNet as TokioNet;
use crate::transport::{Net, Stream};
use crate::util::clock;
use crate::util::clock::Clock;
use crate::util::tasks::run;
use broker_core::ids::NodeId;
use broker_core::limits::Limits;
use broker_core::wal::{DataDirId, Wal, WalOptions};
use broker_core::{Durability, Setup};
use std::future::Future as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::timeout;

const LONG: Duration = Duration::from_secs(10);
/// An MQTT 5.0 CONNECT packet with an empty client identifier.
const CONNECT: &[u8] = b"\x10\x0D\x00\x04MQTT\x05\x02\x00\x00\x00\x00\x00";

fn node<S: Stream>() -> SharedNode<S> {
    let node = NodeId(1);
    let options = WalOptions { node, data_id: DataDirId(1), segment_bytes: 4096 };
    let (wal, recovered) = Wal::open(MockDisk::default(), options).expect("the disk works");
    let clock = Clock::start();
    let limits = Limits::default();
    let setup = Setup {
        node,
        seed: 1,
        limits: limits.clone(),
        durability: Durability::Sync,
        snapshot_log_bytes: 1 << 20,
        report_every: None,
        wall: clock::wall(),
        cluster: None,
    };
    let broker = broker_core::broker::open(setup, recovered, clock.now()).expect("an empty disk");
    let bounds = DiskQueueLimits { queue_bytes_max: 1 << 20, sync_delay_max: Duration::from_millis(200) };
    Node::new(NodeParts {
        broker: Box::new(broker),
        storage: Box::new(SimulatedLatencyStorage::new(wal, bounds, || Duration::from_millis(1))),
        authenticator: Authenticator::anonymous(AnonymousAuth::new(Arc::from([]))),
        clock,
        bounds: EventLoopLimits {
            connections_max: limits.connections_max,
            outbox_bytes_max: limits.outbox_bytes_max,
            close_timeout: Duration::from_millis(50),
        },
    })
}

/// A shutdown trigger for tests: fires once the test's client has connected, and keeps the client's
/// connection open during the shutdown.
enum ShutdownOnConnect<S> {
    Connecting(JoinHandle<S>),
    Connected(S),
}

impl<S: Stream> ShutdownSignal for ShutdownOnConnect<S> {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<&'static str> {
        let ShutdownOnConnect::Connecting(task) = self else { return Poll::Pending };
        *self = ShutdownOnConnect::Connected(ready!(Pin::new(task).poll(context)).expect("no panic"));
        Poll::Ready("a client")
    }
}

/// Reads one packet with a single-byte Remaining Length.
async fn packet(stream: &mut impl Stream) -> (u8, Vec<u8>) {
    let mut header = [0; 2];
    stream.read_exact(&mut header).await.expect("a packet");
    let mut body = vec![0; header[1].into()];
    stream.read_exact(&mut body).await.expect("the packet body");
    (header[0], body)
}

#[test]
fn node_accepts_connect_and_sends_disconnect_on_shutdown() {
    run(async {
        let listener = TokioNet.bind("127.0.0.1:0".parse().expect("an address")).await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let mut client = ShutdownOnConnect::Connecting(spawn_local(async move {
            let mut stream = TokioNet.connect(address).await.expect("the listener accepts");
            stream.write_all(CONNECT).await.expect("the buffer has space");
            let (kind, body) = packet(&mut stream).await;
            assert_eq!((kind, body[1]), (0x20, 0), "CONNACK, welcome");
            stream
        }));
        let handles =
            NodeHandles { node: node(), listeners: vec![listener], peers: None, shutdown_timeout: LONG };
        timeout(LONG, run_node(&TokioNet, handles, &mut client))
            .await
            .expect("no timeout")
            .expect("a graceful shutdown");
        let ShutdownOnConnect::Connected(mut stream) = client else { panic!("no shutdown was requested") };
        let (kind, body) = packet(&mut stream).await;
        assert_eq!((kind, body[0]), (0xE0, 0x8B), "DISCONNECT, the server shuts down");
        assert_eq!(stream.read(&mut [0]).await.expect("end of stream"), 0, "nothing follows DISCONNECT");
    });
}
