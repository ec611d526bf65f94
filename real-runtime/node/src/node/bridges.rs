//! The configuration of the node's bridges, and their sockets, each with a task of its own.

use super::outbox::WriteBuffer;
use super::read_budget::ReadBudget;
use super::{Node, SharedNode};
use crate::access::definitions::{self, BRIDGE_PREFIX, EffectiveDefinition};
use crate::transport::tls::bridge::describe_error;
use crate::transport::{Stream, bridge_dialer};
use broker_core::ids::NodeId;
use broker_core::internal::bridge::{
    self, BridgeHandle, BridgeStatus, ConfiguredBridge, MemberReport, SocketCommand, SocketEvent, SocketId,
};
use broker_core::limits::Limits;
use bytes::Bytes;
use quorate_common::config::{BridgeOptions, bridge_configs};
use quorate_common::escape::plain;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::task::{AbortHandle, spawn_local, yield_now};
use tokio::time::{Instant, sleep};

/// How long a starting node waits for its bridges to subscribe, and the polling interval of that wait.
const SUBSCRIPTION_TIMEOUT: Duration = Duration::from_secs(3);
const SUBSCRIPTION_POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(super) struct BridgeSockets {
    /// The `[[bridge]]` tables in the node's configuration file.
    file: Vec<BridgeOptions>,
    /// The bridge definitions in the replicated settings, still encoded.
    replicated: Vec<(String, Bytes)>,
    /// The limits with which the node started. `None` in a program that runs no bridges.
    limits: Option<Limits>,
    /// The bridges in effect, by the keys under which the core knows them.
    options: BTreeMap<usize, Arc<BridgeOptions>>,
    last_key: usize,
    sockets: BTreeMap<SocketId, BridgeSocket>,
    /// Whether a socket waits for the end of storage backpressure.
    is_stalled: bool,
}

struct BridgeSocket {
    task: AbortHandle,
    waker: Waker,
    outbox: WriteBuffer,
    is_reading: bool,
}

impl<S: Stream> Node<S> {
    /// See [`BridgeHandle::site_id`].
    pub fn site_id(&mut self) -> Option<u64> {
        BridgeHandle::of(&mut *self.broker)?.site_id()
    }

    /// Sets the `[[bridge]]` tables of the configuration file, and runs them with the replicated bridges.
    pub fn set_bridges(&mut self, file: &[BridgeOptions], limits: &Limits) {
        (self.bridges.file, self.bridges.limits) = (file.to_vec(), Some(limits.clone()));
        self.reconfigure_bridges();
    }

    /// The `[[bridge]]` tables of the configuration file, including those that replicated settings override.
    pub fn file_bridges(&self) -> &[BridgeOptions] {
        &self.bridges.file
    }

    /// The bridges that this node can run.
    pub(super) fn runnable_bridges(&self) -> Vec<Arc<BridgeOptions>> {
        self.bridges.options.values().cloned().collect()
    }

    /// The names of the bridges that this node can run.
    pub fn bridge_names(&self) -> Vec<String> {
        self.bridges.options.values().map(|table| table.name.clone()).collect()
    }

    /// Reports this node's state of the bridges in `names`, for another member that polls it.
    pub fn report_bridges(&mut self, names: &[String]) -> Vec<MemberReport> {
        let port = BridgeHandle::of(&mut *self.broker);
        names.iter().map(|name| port.as_ref().map(|port| port.report(name)).unwrap_or_default()).collect()
    }

    /// Passes the members' reports on the bridge `name` to the core, which decides whether to take it over.
    pub fn on_bridge_poll(&mut self, name: &str, reports: Vec<(NodeId, MemberReport)>) {
        if let Some(mut port) = BridgeHandle::of(&mut *self.broker) {
            port.on_poll(name, reports);
        }
    }

    /// Called after each change of the replicated settings.
    pub(super) fn apply_replicated_bridges(&mut self) {
        let settings = self.settings();
        let known = self.bridges.replicated.iter().map(|(key, value)| (key.as_str(), value));
        if !settings.with_prefix(BRIDGE_PREFIX).eq(known) {
            self.reconfigure_bridges();
        }
    }

    /// Passes the bridges in effect to the core. An unchanged bridge keeps its key, and so its connection.
    fn reconfigure_bridges(&mut self) {
        let Some(limits) = self.bridges.limits.clone() else { return };
        // Execute pending commands first, because they may refer to a bridge that is about to be removed.
        self.execute_bridge_commands();
        let settings = self.settings();
        let bridges = &mut self.bridges;
        bridges.replicated =
            settings.with_prefix(BRIDGE_PREFIX).map(|(key, value)| (key.to_owned(), value.clone())).collect();
        let (former, mut entries) = (std::mem::take(&mut bridges.options), Vec::new());
        let effective = definitions::bridges(&bridges.file, &settings);
        let all: Vec<_> = effective.iter().filter_map(|bridge| bridge.options.clone().ok()).collect();
        for EffectiveDefinition { name, options, .. } in effective {
            let converted = options.and_then(|table| {
                let table = table.with_distinct_status_topic(&all, &limits);
                let configs = bridge_configs(std::slice::from_ref(&table), &limits);
                Ok((configs.map_err(|error| error.sentence)?.remove(0), table))
            });
            let (config, table) = match converted {
                Ok(converted) => converted,
                Err(why) => {
                    tracing::error!(
                        name: "bridge_unusable", target: "node",
                        bridge = %plain(&name), "this node cannot run a bridge: {}", plain(&why)
                    );
                    continue;
                }
            };
            let unchanged = former.iter().find_map(|(key, old)| (**old == table).then_some(*key));
            bridges.last_key += usize::from(unchanged.is_none());
            let key = unchanged.unwrap_or(bridges.last_key);
            entries.push(ConfiguredBridge { key, config, may_differ: table.stored.is_none() });
            bridges.options.insert(key, Arc::new(table));
        }
        if let Some(mut port) = BridgeHandle::of(&mut *self.broker) {
            port.reconfigure(entries);
        }
        self.schedule_turn();
    }

    /// The status of each bridge on this node.
    pub fn bridge_statuses(&self) -> Vec<BridgeStatus> {
        bridge::statuses(&*self.broker)
    }

    /// Waits until new bridges have subscribed to their outgoing topics. After a timeout it returns without
    /// an error, because the bridge reports its own problem.
    pub async fn await_bridge_subscriptions(node: &SharedNode<S>) {
        let deadline = Instant::now() + SUBSCRIPTION_TIMEOUT;
        while Instant::now() < deadline
            && BridgeHandle::of(&mut *node.borrow_mut().broker).is_some_and(|port| !port.are_subscribed())
        {
            sleep(SUBSCRIPTION_POLL_INTERVAL).await;
        }
    }

    /// Executes the core's commands at the end of a turn.
    pub(super) fn execute_bridge_commands(&mut self) {
        if self.bridges.options.is_empty() && self.bridges.sockets.is_empty() {
            return;
        }
        let Some((port, node)) = BridgeHandle::of(&mut *self.broker).zip(self.weak_self.upgrade()) else {
            return;
        };
        let BridgeSockets { options, sockets, .. } = &mut self.bridges;
        for (id, command) in port.take_commands() {
            match (command, sockets.get_mut(&id)) {
                (SocketCommand::Dial { bridge, address }, _) => {
                    let task =
                        spawn_local(run(node.clone(), id, options[&bridge].clone(), address)).abort_handle();
                    sockets.insert(
                        id,
                        BridgeSocket {
                            task,
                            waker: Waker::noop().clone(),
                            outbox: WriteBuffer::default(),
                            is_reading: true,
                        },
                    );
                }
                (SocketCommand::Send(bytes), Some(socket)) => {
                    socket.outbox.push(bytes);
                    socket.waker.wake_by_ref();
                }
                (SocketCommand::SetReading(is_reading), Some(socket)) => {
                    socket.is_reading = is_reading;
                    socket.waker.wake_by_ref();
                }
                (SocketCommand::Close, Some(socket)) => {
                    socket.task.abort();
                    sockets.remove(&id);
                }
                (_, None) => unreachable!("the core sends no command after closing a socket"),
            }
        }
    }

    /// Resumes reading after storage backpressure.
    pub(super) fn resume_bridges(&mut self) {
        if std::mem::take(&mut self.bridges.is_stalled) {
            self.bridges.sockets.values().for_each(|socket| socket.waker.wake_by_ref());
        }
    }

    fn on_bridge_event(&mut self, id: SocketId, event: SocketEvent) {
        BridgeHandle::of(&mut *self.broker).expect("the socket came from this port").push(id, event);
        self.schedule_turn();
    }

    /// Writes a bridge's send queue, and is ready after one read. It reads even while writes are blocked, to
    /// avoid a deadlock with a remote broker that does not.
    fn poll_bridge(
        &mut self,
        id: SocketId,
        stream: &mut Box<dyn Stream>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let socket = self.bridges.sockets.get_mut(&id).expect("closing a socket aborts its task");
        socket.waker.clone_from(context.waker());
        let (is_reading, mut sent) = (socket.is_reading, 0);
        let written = socket.outbox.poll_send(stream, context, &mut sent);
        if sent > 0 {
            self.on_bridge_event(id, SocketEvent::Sent(sent));
        }
        self.bridges.is_stalled |= self.storage.is_full();
        // Read even after a write error: the remote broker's last packet explains the failure better.
        if is_reading
            && !self.storage.is_full()
            && let Poll::Ready(read) = self.read_buffer.poll_read(stream, ReadBudget::FULL, context)?
        {
            if read.bytes.is_empty() {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            self.on_bridge_event(id, SocketEvent::Received(read.bytes));
            return Poll::Ready(Ok(()));
        }
        ready!(written)?;
        Poll::Pending
    }
}

async fn run<S: Stream>(node: SharedNode<S>, id: SocketId, options: Arc<BridgeOptions>, address: usize) {
    let address = options.addresses().nth(address).expect("the core has the same addresses").clone();
    let reason = match bridge_dialer::dial(options, &address).await {
        Ok((mut stream, password)) => {
            node.borrow_mut().on_bridge_event(id, SocketEvent::Connected(password));
            loop {
                match poll_fn(|context| node.borrow_mut().poll_bridge(id, &mut stream, context)).await {
                    Ok(()) => yield_now().await,
                    Err(error) => break describe_error(&error),
                }
            }
        }
        Err(reason) => reason,
    };
    node.borrow_mut().on_bridge_event(id, SocketEvent::Closed(reason));
}
