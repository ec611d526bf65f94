//! Runs one schedule in real time: connects the proxy to its sockets, the broker and the program.

use crate::broker::BuiltInBroker;
use crate::checks::{Check, Results};
use crate::history::{Conn, Event, Record, Timing};
use crate::monitor::Monitor;
use crate::observer::Observer;
use crate::program::Program;
use crate::proxy::{Command, Proxy};
use crate::schedule::{Fault, Side};
use crate::sockets::{self, Sockets};
use broker_core::codec::Packet;
use bytes::Bytes;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd as _;
use std::time::{Duration, Instant};

/// The clock of a run advances by at most this much in one turn, so a pause of this process or of the whole
/// host does not count against the client.
const TURN_MAX: Duration = Duration::from_millis(100);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Further connections are closed at once.
const CONNECTIONS_MAX: usize = 64;
/// A run ends early at either of these limits.
const RECORDS_MAX: usize = 200_000;
const BYTES_MAX: usize = 64 << 20;

/// The client under test, the broker and the timeouts.
pub struct Setup {
    /// The program and its arguments. Empty for a device.
    pub command: Vec<OsString>,
    /// A fixed address for the proxy. The default is a free port on loopback.
    pub listen: Option<SocketAddr>,
    /// The addresses of the user's broker. Empty for the built-in broker.
    pub broker: Vec<SocketAddr>,
    /// A payload that the built-in broker keeps publishing to the client's subscriptions.
    pub payload: Option<Bytes>,
    /// The timeouts.
    pub timing: Timing,
}

/// A finished run.
pub(crate) struct Run {
    pub(crate) history: Vec<Record>,
    pub(crate) results: Results,
    /// The end of the program's output.
    pub(crate) output: String,
    /// Whether the run reached a size limit.
    pub(crate) is_truncated: bool,
}

impl Run {
    /// The faults that began before the record with index `end`.
    pub(crate) fn faults_before(&self, end: usize) -> Vec<Fault> {
        let fault = |record: &Record| if let Event::Fault(fault) = record.event { Some(fault) } else { None };
        self.history[..end].iter().filter_map(fault).collect()
    }
}

/// The listeners and the built-in broker. A device keeps them for all schedules, because its session
/// continues. Each run of a program has its own.
pub(crate) struct Endpoint {
    /// The client's listener, and the target of redirects.
    listeners: [(TcpListener, SocketAddr); 2],
    broker: Option<BuiltInBroker>,
}

impl Endpoint {
    pub(crate) fn open(setup: &Setup) -> Result<Self, String> {
        let address = setup.listen.unwrap_or((Ipv4Addr::LOCALHOST, 0).into());
        let hint = if setup.listen.is_some() { "; choose another address for --listen" } else { "" };
        let listeners = [
            sockets::listen(address).map_err(|error| error + hint)?,
            sockets::listen((address.ip(), 0).into())?,
        ];
        let broker =
            setup.broker.is_empty().then(|| BuiltInBroker::start(setup.payload.clone())).transpose()?;
        Ok(Endpoint { listeners, broker })
    }

    /// The address at which a client on this host reaches the proxy.
    pub(crate) fn address(&self) -> SocketAddr {
        match self.listeners[0].1 {
            address if !address.ip().is_unspecified() => address,
            SocketAddr::V4(address) => (Ipv4Addr::LOCALHOST, address.port()).into(),
            SocketAddr::V6(address) => (IpAddr::from(Ipv6Addr::LOCALHOST), address.port()).into(),
        }
    }

    /// Runs `schedule`. The run ends early once it has a finding of `target`. The timeout of the first
    /// connection begins after `start_time`.
    pub(crate) fn run(
        &mut self,
        setup: &Setup,
        schedule: &[Fault],
        target: Option<Check>,
        start_time: Duration,
        observer: &dyn Observer,
    ) -> Result<Run, String> {
        let start = |name: &OsString| {
            let started = Program::start(&setup.command, self.address());
            started.map_err(|error| format!("cannot start {}: {error}", name.display()))
        };
        let mut program = setup.command.first().map(start).transpose()?;
        let mut driver = Driver {
            setup,
            endpoint: self,
            proxy: Proxy::new(schedule, setup.timing),
            sockets: Sockets::default(),
            bytes: 0,
        };
        let mut monitor = Monitor::new(setup.timing);
        let (mut now, mut last_turn, mut has_exited) = (Duration::ZERO, Instant::now(), false);
        while observer.goes_on() && !driver.is_full() {
            // Sample the exit first, so that this turn still reads the program's last packets and output.
            let status = program.as_mut().filter(|_| !has_exited).and_then(Program::exit_status);
            now += TURN_MAX.min(std::mem::replace(&mut last_turn, Instant::now()).elapsed());
            let is_idle = driver.turn(now, program.as_mut())?;
            if let Some(status) = status.filter(|_| is_idle) {
                driver
                    .proxy
                    .record(0, Event::Exited { is_success: status.success(), status: status.to_string() });
                has_exited = true;
            }
            for record in monitor.update(&driver.proxy.history) {
                if let (Some(Packet::Subscribe(subscribe)), Some(broker)) = (record.packet(), &self.broker) {
                    subscribe.filters.iter().for_each(|item| broker.deliver_to(&item.filter));
                }
            }
            if driver.proxy.history.is_empty() && now < start_time {
                driver.proxy.progress_at = now;
            }
            let has_target = target.is_some_and(|check| monitor.results.findings.contains_key(&check));
            if has_target || monitor.is_over(&driver.proxy, now) {
                break;
            }
        }
        driver.proxy.record(0, Event::End);
        monitor.update(&driver.proxy.history);
        let output = program.map(|it| String::from_utf8_lossy(&it.output).into_owned()).unwrap_or_default();
        let (is_truncated, history) = (driver.is_full(), driver.proxy.history);
        if self.broker.as_ref().is_some_and(|broker| !broker.is_running()) {
            return Err("the built-in broker failed".to_owned());
        }
        Ok(Run { history, results: monitor.results, output, is_truncated })
    }
}

struct Driver<'a> {
    setup: &'a Setup,
    endpoint: &'a Endpoint,
    proxy: Proxy,
    sockets: Sockets,
    /// The bytes read so far.
    bytes: usize,
}

/// The key of a socket. Earlier connections are read first.
fn key(side: Side, conn: Conn) -> u64 {
    conn * 2 + side as u64
}

impl Driver<'_> {
    fn is_full(&self) -> bool {
        self.proxy.history.len() >= RECORDS_MAX || self.bytes >= BYTES_MAX
    }

    /// Waits for input, and passes it to the proxy. Returns whether there was none.
    fn turn(&mut self, now: Duration, program: Option<&mut Program>) -> Result<bool, String> {
        let mut others: Vec<_> =
            self.endpoint.listeners.iter().map(|(listener, _)| listener.as_fd()).collect();
        others.extend(program.as_ref().and_then(|program| Some(program.pipe.as_ref()?.as_fd())));
        let ready =
            self.sockets.wait(&others).map_err(|error| format!("cannot poll the sockets: {error}"))?;
        self.proxy.advance(now);
        for (key, bytes) in &ready.input {
            let (side, conn) = (Side::BOTH[(key % 2) as usize], key / 2);
            self.bytes += bytes.len();
            if bytes.is_empty() {
                self.proxy.on_close(side, conn);
            } else {
                self.proxy.on_bytes(side, conn, bytes);
            }
        }
        for (index, _) in ready.others.iter().enumerate().take(2).filter(|(_, is_ready)| **is_ready) {
            self.accept(index);
        }
        if let (Some(program), Some(true)) = (program, ready.others.get(2)) {
            program.read_output();
        }
        self.proxy.on_timer();
        for command in std::mem::take(&mut self.proxy.commands) {
            match command {
                Command::ConnectToBroker(conn) => self.connect(conn)?,
                Command::Write(side, conn, bytes) => self.sockets.write(key(side, conn), &bytes),
                Command::Close(side, conn) => self.sockets.close(key(side, conn)),
            }
        }
        Ok(ready.input.is_empty() && !ready.others.contains(&true))
    }

    fn accept(&mut self, listener: usize) {
        let listeners = &self.endpoint.listeners;
        // A connection that fails here was reset by the client before it could be used.
        let Ok((stream, _)) = listeners[listener].0.accept() else { return };
        let Ok(dialled) = stream.local_addr() else { return };
        if self.proxy.open_connections() < CONNECTIONS_MAX {
            // A redirect names the other listener.
            let other = SocketAddr::new(dialled.ip().to_canonical(), listeners[1 - listener].1.port());
            let conn = self.proxy.on_open(listener, other.to_string());
            if self.sockets.insert(key(Side::Client, conn), stream).is_err() {
                self.proxy.on_close(Side::Client, conn);
            }
        }
    }

    fn connect(&mut self, conn: Conn) -> Result<(), String> {
        let mut failure = String::new();
        for address in self.setup.broker.iter().chain(self.endpoint.broker.as_ref().map(|it| &it.address)) {
            let stream = TcpStream::connect_timeout(address, CONNECT_TIMEOUT);
            match stream.and_then(|stream| self.sockets.insert(key(Side::Broker, conn), stream)) {
                Ok(()) => return Ok(()),
                Err(error) => failure = format!("cannot connect to the broker at {address}: {error}"),
            }
        }
        Err(failure)
    }
}
