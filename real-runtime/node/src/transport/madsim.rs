//! The network of the madsim simulator, which replaces tokio's. Its connections lack some TCP
//! behaviour, which this module emulates as far as possible: writes are sent without an explicit
//! flush, and the peer notices a shutdown.

use super::{Listener, Net};
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::simulated_net::{TcpListener, TcpStream};

/// The simulated host's TCP stack.
#[derive(Clone, Copy, Debug, Default)]
pub struct MadsimNet;

/// A simulated connection. It is never half closed: a shutdown closes both directions. The peer can
/// still read the bytes written before.
#[derive(Debug)]
pub struct MadsimStream(Option<TcpStream>);

impl Net for MadsimNet {
    type Stream = MadsimStream;
    type Listener = TcpListener;

    async fn bind(&self, address: SocketAddr) -> io::Result<TcpListener> {
        TcpListener::bind(address).await
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<MadsimStream> {
        TcpStream::connect(address).await.map(|stream| MadsimStream(Some(stream)))
    }
}

impl Listener for TcpListener {
    type Stream = MadsimStream;

    fn local_addr(&self) -> io::Result<SocketAddr> {
        TcpListener::local_addr(self)
    }

    async fn accept(&mut self) -> io::Result<(MadsimStream, SocketAddr)> {
        TcpListener::accept(self).await.map(|(stream, peer)| (MadsimStream(Some(stream)), peer))
    }
}

impl AsyncRead for MadsimStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.0 {
            Some(stream) => Pin::new(stream).poll_read(context, buffer),
            None => Poll::Ready(Ok(())),
        }
    }
}

impl AsyncWrite for MadsimStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let stream = self.0.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut written = 0;
        for slice in slices {
            written += ready!(Pin::new(&mut *stream).poll_write(context, slice))?;
        }
        // Flush immediately, so that all slices are sent as one message.
        ready!(Pin::new(stream).poll_flush(context))?;
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0 = None;
        Poll::Ready(Ok(()))
    }
}
