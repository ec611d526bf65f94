use super::{
    IoThread, IoThreads, MigrationDirection, MigrationQuota, OffloadPool as _, PIPE_BYTES_MAX, SecureStream,
    restore_returned_socket,
};
use crate::certs::{self, CertsArgs};
use crate::transport::tls::{TlsKeys, trust};
use crate::transport::{IdleSockets as _, ParkOutcome};
use crate::transport::{Listener as _, TokioNet};
use crate::transport::{SecureListener, SecureNet};
use crate::util::tasks::run;
use broker_core::ids::ConnId;
use broker_core::time::Instant;
use quorate_common::config::Config;
use rustls::pki_types::ServerName;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;
use tokio::io::{AsyncRead as _, AsyncReadExt as _, AsyncWrite as _, AsyncWriteExt as _, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;
use tokio_rustls::{TlsConnector, client};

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
        self.next = Some(MigrationQuota { direction: MigrationDirection::To(0), count: 1 });
        assert!(self.take(stream));
        assert!(matches!(stream, SecureStream::Distant(..)));
    }

    /// Asks the I/O thread to give the socket of `stream` back. The socket moves asynchronously
    /// while the connection stays in use.
    fn recall(&mut self, stream: &mut SecureStream<TcpStream>) {
        self.next = Some(MigrationQuota { direction: MigrationDirection::From(0), count: 1 });
        assert!(!self.take(stream));
        assert_eq!(self.next.map(|next| next.count), Some(0));
    }
}

#[test]
fn tls_connection_migrates_with_its_session_state() {
    run(async {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let args = CertsArgs::new(folder.path(), vec!["b,127.0.0.1".into()]);
        certs::issue(&args, &|_| Ok(())).expect("certificates");
        let dir = folder.path().display();
        let text = format!("[tls]\ncertificate = \"{dir}/b.crt\"\nkey = \"{dir}/b.key\"\n");
        let config: Config = toml::from_str(&text).expect("options");
        let net = SecureNet::new(TokioNet, TlsKeys::load(&config).expect("certificates"));
        let handshake_timeout = Duration::from_secs(10);
        let any = "127.0.0.1:0".parse().expect("an address");
        let mut listener = net.bind_for_clients(any, handshake_timeout).await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let connector = trust::with_ca_file(&folder.path().join("ca.crt")).expect("an authority");
        let writer = spawn_local(async move {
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

/// Sends `data` and ends the stream, while reading the response to its end.
async fn send_and_read_echo(client: TcpStream, data: Vec<u8>) -> std::io::Result<Vec<u8>> {
    let (mut from, mut to) = client.into_split();
    let writer = spawn_local(async move {
        to.write_all(&data).await?;
        to.shutdown().await
    });
    let mut echo = Vec::new();
    from.read_to_end(&mut echo).await?;
    writer.await.expect("no panic").map(|()| echo)
}

#[test]
fn bytes_arrive_in_order_before_end_of_stream() {
    run(async {
        let (client, mut stream, _threads) = offloaded_connection().await;
        let data: Vec<u8> = (0..10 * PIPE_BYTES_MAX).map(|i| (i % 251) as u8).collect();
        let exchange = spawn_local(send_and_read_echo(client, data.clone()));
        let mut received = Vec::new();
        while stream.read_buf(&mut received).await.expect("the client is connected") > 0 {}
        assert!(received == data);
        stream.write_all(&received).await.expect("the client is connected");
        stream.shutdown().await.expect("the client reads everything");
        assert!(exchange.await.expect("no panic").expect("a connection") == data);
    });
}

#[test]
fn socket_migrates_back_and_forth_under_traffic() {
    run(async {
        let (client, mut stream, mut threads) = offloaded_connection().await;
        let data: Vec<u8> = (0..100 * PIPE_BYTES_MAX).map(|i| (i % 251) as u8).collect();
        let exchange = spawn_local(send_and_read_echo(client, data.clone()));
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
        assert!(exchange.await.expect("no panic").expect("a connection") == data);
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
        let limit = Duration::from_millis(500);
        assert!(tokio::time::timeout(limit, fill_buffers).await.is_err());
        let SecureStream::Distant(proxy, _) = &stream else { panic!("the socket is offloaded") };
        assert!(proxy.waiting_bytes() <= PIPE_BYTES_MAX);
        let reading = spawn_local(async move {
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

/// A TLS listener with one I/O thread, and a connector with the certificate of the user `b`.
struct TlsFixture {
    net: SecureNet<TokioNet>,
    listener: SecureListener<TcpListener>,
    connector: TlsConnector,
}

impl TlsFixture {
    async fn new(handshake_timeout: Duration) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let args = CertsArgs::new(folder.path(), vec!["b,127.0.0.1".into()]);
        certs::issue(&args, &|_| Ok(())).expect("certificates");
        let paths = ["ca.crt", "b.crt", "b.key"].map(|name| folder.path().join(name));
        let [ca, certificate, key] = &paths;
        let text = format!("[tls]\ncertificate = {certificate:?}\nkey = {key:?}\nclient_ca = {ca:?}\n");
        let config: Config = toml::from_str(&text).expect("options");
        let net = SecureNet::new(TokioNet, TlsKeys::load(&config).expect("certificates"));
        let any = "127.0.0.1:0".parse().expect("an address");
        let listener = net.bind_for_clients(any, handshake_timeout).await.expect("a port");
        net.io_threads().enable(1, Instant::ZERO);
        let [ca, certificate, key] = paths.map(|path| std::fs::read_to_string(path).expect("readable"));
        let connector = trust::with_pem(Some(ca.as_str()), Some((certificate.as_str(), key.as_str())));
        TlsFixture { net, listener, connector: connector.expect("certificates") }
    }

    async fn connect(&mut self) -> (client::TlsStream<TcpStream>, std::io::Result<SecureStream<TcpStream>>) {
        let address = self.listener.local_addr().expect("bound");
        let socket = TcpStream::connect(address).await.expect("the listener accepts");
        let client = spawn_local(self.connector.connect(ServerName::from(address.ip()), socket));
        let stream = self.listener.accept().await.map(|(stream, _)| stream);
        (client.await.expect("no panic").expect("a handshake"), stream)
    }
}

#[test]
fn tls_connection_starts_on_an_io_thread_and_keeps_its_identity_when_it_migrates() {
    run(async {
        let mut fixture = TlsFixture::new(Duration::from_secs(60)).await;
        let (mut client, stream) = fixture.connect().await;
        let mut stream = stream.expect("a connection");
        assert_eq!(stream.user(), Some("b"));
        let SecureStream::Distant(proxy, _) = &stream else { panic!("the socket is offloaded") };
        proxy.recall();
        while !matches!(stream, SecureStream::Accepted(_)) {
            client.write_u8(7).await.expect("the server is connected");
            assert_eq!(stream.read_u8().await.expect("the client is connected"), 7);
            restore_returned_socket(&mut stream);
        }
        assert!(stream.user() == Some("b") && stream.peer_certificate().is_some());
    });
}

#[test]
fn revocation_ends_and_refuses_connections_on_an_io_thread() {
    run(async {
        let mut fixture = TlsFixture::new(Duration::from_secs(60)).await;
        let (_client, stream) = fixture.connect().await;
        let keys = fixture.net.keys();
        keys.set_revoked_keys([keys.own_fingerprint().expect("a certificate")].into());
        let error = stream.expect("a connection").read_u8().await.expect_err("revoked");
        assert_eq!(error.kind(), std::io::ErrorKind::PermissionDenied);
        let (mut client, stream) = fixture.connect().await;
        assert!(stream.expect_err("revoked").to_string().contains("revoked"));
        assert!(client.read_u8().await.is_err());
    });
}

#[test]
fn handshake_timeout_closes_the_socket_on_the_io_thread() {
    run(async {
        let mut fixture = TlsFixture::new(Duration::from_millis(1)).await;
        let address = fixture.listener.local_addr().expect("bound");
        let mut client = TcpStream::connect(address).await.expect("the listener accepts");
        assert!(fixture.listener.accept().await.expect_err("no handshake").to_string().contains("in time"));
        assert!(client.read_u8().await.is_err());
    });
}

#[test]
#[cfg(any(target_os = "linux", target_os = "android"))]
fn idle_tls_socket_stays_on_its_io_thread_and_reports_tls_errors() {
    run(async {
        let mut fixture = TlsFixture::new(Duration::from_secs(60)).await;
        let (mut client, stream) = fixture.connect().await;
        let mut idle_sockets =
            crate::transport::idle_sockets::epoll::EpollIdleSockets::new().expect("an epoll instance");
        let ParkOutcome::Refused(mut stream) = idle_sockets.put(ConnId(1), stream.expect("a connection"))
        else {
            panic!("the socket is not recalled")
        };
        client.get_mut().0.write_all(b"not a TLS record").await.expect("the server is connected");
        let error = stream.read_u8().await.expect_err("an invalid record");
        assert!(error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>()), "{error}");
    });
}
