//! Measures the benefit of a second thread for socket I/O, even on a host with only two cores.
//!
//! Ordinary clients need as much CPU time as the broker and would occupy the second core. These
//! clients therefore subscribe with QoS 0, and most of them read hundreds of messages per system
//! call. The broker still writes each message separately, because each publisher has only one
//! message in flight.

use crate::brokers::{Running, free_addresses, new_folder};
use crate::report::{row, spread};
use crate::{Options, failed, probe};
use broker_core::codec::packet::{Connect, Publish, Subscribe, SubscribeFilter};
use broker_core::codec::{Packet, Version, encode};
use broker_core::ids::PacketId;
use bytes::{Bytes, BytesMut};
use real_runtime::Failure;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use std::{panic, thread};

const PUBLISHERS: usize = 4;
/// The number of subscribers per publisher.
const SUBSCRIBERS: usize = 250;
const PAYLOAD_BYTES: usize = 64;
/// The warm-up time, in which the node distributes its sockets over its threads.
const WARM_UP: Duration = Duration::from_secs(5);
const MEASURED: Duration = Duration::from_secs(3);
/// The read timeout, after which a message counts as lost.
const PATIENCE: Duration = Duration::from_secs(10);
/// The expected MQTT 3.1.1 replies: a successful CONNACK, and a SUBACK that grants QoS 0 for packet
/// identifier 1.
const CONNACK: &[u8] = &[0x20, 2, 0, 0];
const SUBACK: &[u8] = &[0x90, 3, 0, 1, 0];
const TITLES: [&str; 4] =
    ["thousand deliveries a second", "CPU a delivery, µs", "broker, % of a core", "clients, % of a core"];

/// Alternately measures a node without and with an I/O thread, and returns a Markdown table.
pub(crate) fn run(options: &Options) -> Result<String, Failure> {
    let mut nodes = [("one thread", 0, Vec::new()), ("two threads", 1, Vec::new())];
    for round in 1..=options.rounds {
        for (name, io_threads, rounds) in &mut nodes {
            eprintln!("round {round}: {name}");
            rounds.push(measure(&start(*io_threads)?)?);
        }
    }
    let mut out = format!(
        "Made by `bench --cores --rounds {}`, {}.\n\
         {PUBLISHERS} publishers with {SUBSCRIBERS} subscribers each, QoS 0, {PAYLOAD_BYTES} bytes.\n\n",
        options.rounds,
        probe::machine()
    );
    out += &row("", TITLES.map(str::to_owned).into_iter());
    out += &row("---", TITLES.map(|_| "---:".to_owned()).into_iter());
    for (name, _, rounds) in nodes {
        let cell = |column: usize| {
            let mut figures: Vec<f64> = rounds.iter().map(|round| round[column]).collect();
            figures.sort_by(f64::total_cmp);
            spread(&figures, 1.0)
        };
        out += &row(name, (0..TITLES.len()).map(cell));
    }
    Ok(out)
}

fn start(io_threads: u8) -> Result<Running, Failure> {
    let options = format!("net.io_threads_max = {io_threads}");
    let mut node = Running::node("quorate", free_addresses(1)?[0], &options, new_folder()?)?;
    node.wait_until_listening()?;
    Ok(node)
}

/// Runs one round. Returns one value per column of [`TITLES`].
fn measure(node: &Running) -> Result<[f64; 4], Failure> {
    let topics = (0..PUBLISHERS).map(|number| TopicClients::connect(node.door().address(), number));
    let mut topics = topics.collect::<io::Result<Vec<_>>>().map_err(|error| failed("connect", error))?;
    deliver(&mut topics, WARM_UP)?;
    let own = std::process::id();
    let (begun, broker, clients) = (Instant::now(), probe::cpu(node.process())?, probe::cpu(own)?);
    let delivered = deliver(&mut topics, MEASURED)? as f64;
    let [time, broker, clients] =
        [begun.elapsed(), probe::cpu(node.process())? - broker, probe::cpu(own)? - clients]
            .map(|time| time.as_secs_f64());
    Ok([delivered / time / 1e3, broker * 1e6 / delivered, broker / time * 100.0, clients / time * 100.0])
}

/// Runs all publishers for `time`. Returns the number of deliveries.
fn deliver(topics: &mut [TopicClients], time: Duration) -> Result<usize, Failure> {
    let end = Instant::now() + time;
    let delivered: io::Result<usize> = thread::scope(|scope| {
        let threads: Vec<_> =
            topics.iter_mut().map(|topic| scope.spawn(move || topic.publish_until(end))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap_or_else(|why| panic::resume_unwind(why))).sum()
    });
    delivered.map_err(|error| failed("deliver all messages", error))
}

/// A publisher and its subscribers.
struct TopicClients {
    topic: String,
    publisher: TcpStream,
    subscribers: Vec<TcpStream>,
}

impl TopicClients {
    fn connect(address: SocketAddr, number: usize) -> io::Result<Self> {
        let topic = format!("cores/{number}");
        let filters = vec![SubscribeFilter { filter: topic.as_str().into(), options: Default::default() }];
        let id = PacketId::new(1).expect("1 is an identifier");
        let subscribe =
            bytes_of(&Packet::Subscribe(Subscribe { id, properties: Default::default(), filters }));
        let subscriber = |index| {
            let mut socket = connect(address, format!("subscriber-{number}-{index}"))?;
            socket.write_all(&subscribe)?;
            expect(&socket, SUBACK).map(|()| socket)
        };
        let subscribers = (0..SUBSCRIBERS).map(subscriber).collect::<io::Result<_>>()?;
        Ok(TopicClients { topic, publisher: connect(address, format!("publisher-{number}"))?, subscribers })
    }

    /// Publishes messages one at a time until `end`. After each message, waits for the first
    /// subscriber, the last one, and one chosen round-robin. Finally checks that every subscriber
    /// received all messages in order, and returns the number of deliveries.
    fn publish_until(&mut self, end: Instant) -> io::Result<usize> {
        let (mut messages, mut sent, mut read) = (0, Vec::new(), [0; SUBSCRIBERS]);
        let mut catch_up = |index: usize, sent: &[u8]| {
            expect(&self.subscribers[index], &sent[std::mem::replace(&mut read[index], sent.len())..])
        };
        while Instant::now() < end {
            let payload = format!("{messages:PAYLOAD_BYTES$}");
            let packet = bytes_of(&Packet::Publish(Publish::new(self.topic.as_str(), payload)));
            self.publisher.write_all(&packet)?;
            sent.extend_from_slice(&packet);
            for index in [SUBSCRIBERS - 1, messages % SUBSCRIBERS, 0] {
                catch_up(index, &sent)?;
            }
            messages += 1;
        }
        (0..SUBSCRIBERS).try_for_each(|index| catch_up(index, &sent))?;
        Ok(messages * SUBSCRIBERS)
    }
}

/// Connects a client over a blocking socket. An async runtime would be woken by every message.
fn connect(address: SocketAddr, id: String) -> io::Result<TcpStream> {
    let mut socket = TcpStream::connect(address)?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.write_all(&bytes_of(&Packet::Connect(Box::new(Connect::new(Version::V3, id)))))?;
    expect(&socket, CONNACK).map(|()| socket)
}

fn expect(mut socket: &TcpStream, wanted: &[u8]) -> io::Result<()> {
    let mut found = vec![0; wanted.len()];
    socket.read_exact(&mut found)?;
    if found == wanted { Ok(()) } else { Err(io::Error::other("the broker sent something else")) }
}

fn bytes_of(packet: &Packet) -> Bytes {
    let mut bytes = BytesMut::new();
    encode(Version::V3, packet, &mut bytes);
    bytes.freeze()
}
