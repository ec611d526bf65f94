//! The `bench` subcommand, which benchmarks an MQTT broker.

use crate::commands::args::one_of;
use broker_core::TopicName;
use broker_core::auth::Password;
use broker_core::codec::QoS;
use bytestring::ByteString;
use clap::{ArgAction, Args};
use quorate_common::address::Address;
use quorate_common::error::Failure;
use quorate_common::text_file;
use quorate_loadgen::{
    BenchRequest, BrokerSpec, LoadOptions, LoadPlan, Login, PlanError, PublishRate, Workload, WorkloadPreset,
};
use quorate_node::transport::tls::trust;
use std::ffi::OsString;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

/// The environment variable that holds the password.
pub(super) const PASSWORD_VARIABLE: &str = "QUORATE_PASSWORD";
/// Maximum size of the password file, in bytes.
const PASSWORD_BYTES_MAX: u64 = 64 << 10;
/// Maximum durations of the measurement and of the warm-up, in seconds. Their sum is below
/// [`KEEP_ALIVE_S`].
const SECONDS_MAX: u64 = 43_200;
const WARM_UP_MAX: u64 = 3_600;
/// The keep-alive interval of the benchmark clients, in seconds.
const KEEP_ALIVE_S: u16 = u16::MAX;
/// The largest factor of `--scale`.
const SCALE_MAX: f64 = 100.0;
/// The options whose values a preset determines.
const SET_BY_PRESET: [&str; 7] = ["workload", "publishers", "subscribers", "qos", "size", "rate", "window"];

const AFTER_HELP: &str = "Examples:\n  quorate bench localhost:1883\n  \
    quorate bench localhost:1883 --workload fan-in,fan-out --rate 1000\n  \
    quorate bench localhost:1883 --beside mosquitto=localhost:1884 --rounds 5";

/// Measure an MQTT broker's throughput, latency and message loss
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct BenchOptions {
    /// The broker's address, HOST:PORT; several addresses are nodes of one cluster
    #[arg(value_name = "ADDRESS", required = true)]
    addresses: Vec<Address>,
    /// The publish/subscribe pattern; separate several with commas
    #[arg(
        long,
        value_name = "NAME",
        action = ArgAction::Set,
        value_delimiter = ',',
        default_value = "pairs",
        value_parser = one_of(Workload::ALL.map(|workload| (workload.name(), workload)))
    )]
    workload: Vec<Workload>,
    /// Instead run a use case of the Open MQTT Benchmark Suite; separate several with commas
    #[arg(
        long,
        value_name = "NAME",
        action = ArgAction::Set,
        value_delimiter = ',',
        conflicts_with_all = SET_BY_PRESET,
        value_parser = one_of(WorkloadPreset::ALL.map(|preset| (preset.name, preset)))
    )]
    preset: Vec<WorkloadPreset>,
    /// Multiply the clients and the load of --preset by this factor, such as 0.1 [default: 1]
    #[arg(long, value_name = "FACTOR", value_parser = parse_scale)]
    #[arg(requires = "preset", conflicts_with_all = SET_BY_PRESET)]
    scale: Option<f64>,
    /// Number of publishing or connecting clients [default: 1 to 25]
    #[arg(long, value_name = "N", value_parser = number(1..=1_000_000))]
    publishers: Option<u32>,
    /// Number of subscribers [default: 1 to 25]
    #[arg(long, value_name = "N", value_parser = number(1..=1_000_000))]
    subscribers: Option<u32>,
    /// The QoS level of publishers and subscribers
    #[arg(
        long,
        value_name = "0|1|2",
        default_value = "1",
        hide_possible_values = true,
        value_parser = one_of([("0", QoS::AtMostOnce), ("1", QoS::AtLeastOnce), ("2", QoS::ExactlyOnce)])
    )]
    qos: QoS,
    /// Message size in bytes
    #[arg(long, value_name = "N", value_parser = number(20..=16_777_216), default_value = "64")]
    size: u32,
    /// Publish N messages per second in total, regardless of broker speed
    #[arg(long, value_name = "N", value_parser = number(1..=10_000_000), conflicts_with = "window")]
    rate: Option<u32>,
    /// Without --rate: messages in flight per publisher
    #[arg(long, value_name = "N", value_parser = number(1..=1_000), default_value = "16")]
    window: u32,
    /// Measurement duration in seconds
    #[arg(long, value_name = "N", value_parser = number(1..=SECONDS_MAX), default_value = "10")]
    seconds: u32,
    /// Warm-up duration in seconds
    #[arg(long, value_name = "N", value_parser = number(0..=WARM_UP_MAX), default_value = "2")]
    warm_up: u32,
    /// Number of rounds; the table shows the medians
    #[arg(long, value_name = "N", value_parser = number(1..=1_000), default_value = "1")]
    rounds: u32,
    /// Also measure this broker, alternating with the first; can be repeated
    #[arg(long, value_name = "NAME=ADDRESS[,ADDRESS...]", value_parser = parse_beside)]
    beside: Vec<BrokerSpec>,
    /// Measure CPU and memory of this broker process; NAME selects a --beside broker
    #[arg(long, value_name = "[NAME=]PID", value_parser = parse_process)]
    process: Vec<(Option<String>, u32)>,
    /// The user name for all clients
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The file whose first line is the password [default: $QUORATE_PASSWORD]
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    /// Use TLS and trust the system's CA certificates
    #[arg(long)]
    tls: bool,
    /// Use TLS and trust the CA certificate in this file
    #[arg(long, value_name = "FILE")]
    cafile: Option<PathBuf>,
    /// Publish under this topic prefix; a single level spreads the load over the shards
    #[arg(long, value_name = "TOPIC", default_value = "quorate-bench", value_parser = parse_prefix)]
    prefix: String,
    /// Print the results as JSON
    #[arg(long)]
    json: bool,
    /// Write an HTML report with charts to this file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

fn number(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u32, InvalidOptionValue> + Clone {
    move |text| {
        let number = text.parse::<u32>().ok().filter(|number| range.contains(&u64::from(*number)));
        number.ok_or(InvalidOptionValue::Number { min: *range.start(), max: *range.end() })
    }
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &BenchOptions) -> Result<(), Failure> {
    let request = request(options, std::env::var_os(PASSWORD_VARIABLE))?;
    super::build_profile::note_unless_release();
    quorate_loadgen::run(&request)
}

/// Builds the benchmark request from the command line. `password` is the value from the
/// environment.
fn request(options: &BenchOptions, password: Option<OsString>) -> Result<BenchRequest, Failure> {
    let load_options = LoadOptions {
        publishers: options.publishers,
        subscribers: options.subscribers,
        qos: options.qos,
        size: options.size,
        speed: options.rate.map_or(PublishRate::Window(options.window), PublishRate::Rate),
        warm_up: Duration::from_secs(options.warm_up.into()),
        time: Duration::from_secs(options.seconds.into()),
    };
    let plans: Result<Vec<LoadPlan>, PlanError> = if options.preset.is_empty() {
        options.workload.iter().map(|workload| LoadPlan::new(*workload, &load_options)).collect()
    } else {
        let (scale, warm_up, time) = (options.scale.unwrap_or(1.0), load_options.warm_up, load_options.time);
        options.preset.iter().map(|preset| preset.plan(scale, warm_up, time)).collect()
    };
    let tls = match options.cafile.as_ref() {
        Some(path) => Some(trust::with_ca_file(path)),
        None => options.tls.then(trust::with_system_roots),
    };
    Ok(BenchRequest {
        brokers: brokers(options)?,
        plans: plans.map_err(|error| Failure::usage(error.to_string()))?,
        rounds: options.rounds,
        tls: tls.transpose().map_err(|error| Failure::usage(error.to_string()))?,
        login: login(options, password)?,
        prefix: options.prefix.clone(),
        json: options.json,
        html: options.html.clone(),
    })
}

fn login(options: &BenchOptions, password: Option<OsString>) -> Result<Login, Failure> {
    let user = options.user.as_ref().map(|user| ByteString::from(user.as_str()));
    let password = match options.password_file.as_ref() {
        Some(path) => Some(Password::new(read_password(path)?)),
        None => password.filter(|_| user.is_some()).map(|text| Password::new(text.into_encoded_bytes())),
    };
    Ok(Login { user, password, keep_alive_s: KEEP_ALIVE_S })
}

pub(super) fn read_password(path: &Path) -> Result<String, Failure> {
    let text = text_file::read(path, PASSWORD_BYTES_MAX).map_err(|error| {
        Failure::usage(format!(
            "cannot read the password file {}: {error}; give a file whose first line is the password",
            path.display()
        ))
    })?;
    Ok(text.lines().next().unwrap_or_default().to_owned())
}

/// The brokers to measure, each with the PIDs given for it by `--process`.
fn brokers(options: &BenchOptions) -> Result<Vec<BrokerSpec>, Failure> {
    let addresses = options.addresses.clone();
    let name = match &addresses[..] {
        [one] => one.to_string(),
        several => format!("{} nodes", several.len()),
    };
    let mut brokers = vec![BrokerSpec { name, addresses, processes: Vec::new() }];
    for other in &options.beside {
        if brokers.iter().any(|broker| broker.name == other.name) {
            return Err(Failure::usage(format!(
                "two brokers are named `{}`; give each --beside a unique name",
                other.name
            )));
        }
        brokers.push(other.clone());
    }
    for (name, process) in &options.process {
        let broker = match name {
            None => brokers.first_mut(),
            Some(name) => brokers.iter_mut().skip(1).find(|broker| broker.name == *name),
        };
        let Some(broker) = broker else {
            let name = name.as_deref().unwrap_or_default();
            return Err(Failure::usage(format!(
                "--process refers to the unknown broker `{name}`; add --beside {name}=ADDRESS, or omit the \
                 name to select the first broker"
            )));
        };
        broker.processes.push(*process);
    }
    Ok(brokers)
}

/// An invalid option value.
#[derive(Debug, thiserror::Error)]
enum InvalidOptionValue {
    #[error("expected NAME=ADDRESS, such as mosquitto=localhost:1884")]
    MissingName,
    #[error("{0}")]
    Address(<Address as FromStr>::Err),
    #[error("expected a whole number from {min} to {max}")]
    Number { min: u64, max: u64 },
    #[error("expected a process ID, such as 1234 or mosquitto=1234")]
    Pid,
    #[error("expected a topic without wildcards or a leading $, such as bench")]
    Prefix,
    #[error("expected a factor above 0 and up to {SCALE_MAX}, such as 0.1")]
    Scale,
}

/// Parses `NAME=ADDRESS[,ADDRESS...]`.
fn parse_beside(text: &str) -> Result<BrokerSpec, InvalidOptionValue> {
    let (name, addresses) =
        text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or(InvalidOptionValue::MissingName)?;
    let addresses: Result<Vec<Address>, _> = addresses.split(',').map(str::parse).collect();
    let addresses = addresses.map_err(InvalidOptionValue::Address)?;
    Ok(BrokerSpec { name: name.to_owned(), addresses, processes: Vec::new() })
}

/// Parses `[NAME=]PID`.
fn parse_process(text: &str) -> Result<(Option<String>, u32), InvalidOptionValue> {
    let (name, number) = match text.rsplit_once('=') {
        Some((name, number)) => (Some(name.to_owned()), number),
        None => (None, text),
    };
    let number = number.parse().map_err(|_| InvalidOptionValue::Pid)?;
    Ok((name, number))
}

fn parse_scale(text: &str) -> Result<f64, InvalidOptionValue> {
    text.parse::<f64>()
        .ok()
        .filter(|scale| *scale > 0.0 && *scale <= SCALE_MAX)
        .ok_or(InvalidOptionValue::Scale)
}

/// Parses a topic prefix, which must not contain wildcards or begin with `$`.
fn parse_prefix(text: &str) -> Result<String, InvalidOptionValue> {
    let text = text.trim_end_matches('/');
    match TopicName::parse(ByteString::from(text)) {
        Ok(_) if !text.starts_with('$') => Ok(text.to_owned()),
        _ => Err(InvalidOptionValue::Prefix),
    }
}

#[cfg(test)]
mod tests {
    use super::{BenchRequest, OsString, PublishRate, Workload, request};
    use crate::commands::{Cli, Command};
    use clap::Parser as _;
    use quorate_common::error::Failure;
    use std::fs;

    fn parse(line: &str) -> Result<BenchRequest, Failure> {
        let cli = Cli::try_parse_from(line.split(' ')).expect("the command line parses");
        let Some(Command::Bench(options)) = cli.command else { panic!("{line}") };
        request(&options, Some(OsString::from("from the environment")))
    }

    fn error_message(line: &str) -> String {
        parse(line).err().expect("the options are invalid").to_string()
    }

    #[test]
    fn only_the_address_is_required() {
        let request = parse("quorate bench localhost:1883").expect("the defaults are valid");
        assert_eq!(request.brokers[0].name, "localhost:1883");
        assert_eq!((request.plans.len(), request.plans[0].workload), (1, Workload::Pairs));
        assert_eq!((request.plans[0].speed, request.rounds), (PublishRate::Window(16), 1));
        assert!(request.tls.is_none() && request.login.user.is_none() && request.login.password.is_none());
    }

    #[test]
    fn brokers_have_names_and_processes() {
        let line = "quorate bench a:1 b:1 --beside m=c:2,d:2 --process 7 --process m=8 --process 9 --rate 5";
        let request = parse(line).expect("the options are valid");
        let brokers = request
            .brokers
            .iter()
            .map(|broker| (broker.name.as_str(), broker.addresses.len(), broker.processes.clone()));
        assert_eq!(brokers.collect::<Vec<_>>(), [("2 nodes", 2, vec![7, 9]), ("m", 2, vec![8])]);
        assert_eq!(request.plans[0].speed, PublishRate::Rate(5));
        assert!(error_message("quorate bench a:1 --process m=8").contains("--beside m=ADDRESS"));
        assert!(error_message("quorate bench a:1 --beside m=b:1 --beside m=c:1").contains("a unique name"));
    }

    #[test]
    fn a_password_comes_from_a_file_or_from_the_environment() {
        let folder = tempfile::tempdir().expect("a temporary directory can be created");
        let path = folder.path().join("password");
        fs::write(&path, "from the file\nnot this\n").expect("the directory is writable");
        let password = |line: &str| {
            let login = parse(line).expect("the options are valid").login;
            login.password.map(|password| password.reveal().to_vec())
        };
        assert_eq!(password("quorate bench a:1").as_deref(), None);
        assert_eq!(password("quorate bench a:1 --user u").as_deref(), Some(&b"from the environment"[..]));
        let line = format!("quorate bench a:1 --user u --password-file {}", path.display());
        assert_eq!(password(&line).as_deref(), Some(&b"from the file"[..]));
        assert!(error_message(&format!("{line}.not")).contains("give a file"));
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        for invalid in [
            "",
            "here",
            "a:1 --rate 0",
            "a:1 --rate 1 --window 1",
            "a:1 --size 19",
            "a:1 --qos 3",
            "a:1 --workload all",
            "a:1 --beside b:1",
            "a:1 --process one",
            "a:1 --prefix a/#",
            "a:1 --prefix $SYS",
            "a:1 --password-file f",
            "a:1 --scale 2",
            "a:1 --scale 2 --rate 5",
            "a:1 --preset p2p-1K-1K-1K-1K --rate 5",
            "a:1 --preset p2p-1K-1K-1K-1K --scale 0",
            "a:1 --preset p2p-1K-1K-1K-1K --scale NaN",
        ] {
            let line = format!("quorate bench {invalid}");
            assert!(Cli::try_parse_from(line.split_whitespace()).is_err(), "{line}");
        }
        let fraction = Cli::try_parse_from(["quorate", "bench", "a:1", "--rate", "0.5"]).err();
        assert!(fraction.is_some_and(|error| error.to_string().contains("a whole number from 1 to")));
        assert!(error_message("quorate bench a:1 --workload persistent --qos 0").contains("--qos 1 or 2"));
    }
}
