//! Measures the impact of misbehaving clients on a broker: the latency of a well-behaved client
//! (the bystander), and the broker's memory usage.

mod clients;

use crate::brokers::{Running, free_addresses, new_folder, quorate};
use crate::{Options, failed, probe};
use broker_core::codec::packet::{Ack, Publish};
use broker_core::codec::{Packet, QoS, ReasonCode};
use broker_core::ids::PacketId;
use bytes::Bytes;
use clients::Misuse;
use real_runtime::Failure;
use real_runtime::internal::loadgen::{BenchClient, Endpoint};
use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};
use tokio::runtime::LocalRuntime;
use tokio::time::{sleep, timeout};

/// The duration of each misuse scenario.
const TIME: Duration = Duration::from_secs(5);
/// The delay between the bystander's messages.
const PAUSE: Duration = Duration::from_millis(5);
/// The timeout for a message. After it, the message counts as lost and the benchmark fails.
const LONG: Duration = Duration::from_secs(30);

/// The effects of one kind of misuse.
struct Seen {
    /// The number of abusive operations that the clients performed.
    times: u64,
    /// The median round-trip time of the bystander's messages, in milliseconds.
    median_ms: f64,
    p99_ms: f64,
    /// The broker's peak resident memory, in bytes.
    peak_bytes: u64,
}

/// Measures a baseline and then each kind of misuse, and returns a Markdown table.
pub(crate) fn run(options: &Options, runtime: &LocalRuntime) -> Result<String, Failure> {
    let mut out = format!(
        "Made by `ci/misuse`, {}. Each lasts {} s, against one node with `sync`. The bystander publishes with QoS 1\n\
         every {} ms, and waits for its own message.\n\n\
         | misuse | times | bystander, median and p99, ms | broker's peak memory, MiB |\n| --- | --- | --- | --- |\n",
        probe::machine(),
        TIME.as_secs(),
        PAUSE.as_millis()
    );
    let wanted = |name: &str| options.only.as_deref().is_none_or(|only| name.contains(only));
    let all = Misuse::ALL.into_iter().filter(|misuse| wanted(misuse.name())).map(Some);
    for misuse in [None].into_iter().chain(all) {
        let name = misuse.map_or("none", Misuse::name);
        eprintln!("{name}");
        let seen = measure(runtime, misuse)?;
        let Seen { times, median_ms, p99_ms, peak_bytes } = seen;
        let peak = peak_bytes as f64 / f64::from(1 << 20);
        writeln!(out, "| {name} | {times} | {median_ms:.1}, {p99_ms:.1} | {peak:.0} |")
            .expect("a String takes everything");
    }
    Ok(out)
}

fn measure(runtime: &LocalRuntime, misuse: Option<Misuse>) -> Result<Seen, Failure> {
    let target = Target::start()?;
    let (plain, tls) = (target.broker.door().address(), target.tls);
    // Run the misbehaving clients on another thread, so that they do not delay the bystander's
    // task.
    let misbehaving = misuse.map(|misuse| thread::spawn(move || misuse.run(plain, tls, TIME)));
    let waited = runtime.block_on(stand_by(target.broker.door()));
    let mut waited = waited.map_err(|error| failed("stand by", error))?;
    let times = match misbehaving.map(thread::JoinHandle::join) {
        None => 0,
        Some(Ok(times)) => times.map_err(|error| failed("misbehave", error))?,
        Some(Err(_)) => return Err(failed("misbehave", "a thread panicked")),
    };
    let peak_bytes = probe::peak(target.broker.process())?;
    let connecting =
        runtime.block_on(BenchClient::connect(target.broker.door(), "after it".to_owned(), true));
    connecting.map_err(|error| failed("connect after it", error))?;
    waited.sort_unstable();
    let part = |percent: usize| {
        let waited = waited.get(waited.len() * percent / 100).copied().unwrap_or(LONG);
        waited.as_secs_f64() * 1e3
    };
    Ok(Seen { times, median_ms: part(50), p99_ms: part(99), peak_bytes })
}

/// Runs the bystander, which publishes to its own subscription. Returns each message's round-trip
/// time.
async fn stand_by(door: &Endpoint) -> io::Result<Vec<Duration>> {
    let begun = Instant::now();
    let mut client = BenchClient::connect(door, "bystander".to_owned(), true).await?;
    client.subscribe("bystander", QoS::AtLeastOnce).await?;
    let (mut waited, mut packets) = (Vec::new(), Vec::new());
    while begun.elapsed() < TIME {
        let mut publish = Publish::new("bystander", Bytes::from_static(b"here"));
        (publish.qos, publish.id) = (QoS::AtLeastOnce, PacketId::new(1));
        client.queue(&Packet::Publish(publish));
        let sent = Instant::now();
        client.send().await?;
        let (mut is_back, mut is_acknowledged) = (false, false);
        while !is_back || !is_acknowledged {
            timeout(LONG, client.receive(&mut packets)).await??;
            for packet in packets.drain(..) {
                match packet {
                    Packet::Publish(publish) => {
                        waited.push(sent.elapsed());
                        is_back = true;
                        let id = publish.id.expect("QoS 1");
                        client.queue(&Packet::PubAck(Ack::new(id, ReasonCode::Success)));
                    }
                    Packet::PubAck(_) => is_acknowledged = true,
                    _ => {}
                }
            }
        }
        client.send().await?;
        sleep(PAUSE).await;
    }
    Ok(waited)
}

/// A node with a password file and a TLS listener, which also accepts anonymous clients.
struct Target {
    broker: Running,
    tls: std::net::SocketAddr,
}

impl Target {
    fn start() -> Result<Self, Failure> {
        let program = quorate()?;
        let folder = new_folder()?;
        let addresses = free_addresses(2)?;
        let (plain, tls) = (addresses[0], addresses[1]);
        prepare(&program, folder.path()).map_err(|error| failed("prepare a broker", error))?;
        let path = folder.path().display();
        let options = format!(
            "allow_anonymous = true\npassword_file = \"{path}/passwords\"\n\
             [tls]\nlisten = [\"{tls}\"]\ncertificate = \"{path}/certs/broker.crt\"\nkey = \"{path}/certs/broker.key\"\n"
        );
        let mut broker = Running::node("quorate", plain, &options, folder)?;
        broker.wait_until_listening()?;
        Ok(Target { broker, tls })
    }
}

fn prepare(program: &Path, folder: &Path) -> io::Result<()> {
    let made = Command::new(program)
        .arg("certs")
        .arg(folder.join("certs"))
        .arg("broker")
        .stdout(Stdio::null())
        .status()?;
    let mut passwd = Command::new(program)
        .arg("passwd")
        .arg(folder.join("passwords"))
        .args(["alice", "--stdin"])
        .stdin(Stdio::piped())
        .spawn()?;
    passwd.stdin.take().expect("it is piped").write_all(b"right\n")?;
    let set = passwd.wait()?;
    if made.success() && set.success() { Ok(()) } else { Err(io::Error::other("a command failed")) }
}
