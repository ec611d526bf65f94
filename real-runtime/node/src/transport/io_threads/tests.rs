use super::{
    Direction, IoThread, IoThreads, Migration, OffloadPool as _, PIPE_BYTES_MAX, SecureStream,
    restore_returned_socket,
};
use crate::certs;
use crate::certs::CertsArgs;
use crate::transport::SecureNet;
use crate::transport::tls::{Keys, trust};
use crate::transport::{IdleSockets as _, ParkOutcome};
use crate::transport::{Listener as _, TokioNet};
use crate::util::tasks::run;
use broker_core::ids::ConnId;
use broker_core::time::Instant;
use quorate_common::config::Config;
use rustls::pki_types::ServerName;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use tokio::io::{AsyncRead as _, AsyncReadExt as _, AsyncWrite as _, AsyncWriteExt as _, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

/// Returns a client socket, the server's stream for it, and the pool to which that stream is
/// offloaded.
async fn offloaded_connection() -> (TcpStream, SecureStream<TcpStream>, IoThreads) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let client =
        TcpStream::connect(listener.local_addr().expect("bound")).await.expect("the listener accepts");
    let (socket, _) = listener.accept().await.expect("a connection");
    let mut stream = SecureStream::Plain(socket, None);
    let threads = take(&mut stream);
    (client, stream, threads)
}

/// Starts a pool with one thread and offloads the socket of `stream` to it.
fn take(stream: &mut SecureStream<TcpStream>) -> IoThreads {
    let mut threads = IoThreads::new(1, Instant::ZERO);
    threads.threads.push(IoThread::start(1).expect("a thread"));
    threads.offload(stream);
    threads
}

impl IoThreads {
    /// Moves the socket of `stream` to the first thread.
    fn offload(&mut self, stream: &mut SecureStream<TcpStream>) {
        self.next = Some(Migration { direction: Direction::To(0), count: 1 });
        assert!(self.take(stream));
        assert!(matches!(stream, SecureStream::Distant(..)));
    }

    /// Asks the I/O thread to give the socket of `stream` back. The socket moves asynchronously
    /// while the connection stays in use.
    fn recall(&mut self, stream: &mut SecureStream<TcpStream>) {
        self.next = Some(Migration { direction: Direction::From(0), count: 1 });
        assert!(!self.take(stream));
        assert_eq!(self.next.map(|next| next.count), Some(0));
    }
}

#[test]
fn tls_connection_migrates_with_its_session_state() {
    run(async {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let args = CertsArgs { folder: folder.path().into(), names: vec!["b,127.0.0.1".into()], days: 1 };
        certs::issue(&args, &|_| Ok(())).expect("certificates");
        let dir = folder.path().display();
        let text = format!("[tls]\ncertificate = \"{dir}/b.crt\"\nkey = \"{dir}/b.key\"\n");
        let config: Config = toml::from_str(&text).expect("options");
        let net = SecureNet::new(TokioNet, Keys::load(&config).expect("certificates"));
        let handshake_timeout = std::time::Duration::from_secs(10);
        let any = "127.0.0.1:0".parse().expect("an address");
        let mut listener = net.bind_for_clients(any, handshake_timeout).await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let connector = trust::with_ca_file(&folder.path().join("ca.crt")).expect("an authority");
        let writer = tokio::task::spawn_local(async move {
            let socket = TcpStream::connect(address).await?;
            let mut stream = connector.connect(ServerName::from(address.ip()), socket).await?;
            let mut answer = [0; 5];
            for _ in 0..100 {
                stream.write_all(b"hello").await?;
                stream.read_exact(&mut answer).await?;
            }
            Ok::<_, std::io::Error>(answer)
        });
        let (mut stream, _) = listener.accept().await.expect("a connection");
        let mut received = [0; 5];
        let mut threads = None;
        for number in 0..100 {
            stream.read_exact(&mut received).await.expect("the client is connected");
            if number == 30 {
                threads = Some(take(&mut stream));
            } else if number == 60 {
                threads.as_mut().expect("the socket is offloaded").recall(&mut stream);
            }
            stream.write_all(&received).await.expect("the client is connected");
            stream.flush().await.expect("the client is connected");
        }
        restore_returned_socket(&mut stream);
        assert!(matches!(stream, SecureStream::Accepted(_)), "{stream:?}");
        assert_eq!(&writer.await.expect("no panic").expect("a connection"), b"hello");
    });
}

#[test]
fn bytes_arrive_in_order_before_end_of_stream() {
    run(async {
        let (client, mut stream, _threads) = offloaded_connection().await;
        let data: Vec<u8> = (0..10 * PIPE_BYTES_MAX).map(|i| (i % 251) as u8).collect();
        let (sent, (mut from, mut to)) = (data.clone(), client.into_split());
        let writer = tokio::task::spawn_local(async move {
            to.write_all(&sent).await?;
            to.shutdown().await
        });
        let reader = tokio::task::spawn_local(async move {
            let mut echo = Vec::new();
            from.read_to_end(&mut echo).await.map(|_| echo)
        });
        let mut received = Vec::new();
        while stream.read_buf(&mut received).await.expect("the client is connected") > 0 {}
        assert!(received == data);
        stream.write_all(&received).await.expect("the client is connected");
        stream.shutdown().await.expect("the client reads everything");
        writer.await.expect("no panic").expect("a connection");
        assert!(reader.await.expect("no panic").expect("a connection") == data);
    });
}

#[test]
fn socket_migrates_back_and_forth_under_traffic() {
    run(async {
        let (client, mut stream, mut threads) = offloaded_connection().await;
        let data: Vec<u8> = (0..100 * PIPE_BYTES_MAX).map(|i| (i % 251) as u8).collect();
        let (sent, (mut from, mut to)) = (data.clone(), client.into_split());
        let writer = tokio::task::spawn_local(async move {
            to.write_all(&sent).await?;
            to.shutdown().await
        });
        let reader = tokio::task::spawn_local(async move {
            let mut echo = Vec::new();
            from.read_to_end(&mut echo).await.map(|_| echo)
        });
        let mut returns = 0;
        let mut piece = vec![0; 10_000];
        loop {
            let count = stream.read(&mut piece).await.expect("the client is connected");
            if count == 0 {
                break;
            }
            stream.write_all(&piece[..count]).await.expect("the client is connected");
            restore_returned_socket(&mut stream);
            match &stream {
                SecureStream::Distant(proxy, _) if proxy.is_served_by(&threads.threads[0].wake_queue) => {
                    threads.recall(&mut stream);
                }
                SecureStream::Distant(..) => {}
                _ => {
                    returns += 1;
                    threads.offload(&mut stream);
                }
            }
        }
        stream.shutdown().await.expect("the client reads everything");
        writer.await.expect("no panic").expect("a connection");
        assert!(reader.await.expect("no panic").expect("a connection") == data);
        assert!(returns > 3, "{returns}");
    });
}

#[test]
#[cfg(any(target_os = "linux", target_os = "android"))]
fn idle_offloaded_socket_is_recalled_and_parked() {
    run(async {
        let (_client, stream, _threads) = offloaded_connection().await;
        let mut idle_sockets =
            crate::transport::idle_sockets::epoll::EpollIdleSockets::new().expect("an epoll instance");
        let ParkOutcome::NotYet(mut stream) = idle_sockets.put(ConnId(1), stream) else {
            panic!("the socket is offloaded")
        };
        let is_back = poll_fn(|context| {
            let reading = Pin::new(&mut stream).poll_read(context, &mut ReadBuf::new(&mut [0]));
            assert!(reading.is_pending());
            restore_returned_socket(&mut stream);
            if matches!(stream, SecureStream::Plain(..)) { Poll::Ready(()) } else { Poll::Pending }
        });
        is_back.await;
        assert!(matches!(idle_sockets.put(ConnId(1), stream), ParkOutcome::Done));
    });
}

#[test]
fn slow_client_blocks_the_writer() {
    run(async {
        let (client, mut stream, _threads) = offloaded_connection().await;
        let piece = vec![7; PIPE_BYTES_MAX];
        let mut written = 0;
        // Writes succeed until the kernel's buffers are full, then block.
        let fill_buffers = async {
            loop {
                written += stream.write(&piece).await.expect("the client is connected");
            }
        };
        let limit = std::time::Duration::from_millis(500);
        assert!(tokio::time::timeout(limit, fill_buffers).await.is_err());
        let SecureStream::Distant(proxy, _) = &stream else { panic!("the socket is offloaded") };
        assert!(proxy.waiting_bytes() <= PIPE_BYTES_MAX);
        let reading = tokio::task::spawn_local(async move {
            let (mut client, mut all) = (client, Vec::new());
            client.read_to_end(&mut all).await.map(|_| all.len())
        });
        stream.shutdown().await.expect("the client reads everything");
        assert_eq!(reading.await.expect("no panic").expect("a connection"), written);
    });
}

#[test]
fn a_connection_that_breaks_is_noticed() {
    run(async {
        let (client, mut stream, _threads) = offloaded_connection().await;
        client.set_zero_linger().expect("an option");
        drop(client);
        assert!(stream.read(&mut [0]).await.is_err());
        let writing = poll_fn(|context| match Pin::new(&mut stream).poll_write(context, b"x") {
            Poll::Ready(Ok(_)) => {
                context.waker().wake_by_ref();
                Poll::Pending
            }
            other => other,
        });
        assert!(writing.await.is_err());
    });
}
