//! I/O threads that take over client sockets when the node's thread is saturated.
//!
//! Every connection starts on the node's thread, which reads, runs the core and writes without any
//! cross-thread handoff. While that thread is saturated, it offloads the sockets of active
//! connections to I/O threads until the load is even ([`balance`]). Sockets move back when an I/O
//! thread is the busier one, when one thread suffices again, or when their clients go idle.
//!
//! ```text
//!   node's thread                                   I/O thread
//!   LinkTask ◄─► Distant ◄──── Pipe: bytes ────► Pump ◄─► socket
//!                   └─► Line ─── Tray: ready pipes ──► Courier ─► wakes the pumps
//! ```
//! Offloading is transparent to the connection: its end of the pipe behaves like the socket, and
//! delegates to the socket once that is back. A pipe is bounded like a socket buffer, so
//! backpressure from a slow client is preserved. Wake-ups between threads are batched over several
//! pipes (`offload/wake_queue.rs`).

mod balance;
mod pick;
mod pump;
mod transfer;

pub use super::stream::OffloadedSocket;
pub(crate) use transfer::settle;

use crate::transport::offload::OffloadPool;
use crate::transport::offload::pipe::{End, PIPE_BYTES_MAX, Pipe, Side, SocketInTransit, lock};
use crate::transport::offload::wake_queue::{Line, Mailbox, WakeDispatcher};
use crate::transport::stream::SecureStream;
use balance::{Balance, LOOK_EVERY, Move, Way};
use broker_core::time::Instant;
use pick::Picker;
use pump::{Pump, Scratch};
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
use tokio::task::spawn_local;
use transfer::{Socket, replace_with_proxy};

/// How often an I/O thread publishes its CPU time.
const CPU_REPORT_INTERVAL: Duration = Duration::from_millis(10);

/// The pool of I/O threads that serve sockets besides the node's thread. Threads are started on
/// demand.
pub struct IoThreads {
    threads_max: usize,
    threads: Vec<IoThread>,
    balance: Balance,
    looked_at: Instant,
    next: Option<Move>,
    /// Selects which sockets to offload from the node's thread.
    picker: Picker,
}

/// The node thread's handle to one I/O thread.
struct IoThread {
    line: Rc<Line<Socket>>,
    tray: Arc<Mailbox<Socket>>,
    used_ns: Arc<AtomicU64>,
    /// Selects which of this thread's sockets to move back.
    picker: Picker,
}

impl IoThreads {
    /// Creates a pool that may grow to `threads_max` threads.
    pub fn new(threads_max: usize, now: Instant) -> Self {
        let (threads, next, picker) = Default::default();
        IoThreads { threads_max, threads, balance: Balance::new(), looked_at: now, next, picker }
    }

    /// The picker of the thread that owns this socket. `None` if the socket cannot migrate.
    fn picker_of(&mut self, stream: &SecureStream<TcpStream>) -> Option<&mut Picker> {
        match stream {
            SecureStream::Plain(..) | SecureStream::Accepted(_) => Some(&mut self.picker),
            SecureStream::Distant(distant, _) => {
                let helper = self.threads.iter_mut().find(|helper| distant.is_at(&helper.line))?;
                Some(&mut helper.picker)
            }
            SecureStream::Web(_) | SecureStream::Dialled(_) => None,
        }
    }

    /// Samples each thread's CPU usage and plans the next migration, starting a thread if needed.
    fn decide(&mut self, passed: Duration) {
        let mut others: Vec<Duration> = self.threads.iter().map(IoThread::used).collect();
        if others.len() < self.threads_max {
            others.push(Duration::ZERO);
        }
        let left = self.next.map_or(0, |next| next.count);
        self.next = self.balance.look(passed, thread_cpu_time(), &others, left);
        let count = self.next.map_or(0, |next| next.count);
        self.picker.plan(count);
        self.threads.iter_mut().for_each(|helper| helper.picker.plan(count));
        if !self.next.is_some_and(|next| next.way == Way::To(self.threads.len())) {
            return;
        }
        match IoThread::start(self.threads.len() + 1) {
            Ok(helper) => self.threads.push(helper),
            Err(error) => {
                tracing::warn!(
                    name: "io_thread_not_started", target: "node",
                    %error, "the system has no thread left to serve sockets; the present ones go on"
                );
                (self.threads_max, self.next) = (self.threads.len(), None);
            }
        }
    }
}

impl OffloadPool<SecureStream<TcpStream>> for IoThreads {
    fn look(&mut self, now: Instant) {
        let passed = now.saturating_since(self.looked_at);
        if passed >= LOOK_EVERY {
            self.looked_at = now;
            self.decide(passed);
        }
    }

    fn take(&mut self, stream: &mut SecureStream<TcpStream>) -> bool {
        settle(stream);
        let is_picked = self.picker_of(stream).is_some_and(Picker::picks);
        let Some(next) = self.next.as_mut().filter(|next| is_picked && next.count > 0) else { return false };
        match (next.way, &*stream) {
            (Way::To(thread), SecureStream::Plain(..) | SecureStream::Accepted(_)) => {
                let helper = &self.threads[thread];
                let pipe = Pipe::new();
                let distant = OffloadedSocket::new(pipe.clone(), helper.line.clone());
                let Some(socket) = replace_with_proxy(stream, distant) else { return false };
                helper.tray.send_socket(pipe, socket);
                next.count -= 1;
                true
            }
            (Way::From(thread), SecureStream::Distant(distant, _))
                if distant.is_at(&self.threads[thread].line) =>
            {
                distant.recall();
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
        self.threads.iter().for_each(|helper| helper.line.flush_wakeups());
    }
}

impl IoThread {
    /// Starts an I/O thread. `number` is used in its name.
    fn start(number: usize) -> io::Result<IoThread> {
        let (to_helper, to_core) = (Mailbox::new(), Mailbox::new());
        let (from_core, to_core_too) = (to_helper.clone(), to_core.clone());
        let used_ns = Arc::new(AtomicU64::new(0));
        let says_use = used_ns.clone();
        let (started, is_started) = mpsc::channel();
        thread::Builder::new().name(format!("sockets-{number}")).spawn(move || {
            let runtime = Builder::new_current_thread().enable_io().build_local(LocalOptions::default());
            match runtime {
                Ok(runtime) => runtime.block_on(async {
                    // The spawning thread is blocked waiting for this message.
                    let _ = started.send(Ok(()));
                    serve(from_core, to_core_too, says_use).await;
                }),
                Err(error) => {
                    let _ = started.send(Err(error));
                }
            }
        })?;
        is_started.recv().map_err(io::Error::other)??;
        let line = Line::new(Side::Core, to_helper.clone());
        spawn_local(WakeDispatcher { line: line.clone(), from_other: to_core, welcome: |_, _| {} });
        Ok(IoThread { line, tray: to_helper, used_ns, picker: Picker::default() })
    }

    /// The CPU time that the thread has used.
    fn used(&self) -> Duration {
        Duration::from_nanos(self.used_ns.load(Ordering::Relaxed))
    }
}

impl Drop for IoThread {
    fn drop(&mut self) {
        self.tray.close();
    }
}

/// Main loop of an I/O thread: serves offloaded sockets until the node's thread closes the queue.
async fn serve(from_core: Arc<Mailbox<Socket>>, to_core: Arc<Mailbox<Socket>>, used_ns: Arc<AtomicU64>) {
    let line = Line::new(Side::Socket, to_core);
    let scratch: Scratch = Rc::new(RefCell::new(vec![0; PIPE_BYTES_MAX].into()));
    let welcome = {
        let line = line.clone();
        move |pipe: Arc<Pipe<Socket>>, unpack: SocketInTransit<Socket>| match unpack() {
            Ok(socket) => {
                spawn_local(Pump::new(socket, pipe, line.clone(), scratch.clone()));
            }
            Err(error) => {
                lock(&pipe.inward).end = Some(End::Failed(error.kind()));
                line.tell(&pipe);
            }
        }
    };
    let mut courier = WakeDispatcher { line, from_other: from_core, welcome };
    let mut said_at = std::time::Instant::now();
    let ended = spawn_local(poll_fn(move |context| {
        if said_at.elapsed() >= CPU_REPORT_INTERVAL {
            said_at = std::time::Instant::now();
            used_ns.store(thread_cpu_time().as_nanos().try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
        }
        Pin::new(&mut courier).poll(context)
    }));
    // A panic has already been printed. It ends the thread and its connections.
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
