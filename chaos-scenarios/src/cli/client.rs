//! `chaos client`: tests any MQTT client behind a fault proxy. See docs/guide/clients.md.

use crate::cli::print::{note, print};
use crate::cli::{INTERRUPTED, USAGE_ERROR, VIOLATED, interrupt, progress};
use clap::{ArgGroup, Args, value_parser};
use indicatif::ProgressBar;
use quorate_fault_proxy::{ClientTest, Observer, Options, Setup, Timing, Verdict};
use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

/// The default number of concurrent runs, which are mostly idle.
const JOBS: u64 = 16;

const AFTER_HELP: &str = "\
Examples:
  chaos client -- python3 sensor.py
  chaos client --deliver 21.5 -- mosquitto_sub -h {host} -p {port} -q 2 -t 'lab/#'
  chaos client --listen 0.0.0.0:1883

Exit status: 0 no invariant is violated, 1 an invariant is violated, 2 usage error or no connection, 75 \
interrupted.";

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
    /// Let faults discard the client's session in --broker
    #[arg(long, requires = "broker")]
    allow_session_loss: bool,
    /// Keep publishing this payload to the client's subscriptions
    #[arg(long, value_name = "PAYLOAD", conflicts_with = "broker")]
    deliver: Option<String>,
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
    /// The longest wait for a connection or a packet
    #[arg(long, value_name = "SECONDS", default_value_t = 20)]
    #[arg(value_parser = value_parser!(u64).range(1..=86_400))]
    timeout: u64,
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
    let options = Options {
        from: args.from,
        seeds: args.seeds,
        replay: args.replay.clone(),
        until_failure: args.until_failure,
        allow_session_loss: args.allow_session_loss,
        jobs: args.jobs.unwrap_or(JOBS) as usize,
        out: args.out.clone(),
    };
    let test = ClientTest::new(setup(args)?, options)?;
    interrupt::install_handlers()?;
    let report = test.run(&Terminal::default())?;
    print(if args.json { &report.json } else { &report.text })?;
    Ok(match report.verdict {
        Verdict::Passed => 0,
        Verdict::Violated => VIOLATED,
        Verdict::Incomplete => USAGE_ERROR,
        Verdict::Interrupted => INTERRUPTED,
    })
}

fn setup(args: &ClientArgs) -> Result<Setup, String> {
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
    Ok(Setup {
        command: args.program.clone(),
        listen,
        broker,
        payload: args.deliver.clone().map(Into::into),
        timing: Timing {
            patience: Duration::from_secs(args.patience),
            timeout: Duration::from_secs(args.timeout),
        },
    })
}

/// Shows the progress on standard error, and stops the test at a signal.
#[derive(Default)]
struct Terminal {
    bar: OnceLock<ProgressBar>,
}

impl Observer for Terminal {
    fn goes_on(&self) -> bool {
        interrupt::goes_on()
    }

    fn note(&self, line: &str) {
        match self.bar.get() {
            Some(bar) => bar.suspend(|| note(line)),
            None => note(line),
        };
    }

    fn on_search_start(&self, schedules: u64) {
        self.bar.get_or_init(|| progress::bar(schedules));
    }

    fn on_schedule_end(&self) {
        if let Some(bar) = self.bar.get() {
            bar.inc(1);
        }
    }

    fn on_search_end(&self) {
        if let Some(bar) = self.bar.get() {
            bar.finish_and_clear();
        }
    }
}
