//! More threads for sockets, for a node that has more to do than one thread can.
//!
//! A connection begins on the node's own thread, which reads, decides and writes, and needs nobody
//! else for that. While that thread is busy, it gives the sockets of connections that are in
//! use to other threads, until all have as much to do ([`balance`]). They come back when those have
//! more to do, when one thread can do it all, and when their clients are silent.
//!
//! ```text
//!   node's thread                                   another thread
//!   LinkTask ◄─► Distant ◄──── Pipe: bytes ────► Pump ◄─► socket
//!                   └─► Line ─── Tray: which pipes ──► Courier ─► wakes the pumps
//! ```
//! The connection notices nothing: its end of the pipe reads and writes like the socket, and has it again
//! once it has come back. A pipe holds
//! as little as a socket's own buffer, so a slow client is as slow as before. Each thread tells the
//! other one about several pipes at once ([`line`]).

mod balance;
mod line;
mod pick;
mod pipe;
mod portable;
mod pump;

pub use pipe::Distant;
pub(crate) use portable::settle;

use crate::node::Spread;
use crate::tls::SecureStream;
use balance::{Balance, LOOK_EVERY, Move, Way};
use broker_core::time::Instant;
use line::{Courier, Line, Tray};
use pick::Picker;
use pipe::{End, Pipe, Side, WAY_BYTES_MAX, lock};
use portable::{Parcel, send_off};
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

/// How often a thread says what it has used of its core.
const SAY_EVERY: Duration = Duration::from_millis(10);

/// The threads that serve sockets beside the node's own one. They are started when they are needed.
pub struct IoThreads {
    threads_max: usize,
    threads: Vec<Helper>,
    balance: Balance,
    looked_at: Instant,
    next: Option<Move>,
    /// Picks from the sockets of the node's own thread.
    picker: Picker,
}

/// One of them.
struct Helper {
    line: Rc<Line>,
    tray: Arc<Tray>,
    used_ns: Arc<AtomicU64>,
    /// Picks from its sockets.
    picker: Picker,
}

impl IoThreads {
    /// At most so many threads.
    pub fn new(threads_max: usize, now: Instant) -> Self {
        let (threads, next, picker) = Default::default();
        IoThreads { threads_max, threads, balance: Balance::new(), looked_at: now, next, picker }
    }

    /// The picker of the thread that has this socket. `None` if the socket cannot move.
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

    /// Looks at what each thread has to do, and decides which sockets may move.
    fn decide(&mut self, passed: Duration) {
        let mut others: Vec<Duration> = self.threads.iter().map(Helper::used).collect();
        if others.len() < self.threads_max {
            others.push(Duration::ZERO);
        }
        let left = self.next.map_or(0, |next| next.count);
        self.next = self.balance.look(passed, own_use(), &others, left);
        let count = self.next.map_or(0, |next| next.count);
        self.picker.plan(count);
        self.threads.iter_mut().for_each(|helper| helper.picker.plan(count));
        if !self.next.is_some_and(|next| next.way == Way::To(self.threads.len())) {
            return;
        }
        match Helper::start(self.threads.len() + 1) {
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

impl Spread<SecureStream<TcpStream>> for IoThreads {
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
                let distant = Distant::new(pipe.clone(), helper.line.clone());
                let Some(socket) = send_off(stream, distant) else { return false };
                helper.tray.leave_socket(pipe, socket);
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
        self.threads.iter().for_each(|helper| helper.line.tell_now());
    }
}

impl Helper {
    /// Starts the thread with this number.
    fn start(number: usize) -> io::Result<Helper> {
        let (to_helper, to_core) = (Tray::new(), Tray::new());
        let (from_core, to_core_too) = (to_helper.clone(), to_core.clone());
        let used_ns = Arc::new(AtomicU64::new(0));
        let says_use = used_ns.clone();
        let (started, is_started) = mpsc::channel();
        thread::Builder::new().name(format!("sockets-{number}")).spawn(move || {
            let runtime = Builder::new_current_thread().enable_io().build_local(LocalOptions::default());
            match runtime {
                Ok(runtime) => runtime.block_on(async {
                    // Whoever has started this thread waits for that.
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
        spawn_local(Courier { line: line.clone(), from_other: to_core, welcome: |_, _| {} });
        Ok(Helper { line, tray: to_helper, used_ns, picker: Picker::default() })
    }

    /// The processor time that it has used.
    fn used(&self) -> Duration {
        Duration::from_nanos(self.used_ns.load(Ordering::Relaxed))
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        self.tray.close();
    }
}

/// Serves the sockets that come from the node's thread, until that ends.
async fn serve(from_core: Arc<Tray>, to_core: Arc<Tray>, used_ns: Arc<AtomicU64>) {
    let line = Line::new(Side::Socket, to_core);
    let scratch: Scratch = Rc::new(RefCell::new(vec![0; WAY_BYTES_MAX].into()));
    let welcome = {
        let line = line.clone();
        move |pipe: Arc<Pipe>, unpack: Parcel| match unpack() {
            Ok(socket) => {
                spawn_local(Pump::new(socket, pipe, line.clone(), scratch.clone()));
            }
            Err(error) => {
                lock(&pipe.inward).end = Some(End::Failed(error.kind()));
                line.tell(&pipe);
            }
        }
    };
    let mut courier = Courier { line, from_other: from_core, welcome };
    let mut said_at = std::time::Instant::now();
    let ended = spawn_local(poll_fn(move |context| {
        if said_at.elapsed() >= SAY_EVERY {
            said_at = std::time::Instant::now();
            used_ns.store(own_use().as_nanos().try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
        }
        Pin::new(&mut courier).poll(context)
    }));
    // A panic was printed, and ends the thread and its connections.
    let _ = ended.await;
}

/// The processor time that the calling thread has used.
fn own_use() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

impl fmt::Debug for IoThreads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IoThreads").field("threads", &self.threads.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
