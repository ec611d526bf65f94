//! The sockets of the node's bridges, each with a task of its own.

use super::outbox::Outbox;
use super::read_budget::ReadBudget;
use super::{Node, SharedNode};
use crate::transport::tls::bridge::describe_error;
use crate::transport::{Stream, bridge_dialer};
use broker_core::internal::bridge::{self, BridgePort, BridgeStatus, SocketCommand, SocketEvent, SocketId};
use quorate_common::config::BridgeOptions;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::task::{AbortHandle, spawn_local, yield_now};
use tokio::time::{Instant, sleep};

/// How long a starting node waits for the subscriptions of its bridges, and how often it looks.
const SUBSCRIPTION_TIMEOUT: Duration = Duration::from_secs(3);
const SUBSCRIPTION_POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(super) struct BridgeSockets {
    options: Vec<Arc<BridgeOptions>>,
    sockets: BTreeMap<SocketId, Socket>,
    /// Whether a socket waits for the end of storage backpressure.
    is_stalled: bool,
}

struct Socket {
    task: AbortHandle,
    waker: Waker,
    outbox: Outbox,
    is_reading: bool,
}

impl<S: Stream> Node<S> {
    /// Sets the options of the bridges, in the order in which the core has them.
    #[doc(hidden)]
    pub fn set_bridges(&mut self, options: &[BridgeOptions]) {
        self.bridges.options = options.iter().cloned().map(Arc::new).collect();
    }

    #[doc(hidden)]
    pub fn bridge_statuses(&self) -> Vec<BridgeStatus> {
        bridge::statuses(&*self.broker)
    }

    /// Waits until new bridges queue their outgoing messages. A bridge that takes longer reports its own problem.
    #[doc(hidden)]
    pub async fn await_bridge_subscriptions(node: &SharedNode<S>) {
        let deadline = Instant::now() + SUBSCRIPTION_TIMEOUT;
        while Instant::now() < deadline
            && BridgePort::of(&mut *node.borrow_mut().broker).is_some_and(|port| !port.are_subscribed())
        {
            sleep(SUBSCRIPTION_POLL_INTERVAL).await;
        }
    }

    /// Executes the core's commands at the end of a turn.
    pub(super) fn execute_bridge_commands(&mut self) {
        if self.bridges.options.is_empty() {
            return;
        }
        let Some((port, node)) = BridgePort::of(&mut *self.broker).zip(self.weak_self.upgrade()) else {
            return;
        };
        let BridgeSockets { options, sockets, .. } = &mut self.bridges;
        for (id, command) in port.take_commands() {
            match (command, sockets.get_mut(&id)) {
                (SocketCommand::Dial { bridge, address }, _) => {
                    let task =
                        spawn_local(run(node.clone(), id, options[bridge].clone(), address)).abort_handle();
                    sockets.insert(
                        id,
                        Socket {
                            task,
                            waker: Waker::noop().clone(),
                            outbox: Outbox::default(),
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
        BridgePort::of(&mut *self.broker).expect("the socket came from this port").push(id, event);
        self.schedule_turn();
    }

    /// Writes the outbox, and is ready after one read. Reading never waits for writing, because the remote broker
    /// may do the same.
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
        // The remote broker's last packet explains a failure better than the write error does.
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
