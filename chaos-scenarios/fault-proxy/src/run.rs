//! Runs one schedule in real time: connects the proxy to its sockets, the broker and the program.

use crate::broker::BuiltInBroker;
use crate::checks::Results;
use crate::history::{Conn, Event, Record, Timeouts};
use crate::listener::ProxyListener;
use crate::monitor::RunMonitor;
use crate::observer::TestObserver;
use crate::outcomes::{Baseline, storage};
use crate::payload::Payload;
use crate::plan::RunPlan;
use crate::program::CommandEnvironment;
use crate::proxy::{Command, Proxy};
use crate::schedule::{Fault, Side};
use crate::sockets::SocketSet;
use crate::supervisor::ClientSupervisor;
use crate::transport::Transport;
use crate::transport::tls::{BrokerTls, ProxyTls};
use broker_core::codec::Packet;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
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
pub struct TestSetup {
    /// The program and its arguments. Empty for a device.
    pub command: Vec<OsString>,
    /// A fixed address for the proxy. The default is a free port on loopback.
    pub listen: Option<SocketAddr>,
    /// The addresses of the user's broker. Empty for the built-in broker.
    pub broker: Vec<SocketAddr>,
    /// A payload that the built-in broker keeps publishing to the client's subscriptions.
    pub payload: Option<Payload>,
    /// The field with the sequence number in the client's payloads.
    pub sequence: Option<String>,
    /// A shell command that prints the messages which the client has stored.
    pub stored: Option<String>,
    /// Whether to start the program again whenever it exits.
    pub restart: bool,
    /// The certificate for a client that uses TLS.
    pub tls: Option<ProxyTls>,
    /// TLS towards the user's broker.
    pub broker_tls: Option<BrokerTls>,
    /// The timeouts.
    pub timing: Timeouts,
}

impl TestSetup {
    /// The field whose gaps are reported. There is no default for a client that may pass on the numbers of the
    /// broker's own messages.
    fn sequence_field(&self) -> Option<&str> {
        let default = self.payload.as_ref().is_none_or(|payload| !payload.is_numbered()).then_some("seq");
        self.sequence.as_deref().or(default)
    }
}

/// A finished run.
pub(crate) struct FinishedRun {
    pub(crate) history: Vec<Record>,
    pub(crate) results: Results,
    /// The client's work in this run.
    pub(crate) work: Baseline,
    /// Whether a message of the client had a sequence number.
    pub(crate) has_numbers: bool,
    /// The end of the program's output.
    pub(crate) output: String,
    /// Whether the run reached a size limit.
    pub(crate) is_truncated: bool,
}

impl FinishedRun {
    /// The faults that began before the record with index `end`.
    pub(crate) fn faults_before(&self, end: usize) -> Vec<Fault> {
        let fault = |record: &Record| if let Event::Fault(fault) = record.event { Some(fault) } else { None };
        self.history[..end].iter().filter_map(fault).collect()
    }
}

/// The listeners and the built-in broker. A device keeps them for all schedules, because its session
/// continues. Each run of a program has its own.
pub(crate) struct ProxyEndpoint {
    /// The client's listener, and the target of redirects.
    listeners: [ProxyListener; 2],
    broker: Option<BuiltInBroker>,
}

impl ProxyEndpoint {
    pub(crate) fn open(setup: &TestSetup) -> Result<Self, String> {
        let address = setup.listen.unwrap_or((Ipv4Addr::LOCALHOST, 0).into());
        let hint = if setup.listen.is_some() { "; choose another address for --listen" } else { "" };
        let listeners = [
            ProxyListener::open(address).map_err(|error| error + hint)?,
            ProxyListener::open((address.ip(), 0).into())?,
        ];
        let broker =
            setup.broker.is_empty().then(|| BuiltInBroker::start(setup.payload.clone())).transpose()?;
        Ok(ProxyEndpoint { listeners, broker })
    }

    /// The address at which a client on this host reaches the proxy.
    pub(crate) fn address(&self) -> SocketAddr {
        match self.listeners[0].address {
            address if !address.ip().is_unspecified() => address,
            SocketAddr::V4(address) => (Ipv4Addr::LOCALHOST, address.port()).into(),
            SocketAddr::V6(address) => (IpAddr::from(Ipv6Addr::LOCALHOST), address.port()).into(),
        }
    }

    /// Runs `plan`. The timeout of the first connection begins after `start_time`.
    pub(crate) fn run(
        &mut self,
        setup: &TestSetup,
        plan: &RunPlan,
        start_time: Duration,
        observer: &dyn TestObserver,
    ) -> Result<FinishedRun, String> {
        let environment = CommandEnvironment::new(self.address(), setup.tls.as_ref())
            .map_err(|error| format!("cannot create a temporary folder: {error}"))?;
        let mut driver = ProxyDriver {
            setup,
            endpoint: self,
            proxy: Proxy::new(&plan.schedule, plan.timing),
            supervisor: ClientSupervisor::new(&setup.command, environment),
            sockets: SocketSet::default(),
            bytes: 0,
        };
        driver.update_listeners()?;
        let mut monitor = RunMonitor::new(plan, setup.sequence_field().map(str::to_owned));
        let (mut now, mut last_turn) = (Duration::ZERO, Instant::now());
        while observer.goes_on() && !driver.is_full() {
            // Sample the exit first, so that this turn still reads the program's last packets and output.
            let status = driver.supervisor.exit_status();
            let step = TURN_MAX.min(std::mem::replace(&mut last_turn, Instant::now()).elapsed());
            now += step;
            if let Some(broker) = &driver.endpoint.broker {
                broker.advance(step);
            }
            let is_idle = driver.turn(now)?;
            if let Some(status) = status.filter(|_| is_idle) {
                if setup.restart && !driver.proxy.history.is_empty() {
                    driver.supervisor.restart(now);
                } else {
                    driver.proxy.record(0, driver.supervisor.on_exit(status));
                }
            }
            for record in monitor.update(&driver.proxy.history) {
                if let (Some(Packet::Subscribe(subscribe)), Some(broker)) =
                    (record.packet(), &driver.endpoint.broker)
                {
                    subscribe.filters.iter().for_each(|item| broker.deliver_to(&item.filter));
                }
            }
            if driver.proxy.history.is_empty() && now < start_time {
                driver.proxy.progress_at = now;
            }
            let has_target = plan.target.is_some_and(|check| monitor.results.findings.contains_key(&check));
            if has_target || monitor.is_over(&driver.proxy, now) {
                break;
            }
        }
        driver.proxy.record(0, Event::End);
        monitor.update(&driver.proxy.history);
        let output = driver.supervisor.stop();
        let (is_truncated, history) = (driver.is_full(), driver.proxy.history);
        if driver.endpoint.broker.as_ref().is_some_and(|broker| !broker.is_running()) {
            return Err("the built-in broker failed".to_owned());
        }
        if let (Some(script), Some(payload)) = (&setup.stored, &setup.payload)
            && storage::is_exercised(&history, payload)
        {
            let listing = driver.supervisor.list(script, observer);
            if let Some(listing) =
                listing.map_err(|error| format!("the command of --stored failed: {error}"))?
            {
                storage::judge(&history, payload, &listing, &mut monitor.results);
            }
        }
        let (work, has_numbers) = (monitor.outcomes.baseline(now), monitor.outcomes.has_numbers());
        Ok(FinishedRun { history, results: monitor.results, work, has_numbers, output, is_truncated })
    }
}

struct ProxyDriver<'a> {
    setup: &'a TestSetup,
    endpoint: &'a mut ProxyEndpoint,
    supervisor: ClientSupervisor<'a>,
    proxy: Proxy,
    sockets: SocketSet,
    /// The bytes read so far.
    bytes: usize,
}

/// The key of a socket. Earlier connections are read first.
fn key(side: Side, conn: Conn) -> u64 {
    conn * 2 + side as u64
}

impl ProxyDriver<'_> {
    fn is_full(&self) -> bool {
        self.proxy.history.len() >= RECORDS_MAX || self.bytes >= BYTES_MAX
    }

    /// Waits for input, and passes it to the proxy. Returns whether there was none.
    fn turn(&mut self, now: Duration) -> Result<bool, String> {
        if let Some(event) = self.supervisor.advance(now)? {
            self.proxy.record(0, event);
        }
        let listeners = self.endpoint.listeners.iter().filter_map(|it| it.socket.as_ref());
        let mut others: Vec<_> = listeners.map(|socket| socket.as_fd()).collect();
        let listening = others.len();
        others.extend(self.supervisor.program.as_ref().and_then(|it| Some(it.pipe.as_ref()?.as_fd())));
        let ready =
            self.sockets.wait(&others).map_err(|error| format!("cannot poll the sockets: {error}"))?;
        self.proxy.advance(now);
        for (key, error) in self.sockets.errors.drain(..) {
            self.proxy.record(key / 2, Event::Unsupported(error));
        }
        for (key, bytes) in &ready.input {
            let (side, conn) = (Side::BOTH[(key % 2) as usize], key / 2);
            self.bytes += bytes.len();
            if bytes.is_empty() {
                self.proxy.on_close(side, conn);
            } else {
                self.proxy.on_bytes(side, conn, bytes);
            }
        }
        // The listeners close before the connections, so that even an immediate reconnect is refused.
        self.update_listeners()?;
        for (index, _) in ready.others.iter().enumerate().take(listening).filter(|(_, is_ready)| **is_ready) {
            self.accept(index);
        }
        if let (Some(program), Some(true)) = (&mut self.supervisor.program, ready.others.get(listening)) {
            program.read_output();
        }
        self.proxy.on_timer();
        for command in std::mem::take(&mut self.proxy.commands) {
            match command {
                Command::ConnectToBroker(conn) => self.connect(conn)?,
                Command::Write(side, conn, bytes) => self.sockets.write(key(side, conn), &bytes),
                Command::Kill => self.supervisor.restart(now),
                Command::Close(side, conn) => self.sockets.close(key(side, conn)),
            }
        }
        Ok(ready.input.is_empty() && !ready.others.contains(&true))
    }

    fn update_listeners(&mut self) -> Result<(), String> {
        self.endpoint.listeners.iter_mut().try_for_each(|listener| {
            let changed = listener.set_listening(!self.proxy.is_down());
            changed.map_err(|error| format!("cannot listen on {} again: {error}", listener.address))
        })
    }

    fn accept(&mut self, listener: usize) {
        let listeners = &self.endpoint.listeners;
        // A connection that fails here was reset by the client before it could be used.
        let Some(Ok((stream, _))) = listeners[listener].socket.as_ref().map(|it| it.accept()) else { return };
        let Ok(dialled) = stream.local_addr() else { return };
        if self.proxy.open_connections() < CONNECTIONS_MAX {
            // A redirect names the other listener.
            let other = SocketAddr::new(dialled.ip().to_canonical(), listeners[1 - listener].address.port());
            let conn = self.proxy.on_open(listener, other.to_string());
            let transport = Transport::accepting(self.setup.tls.as_ref().map(|tls| tls.config.clone()));
            if self.sockets.insert(key(Side::Client, conn), stream, transport).is_err() {
                self.proxy.on_close(Side::Client, conn);
            }
        }
    }

    fn connect(&mut self, conn: Conn) -> Result<(), String> {
        let mut failure = String::new();
        for address in self.setup.broker.iter().chain(self.endpoint.broker.as_ref().map(|it| &it.address)) {
            let connected = TcpStream::connect_timeout(address, CONNECT_TIMEOUT).and_then(|mut stream| {
                stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
                let tls = self.setup.broker_tls.as_ref().map(|tls| tls.connect(&mut stream)).transpose()?;
                self.sockets.insert(
                    key(Side::Broker, conn),
                    stream,
                    tls.map(Transport::from).unwrap_or_default(),
                )
            });
            match connected {
                Ok(()) => return Ok(()),
                Err(error) => failure = format!("cannot connect to the broker at {address}: {error}"),
            }
        }
        Err(failure)
    }
}
