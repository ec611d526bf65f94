//! An in-memory network that can cut connections, drop written bytes, and block writes.

use super::port;
use crate::transport::{Listener, Net};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf, duplex};

/// Fault switches for the network path to one member.
#[derive(Clone, Default)]
pub(super) struct PathFaults {
    /// What the dialler writes is discarded.
    pub(super) muted: Rc<Cell<bool>>,
    /// The dialler's writes block.
    pub(super) clogged: Rc<Cell<bool>>,
    /// Existing connections are reset and new ones are refused.
    pub(super) cut: Rc<Cell<bool>>,
    waiting: Rc<RefCell<Vec<Waker>>>,
}

impl PathFaults {
    pub(super) fn set(&self, what: &Cell<bool>, to: bool) {
        what.set(to);
        self.waiting.borrow_mut().drain(..).for_each(Waker::wake);
    }
}

/// One end of an in-memory connection, with the fault switches of its network path.
pub(super) struct MemoryStream {
    inner: DuplexStream,
    way: PathFaults,
    is_dialler: bool,
}

impl AsyncRead for MemoryStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.way.cut.get() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        self.way.waiting.borrow_mut().push(context.waker().clone());
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl AsyncWrite for MemoryStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.is_dialler && self.way.clogged.get() {
            self.way.waiting.borrow_mut().push(context.waker().clone());
            return Poll::Pending;
        }
        if self.is_dialler && self.way.muted.get() {
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

/// Connections that were dialled and not accepted yet.
#[derive(Default)]
struct AcceptBacklog {
    lines: VecDeque<MemoryStream>,
    waker: Option<Waker>,
}

/// An in-memory network that addresses by port only. All connections to a port share one [`PathFaults`].
#[derive(Clone, Default)]
pub(super) struct MemoryNet {
    backlogs: Rc<RefCell<BTreeMap<u16, Rc<RefCell<AcceptBacklog>>>>>,
    ways: Rc<RefCell<BTreeMap<u16, PathFaults>>>,
}

impl MemoryNet {
    /// The network path to member `number`.
    pub(super) fn way_to(&self, number: u32) -> PathFaults {
        self.ways.borrow_mut().entry(port(number)).or_default().clone()
    }
}

pub(super) struct MemoryListener(Rc<RefCell<AcceptBacklog>>);

impl Net for MemoryNet {
    type Stream = MemoryStream;
    type Listener = MemoryListener;

    async fn bind(&self, address: SocketAddr) -> io::Result<MemoryListener> {
        let backlog = Rc::<RefCell<AcceptBacklog>>::default();
        // A later bind replaces an earlier one, as after a restart.
        self.backlogs.borrow_mut().insert(address.port(), backlog.clone());
        Ok(MemoryListener(backlog))
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<MemoryStream> {
        let way = self.ways.borrow_mut().entry(address.port()).or_default().clone();
        if way.cut.get() {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let backlogs = self.backlogs.borrow();
        let backlog = backlogs.get(&address.port()).ok_or(io::ErrorKind::ConnectionRefused)?;
        let (near, far) = duplex(64 << 10);
        let mut backlog = backlog.borrow_mut();
        backlog.lines.push_back(MemoryStream { inner: far, way: way.clone(), is_dialler: false });
        backlog.waker.take().into_iter().for_each(Waker::wake);
        Ok(MemoryStream { inner: near, way, is_dialler: true })
    }
}

impl Listener for MemoryListener {
    type Stream = MemoryStream;

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn accept(&mut self) -> io::Result<(MemoryStream, SocketAddr)> {
        poll_fn(|context| {
            let mut backlog = self.0.borrow_mut();
            match backlog.lines.pop_front() {
                Some(line) => Poll::Ready(Ok((line, (Ipv4Addr::LOCALHOST, 0).into()))),
                None => {
                    backlog.waker = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }
}
