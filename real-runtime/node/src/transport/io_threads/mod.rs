//! I/O threads that take over client sockets from the node's thread.
//!
//! A TLS connection starts on an I/O thread, because its handshake is expensive ([`handshakes`]). Any other
//! connection starts on the node's thread, which reads, runs the core and writes without any
//! cross-thread handoff. While that thread is saturated, it offloads the sockets of active
//! connections to I/O threads until the load is even ([`balance`]). Active sockets move to the node's thread
//! when an I/O thread is the busier one or one thread suffices, and idle ones in order to be parked.
//!
//! ```text
//!   node's thread                                          I/O thread
//!   ClientTask ◄─► OffloadedSocket ◄──── Pipe: bytes ────► Pump ◄─► socket
//!                     └─► WakeQueue ─── Mailbox ─────────► WakeDispatcher ─► wakes the pumps
//! ```
//! Offloading is transparent to the connection: its end of the pipe behaves like the socket, and
//! delegates to the socket once that is back. A pipe is bounded like a socket buffer, so
//! backpressure from a slow client is preserved. Wake-ups between threads are batched over several
//! pipes (`offload/wake_queue.rs`).

mod balance;
mod handshakes;
mod pick;
mod pump;
mod transfer;

pub use super::stream::OffloadedSocket;
pub(crate) use transfer::restore_returned_socket;

use crate::os::host_stats::host_idle_time;
use crate::transport::offload::OffloadPool;
use crate::transport::offload::pipe::{
    PIPE_BYTES_MAX, PipeCloseReason, PipeSide, SocketInTransit, SocketPipe, lock,
};
use crate::transport::offload::wake_queue::{Mailbox, WakeDispatcher, WakeQueue};
use crate::transport::stream::SecureStream;
use balance::{LoadBalancer, MigrationDirection, MigrationQuota, SAMPLE_INTERVAL};
use broker_core::time::Instant;
use handshakes::{HandshakeRequest, HandshakeSender};
use pick::SocketPicker;
use pump::{ReadBuffer, SocketPump};
use rustix::time::{ClockId, clock_gettime};
use std::cell::RefCell;
use std::fmt;
use std::future::{Future as _, poll_fn};
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::spawn_local;
use transfer::{Socket, replace_with_proxy};

/// How often an I/O thread publishes its CPU time.
const CPU_REPORT_INTERVAL: Duration = Duration::from_millis(10);

/// The pool of I/O threads that serve sockets besides the node's thread. Threads are started on
/// demand.
pub(crate) struct IoThreads {
    threads_max: usize,
    threads: Vec<IoThread>,
    balance: LoadBalancer,
    sampled_at: Instant,
    next: Option<MigrationQuota>,
    /// Selects which sockets to offload from the node's thread.
    picker: SocketPicker,
    /// The number of offloaded handshakes, which selects the next thread.
    handshakes: usize,
}

/// The pool as the node and its TLS listeners share it. By default it may start no thread.
#[derive(Clone, Debug)]
pub(crate) struct SharedIoThreads(Rc<RefCell<IoThreads>>);

/// The node thread's handle to one I/O thread.
struct IoThread {
    wake_queue: Rc<WakeQueue<Socket>>,
    mailbox: Arc<Mailbox<Socket>>,
    requests: UnboundedSender<HandshakeRequest>,
    used_ns: Arc<AtomicU64>,
    /// Selects which of this thread's sockets to move back.
    picker: SocketPicker,
}

impl IoThreads {
    /// Creates a pool that may grow to `threads_max` threads.
    pub(crate) fn new(threads_max: usize, now: Instant) -> Self {
        let (threads, next, picker) = Default::default();
        IoThreads {
            threads_max,
            threads,
            balance: LoadBalancer::new(),
            sampled_at: now,
            next,
            picker,
            handshakes: 0,
        }
    }

    /// The `SocketPicker` that selects sockets to migrate away from the thread that serves `stream`.
    /// `None` if the socket cannot migrate.
    fn picker_of(&mut self, stream: &SecureStream<TcpStream>) -> Option<&mut SocketPicker> {
        match stream {
            SecureStream::Plain(..) | SecureStream::Accepted(_) => Some(&mut self.picker),
            SecureStream::Distant(proxy, _) => {
                let io_thread =
                    self.threads.iter_mut().find(|io_thread| proxy.is_served_by(&io_thread.wake_queue))?;
                Some(&mut io_thread.picker)
            }
            SecureStream::Web(_)
            | SecureStream::Certified(..)
            | SecureStream::Dialled(_)
            | SecureStream::Simulated(_) => None,
        }
    }

    /// Samples each thread's CPU usage and plans the next migration, starting a thread if needed.
    fn decide(&mut self, elapsed: Duration) {
        let mut others: Vec<Duration> = self.threads.iter().map(IoThread::used).collect();
        if others.len() < self.threads_max {
            others.push(Duration::ZERO);
        }
        let left = self.next.map_or(0, |next| next.count);
        self.next = self.balance.sample(elapsed, thread_cpu_time(), &others, left, host_idle_time);
        let count = self.next.map_or(0, |next| next.count);
        self.picker.plan(count);
        self.threads.iter_mut().for_each(|io_thread| io_thread.picker.plan(count));
        if self.next.is_some_and(|next| next.direction == MigrationDirection::To(self.threads.len())) {
            self.start_thread();
        }
    }

    /// Starts another thread. After a failure, the pool no longer grows.
    fn start_thread(&mut self) {
        match IoThread::start(self.threads.len() + 1) {
            Ok(io_thread) => self.threads.push(io_thread),
            Err(error) => {
                tracing::warn!(
                    name: "io_thread_not_started", target: "node",
                    %error, "cannot start another I/O thread; continuing with the existing threads"
                );
                (self.threads_max, self.next) = (self.threads.len(), None);
            }
        }
    }
}

impl OffloadPool<SecureStream<TcpStream>> for IoThreads {
    fn look(&mut self, now: Instant) {
        let elapsed = now.saturating_since(self.sampled_at);
        if elapsed >= SAMPLE_INTERVAL {
            self.sampled_at = now;
            self.decide(elapsed);
        }
    }

    fn take(&mut self, stream: &mut SecureStream<TcpStream>) -> bool {
        restore_returned_socket(stream);
        let is_picked = self.picker_of(stream).is_some_and(SocketPicker::picks);
        let Some(next) = self.next.as_mut().filter(|next| is_picked && next.count > 0) else { return false };
        match (next.direction, &*stream) {
            (MigrationDirection::To(thread), SecureStream::Plain(..) | SecureStream::Accepted(_)) => {
                let io_thread = &self.threads[thread];
                let pipe = SocketPipe::new();
                let proxy = OffloadedSocket::new(pipe.clone(), io_thread.wake_queue.clone());
                let Some(socket) = replace_with_proxy(stream, proxy) else { return false };
                io_thread.mailbox.send_socket(pipe, socket);
                next.count -= 1;
                true
            }
            (MigrationDirection::From(thread), SecureStream::Distant(proxy, _))
                if proxy.is_served_by(&self.threads[thread].wake_queue) =>
            {
                proxy.recall();
                next.count -= 1;
                false
            }
            _ => false,
        }
    }

    fn serves(&self, stream: &SecureStream<TcpStream>) -> bool {
        matches!(stream, SecureStream::Distant(..))
    }

    fn wake(&self) {
        self.threads.iter().for_each(|io_thread| io_thread.wake_queue.flush_wakeups());
    }
}

impl Default for SharedIoThreads {
    fn default() -> Self {
        SharedIoThreads(Rc::new(RefCell::new(IoThreads::new(0, Instant::ZERO))))
    }
}

impl SharedIoThreads {
    /// Lets the pool grow to `threads_max` threads.
    pub(crate) fn enable(&self, threads_max: usize, now: Instant) {
        let mut pool = self.0.borrow_mut();
        pool.threads_max = threads_max;
        pool.sampled_at = now;
    }

    /// Selects a thread round-robin, and starts it if needed. `None` if there is no thread.
    pub(crate) fn next_for_handshake(&self) -> Option<HandshakeSender> {
        let mut pool = self.0.borrow_mut();
        let index = pool.handshakes.checked_rem(pool.threads_max)?;
        pool.handshakes = pool.handshakes.wrapping_add(1);
        if index == pool.threads.len() {
            pool.start_thread();
        }
        let IoThread { requests, wake_queue, .. } = pool.threads.get(index)?;
        Some(HandshakeSender { requests: requests.clone(), wake_queue: wake_queue.clone() })
    }
}

impl OffloadPool<Socket> for SharedIoThreads {
    fn look(&mut self, now: Instant) {
        self.0.borrow_mut().look(now);
    }

    fn take(&mut self, stream: &mut Socket) -> bool {
        self.0.borrow_mut().take(stream)
    }

    fn serves(&self, stream: &Socket) -> bool {
        self.0.borrow().serves(stream)
    }

    fn wake(&self) {
        self.0.borrow().wake();
    }
}

impl IoThread {
    /// Starts an I/O thread. `number` is used in its name.
    fn start(number: usize) -> io::Result<IoThread> {
        let (to_io_thread, to_core) = (Mailbox::new(), Mailbox::new());
        let (from_core, to_core_too) = (to_io_thread.clone(), to_core.clone());
        let used_ns = Arc::new(AtomicU64::new(0));
        let reported_ns = used_ns.clone();
        let (requests, incoming) = unbounded_channel();
        let (started, is_started) = mpsc::channel();
        thread::Builder::new().name(format!("sockets-{number}")).spawn(move || {
            let runtime = Builder::new_current_thread().enable_io().build_local(LocalOptions::default());
            match runtime {
                Ok(runtime) => runtime.block_on(async {
                    // The spawning thread is blocked waiting for this message.
                    let _ = started.send(Ok(()));
                    serve(from_core, to_core_too, incoming, reported_ns).await;
                }),
                Err(error) => {
                    let _ = started.send(Err(error));
                }
            }
        })?;
        is_started.recv().map_err(io::Error::other)??;
        let wake_queue = WakeQueue::new(PipeSide::Core, to_io_thread.clone());
        spawn_local(WakeDispatcher {
            wake_queue: wake_queue.clone(),
            from_other: to_core,
            on_socket: |_, _| {},
        });
        Ok(IoThread { wake_queue, mailbox: to_io_thread, requests, used_ns, picker: SocketPicker::default() })
    }

    /// The CPU time that the thread has used.
    fn used(&self) -> Duration {
        Duration::from_nanos(self.used_ns.load(Ordering::Relaxed))
    }
}

impl Drop for IoThread {
    fn drop(&mut self) {
        self.mailbox.close();
    }
}

/// Main loop of an I/O thread: serves offloaded sockets until the node's thread closes the queue.
async fn serve(
    from_core: Arc<Mailbox<Socket>>,
    to_core: Arc<Mailbox<Socket>>,
    requests: UnboundedReceiver<HandshakeRequest>,
    used_ns: Arc<AtomicU64>,
) {
    let wake_queue = WakeQueue::new(PipeSide::Socket, to_core);
    let read_buffer: ReadBuffer = Rc::new(RefCell::new(vec![0; PIPE_BYTES_MAX].into()));
    spawn_local(handshakes::serve(requests, wake_queue.clone(), read_buffer.clone()));
    let on_socket = {
        let wake_queue = wake_queue.clone();
        move |pipe: Arc<SocketPipe<Socket>>, unpack: SocketInTransit<Socket>| match unpack() {
            Ok(socket) => {
                spawn_local(SocketPump::new(socket, pipe, wake_queue.clone(), read_buffer.clone()));
            }
            Err(error) => {
                lock(&pipe.inbound).end = Some(PipeCloseReason::Failed(error.kind()));
                wake_queue.notify(&pipe);
            }
        }
    };
    let mut dispatcher = WakeDispatcher { wake_queue, from_other: from_core, on_socket };
    let mut reported_at = std::time::Instant::now();
    let ended = spawn_local(poll_fn(move |context| {
        if reported_at.elapsed() >= CPU_REPORT_INTERVAL {
            reported_at = std::time::Instant::now();
            used_ns.store(thread_cpu_time().as_nanos().try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
        }
        Pin::new(&mut dispatcher).poll(context)
    }));
    // Ignore the error: a panic has already been printed, and it ends this thread and closes its
    // connections.
    let _ = ended.await;
}

/// The CPU time that the calling thread has used.
fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

impl fmt::Debug for IoThreads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IoThreads").field("threads", &self.threads.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
