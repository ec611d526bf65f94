//! Injects the socket behaviour that simulated networks lack: short writes, full send buffers, and
//! connections that become half-open.
//!
//! turmoil and madsim accept every write whole. madsim also resets the connections of a killed host
//! and delivers all data after a partition, so no peer ever falls silent there.

use broker_core::internal::base::rng::Rng;
use quorate_node::transport::{Listener, Net};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// The percentage of writes that are short, and also of those that find the send buffer full. A run picks one
/// value.
const WRITE_FAULT_PERCENT: [u64; 3] = [0, 5, 25];
/// The longest time for which a send buffer stays full.
const FULL_MS_MAX: u64 = 3;
/// A task that reads the end of a stream more often than this is in a busy loop. madsim advances its clock by
/// less than 100 ns for each poll, so the run would seem to hang before a timeout ends the loop.
const EOF_READS_MAX: u32 = 1_000;

/// The socket faults of one run.
#[derive(Debug)]
pub(super) struct SocketFaults {
    rng: RefCell<Rng>,
    write_fault_percent: u64,
    /// How often the connections between two hosts were severed. The lower address comes first.
    severed: RefCell<BTreeMap<(IpAddr, IpAddr), u64>>,
}

impl SocketFaults {
    pub(super) fn new(seed: u64) -> Rc<Self> {
        let mut rng = Rng::from_seed(seed).fork("socket faults");
        let write_fault_percent = *rng.pick(&WRITE_FAULT_PERCENT);
        Rc::new(SocketFaults { rng: RefCell::new(rng), write_fault_percent, severed: RefCell::default() })
    }

    /// Wraps the network of the host with the address `host`.
    pub(super) fn wrap<N>(self: &Rc<Self>, inner: N, host: IpAddr) -> FaultyNet<N> {
        FaultyNet { inner, host, faults: self.clone() }
    }

    /// Makes all existing connections between two hosts half-open: both ends can still write, but
    /// neither receives data or an error again. New connections are not affected.
    #[cfg(any(madsim, test))]
    pub(super) fn sever(&self, a: IpAddr, b: IpAddr) {
        *self.severed.borrow_mut().entry((a.min(b), a.max(b))).or_default() += 1;
    }

    fn times_severed(&self, (a, b): (IpAddr, IpAddr)) -> u64 {
        self.severed.borrow().get(&(a.min(b), a.max(b))).copied().unwrap_or(0)
    }

    fn draw_write_fault(&self, min: u64, max: u64) -> Option<u64> {
        let mut rng = self.rng.borrow_mut();
        rng.chance(self.write_fault_percent, 100).then(|| rng.between(min, max))
    }
}

/// A network, or one of its listeners, whose connections suffer [`SocketFaults`].
#[derive(Clone, Debug)]
pub(super) struct FaultyNet<N> {
    inner: N,
    host: IpAddr,
    faults: Rc<SocketFaults>,
}

impl<N> FaultyNet<N> {
    fn stream<S>(&self, inner: S, peer: SocketAddr) -> FaultyStream<S> {
        let hosts = (self.host, peer.ip());
        let times_severed = self.faults.times_severed(hosts);
        FaultyStream {
            inner,
            faults: self.faults.clone(),
            hosts,
            times_severed,
            full_until: None,
            eof_reads: 0,
        }
    }
}

impl<N: Net> Net for FaultyNet<N> {
    type Stream = FaultyStream<N::Stream>;
    type Listener = FaultyNet<N::Listener>;

    async fn bind(&self, address: SocketAddr) -> io::Result<Self::Listener> {
        Ok(self.faults.wrap(self.inner.bind(address).await?, self.host))
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Self::Stream> {
        Ok(self.stream(self.inner.connect(address).await?, address))
    }
}

impl<L: Listener> Listener for FaultyNet<L> {
    type Stream = FaultyStream<L::Stream>;

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }

    async fn accept(&mut self) -> io::Result<(Self::Stream, SocketAddr)> {
        let (stream, peer) = self.inner.accept().await?;
        Ok((self.stream(stream, peer), peer))
    }

    fn speaks(stream: &Self::Stream) -> impl Future<Output = bool> {
        L::speaks(&stream.inner)
    }

    fn user_of(stream: &Self::Stream) -> Option<&str> {
        L::user_of(&stream.inner)
    }

    fn on_revocation(&self, stream: &Self::Stream, disconnect: impl FnOnce() + 'static) {
        self.inner.on_revocation(&stream.inner, disconnect);
    }
}

/// A connection of a [`FaultyNet`].
pub(super) struct FaultyStream<S> {
    inner: S,
    faults: Rc<SocketFaults>,
    hosts: (IpAddr, IpAddr),
    /// The value of [`SocketFaults::times_severed`] when the connection was established.
    times_severed: u64,
    /// Set while the send buffer is full. Like a socket, the timer wakes only the last writer.
    full_until: Option<Pin<Box<Sleep>>>,
    /// The number of reads that returned the end of the stream.
    eof_reads: u32,
}

impl<S> FaultyStream<S> {
    fn is_half_open(&self) -> bool {
        self.faults.times_severed(self.hosts) != self.times_severed
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for FaultyStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_half_open() {
            return Poll::Pending;
        }
        let capacity = buffer.remaining();
        ready!(Pin::new(&mut self.inner).poll_read(context, buffer))?;
        self.eof_reads += u32::from(capacity > 0 && buffer.remaining() == capacity);
        let (host, peer) = self.hosts;
        assert!(self.eof_reads <= EOF_READS_MAX, "busy loop: {host} keeps reading from {peer} after EOF");
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for FaultyStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.is_half_open() {
            return Poll::Ready(Ok(bytes.len()));
        }
        if self.full_until.is_none() {
            let full_ms = self.faults.draw_write_fault(1, FULL_MS_MAX);
            self.full_until = full_ms.map(|ms| Box::pin(sleep(Duration::from_millis(ms))));
        }
        if let Some(timer) = &mut self.full_until {
            ready!(timer.as_mut().poll(context));
            self.full_until = None;
        }
        let percent = self.faults.draw_write_fault(1, 99).unwrap_or(100);
        let accepted = (bytes.len() * percent as usize).div_ceil(100);
        Pin::new(&mut self.inner).poll_write(context, &bytes[..accepted])
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::{Context, EOF_READS_MAX, FaultyStream, IpAddr, Pin, Rc, ReadBuf, SocketFaults};
    use std::task::Waker;
    use tokio::io::{AsyncRead as _, AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

    fn host(number: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, number])
    }

    /// A connection from host 1 to host 2, and its other end.
    fn connect(faults: &Rc<SocketFaults>) -> (FaultyStream<DuplexStream>, DuplexStream) {
        let (near, far) = duplex(1 << 16);
        (faults.wrap((), host(1)).stream(near, (host(2), 1).into()), far)
    }

    fn block_on(test: impl Future<Output = ()>) {
        tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(test);
    }

    #[test]
    fn short_writes_and_full_buffers_preserve_the_bytes() {
        let faults = (0..).map(SocketFaults::new).find(|faults| faults.write_fault_percent == 25).unwrap();
        let (mut near, mut far) = connect(&faults);
        let sent: Vec<u8> = (0..=255).cycle().take(4_000).collect();
        block_on(async {
            let (mut rest, mut short_writes) = (&sent[..], 0);
            while !rest.is_empty() {
                let offered = rest.len().min(100);
                let written = near.write(&rest[..offered]).await.unwrap();
                short_writes += usize::from(written < offered);
                rest = &rest[written..];
            }
            drop(near);
            let mut received = Vec::new();
            far.read_to_end(&mut received).await.unwrap();
            assert_eq!(received, sent);
            assert!(short_writes > 0);
        });
    }

    #[test]
    #[should_panic(expected = "busy loop: 10.0.0.1 keeps reading from 10.0.0.2 after EOF")]
    fn a_task_that_ignores_eof_fails_the_run() {
        let (mut near, _) = connect(&SocketFaults::new(0));
        block_on(async {
            for _ in 0..=EOF_READS_MAX {
                assert_eq!(near.read(&mut [0; 8]).await.unwrap(), 0);
            }
        });
    }

    #[test]
    fn a_severed_connection_hides_the_close_of_its_peer_and_a_new_connection_does_not() {
        let faults = SocketFaults::new(0);
        let (mut old, _) = connect(&faults);
        faults.sever(host(2), host(1));
        let (mut new, _) = connect(&faults);
        let (context, bytes) = (&mut Context::from_waker(Waker::noop()), &mut [0; 8]);
        assert!(Pin::new(&mut old).poll_read(context, &mut ReadBuf::new(bytes)).is_pending());
        assert!(Pin::new(&mut new).poll_read(context, &mut ReadBuf::new(bytes)).is_ready());
    }
}
