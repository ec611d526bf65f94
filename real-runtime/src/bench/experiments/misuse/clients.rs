//! The misbehaving clients. Each kind is limited in number and in time, and connects only to the
//! broker that this process has started.

use crate::experiments::failed;
use broker_core::TopicName;
use broker_core::auth::Password;
use broker_core::codec::packet::{Connect, Publish, Will, WillProperties};
use broker_core::codec::{Packet, QoS, Version};
use bytes::Bytes;
use bytestring::ByteString;
use quorate_common::error::Failure;
use quorate_loadgen::client::{encoded, subscribe_packet};
use quorate_loadgen::local_runtime;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use tokio::time::{sleep, timeout_at};

/// The number of connections that are held open.
const IDLE_CONNECTIONS: u64 = 12_000;
/// The number of concurrent slow connections.
const SLOW_CONNECTIONS: u64 = 500;
/// The number of concurrent clients that repeat a misuse.
const CONCURRENT_CLIENTS: u64 = 20;
/// The number of filters per SUBSCRIBE.
const FILTERS: u64 = 100;

/// The number of subscribers in the fan-out scenario.
const SUBSCRIBERS: u64 = 1_000;

/// One kind of misuse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MisuseKind {
    IdleConnections,
    Connects,
    SlowConnects,
    SlowHandshakes,
    Wills,
    Subscriptions,
    FanOut,
    AbandonedSessions,
    Malformed,
    WrongPasswords,
    LargePublishes,
}

impl MisuseKind {
    pub(super) const ALL: [MisuseKind; 11] = [
        MisuseKind::IdleConnections,
        MisuseKind::Connects,
        MisuseKind::SlowConnects,
        MisuseKind::SlowHandshakes,
        MisuseKind::Wills,
        MisuseKind::Subscriptions,
        MisuseKind::FanOut,
        MisuseKind::AbandonedSessions,
        MisuseKind::Malformed,
        MisuseKind::WrongPasswords,
        MisuseKind::LargePublishes,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            MisuseKind::IdleConnections => "connections held open, with a keep alive of 65,535 s",
            MisuseKind::Connects => "CONNECT, then close",
            MisuseKind::SlowConnects => "CONNECT, a byte every 100 ms",
            MisuseKind::SlowHandshakes => "TLS handshakes, a byte every 100 ms",
            MisuseKind::Wills => "wills of 60 KiB",
            MisuseKind::Subscriptions => "SUBSCRIBE with 100 filters",
            MisuseKind::FanOut => "messages to 1,000 subscribers each",
            MisuseKind::AbandonedSessions => "abandoned sessions",
            MisuseKind::Malformed => "malformed packets",
            MisuseKind::WrongPasswords => "wrong passwords",
            MisuseKind::LargePublishes => "PUBLISH of 10 MB",
        }
    }

    /// Runs this misuse for `time`. Returns the number of operations performed.
    pub(super) fn run(self, plain: SocketAddr, tls: SocketAddr, time: Duration) -> Result<u64, Failure> {
        let runtime = local_runtime()?;
        let end = Instant::now() + time;
        let result = runtime.block_on(async move {
            match self {
                MisuseKind::IdleConnections => hold_open(plain, end).await,
                MisuseKind::SlowConnects => Ok(send_slowly(plain, &connect("slow", |_| {}), end).await),
                // The beginning of a ClientHello.
                MisuseKind::SlowHandshakes => {
                    Ok(send_slowly(tls, &[0x16, 3, 1, 2, 0, 1, 0, 1, 0xFC, 3, 3], end).await)
                }
                MisuseKind::Connects => {
                    Ok(repeat_until(end, move |_| send_once(plain, connect("c", |_| {}), false)).await)
                }
                MisuseKind::Wills => {
                    let will = connect("w", |connect| connect.will = Some(large_will()));
                    Ok(repeat_until(end, move |_| send_once(plain, will.clone(), false)).await)
                }
                MisuseKind::Subscriptions => {
                    Ok(repeat_until(end, move |number| send_once(plain, connect_and_subscribe(number), true))
                        .await)
                }
                MisuseKind::FanOut => fan_out(plain, end).await,
                MisuseKind::AbandonedSessions => {
                    let durable =
                        |number| connect(&format!("a{number}"), |connect| connect.clean_start = false);
                    Ok(repeat_until(end, move |number| send_once(plain, durable(number), true)).await)
                }
                MisuseKind::Malformed => {
                    let mut bytes = connect("m", |_| {});
                    bytes.extend([0x3F, 0xFF, 0xFF, 0xFF, 0xFF, 0x7F]);
                    Ok(repeat_until(end, move |_| send_once(plain, bytes.clone(), true)).await)
                }
                MisuseKind::WrongPasswords => {
                    let guess = |number: u64| {
                        connect("p", |connect| {
                            connect.user_name = Some("alice".into());
                            connect.password = Some(Password::new(number.to_string()));
                        })
                    };
                    Ok(repeat_until(end, move |number| send_once(plain, guess(number), true)).await)
                }
                MisuseKind::LargePublishes => {
                    let mut bytes = connect("l", |_| {});
                    // The remaining length of this PUBLISH is 10,485,760 bytes.
                    bytes.extend([0x30, 0x80, 0x80, 0x80, 0x05, 0, 1, b't']);
                    bytes.resize(bytes.len() + (10 << 20), b'x');
                    let bytes = Bytes::from(bytes);
                    Ok(repeat_until(end, move |_| send_once(plain, bytes.clone(), true)).await)
                }
            }
        });
        result.map_err(|error| failed("run the misbehaving clients", error))
    }
}

fn connect(client_id: &str, change: impl FnOnce(&mut Connect)) -> Vec<u8> {
    let mut connect = Connect::new(Version::V3, client_id);
    change(&mut connect);
    encoded(&Packet::Connect(Box::new(connect)))
}

fn large_will() -> Will {
    Will {
        qos: QoS::AtLeastOnce,
        retain: false,
        topic: TopicName::parse(ByteString::from_static("wills")).expect("the topic is valid"),
        payload: Bytes::from_static(&[b'x'; 60 << 10]),
        properties: WillProperties::default(),
    }
}

fn connect_and_subscribe(number: u64) -> Vec<u8> {
    let mut bytes = connect(&format!("s{number}"), |connect| connect.clean_start = false);
    bytes.extend(subscribe((0..FILTERS).map(|filter| format!("s/{number}/{filter}/+"))));
    bytes
}

fn subscribe(filters: impl Iterator<Item = String>) -> Vec<u8> {
    encoded(&subscribe_packet(filters, QoS::AtMostOnce))
}

/// Publishes as fast as the broker reads, to many subscribers that drain their sockets.
async fn fan_out(address: SocketAddr, end: Instant) -> io::Result<u64> {
    for number in 0..SUBSCRIBERS {
        let mut stream = TcpStream::connect(address).await?;
        let mut bytes = connect(&format!("f{number}"), |_| {});
        bytes.extend(subscribe(std::iter::once("wide".to_owned())));
        stream.write_all(&bytes).await?;
        tokio::task::spawn_local(async move {
            let mut buffer = [0; 16 << 10];
            while stream.read(&mut buffer).await.is_ok_and(|length| length > 0) {}
        });
    }
    let mut publisher = TcpStream::connect(address).await?;
    publisher.write_all(&connect("f", |_| {})).await?;
    let publish = encoded(&Packet::Publish(Publish::new("wide", Bytes::from_static(&[b'x'; 100]))));
    let mut count = 0;
    while let Ok(written) = timeout_at(end.into(), publisher.write_all(&publish)).await {
        written?;
        count += 1;
    }
    Ok(count)
}

/// Opens connections, and keeps them open until `end`.
async fn hold_open(address: SocketAddr, end: Instant) -> io::Result<u64> {
    let mut streams = Vec::new();
    for number in 0..IDLE_CONNECTIONS {
        if Instant::now() >= end {
            break;
        }
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(&connect(&format!("h{number}"), |connect| connect.keep_alive_s = u16::MAX)).await?;
        streams.push(stream);
    }
    sleep(end.saturating_duration_since(Instant::now())).await;
    Ok(streams.len() as u64)
}

/// Sends `bytes` one at a time, on many connections at once.
async fn send_slowly(address: SocketAddr, bytes: &[u8], end: Instant) -> u64 {
    let slow = (0..SLOW_CONNECTIONS).map(|_| {
        let bytes = bytes.to_vec();
        tokio::task::spawn_local(async move {
            let Ok(mut stream) = TcpStream::connect(address).await else { return };
            for byte in bytes {
                // Stop if the broker has closed the connection.
                if Instant::now() >= end || stream.write_all(&[byte]).await.is_err() {
                    return;
                }
                sleep(Duration::from_millis(100)).await;
            }
        })
    });
    for slow in slow.collect::<Vec<_>>() {
        // A panic in the task has already been printed.
        let _ = slow.await;
    }
    SLOW_CONNECTIONS
}

/// Repeats `misbehave` until `end` with several concurrent clients. Returns the number of attempts.
async fn repeat_until<F>(end: Instant, misbehave: impl Fn(u64) -> F + Clone + 'static) -> u64
where
    F: Future<Output = io::Result<()>> + 'static,
{
    let clients = (0..CONCURRENT_CLIENTS).map(|client| {
        let misbehave = misbehave.clone();
        tokio::task::spawn_local(async move {
            let mut count = 0;
            while Instant::now() < end {
                // Ignore errors, because the broker is expected to disconnect a misbehaving client.
                let _ = timeout_at(end.into(), misbehave(client + count * CONCURRENT_CLIENTS)).await;
                count += 1;
            }
            count
        })
    });
    let mut count = 0;
    for client in clients.collect::<Vec<_>>() {
        count += client.await.unwrap_or(0);
    }
    count
}

/// Sends `bytes` on a new connection. If `awaits_reply`, also waits until the socket is readable.
async fn send_once(address: SocketAddr, bytes: impl AsRef<[u8]>, awaits_reply: bool) -> io::Result<()> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(bytes.as_ref()).await?;
    if awaits_reply {
        stream.readable().await?;
    }
    Ok(())
}
