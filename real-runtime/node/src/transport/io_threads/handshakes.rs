//! Runs TLS handshakes on an I/O thread, which then keeps the socket.
//!
//! The listener's limits, timeouts and evictions stay on the node's thread. It cancels a handshake by
//! dropping the future of [`HandshakeSender::run`].

use super::pump::{ReadBuffer, SocketPump};
use super::transfer::Socket;
use crate::transport::offload::pipe::SocketPipe;
use crate::transport::offload::wake_queue::WakeQueue;
use crate::transport::stream::{OffloadedSocket, SecureStream};
use crate::transport::tls::{AcceptError, ServerHandshake, UnadmittedPeer};
use std::future::{Future as _, poll_fn};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::{io, net};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;
use tokio::task::spawn_local;

/// A new connection in transit to an I/O thread.
pub(super) struct HandshakeRequest {
    handshake: ServerHandshake,
    socket: net::TcpStream,
    pipe: Arc<SocketPipe<Socket>>,
    reply: oneshot::Sender<Result<UnadmittedPeer, AcceptError>>,
}

/// Sends handshakes to one I/O thread. The listeners' handshake pools bound the queue.
pub(crate) struct HandshakeSender {
    pub(super) requests: UnboundedSender<HandshakeRequest>,
    pub(super) wake_queue: Rc<WakeQueue<Socket>>,
}

impl HandshakeSender {
    /// Moves `socket` to the thread, and returns its proxy once `handshake` is complete.
    pub(crate) async fn run(
        self,
        handshake: ServerHandshake,
        socket: TcpStream,
    ) -> Result<(OffloadedSocket, UnadmittedPeer), AcceptError> {
        let ended = || AcceptError::Offload(io::Error::other("its task has ended; please report this bug"));
        let socket = socket.into_std().map_err(AcceptError::Offload)?;
        let pipe = SocketPipe::<Socket>::new();
        // Created first, so that a cancellation also ends a pump that has just started.
        let proxy = OffloadedSocket::new(pipe.clone(), self.wake_queue);
        let (reply, outcome) = oneshot::channel();
        self.requests.send(HandshakeRequest { handshake, socket, pipe, reply }).map_err(|_| ended())?;
        let pending = outcome.await.map_err(|_| ended())??;
        Ok((proxy, pending))
    }
}

/// Starts a task for each request, on the I/O thread.
pub(super) async fn serve(
    mut requests: UnboundedReceiver<HandshakeRequest>,
    wake_queue: Rc<WakeQueue<Socket>>,
    read_buffer: ReadBuffer,
) {
    while let Some(request) = requests.recv().await {
        spawn_local(perform(request, wake_queue.clone(), read_buffer.clone()));
    }
}

async fn perform(request: HandshakeRequest, wake_queue: Rc<WakeQueue<Socket>>, read_buffer: ReadBuffer) {
    let HandshakeRequest { handshake, socket, pipe, mut reply } = request;
    // Boxed, because the socket's registration can keep this task's waker, and so its allocation.
    let mut running = Box::pin(async move {
        let socket = TcpStream::from_std(socket).map_err(AcceptError::Offload)?;
        handshake.run(socket).await
    });
    let unless_cancelled = poll_fn(|context| match reply.poll_closed(context) {
        Poll::Ready(()) => Poll::Ready(None),
        Poll::Pending => running.as_mut().poll(context).map(Some),
    });
    let Some(outcome) = unless_cancelled.await else { return };
    let outcome = outcome.map(|(accepted, pending)| {
        spawn_local(SocketPump::new(SecureStream::Accepted(accepted), pipe, wake_queue, read_buffer));
        pending
    });
    // Sending fails only after a cancellation, which the listener reports itself.
    let _ = reply.send(outcome);
}
