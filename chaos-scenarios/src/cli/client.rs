//! `chaos client`: tests any MQTT client behind a fault proxy. See docs/guide/clients.md.

use crate::cli::print::{note, print};
use crate::cli::{INTERRUPTED, USAGE_ERROR, VIOLATED, interrupt, progress};
use clap::{ArgGroup, Args, value_parser};
use indicatif::ProgressBar;
use quorate_fault_proxy::{
    BrokerTls, ClientTest, ClientTestOptions, ClientTestVerdict, Payload, ProxyTls, TestObserver, TestSetup,
    Timeouts,
};
use quorate_node::certs::{self, CertsArgs};
use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The default number of concurrent runs, which are mostly idle.
const JOBS: u64 = 16;
/// The payload for `--stored` without `--deliver`.
const NUMBERED_PAYLOAD: &str = r#"{"seq":{seq}}"#;
/// A log gets one in this many progress lines, which come once a second.
const LOG_EVERY: u64 = 15;

const AFTER_HELP: &str = "\
Examples:
  chaos client -- python3 sensor.py
  chaos client --tls --sequence meta.n -- ./sensor {host} {port} {ca}
  chaos client --stored 'cat {dir}/rows.csv' -- ./logger {dir}/rows.csv
  chaos client --deliver 21.5 -- mosquitto_sub -h {host} -p {port} -q 2 -t 'lab/#'
  chaos client --listen 0.0.0.0:1883

Exit status: 0 no invariant is violated, 1 an invariant is violated (or advice with --strict), 2 usage \
error or no connection, 75 interrupted.";

#[derive(Args)]
#[command(
    override_usage = "chaos client [OPTIONS] -- PROGRAM...\n       chaos client [OPTIONS] --listen ADDR",
    after_help = AFTER_HELP,
    group = ArgGroup::new("client").args(["program", "listen"]).multiple(true).required(true)
)]
pub(crate) struct ClientArgs {
    /// The client and its arguments. It finds the broker in $MQTT_HOST, $MQTT_PORT and $MQTT_URL, or through
    /// {host}, {port} and {url} in its arguments
    #[arg(last = true)]
    program: Vec<OsString>,
    /// A fixed address for the proxy: IP:PORT, or a port on loopback
    #[arg(long, value_name = "ADDR", value_parser = parse_listen)]
    listen: Option<SocketAddr>,
    /// Use this broker in place of the built-in one
    #[arg(long, value_name = "HOST:PORT")]
    broker: Option<String>,
    /// Connect to --broker with TLS, and trust this CA
    #[arg(long, value_name = "FILE", requires = "broker")]
    broker_ca: Option<PathBuf>,
    /// Let faults discard the client's session in --broker
    #[arg(long, requires = "broker")]
    allow_session_loss: bool,
    /// Keep publishing this payload to the client's subscriptions; {seq} in it numbers the messages
    #[arg(long, value_name = "PAYLOAD", conflicts_with = "broker")]
    deliver: Option<String>,
    /// Report gaps in this counter of the client's payloads: a JSON field, NAME of NAME=7, or a column number
    /// [default: seq, if the payloads have it]
    #[arg(long, value_name = "FIELD")]
    sequence: Option<String>,
    /// Deliver numbered messages, kill and restart the program, and expect them in this command's output
    #[arg(long, value_name = "COMMAND", conflicts_with = "broker")]
    stored: Option<String>,
    /// Start the program again whenever it exits, as systemd or cron would
    #[arg(long, requires = "program")]
    restart: bool,
    /// Accept TLS with a temporary certificate. The program finds its CA in $MQTT_CA_FILE or {ca}
    #[arg(long, requires = "program")]
    tls: bool,
    /// Accept TLS with this certificate
    #[arg(long, value_name = "FILE", requires = "key", conflicts_with = "tls")]
    cert: Option<PathBuf>,
    /// The private key of --cert
    #[arg(long, value_name = "FILE", requires = "cert", conflicts_with = "tls")]
    key: Option<PathBuf>,
    /// Exit with 1 for advice too
    #[arg(long)]
    strict: bool,
    /// The number of seeded schedules
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = value_parser!(u64).range(1..=100_000))]
    seeds: u64,
    /// The first seed
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    from: u64,
    /// Start no further schedule after a violation
    #[arg(long)]
    until_failure: bool,
    /// Run only the schedule in this file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seeds", "from", "until_failure"])]
    replay: Option<PathBuf>,
    /// Concurrent copies of the program [default: 16; 1 with --listen or --broker]
    #[arg(long, value_name = "J", conflicts_with_all = ["listen", "broker"])]
    #[arg(value_parser = value_parser!(u64).range(1..=64))]
    jobs: Option<u64>,
    /// The longest wait for a connection or a packet [default: 20, or more for a long period or keep-alive]
    #[arg(long, value_name = "SECONDS")]
    #[arg(value_parser = value_parser!(u64).range(1..=86_400))]
    timeout: Option<u64>,
    /// How long an active client may postpone a resend or an answer
    #[arg(long, value_name = "SECONDS", default_value_t = 5)]
    #[arg(value_parser = value_parser!(u64).range(2..=86_400))]
    patience: u64,
    /// The folder for schedules and timelines
    #[arg(long, value_name = "DIR", default_value = "target/findings/client")]
    out: PathBuf,
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
}

fn parse_listen(text: &str) -> Result<SocketAddr, &'static str> {
    let on_loopback = text.parse().map(|port: u16| (Ipv4Addr::LOCALHOST, port).into());
    on_loopback.or_else(|_| text.parse()).map_err(|_| "expected a port, or an address such as 0.0.0.0:1883")
}

pub(crate) fn client(args: &ClientArgs) -> Result<u8, String> {
    let options = ClientTestOptions {
        from: args.from,
        seeds: args.seeds,
        replay: args.replay.clone(),
        until_failure: args.until_failure,
        strict: args.strict,
        allow_session_loss: args.allow_session_loss,
        jobs: args.jobs.unwrap_or(JOBS) as usize,
        out: args.out.clone(),
    };
    let folder = args.tls.then(tempfile::tempdir).transpose();
    let folder = folder.map_err(|error| format!("cannot create a folder for the certificate: {error}"))?;
    let tls = match (&folder, &args.cert, &args.key) {
        (Some(folder), ..) => Some(issue_certificate(folder.path(), args.listen)?),
        (None, Some(certificate), Some(key)) => Some(ProxyTls::load(certificate, key, None)?),
        _ => None,
    };
    let test = ClientTest::new(setup(args, tls)?, options)?;
    interrupt::install_handlers()?;
    let report = test.run(&TerminalProgress::new())?;
    print(if args.json { &report.json } else { &report.text })?;
    Ok(match report.verdict {
        ClientTestVerdict::Passed => 0,
        ClientTestVerdict::Violated => VIOLATED,
        ClientTestVerdict::Incomplete => USAGE_ERROR,
        ClientTestVerdict::Interrupted => INTERRUPTED,
    })
}

/// Creates a CA in `folder`, and a certificate for the proxy's addresses on this host.
fn issue_certificate(folder: &Path, listen: Option<SocketAddr>) -> Result<ProxyTls, String> {
    let fixed = listen.map(|address| format!(",{}", address.ip())).unwrap_or_default();
    let names = vec![format!("localhost,127.0.0.1,::1{fixed}")];
    certs::issue(&CertsArgs::new(folder, names), &|_| Ok(())).map_err(|error| error.to_string())?;
    ProxyTls::load(&folder.join("localhost.crt"), &folder.join("localhost.key"), Some(folder.join("ca.crt")))
}

fn setup(args: &ClientArgs, tls: Option<ProxyTls>) -> Result<TestSetup, String> {
    let listen = args.listen;
    let broker: Vec<SocketAddr> = match &args.broker {
        // The value is not quoted, because a URL may contain a password.
        Some(name) => {
            name.to_socket_addrs().map_err(|error| format!("--broker needs HOST:PORT: {error}"))?.collect()
        }
        None => Vec::new(),
    };
    let is_proxy = |it: &SocketAddr| {
        listen.is_some_and(|own| {
            own == *it || own.port() == it.port() && own.ip().is_unspecified() && it.ip().is_loopback()
        })
    };
    if broker.iter().any(is_proxy) {
        return Err("--broker is the proxy's own address; give --listen another port".to_owned());
    }
    let host =
        args.broker.as_ref().and_then(|it| it.rsplit_once(':')).map(|it| it.0.trim_matches(['[', ']']));
    let broker_tls = args.broker_ca.as_ref().zip(host).map(|(ca_file, host)| BrokerTls::load(ca_file, host));
    Ok(TestSetup {
        command: args.program.clone(),
        listen,
        broker,
        payload: args.deliver.as_deref().or(args.stored.as_ref().map(|_| NUMBERED_PAYLOAD)).map(Payload::new),
        sequence: args.sequence.clone(),
        stored: args.stored.clone(),
        restart: args.restart,
        tls,
        broker_tls: broker_tls.transpose()?,
        timing: Timeouts::new(Duration::from_secs(args.patience), args.timeout.map(Duration::from_secs)),
    })
}

/// Shows the progress on standard error, and stops the test at a signal.
struct TerminalProgress {
    /// One line, which is cleared when it is dropped. It is hidden in a log.
    status: ProgressBar,
    updates: AtomicU64,
}

impl TerminalProgress {
    fn new() -> Self {
        TerminalProgress { status: progress::styled_bar(0, "{wide_msg}"), updates: AtomicU64::new(1) }
    }
}

impl TestObserver for TerminalProgress {
    fn goes_on(&self) -> bool {
        interrupt::goes_on()
    }

    fn note(&self, line: &str) {
        self.status.suspend(|| note(line));
    }

    fn on_progress(&self, line: &str) {
        if !self.status.is_hidden() {
            self.status.set_message(line.to_owned());
        } else if self.updates.fetch_add(1, Ordering::Relaxed).is_multiple_of(LOG_EVERY) {
            note(line);
        }
    }
}
