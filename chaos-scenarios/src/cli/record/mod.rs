//! `chaos record`: writes the traffic of a running broker as a file for `chaos compare --deployment`.

mod output;

use super::print::{note, print};
use super::{interrupt, progress};
use crate::run::connection::{Dialer, read_password, tls_config};
use crate::study::recording::{self, RecordingObserver, RecordingTarget, TrafficRecording};
use broker_core::auth::Password;
use clap::{Args, value_parser};
use output::OutputFile;
use quorate_common::address::Address;
use quorate_common::escape::shell_word;
use quorate_common::secret;
use std::path::PathBuf;
use std::time::Duration;
use tokio::signal::unix::SignalKind;

/// The limit of MQTT for a user name or a password.
const LOGIN_BYTES_MAX: usize = 65_535;

const AFTER_HELP: &str = "\
It never publishes, and stores no payloads.

Examples:
  chaos record localhost:1883
  chaos record broker.lab:8883 --cafile ca.crt --user viewer --password-file pw --topic 'lab/#'";

#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct RecordArgs {
    /// The broker's address, HOST:PORT
    address: Address,
    /// The duration of the recording; Ctrl-C ends it early
    #[arg(long, value_name = "N", default_value_t = 300)]
    #[arg(value_parser = value_parser!(u64).range(1..=604_800))]
    seconds: u64,
    /// Record the topics that match this filter; can be repeated
    #[arg(long, value_name = "FILTER", default_value = "#")]
    topic: Vec<String>,
    /// The file to write
    #[arg(long, value_name = "FILE", default_value = "deployment.toml")]
    out: PathBuf,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
    /// The user name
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
    /// Use TLS and present this client certificate, in PEM
    #[arg(long, value_name = "FILE", requires = "key")]
    certificate: Option<PathBuf>,
    /// The private key of the client certificate, in PEM
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
}

pub(crate) fn record(args: &RecordArgs) -> Result<u8, String> {
    let target = target(args)?;
    let output = OutputFile::check(&args.out, args.force)?;
    interrupt::stop_on(&[SignalKind::interrupt(), SignalKind::terminate()], "chaos: ending the recording")?;
    let observer = RecordingObserver {
        bar: progress::bar(args.seconds),
        goes_on: interrupt::goes_on,
        note: |line| _ = note(line),
    };
    let TrafficRecording { toml, summary } =
        recording::record(&target, Duration::from_secs(args.seconds), observer)?;
    if let Err(error) = output.write(&toml) {
        print(&toml)?;
        return Err(format!("{error}; the model was printed to standard output instead"));
    }
    print(&format!(
        "{}\nWrote {path}. A subscriber cannot see other subscribers, sessions or nodes, so edit the\n\
         lines marked FILL IN. Then run: chaos compare --deployment {path}\n",
        summary,
        path = shell_word(&args.out.to_string_lossy())
    ))?;
    Ok(0)
}

fn target(args: &RecordArgs) -> Result<RecordingTarget, String> {
    let user = args.user.as_ref();
    let variable = user.and(std::env::var_os("QUORATE_PASSWORD")).map(|text| text.into_encoded_bytes());
    if user.map(String::len).max(variable.as_ref().map(Vec::len)) > Some(LOGIN_BYTES_MAX) {
        return Err(format!("a user name or password can have at most {LOGIN_BYTES_MAX} bytes"));
    }
    let (ca, identity) = (args.cafile.as_deref(), args.certificate.as_deref().zip(args.key.as_deref()));
    let uses_tls = args.tls || ca.is_some() || identity.is_some();
    let dialer = Dialer {
        tls: uses_tls.then(|| tls_config(ca, identity)).transpose()?,
        user: user.map(|user| user.as_str().into()),
        password: args
            .password_file
            .as_deref()
            .map(read_password)
            .transpose()?
            .or(variable.map(Password::new)),
    };
    let random = secret::new_secret().map_err(|error| format!("cannot make a client identifier: {error}"))?;
    Ok(RecordingTarget {
        address: args.address.clone(),
        // Every broker accepts 23 letters and digits. [MQTT-3.1.3-5]
        client_id: format!("chaosrecord{}", &random[..12]),
        dialer,
        filters: recording::filters(&args.topic)?,
    })
}
